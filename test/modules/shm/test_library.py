# SPDX-License-Identifier: Apache-2.0
"""Tests libringpost against real nodes, together with the etcd API and the NATS listener.

test/unit/sdk/c and test/modules/shm have the cases that need no daemon.
"""
import errno
import json
import os
import random
import select
import signal
import subprocess
import time

import pytest

from harness import build
from harness.cluster import consumer_key
from harness.common import MIB, WAIT_S, b64, run, wait_until
from harness.faults import suspend
from harness.libringpost import Client, api
from harness.nats_wire import frame
from harness.shm_wire import EVENT_RING_BYTES
from harness.users import PASSWORD, User, Watch, nats_login
from modules.shm.steps import wait_consumers


@pytest.mark.core
def test_messages(nodes):
    """Messages keep their order and content through full rings, and a closed client's requests are still executed."""
    node, = nodes(queues="{policies: [{match: small, depth_max: 2}]}")
    a, b = Client(node.socket), Client(node.socket, main_queue="q")

    # These sizes wrap both rings several times, and need the backlog.
    rng = random.Random(1)
    values = [rng.randbytes(size) for size in [0, 1, 1500000, 262144, 262100] + [64] * 3000 + [9000] * 600]
    b.subscribe("q", prefetch=10000)
    numbers = [a.publish("q", value, f"key-{i}") for i, value in enumerate(values)]
    assert numbers == list(range(1, len(values) + 1))
    confirmed = batches = 0
    while confirmed < len(values):
        confirmed, batches = confirmed + a.take("CONFIRMED", id=confirmed + 1).count, batches + 1
    assert batches < len(values) / 10 and api.pending(a.handle) == 0
    got = [b.take("MESSAGE", key=b"key-%d" % i, value=value, count=1, left_us=0) for i, value in enumerate(values)]
    for m in got[:1500] + rng.sample(got[1500:], len(got) - 1500):
        b.repeat(lambda m=m: api.ack(m.consumer, m.id))
    settled = 0
    while settled < len(values):
        settled += b.take("SETTLED").count
    node.wait_stat("queue_messages", 0)
    assert node.stat("shm_published") == len(values) <= node.stat("shm_delivered")
    b.ack(got[0], "NOT_FOUND")

    a.put("q", "again")
    m = b.take("MESSAGE", value=b"again")
    assert api.retry(m.consumer, m.id, 20, b"later") == 0
    b.take("SETTLED")
    b.take("MESSAGE", id=m.id, count=2)
    a.subscribe("q")
    node.wait_stat("queue_consumers", 2)
    assert api.reject(m.consumer, m.id, b"not me") == 0
    b.take("SETTLED")
    m = a.take("MESSAGE", id=m.id, count=3)

    a.put("small", "1")
    first = a.publish("small", "2")
    a.publish("small", "3")
    assert "limits.queue_depth" in a.take("CONFIRMED", "FULL", id=first, count=2).reason

    # The node still executes what a client has flushed before closing.
    api.ack(m.consumer, m.id)
    a.publish("last", "words")
    a.close()
    b.subscribe("last")
    b.ack(b.take("MESSAGE", value=b"words"))
    node.wait_stat("queue_messages", 1)


def test_wakeups(nodes):
    """A sleeping shard and a client with its own event loop wake each other."""
    node, = nodes(shards="{idle: adaptive, idle_spin_us: 0}")
    producer, consumer = Client(node.socket), Client(node.socket)
    fd = api.fd(consumer.handle)
    consumer.subscribe("q")
    for i in range(200):
        while consumer.poll():
            pass
        consumer.events.clear()
        producer.put("q", str(i))
        while not any(e.type == "MESSAGE" for e in consumer.events):
            assert select.select([fd], [], [], WAIT_S)[0]
            while consumer.poll():
                pass
        m = consumer.take("MESSAGE", value=b"%d" % i)
        api.ack(m.consumer, m.id)
    assert node.stat("shm_wakeups") >= 200 and node.stat("shard_sleeps") > 0

    def is_quiet():
        consumer.poll()
        return not select.select([fd], [], [], 0)[0]

    wait_until("the descriptor is quiet", is_quiet)


def reply_key(job_key, envelope):
    return f"/q/{envelope['reply_to']}/p/{job_key.decode().rsplit('/', 1)[1]}"


@pytest.mark.core
def test_protocols(nodes):
    """Messages and jobs pass between libringpost at one node and the other ways in at another."""
    here, there = nodes(2)
    local, etcd = Client(here.socket), User(there)
    local.subscribe("inward")
    there.wait_dispatcher("inward")
    assert not etcd.put("/q/inward/p/first", "from etcd").error
    local.ack(local.take("MESSAGE", key=b"first", value=b"from etcd"))
    watch = Watch(etcd, consumer_key("outward"))
    here.wait_dispatcher("outward")
    local.put("outward", b"\0binary\xff", "second")
    key, value = watch.event()
    assert key.endswith(b"/second") and value == b"\0binary\xff"

    # A worker on the etcd API runs a job from the library.
    job = local.submit("outward", "text")
    key, value = watch.event()
    envelope = json.loads(value)
    assert envelope["data"] == "text"
    for chunk in ('{"v":1,"data":"one"}', "raw", '{"v":1,"final":true,"data":"end"}'):
        assert not etcd.put(reply_key(key, envelope), chunk).error
    for kind, value in ("JOB_OUTPUT", b"one"), ("JOB_OUTPUT", b"raw"), ("JOB_DONE", b"end"):
        local.take(kind, id=job, value=value)

    # Binary data is base64 for the etcd worker.
    job = local.submit("outward", b"\xff\0")
    key, value = watch.event()
    envelope = json.loads(value)
    assert envelope["data_base64"] == b64(b"\xff\0"), envelope
    response = json.dumps({"v": 1, "final": True, "data_base64": b64(b"\xfe")})
    assert not etcd.put(reply_key(key, envelope), response).error
    local.take("JOB_DONE", id=job, value=b"\xfe")

    # A worker on the library runs jobs from the etcd API. The first job needs a capability.
    local.subscribe("work", capabilities="gpu,big")
    there.wait_dispatcher("work")
    wait_consumers(there, "work")
    replies = Watch(etcd, consumer_key("replies"))
    assert not etcd.put("/q/work/p/j", '{"v":1,"ttl_ms":600000,"reply_to":"replies","need":["gpu"],"data":"in"}').error
    m = local.take("MESSAGE", key=b"j", value=b"in")
    assert 0 < m.left_us <= 600_000_000
    local.respond(m, "out")
    assert json.loads(replies.value()) == {"v": 1, "data": "out"}
    local.respond(m, "", last=True)
    assert json.loads(replies.value()) == {"v": 1, "final": True}
    local.respond(m, "late", status="NOT_FOUND")
    assert not etcd.put("/q/work/p/b", '{"v":1,"ttl_ms":600000,"reply_to":"replies","data_base64":"/w=="}').error
    local.respond(local.take("MESSAGE", value=b"\xff"), b"\xfd", last=True)
    assert json.loads(replies.value()) == {"v": 1, "final": True, "data_base64": b64(b"\xfd")}


def test_nats(nodes):
    """Messages pass between libringpost and the NATS listener, for one user with one set of permissions."""
    node, = nodes(required=True)
    User(node, "root").add_user("alice", readwrite=["/q/orders/"])
    local = Client(node.socket, user="alice", password=PASSWORD)
    admin, remote = nats_login(node, "root"), nats_login(node, "alice")
    admin.add_queue("orders")
    admin.add_queue("foreign")
    local.put("orders", "to nats", "orders.1")
    message, = remote.fetch("orders")
    assert (message.subject, message.data) == ("orders.1", b"to nats")
    remote.ack(message)

    # A pull consumer gets the headers of a message, except Nats-Request-Info, but never gets a job.
    job = local.submit("orders", "job")
    node.wait_stat("queue_messages", 1)
    listed = [(b"B", b"1"), (b"nats-request-info", b"forged"), (b"a", b""), (b"B", b"2")]
    local.take("CONFIRMED", id=local.try_publish_message("orders", "v", listed))
    message, = remote.fetch("orders")
    assert (message.headers, message.data) == (b"NATS/1.0\r\nB: 1\r\na: \r\nB: 2\r\n\r\n", b"v")
    remote.ack(message)
    assert api.cancel(local.handle, job) == 0
    local.take("JOB_DONE", "CANCELLED", id=job)
    node.wait_stat("queue_messages", 0)

    sid = remote.inbox()
    remote.send(frame("orders.2", b"from nats", f"_INBOX.{sid}", b"NATS/1.0\r\nA: b\r\nA:c\r\n\r\n"))
    assert "seq" in json.loads(remote.take(sid).data)
    local.subscribe("orders")
    local.ack(local.take("MESSAGE", key=b"orders.2", value=b"from nats", headers=[(b"A", b"b"), (b"A", b"c")]))
    node.wait_stat("queue_messages", 0)
    local.put("foreign", "v", "foreign.1", "DENIED")
    assert "denied" in remote.request("foreign.1", b"v")["error"]["description"]


def respond_until_blocked(worker, job):
    """Sends numbered chunks until the worker has to wait for the requester, and returns their number."""
    sent = 0
    while (number := api.respond(job.consumer, job.id, b"%60000d" % sent, 60000, False)) > 0 or worker.poll(300):
        sent += number > 0
        assert sent < 1000, "the worker never has to wait"
    return sent


def test_jobs(nodes):
    """A job ends when it expires, fails, is cancelled or loses one of its clients. unit/sdk/c/jobs has the other ends."""
    node, = nodes()
    requester, worker = Client(node.socket), Client(node.socket)
    requester.take("JOB_DONE", "DEADLINE_EXCEEDED", id=requester.submit("jobs", "", ttl_ms=50))
    worker.subscribe("jobs")
    job = requester.submit("jobs", "failed")
    m = worker.take("MESSAGE", value=b"failed")
    worker.take("CONFIRMED", id=api.fail(m.consumer, m.id, b"BAD_INPUT", b"no pizza"))
    requester.take("JOB_DONE", "FAILED", id=job, code="BAD_INPUT", reason="no pizza")
    node.wait_stat("queue_messages", 0)
    job = requester.submit("jobs", "cancelled")
    m = worker.take("MESSAGE", value=b"cancelled")
    api.cancel(requester.handle, job)
    requester.take("JOB_DONE", "CANCELLED", id=job)
    worker.take("REVOKED", id=m.id)

    # While the requester does not read, the worker's ring fills. No chunk is lost.
    job = requester.submit("jobs", "x" * 1000000)
    m = worker.take("MESSAGE", value=b"x" * 1000000)
    for i in range(respond_until_blocked(worker, m)):
        requester.take("JOB_OUTPUT", id=job, value=b"%60000d" % i)
    worker.repeat(lambda: api.respond(m.consumer, m.id, b"end", 3, True))
    api.flush(worker.handle)
    requester.take("JOB_DONE", id=job, value=b"end")
    assert not [e for e in requester.events if e.type == "JOB_OUTPUT"]

    requester.submit("jobs", "abandoned")
    m = worker.take("MESSAGE", value=b"abandoned")
    requester.close()
    worker.take("REVOKED", id=m.id)

    requester = Client(node.socket)
    job = requester.submit("jobs", "lost")
    m = worker.take("MESSAGE", value=b"lost")
    api.respond(m.consumer, m.id, b"begun", 5, False)
    api.flush(worker.handle)
    requester.take("JOB_OUTPUT", value=b"begun")
    worker.close()
    requester.take("JOB_DONE", "WORKER_LOST", id=job)


@pytest.mark.parametrize("idempotent, reruns_jobs", [(False, False), (True, False), (False, True)])
def test_a_worker_leaves_in_the_middle_of_a_job(nodes, idempotent, reruns_jobs):
    here, there = nodes(2)
    requester, first, second = Client(here.socket), Client(there.socket), Client(there.socket)
    first.subscribe("q", reruns_jobs=reruns_jobs)
    job = requester.submit("q", "job", headers=[(b"k", b"v")], idempotent=idempotent)
    first.take("MESSAGE", value=b"job", headers=[(b"k", b"v")], idempotent=idempotent)
    second.subscribe("q")
    first.close()
    if idempotent or reruns_jobs:
        second.ack(second.take("MESSAGE", value=b"job", count=2))
        requester.take("JOB_DONE", id=job, code="")
    else:
        requester.take("JOB_DONE", "WORKER_LOST", id=job)


def test_a_worker_that_leaves_passes_on_the_job_that_it_has_not_read(nodes):
    node, = nodes()
    requester, first, second = (Client(node.socket) for _ in range(3))
    first.subscribe("q")
    job = requester.submit("q", "job")
    wait_until("the job is delivered", lambda: node.stat("queue_deliveries_local"))
    first.close()
    second.subscribe("q")
    second.ack(second.take("MESSAGE", value=b"job"))
    requester.take("JOB_DONE", id=job, code="")


def test_headers(nodes):
    """Messages and jobs carry headers to another node, in order and with repeated names."""
    here, there = nodes(2)
    a, b = Client(here.socket), Client(there.socket)
    b.subscribe("q")
    given = [(b"traceparent", b"00-ab"), (b"Tag", b""), (b"Tag", b"\0\xff"), (b"Long", b"x" * 59000)]
    for listed in given[:3], [], given:
        assert a.try_publish_message("q", "plain", listed) > 0
    api.flush(a.handle)
    for listed in given[:3], [], given:
        b.ack(b.take("MESSAGE", value=b"plain", headers=listed, left_us=0))
    for listed in given, []:
        job = a.submit("q", "job", headers=listed)
        b.ack(b.take("MESSAGE", value=b"job", headers=listed))
        a.take("JOB_DONE", id=job, code="")


def test_stopped_worker(nodes):
    """A stopped worker keeps its job, gets no other, and counts as capable, also after a restart of the node."""
    node, = nodes()
    client = Client(node.socket)

    def check_stopped():
        wait_consumers(node, "q")
        job = client.submit("q", "second", need="gpu")
        node.wait_stat("queue_messages", 1)
        other = client.subscribe("q", capabilities="gpu")
        client.ack(client.take("MESSAGE", consumer=other, value=b"second", count=1))
        client.take("JOB_DONE", id=job)
        api.unsubscribe(other)
        api.flush(client.handle)

    # With `wait`, a job is accepted before any capable worker exists.
    job = client.submit("q", "first", need="gpu", wait=True)
    node.wait_stat("queue_messages", 1)
    stopped = client.subscribe("q", prefetch=5, capabilities="gpu")
    m = client.take("MESSAGE", value=b"first")
    assert api.stop(stopped) == 0
    client.respond(m, "done", last=True)
    client.take("JOB_DONE", id=job, value=b"done")
    node.wait_stat("queue_messages", 0)
    check_stopped()
    assert node.stop() == 0
    client.take("DISCONNECTED", "UNAVAILABLE")
    node.start()
    client.take("CONNECTED")
    api.flush(client.handle)
    check_stopped()


def test_streams(nodes):
    """Large binary jobs and many chunks cross two nodes, and a slow requester slows only its own job."""
    here, there = nodes(2)
    slow, fast, worker = Client(here.socket), Client(here.socket), Client(there.socket)
    worker.subscribe("q", prefetch=2)
    slow_job = slow.submit("q", "slow")
    held = worker.take("MESSAGE", value=b"slow")
    sent = respond_until_blocked(worker, held)

    data = random.Random(3).randbytes(1200000)
    job = fast.submit("q", data)
    m = worker.take("MESSAGE", value=data)
    worker.repeat(lambda: api.respond(m.consumer, m.id, data[::-1], len(data), True))
    api.flush(worker.handle)
    fast.take("JOB_DONE", id=job, value=data[::-1])

    # The chunks travel in batches, and the ack does not overtake them.
    job = fast.submit("q", "many")
    m = worker.take("MESSAGE", value=b"many")
    numbers = [api.respond(m.consumer, m.id, b"%4d" % i, 4, False) for i in range(600)]
    assert numbers[0] > 0 and numbers == list(range(numbers[0], numbers[0] + 600))
    worker.ack(m)
    fast.take("JOB_DONE", id=job, value=b"")
    assert [int(e.value) for e in fast.events if e.type == "JOB_OUTPUT"] == list(range(600))
    assert any(e.type == "CONFIRMED" and e.count == 256 for e in worker.events)

    assert api.ack(held.consumer, held.id) == 0
    api.flush(worker.handle)
    slow.take("JOB_DONE", id=slow_job)
    assert [int(e.value) for e in slow.events] == list(range(sent))


def sigterm(node):
    node.process.terminate()
    wait_until("the node has closed its socket", lambda: not os.path.exists(node.socket))
    return node.process


def drain_and_exit(node):
    command = subprocess.Popen(node.ctl_command("--local", "drain", "--exit"))
    wait_until("the node drains", lambda: "draining" in node.ctl("status"))
    return command


@pytest.mark.repetition(keep=["sigterm-worker", "drain_and_exit-requester"])
@pytest.mark.parametrize("index", [0, 1], ids=["requester", "worker"])
@pytest.mark.parametrize("begin_stop", [sigterm, drain_and_exit])
def test_stop_waits_for_job(nodes, index, begin_stop):
    """A stop of the requester's node or of the worker's node waits for a running job, and for its large result."""
    both = nodes(2, stop="{grace_ms: 600000}")
    requester, worker = (Client(n.socket) for n in both)
    worker.subscribe("q")
    job = requester.submit("q", "")
    m = worker.take("MESSAGE")
    worker.respond(m, "before")
    processes = [both[index].process, begin_stop(both[index])]
    # A node that did not wait would exit during these chunks.
    for _ in range(20):
        worker.respond(m, "during")
        time.sleep(0.05)
    assert [p.poll() for p in processes] == [None, None]
    api.respond(m.consumer, m.id, bytes(1200000), 1200000, True)
    api.flush(worker.handle)
    time.sleep(0.5)
    requester.take("JOB_DONE", id=job, value=bytes(1200000))
    assert [e.value for e in requester.events if e.type == "JOB_OUTPUT"] == [b"before"] + [b"during"] * 20
    assert [p.wait(WAIT_S) for p in processes] == [0, 0]


def test_a_worker_does_not_wait_for_the_requesters_node(nodes, freeze):
    """The final chunk frees the worker's only slot, although the frozen node of the requester cannot end the job."""
    near, far = nodes(2, links={"dead_after_ms": 60000})
    worker, requester = Client(near.socket, main_queue="q"), Client(far.socket)
    worker.subscribe("q", prefetch=1)
    wait_consumers(far, "q")
    jobs = [requester.submit("q", data) for data in ("first", "second")]
    first = worker.take("MESSAGE", value=b"first")
    near.wait_stat("queue_messages", 2)
    with freeze(far):
        api.respond(first.consumer, first.id, b"one", 3, True)
        second = worker.take("MESSAGE", value=b"second")
        api.respond(second.consumer, second.id, b"two", 3, True)
        api.flush(worker.handle)
    requester.take("JOB_DONE", id=jobs[0], value=b"one")
    requester.take("JOB_DONE", id=jobs[1], value=b"two")


def test_exact_slots_outlast_a_connection(nodes):
    """A handler that still runs after a restart of the node keeps its slot."""
    node, = nodes()
    client = Client(node.socket)
    worker = client.subscribe("q", prefetch=1, exact_slots=True)
    client.submit("q", "first")
    first = client.take("MESSAGE", value=b"first")
    node.kill()
    node.start()
    client.take("JOB_DONE", "UNKNOWN")
    client.take("CONNECTED")
    api.flush(client.handle)
    wait_consumers(node, "q")
    client.take("JOB_DONE", "DEADLINE_EXCEEDED", id=client.submit("q", "early", ttl_ms=300))
    client.submit("q", "second")
    api.release(worker, first.id)
    second = client.take("MESSAGE", value=b"second", count=1)
    assert second.job_id == int(node.ctl_json("job", "list", "q")["jobs"][0]["job"])


def test_restart(nodes):
    """After a restart of the node, the library reports the unknown outcomes, reconnects and subscribes again."""
    node, = nodes()
    with pytest.raises(TimeoutError, match="shm.socket"):
        Client(node.socket + "-absent", timeout_ms=50)
    client, producer = Client(node.socket), Client(node.socket)
    consumer = client.subscribe("q")
    client.put("q", "before")
    before = client.take("MESSAGE", value=b"before")
    suspend(node.process)
    first = client.publish("q", "1")
    client.publish("q", "2")
    second = client.publish("other", "3")
    job = client.submit("jobs", "")
    assert node.stop(signal.SIGKILL) == -signal.SIGKILL
    client.take("DISCONNECTED", "UNAVAILABLE")
    client.take("CONFIRMED", "UNKNOWN", id=first, count=2)
    client.take("CONFIRMED", "UNKNOWN", id=second, count=1)
    client.take("JOB_DONE", "UNKNOWN", id=job)
    assert api.pending(client.handle) == 0 and api.ack(consumer, before.id) == -errno.ENOTCONN
    producer.take("DISCONNECTED", "UNAVAILABLE")
    assert producer.try_publish("q", "x") == -errno.EAGAIN

    node.start()
    client.take("CONNECTED")
    producer.take("WRITABLE")
    producer.put("q", "after")
    client.ack(client.take("MESSAGE", consumer=consumer, value=b"before"))
    client.ack(client.take("MESSAGE", consumer=consumer, value=b"after"))
    assert node.stop() == 0 and not os.path.exists(node.socket)
    assert "stopped" in client.take("DISCONNECTED", "UNAVAILABLE").reason


def test_drain(nodes):
    """A consumer settles its messages during a drain, and continues without duplicates after the drain."""
    here, there = nodes(2, queues="{policies: [{match: q, resume_ms: 600000}]}")
    client, remote = Client(here.socket), Client(there.socket)
    client.subscribe("q")
    for value in "1", "2":
        client.put("q", value)
    first, second = client.take("MESSAGE"), client.take("MESSAGE")
    here.ctl("drain")
    client.ack(first)
    remote.put("q", "3")
    here.ctl("undrain")
    client.ack(client.take("MESSAGE", value=b"3", count=1))
    client.ack(second)
    assert not client.events, client.events


def test_a_drain_waits_for_a_task(nodes):
    here, there = nodes(2)
    client = Client(here.socket)
    client.subscribe("q")
    there.etcdctl("put", "/q/q/t/a", "data")
    task = client.take("MESSAGE")
    here.run_ctl("drain", "--seconds", "2", status=1)
    client.ack(task)
    here.ctl("drain")
    assert "succeeded" in there.ctl("task", "status", "q", "a")


@pytest.mark.sanitizer
def test_buffers(nodes, freeze):
    """Large messages survive a consumer's death, a reset and a transfer, and every buffer returns to its pool."""
    rng = random.Random(1)
    # One record fills the event ring exactly, and the larger records need fragments.
    sizes = [16384, 65536, 300001, MIB, MIB, *range(EVENT_RING_BYTES - 50, EVENT_RING_BYTES - 47), 3 * MIB, 70000]
    values = [rng.randbytes(size) for size in sizes]

    def put_all(client, queue):
        for value in values:
            client.put(queue, value)

    def take_all(client):
        got = {}
        while len(got) < len(values):
            m = client.take("MESSAGE")
            got[m.id] = m
        assert sorted(m.value for m in got.values()) == sorted(values)
        for m in got.values():
            client.ack(m)

    def wait_returned():
        for n in near, far:
            n.wait_stat("buffer_in_use", 0)

    near, far = nodes(2, port="vhost", shards='{idle: adaptive, cpus: "0,1"}', dpdk="{hugepages: off}",
                      max_request_bytes="4 MiB", limits="{message_bytes: 4 MiB}", deliver="{grpc_fallback: false}")
    far.wait_stat("link_bundles_up", 1)
    local, remote = Client(near.socket), Client(far.socket)
    local.subscribe("flow")
    wait_consumers(far, "flow")
    far.wait_dispatcher("flow")
    put_all(remote, "flow")
    take_all(local)
    assert far.stat("stream_shared_bytes") >= sum(sizes[:3])
    wait_returned()

    # The consumer dies while its ring, its backlog and the stream refer to the buffers.
    put_all(remote, "death")
    near.wait_dispatcher("death")
    victim = Client(near.socket)
    victim.subscribe("death")
    victim.take("MESSAGE")
    wait_until("a delivery waits for the consumer", lambda: near.stat("shm_backlog_bytes") > 0)
    victim.close()
    local.subscribe("death")
    take_all(local)
    wait_returned()

    # The link dies while TCP has a part of a buffer in its send queue.
    sent = far.stat("stream_link_sent_bytes")
    with freeze(near):
        remote.publish("flow", values[3])
        api.flush(remote.handle)
        far.wait_stat("link_bundles_up", 0)
        assert far.stat("stream_link_sent_bytes") > sent + 65536
    remote.close()
    for n in near, far:
        n.wait_stat("link_bundles_up", 1)
        n.wait_stat("repl_peers_online", 1)

    def flow_is_empty():
        local.poll(10)
        while any(e.type == "MESSAGE" for e in local.events):
            m = local.take("MESSAGE")
            assert m.value == values[3]
            local.ack(m)
        return near.stat("buffer_in_use") + far.stat("buffer_in_use") == 0

    wait_until("the interrupted message has arrived or has been dropped", flow_is_empty)

    # The queue moves while a consumer that does not read holds its first messages.
    remote, reader = Client(far.socket), Client(near.socket)
    put_all(remote, "moved")
    near.wait_dispatcher("moved")
    reader.subscribe("moved")
    wait_until("a delivery waits for the consumer", lambda: near.stat("shm_backlog_bytes") > 0)
    far.ctl("drain")
    far.wait_stat("queue_messages", 0)
    take_all(reader)
    reader.close()
    wait_returned()


def test_the_largest_message_under_the_default_settings(nodes):
    node, = nodes()
    largest = random.Random(1).randbytes(8320 * 1024)
    sender, receiver = Client(node.socket), Client(node.socket)
    assert sender.try_publish("frames", largest + b"x") == -errno.EMSGSIZE
    receiver.subscribe("frames")
    for number in [sender.publish("frames", largest) for _ in range(4)]:
        sender.take("CONFIRMED", id=number)
        receiver.ack(receiver.take("MESSAGE", value=largest))
    job = sender.submit("frames", largest)
    receiver.respond(receiver.take("MESSAGE", value=largest), largest[::-1], last=True)
    sender.take("JOB_DONE", id=job, value=largest[::-1])
    node.wait_stat("buffer_in_use", 0)


def test_crowd(nodes):
    """Each of 2,000 workers on two nodes runs one job at the same time, and each response reaches its own job."""
    count = 2000
    both = nodes(2)
    workers, requesters = ([Client(node.socket) for node in both for _ in range(4)] for _ in range(2))
    share = count // len(workers)
    for worker in workers:
        for _ in range(share):
            worker.subscribe("q", prefetch=1)
    submitted = [{r.submit("q", name): name for name in (b"%d.%d" % (i, k) for k in range(share))}
                 for i, r in enumerate(requesters)]
    running = [(worker, worker.take("MESSAGE")) for worker in workers for _ in range(share)]
    assert len({m.consumer for _, m in running}) == len({m.value for _, m in running}) == count
    for last in False, True:
        for worker, m in running:
            worker.repeat(lambda m=m, last=last: api.respond(m.consumer, m.id, m.value, len(m.value), last))
        for worker in workers:
            api.flush(worker.handle)
    for requester, names in zip(requesters, submitted):
        for kind in "JOB_OUTPUT", "JOB_DONE":
            assert {e.id: e.value for e in (requester.take(kind) for _ in names)} == names
        assert not requester.events, requester.events[:10]


def test_examples(nodes):
    """The programs of docs/examples/libringpost do what their page says."""
    def example(name):
        return build.built(f"test/modules/shm/{name}")

    node, = nodes()
    os.environ["RINGPOST_SOCKET"] = node.socket
    worker = subprocess.Popen([example("worker"), "orders"], stdout=subprocess.PIPE, text=True)
    subprocess.Popen([example("job_worker"), "shout"])
    lines = [f"order {i}\n" for i in range(1000)]
    run(example("producer"), "orders", input="".join(lines))
    assert [worker.stdout.readline() for _ in lines] == lines
    assert run(example("job_requester"), "shout", "good morning").stdout == "GOOD\nMORNING\n"
    wait_until("the orders are acked", lambda: node.stat("queue_acks") >= len(lines))

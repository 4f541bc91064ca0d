#!/usr/bin/python3
# SPDX-License-Identifier: Apache-2.0
"""Tests libringpost against real nodes, together with the etcd API and the NATS listener.

usage: shm.py BINARIES EXAMPLES SCENARIO

EXAMPLES is the folder with the built programs of docs/examples/libringpost. SCENARIO is the name of a function in
this file. The first three arguments have the places that auth.py expects, whose clients this file uses.
"""
import concurrent.futures
import contextlib
import ctypes
import errno
import fcntl
import json
import os
import random
import select
import signal
import socket
import struct
import subprocess
import sys
import time
import uuid

sys.path[:0] = [os.path.join(os.path.dirname(os.path.realpath(__file__)), "..", f) for f in ("harness", "security")]
import auth
import hostile
import libringpost
from auth import PASSWORD, b64, fields, passed, refused
from cluster import wait_until
from libringpost import WAIT_S, Client, Job, RawEvent, api, filled
from ports import free_port

EXAMPLES, SCENARIO = sys.argv[2:4]
MIB = 1 << 20
EVENT_RING_BYTES = 2 * MIB


@contextlib.contextmanager
def nodes(count=1, required=False, shm="", port=None, **config):
    """Yields the nodes. A node has three shards, so that most queues are not on their client's shard."""
    config = {"shards": '{idle: adaptive, cpus: "0,1,0"}', **config}
    cluster = auth.make_cluster(count, required, **config)
    cluster.port = port
    for n in cluster.nodes:
        n.socket = os.path.join(n.dir, "client.sock")
        n.extra["shm"] = f"{{socket: {n.socket}, {shm}}}"
    with cluster:
        auth.wait_joined(cluster)
        yield cluster.nodes if count > 1 else cluster.nodes[0]


def stat(node, name):
    return node.stats("ringpost_" + name).get(name, 0)


def wait_stat(node, name, value):
    wait_until(f"{name} is {value}", WAIT_S, lambda: stat(node, name) == value)


def wait_consumers(client, queue, count=1):
    """Waits until an etcd client sees the records of a queue's consumers, and returns the records."""
    def records():
        return client.ok("kv/range", key=b64(f"/q/{queue}/c/"), range_end=b64(f"/q/{queue}/c0")).get("kvs", [])

    wait_until(f"{queue} has {count} consumers", WAIT_S, lambda: len(records()) == count)
    return records()


def connect_fails(code, text, path, **options):
    try:
        Client(path, **options)
    except OSError as e:
        assert e.errno == code and text in e.strerror, e
    else:
        raise AssertionError("the client has connected")


def round_trip(client):
    consumer = client.subscribe("probe")
    client.put("probe", "probe")
    client.ack(client.take("MESSAGE", value=b"probe"))
    api.unsubscribe(consumer)


def event_of(watch):
    """Returns the key and the value of the next event of an etcd watch."""
    kv = fields(fields(watch.next()[11])[2])
    return kv[1].decode(), kv.get(5, b"")

# ---- scenarios ----


def messages():
    """Order, sizes, batches, backpressure, and the three ways to settle a message."""
    with nodes(queues="{policies: [{match: small, depth_max: 2}]}") as node:
        a, b = Client(node.socket), Client(node.socket, main_queue="q")
        assert not api.queue_open(a.handle, b"a/b") and not api.subscribe(a.handle, b"", None)
        assert [a.try_publish("q", "v", key) for key in ("", "a/b", "k" * 256)] == [-errno.EINVAL] * 3
        assert a.try_publish("q", bytes(2 * MIB)) == -errno.EMSGSIZE
        a.subscribe("ch:table")
        a.take("ENDED", "DENIED")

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
        wait_stat(node, "queue_messages", 0)
        assert stat(node, "shm_published") == len(values) <= stat(node, "shm_delivered")
        b.ack(got[0], "NOT_FOUND")

        place = ctypes.c_void_p()
        assert api.reserve(a.queue("q"), b"k", 1, 5, ctypes.byref(place)) > 0
        ctypes.memmove(place, b"there", 5)
        a.take("CONFIRMED")
        m = b.take("MESSAGE", value=b"there")
        assert api.retry(m.consumer, m.id, 20, b"later") == 0
        b.take("SETTLED")
        b.take("MESSAGE", id=m.id, count=2)
        other = a.subscribe("q")
        wait_consumers(auth.Client(node), "q", 2)
        assert api.reject(m.consumer, m.id, b"not me") == 0
        b.take("SETTLED")
        a.take("MESSAGE", id=m.id, count=3)
        # An ack that includes another consumer's message still settles the consumer's own message.
        own = b.subscribe("q", match="own-")
        api.unsubscribe(m.consumer)
        b.put("q", "x", "other")
        a.take("MESSAGE", key=b"other")
        api.unsubscribe(other)
        holder = a.subscribe("q", prefetch=2)
        held = [a.take("MESSAGE", consumer=holder) for _ in range(2)]
        a.put("q", "x", "own-1")
        m = b.take("MESSAGE", consumer=own)
        assert api.ack(own, held[0].id) == api.ack(own, m.id) == 0
        b.take("SETTLED", "NOT_FOUND", count=2)
        wait_stat(node, "queue_messages", 2)

        a.put("small", "1")
        first = a.publish("small", "2")
        a.publish("small", "3")
        assert "limits.queue_depth" in a.take("CONFIRMED", "FULL", id=first, count=2).reason

        # The node still executes what a client has flushed before closing.
        for m in held:
            api.ack(m.consumer, m.id)
        a.publish("last", "words")
        a.close()
        b.subscribe("last")
        b.ack(b.take("MESSAGE", value=b"words"))
        wait_stat(node, "queue_messages", 1)

        same = uuid.uuid4().bytes
        replaced = b.subscribe("twice", uuid=same)
        wait_consumers(auth.Client(node), "twice")
        Client(node.socket).subscribe("twice", uuid=same)
        b.take("ENDED", "CANCELLED", consumer=replaced)
        assert api.ack(replaced, 1) == -errno.ENOTCONN


def wakeups():
    """A sleeping shard and a client with its own event loop wake each other."""
    with nodes(shards="{idle: adaptive, idle_spin_us: 0}") as node:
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
        assert stat(node, "shm_wakeups") >= 200 and stat(node, "shard_sleeps") > 0

        def is_quiet():
            consumer.poll()
            return not select.select([fd], [], [], 0)[0]

        wait_until("the descriptor is quiet", WAIT_S, is_quiet)


def protocols():
    """Messages and jobs pass between libringpost at one node and the other ways in at another."""
    with nodes(2) as (here, there):
        local, etcd = Client(here.socket), auth.Client(there)
        local.subscribe("inward")
        there.wait_dispatcher("inward")
        passed(etcd.put("/q/inward/p/first", "from etcd"))
        local.ack(local.take("MESSAGE", key=b"first", value=b"from etcd"))
        watch = auth.Watch(etcd, auth.consumer("outward"))
        here.wait_dispatcher("outward")
        local.put("outward", b"\0binary\xff", "second")
        key, value = event_of(watch)
        assert key.endswith("/second") and value == b"\0binary\xff"

        # A worker on the etcd API runs a job from the library.
        job = local.submit("outward", "text")
        key, value = event_of(watch)
        envelope = json.loads(value)
        assert envelope["data"] == "text"
        reply_key = f"/q/{envelope['reply_to']}/p/{key.rsplit('/', 1)[1]}"
        for chunk in ('{"v":1,"data":"one"}', "raw", '{"v":1,"final":true,"data":"end"}'):
            passed(etcd.put(reply_key, chunk))
        for kind, value in ("JOB_OUTPUT", b"one"), ("JOB_OUTPUT", b"raw"), ("JOB_DONE", b"end"):
            local.take(kind, id=job, value=value)

        # Binary data is base64 for the etcd worker.
        job = local.submit("outward", b"\xff\0")
        key, value = event_of(watch)
        envelope = json.loads(value)
        assert envelope["data_base64"] == b64(b"\xff\0"), envelope
        passed(etcd.put(f"/q/{envelope['reply_to']}/p/{key.rsplit('/', 1)[1]}",
                        json.dumps({"v": 1, "final": True, "data_base64": b64(b"\xfe")})))
        local.take("JOB_DONE", id=job, value=b"\xfe")

        # A worker on the library runs jobs from the etcd API. The first job needs a capability.
        local.subscribe("work", capabilities="gpu,big")
        there.wait_dispatcher("work")
        wait_consumers(etcd, "work")
        replies = auth.Watch(etcd, auth.consumer("replies"))
        passed(etcd.put("/q/work/p/j", '{"v":1,"ttl_ms":600000,"reply_to":"replies","need":["gpu"],"data":"in"}'))
        m = local.take("MESSAGE", key=b"j", value=b"in")
        assert 0 < m.left_us <= 600_000_000
        local.respond(m, "out")
        assert json.loads(replies.value()) == {"v": 1, "data": "out"}
        local.respond(m, "", last=True)
        assert json.loads(replies.value()) == {"v": 1, "final": True}
        local.respond(m, "late", status="NOT_FOUND")
        passed(etcd.put("/q/work/p/b", '{"v":1,"ttl_ms":600000,"reply_to":"replies","data_base64":"/w=="}'))
        local.respond(local.take("MESSAGE", value=b"\xff"), b"\xfd", last=True)
        assert json.loads(replies.value()) == {"v": 1, "final": True, "data_base64": b64(b"\xfd")}
        for stream in watch, replies:
            stream.out.put(None)


def nats():
    """Messages pass between libringpost and the NATS listener, for one user with one set of permissions."""
    port = free_port()
    with nodes(required=True, nats=f'{{listen: "127.0.0.1:{port}"}}') as node:
        auth.Client(node, "root").add_user("alice", readwrite=["/q/orders/"])
        local = Client(node.socket, user="alice", password=PASSWORD)

        def connect(user):
            stream = socket.create_connection(("127.0.0.1", port), WAIT_S).makefile("rwb")
            stream.write(b'CONNECT {"user":"%s","pass":"%s","headers":true}\r\nSUB _reply 1\r\n' % (user, PASSWORD.encode()))
            return stream

        def request(stream, subject, body, headers=b""):
            """Returns the words of the reply's first line, and its payload."""
            sizes = b"%d %d" % (len(headers), len(headers + body)) if headers else b"%d" % len(body)
            stream.write(b"%s %s _reply %s\r\n%s\r\n" % (b"HPUB" if headers else b"PUB", subject, sizes, headers + body))
            stream.flush()
            while (words := stream.readline().split())[0] not in (b"MSG", b"HMSG"):
                assert words[0] != b"-ERR", words
            return words, stream.read(int(words[-1]) + 2)[:-2]

        admin, remote = connect(b"root"), connect(b"alice")
        for name in b"orders", b"foreign":
            assert b'"error"' not in request(admin, b"$JS.API.STREAM.CREATE." + name,
                                             b'{"name":"%s","subjects":["%s.>"],"retention":"workqueue"}' % (name, name))[1]
        assert b'"error"' not in request(admin, b"$JS.API.CONSUMER.CREATE.orders.w",
                                         b'{"stream_name":"orders","config":{"durable_name":"w","ack_policy":"explicit"}}')[1]
        local.put("orders", "to nats", "orders.1")
        words, value = request(remote, b"$JS.API.CONSUMER.MSG.NEXT.orders.w", b'{"batch":1}')
        assert words[1] == b"orders.1" and value == b"to nats", (words, value)
        request(remote, words[3], b"+ACK")
        # A pull consumer gets the headers of a message, except Nats-Request-Info, but never gets a job.
        job = local.submit("orders", "job")
        wait_stat(node, "queue_messages", 1)
        listed = [(b"B", b"1"), (b"nats-request-info", b"forged"), (b"a", b""), (b"B", b"2")]
        local.take("CONFIRMED", id=local.try_publish_message("orders", "v", listed))
        words, value = request(remote, b"$JS.API.CONSUMER.MSG.NEXT.orders.w", b'{"batch":1}')
        assert value == b"NATS/1.0\r\nB: 1\r\na: \r\nB: 2\r\n\r\nv", (words, value)
        request(remote, words[3], b"+ACK")
        assert api.cancel(local.handle, job) == 0
        local.take("JOB_DONE", "CANCELLED", id=job)
        wait_stat(node, "queue_messages", 0)
        assert b'"seq"' in request(remote, b"orders.2", b"from nats", b"NATS/1.0\r\nA: b\r\nA:c\r\n\r\n")[1]
        local.subscribe("orders")
        local.ack(local.take("MESSAGE", key=b"orders.2", value=b"from nats", headers=[(b"A", b"b"), (b"A", b"c")]))
        wait_stat(node, "queue_messages", 0)
        local.put("foreign", "v", "foreign.1", "DENIED")
        assert b"denied" in request(remote, b"foreign.1", b"v")[1]


def jobs():
    """Every way in which a job can end, and the backpressure on its worker."""
    with nodes() as node:
        etcd, requester, worker = auth.Client(node), Client(node.socket), Client(node.socket)
        requester.take("JOB_DONE", "NO_CONSUMER", id=requester.submit("jobs", "", fail_fast=True))
        requester.take("JOB_DONE", "DEADLINE_EXCEEDED", id=requester.submit("jobs", "", ttl_ms=50))
        requester.take("JOB_DONE", "INVALID", id=requester.submit("jobs", "", need="two words"))
        job = requester.submit("jobs", "")
        assert api.cancel(requester.handle, job) == 0
        requester.take("JOB_DONE", "CANCELLED", id=job)

        worker.subscribe("jobs", capabilities="gpu")
        wait_consumers(etcd, "jobs")
        requester.take("JOB_DONE", "NO_CONSUMER", id=requester.submit("jobs", "", need="gpu,tpu"))
        job = requester.submit("jobs", "acked", need="gpu")
        worker.ack(worker.take("MESSAGE", value=b"acked"))
        requester.take("JOB_DONE", id=job, value=b"")
        job = requester.submit("jobs", "rejected")
        m = worker.take("MESSAGE", value=b"rejected")
        api.reject(m.consumer, m.id, None)
        worker.take("SETTLED")
        requester.take("JOB_DONE", "REJECTED", id=job)
        job = requester.submit("jobs", "large", max_bytes=100)
        worker.respond(worker.take("MESSAGE", value=b"large"), "x" * 200, status="TOO_LARGE")
        requester.take("JOB_DONE", "TOO_LARGE", id=job)
        worker.take("REVOKED")
        job = requester.submit("jobs", "cancelled")
        m = worker.take("MESSAGE", value=b"cancelled")
        api.cancel(requester.handle, job)
        requester.take("JOB_DONE", "CANCELLED", id=job)
        worker.take("REVOKED", id=m.id)
        worker.respond(m, "late", status="NOT_FOUND")

        # While the requester does not read, the worker's ring fills. No chunk is lost.
        job = requester.submit("jobs", "x" * 1000000)
        m = worker.take("MESSAGE", value=b"x" * 1000000)
        sent = 0
        while (number := api.respond(m.consumer, m.id, b"%60000d" % sent, 60000, False)) > 0 or worker.poll(300):
            sent += number > 0
            assert sent < 1000, "the worker never has to wait"
        for i in range(sent):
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


def headers():
    """Messages and jobs carry headers to another node, in order and with repeated names."""
    with nodes(2) as (here, there):
        a, b = Client(here.socket), Client(there.socket)
        b.subscribe("q")
        given = [(b"traceparent", b"00-ab"), (b"Tag", b""), (b"Tag", b"\0\xff"), (b"Long", b"x" * 59000)]
        assert a.try_publish_message("q", "v", given + given) == -errno.EMSGSIZE
        for bad in (b"", b"v"), (b"a:b", b"v"), (b"a", b"two\r\nlines"):
            assert "header" in a.take("CONFIRMED", "INVALID", id=a.try_publish_message("q", "v", [bad])).reason
            a.take("JOB_DONE", "INVALID", id=a.submit("q", "v", headers=[bad]), code="INVALID")
        for listed in given[:3], [], given:
            assert a.try_publish_message("q", "plain", listed) > 0
        api.flush(a.handle)
        for listed in given[:3], [], given:
            b.ack(b.take("MESSAGE", value=b"plain", headers=listed, left_us=0))
        for listed in given, []:
            job = a.submit("q", "job", headers=listed)
            b.ack(b.take("MESSAGE", value=b"job", headers=listed))
            a.take("JOB_DONE", id=job, code="")


def failing():
    """The requester gets a worker's code and text after the earlier chunks, and no other worker tries the job."""
    with nodes() as node:
        requester, worker = Client(node.socket), Client(node.socket)
        consumers = [worker.subscribe("q"), worker.subscribe("q")]
        wait_consumers(auth.Client(node), "q", 2)
        for code, text, status, reason in [(b"BAD_INPUT", b"no pizza", "FAILED", "no pizza"), (b"OK", b"no", "FAILED", "no"),
                                           (b"INTERNAL", "€".encode() * 2000, "INTERNAL", "€" * 1365)]:
            job = requester.submit("q", "")
            m = worker.take("MESSAGE", count=1)
            assert [api.fail(m.consumer, m.id, bad, None) for bad in (None, b"two words", b"x" * 256)] == [-errno.EINVAL] * 3
            first = api.respond(m.consumer, m.id, b"begun", 5, False)
            assert api.fail(m.consumer, m.id, code, text) == first + 1
            worker.take("CONFIRMED", id=first, count=2)
            requester.take("JOB_DONE", status, id=job, code=code.decode(), reason=reason)
            assert [e.value for e in requester.events] == [b"begun"]
            requester.events.clear()
        job = requester.submit("q", "")
        for _ in consumers:
            m = worker.take("MESSAGE")
            api.reject(m.consumer, m.id, b"out of cheese")
            worker.take("SETTLED")
        assert "out of cheese" in requester.take("JOB_DONE", "REJECTED", id=job, code="REJECTED").reason
        wait_stat(node, "queue_messages", 0)


def stopping():
    """A stopped worker keeps its job, gets no other, and counts as capable, also after a restart of the node."""
    with nodes() as node:
        client = Client(node.socket)

        def check_stopped():
            wait_consumers(auth.Client(node), "q")
            job = client.submit("q", "second", need="gpu")
            wait_stat(node, "queue_messages", 1)
            other = client.subscribe("q", capabilities="gpu")
            client.ack(client.take("MESSAGE", consumer=other, value=b"second", count=1))
            client.take("JOB_DONE", id=job)
            api.unsubscribe(other)
            api.flush(client.handle)

        # With `wait`, a job is accepted before any capable worker exists.
        job = client.submit("q", "first", need="gpu", wait=True)
        wait_stat(node, "queue_messages", 1)
        stopped = client.subscribe("q", prefetch=5, capabilities="gpu")
        m = client.take("MESSAGE", value=b"first")
        assert api.stop(stopped) == 0
        client.respond(m, "done", last=True)
        client.take("JOB_DONE", id=job, value=b"done")
        wait_stat(node, "queue_messages", 0)
        check_stopped()
        assert node.stop() == 0
        client.take("DISCONNECTED", "UNAVAILABLE")
        node.start()
        client.take("CONNECTED")
        api.flush(client.handle)
        check_stopped()


def streams():
    """Large binary jobs and many chunks cross two nodes, and a slow requester slows only its own job."""
    with nodes(2) as (here, there):
        slow, fast, worker = Client(here.socket), Client(here.socket), Client(there.socket)
        worker.subscribe("q", prefetch=2)
        slow_job = slow.submit("q", "slow")
        held, sent = worker.take("MESSAGE", value=b"slow"), 0
        while (number := api.respond(held.consumer, held.id, b"%60000d" % sent, 60000, False)) > 0 or worker.poll(300):
            sent += number > 0
            assert sent < 1000, "the worker never has to wait"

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


def shutdown():
    """A SIGTERM of the worker's node or of the requester's node waits for a running job, and for its large result."""
    for stopped in range(2):
        with nodes(2, stop="{grace_ms: 600000}") as (here, there):
            node = (here, there)[stopped]
            requester, worker = Client(here.socket), Client(there.socket)
            worker.subscribe("q")
            job = requester.submit("q", "")
            m = worker.take("MESSAGE")
            worker.respond(m, "before")
            node.process.send_signal(signal.SIGTERM)
            wait_until("the node has closed its socket", WAIT_S, lambda node=node: not os.path.exists(node.socket))
            # A node that did not wait would exit during these chunks.
            for _ in range(20):
                worker.respond(m, "during")
                time.sleep(0.05)
            assert node.process.poll() is None
            api.respond(m.consumer, m.id, bytes(1200000), 1200000, True)
            api.flush(worker.handle)
            time.sleep(0.5)
            requester.take("JOB_DONE", id=job, value=bytes(1200000))
            assert [e.value for e in requester.events] == [b"before"] + [b"during"] * 20
            assert node.process.wait(WAIT_S) == 0


def versions():
    """A program that was built with smaller or larger structs works, unless the program sets an unknown field."""
    with nodes() as node:
        client = Client(node.socket)
        job = filled(Job, queue="q", ttl_ms=600000, fail_fast=True, header_count=1)
        larger = ctypes.create_string_buffer(ctypes.sizeof(Job) + 8)
        ctypes.memmove(larger, job, Job.headers.offset)
        for given, size in (job, Job.headers.offset), (larger, len(larger)):
            for event_size in RawEvent.code.offset, ctypes.sizeof(RawEvent) + 8:
                number, array = api.submit_sized(client.handle, given, size), ctypes.create_string_buffer(b"\xff" * 255)
                assert api.poll_sized(client.handle, array, event_size, 2, WAIT_S * 1000) == 1
                event = RawEvent.from_buffer(array)
                assert event.id == number and api.status_name(event.status) == b"NO_CONSUMER"
                assert array[event_size] == b"\xff" and not any(array[ctypes.sizeof(RawEvent):event_size])
        larger[len(larger) - 1] = 1
        assert api.submit_sized(client.handle, larger, len(larger)) == -errno.EINVAL


def permissions():
    """The users, roles and prefix options of the etcd API apply, also after they change."""
    with nodes(required=True, readonly_prefix="/q/frozen/") as node:
        root = auth.Client(node, "root")
        etcd = root.tenant("alice", readwrite=["/q/own/", "/q/probe/", "/q/frozen/"], write=["/q/drop/p/", "/q/part/p/a"], read=["/q/seen/"])
        connect_fails(errno.EACCES, "auth is on", node.socket)
        connect_fails(errno.EACCES, "authentication failed", node.socket, user="alice", password="wrong")
        connect_fails(errno.EACCES, "invalid auth token", node.socket, token="wrong")
        assert 'login failed for user "alice" at shm:pid=' in node.log_text()
        round_trip(Client(node.socket, token=etcd.token))
        alice = Client(node.socket, user="alice", password=PASSWORD)

        letter = '{"v":1,"dead_letter":{"queue":"%s"}}\nvalue'
        envelope = '{"v":1,"ttl_ms":600000,"reply_to":"%s"}'
        for queue, key, value, allowed in [
            ("drop", "k", "v", True), ("part", "a1", "v", True), ("part", "b1", "v", False), ("seen", "k", "v", False),
            ("foreign", "k", "v", False), ("frozen", "k", "v", False), ("drop", "k", letter % "own", True),
            ("drop", "k", letter % "foreign", False), ("drop", "k", envelope % "own", True),
            ("drop", "k", " " + envelope % "foreign", False),
        ]:
            assert ("error" not in etcd.put(f"/q/{queue}/p/{key}", value)) == allowed, (queue, key, value)
            alice.put(queue, value, key, "OK" if allowed else "DENIED")
        for queue in "drop", "seen", "foreign", "frozen":
            assert auth.Watch(etcd, auth.consumer(queue)).refusal
            alice.take("ENDED", "DENIED", consumer=alice.subscribe(queue))
        alice.take("JOB_DONE", "DENIED", id=alice.submit("foreign", ""))

        # A worker responds without a permission on the reply queue, but only to a job that it has.
        consumer = alice.subscribe("own")
        admin = Client(node.socket, user="root", password=PASSWORD)
        job = admin.submit("own", "")
        m = alice.take("MESSAGE", consumer=consumer)
        alice.respond(m._replace(id=m.id + 1), "forged", status="NOT_FOUND")
        alice.respond(m, "done", last=True)
        admin.take("JOB_DONE", id=job, value=b"done")
        # Jobs and chunks are bodies too. A job cannot succeed without one of its chunks.
        alice.take("JOB_DONE", "DENIED", id=alice.submit("own", envelope % "foreign"))
        job = admin.submit("own", "")
        m = alice.take("MESSAGE", consumer=consumer)
        alice.respond(m, envelope % "foreign", status="DENIED")
        admin.take("JOB_DONE", "FAILED", id=job, code="DENIED")
        alice.take("JOB_DONE", "DENIED", id=alice.submit("part", ""))
        assert '"alice"' in node.ctl("consumers", "own", "-j")

        root.grant("alice", "WRITE", "/q/waiting/")
        root.revoke("alice", "/q/drop/p/")
        root.revoke("alice", "/q/own/")
        alice.take("ENDED", "DENIED", consumer=consumer)
        alice.put("drop", "v", status="DENIED")
        job = alice.submit("waiting", "")
        wait_until("the job is enqueued", WAIT_S, lambda: root.get("/q/waiting").get("kvs"))
        root.revoke("alice", "/q/waiting/")
        alice.take("JOB_DONE", "DENIED", id=job)
        root.ok("auth/user/changepw", name="alice", password="another")
        assert "new password" in alice.take("DISCONNECTED", "UNAVAILABLE").reason
        alice.take("DISCONNECTED", "DENIED")
        refused(etcd.put("/q/part/p/a"), "token")

    with nodes() as node:
        anonymous = Client(node.socket)
        anonymous.put("open", "v")
        auth.Client(node).enable_auth()
        assert "auth is on" in anonymous.take("DISCONNECTED", "UNAVAILABLE").reason


def forged_replies():
    """No protocol accepts a body that some JSON decoder reads as an envelope with a foreign reply_to."""
    def spellings(queue):
        plain = '{"v":1,"ttl_ms":600000,"reply_to":"%s"}' % queue
        return [auth.raw(text) for text in (
            plain, plain.replace("_", "\\u005f"), plain.replace(queue, "\\u%04x" % ord(queue[0]) + queue[1:]),
            plain.replace("reply_to", "Reply_TO"), plain.replace(":1,", ":2.0,"), "\ufeff " + plain + "trailing",
            b'{"x":[NaN,"\xff"],' + plain[1:].encode(), '{"x":' + "[" * 5000 + "]" * 5000 + "," + plain[1:],
            '{"data":"%s",' % ("x" * 1000000) + plain[1:], '{"v":1,"dead_letter":{"queue":"s"}}\n' + plain)]

    address = f"127.0.0.1:{free_port()}"
    with nodes(required=True, nats=f'{{listen: "{address}"}}') as node:
        root = auth.Client(node, "root")
        etcd = root.tenant("alice", write=["/q/s/p/", "/q/own/p/"])
        auth.nats_wire.connect(address, **{"user": "root", "pass": PASSWORD}).add_queue("s")
        nats = auth.nats_wire.connect(address, **{"user": "alice", "pass": PASSWORD})
        local = Client(node.socket, user="alice", password=PASSWORD)

        foreign = spellings("victim")
        foreign += [foreign[0].decode().encode(code) for code in ("utf-16", "utf-16-be", "utf-32-le")]
        foreign += [b'{"v":1,"ttl_ms":1,"reply_to":"%s","reply_to":"%s"}' % pair
                    for pair in ((b"own", b"victim"), (b"victim", b"own"))]
        for value in foreign:
            assert "error" in etcd.put("/q/s/p/k", value) and "error" in etcd.txn_put("/q/s/p/k", value), value[:80]
            assert nats.request("s.k", value)["error"]["code"] == 403, value[:80]
            local.put("s", value, status="DENIED")
        assert auth.depth(node, "s") == 0

        harmless = [b'{"reply_to":"victim"}', b'{"ttl_ms":1,"data":"%s"}' % (b"x" * 100000), b'{"data":%s}' % foreign[0]]
        for value in harmless:
            passed(etcd.put("/q/s/p/k", value))
        for value in harmless + spellings("own"):
            nats.must("s.k", value)
            local.put("s", value)

        # A chunk arrives under its job's key, so a permission for the key in the worker's put is not enough.
        worker = root.tenant("bob", readwrite=["/q/w/"], write=["/q/victim/p/mine"])
        chunk = f"{auth.consumer('w')}/1/mine/0"
        for put in worker.put, worker.txn_put:
            auth.refused(put(chunk, foreign[0]), auth.DENIED)
            assert auth.DENIED not in put(chunk, "harmless").get("error", "")
        passed(worker.put("/q/w/p/mine", b'{"v":1,"ttl_ms":1000,"reply_to":"victim"}'))

        admin = Client(node.socket, user="root", password=PASSWORD)
        assert "private inbox" in admin.take("ENDED", "DENIED", consumer=admin.subscribe("inbox:" + "1" * 32)).reason


def restart():
    """After a restart of the node, the library reports the unknown outcomes, reconnects and subscribes again."""
    with nodes() as node:
        connect_fails(errno.ETIMEDOUT, "shm.socket", node.socket + "-absent", timeout_ms=50)
        client, producer = Client(node.socket), Client(node.socket)
        consumer = client.subscribe("q")
        client.put("q", "before")
        before = client.take("MESSAGE", value=b"before")
        node.process.send_signal(signal.SIGSTOP)
        os.waitpid(node.process.pid, os.WUNTRACED)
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
        client.ack(client.take("MESSAGE", consumer=consumer, value=b"after"))
        assert node.stop() == 0 and not os.path.exists(node.socket)
        assert "stopped" in client.take("DISCONNECTED", "UNAVAILABLE").reason


def drain():
    """A consumer settles its messages during a drain, and continues without duplicates after the drain."""
    with nodes(2, queues="{policies: [{match: q, resume_ms: 600000}]}") as (here, there):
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


def buffers():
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
            wait_stat(n, "buffer_in_use", 0)

    with nodes(2, port="vhost", shards='{idle: adaptive, cpus: "0,1"}', dpdk="{hugepages: off}", max_request_bytes="4 MiB",
               limits="{message_bytes: 4 MiB}", deliver="{grpc_fallback: false}") as (near, far):
        wait_stat(far, "link_bundles_up", 1)
        local, remote = Client(near.socket), Client(far.socket)
        local.subscribe("flow")
        wait_consumers(auth.Client(far), "flow")
        far.wait_dispatcher("flow", WAIT_S)
        put_all(remote, "flow")
        take_all(local)
        assert stat(far, "stream_shared_bytes") >= sum(sizes[:3])
        wait_returned()

        # The consumer dies while its ring, its backlog and the stream refer to the buffers.
        put_all(remote, "death")
        near.wait_dispatcher("death", WAIT_S)
        victim = Client(near.socket)
        victim.subscribe("death")
        victim.take("MESSAGE")
        wait_until("a delivery waits for the consumer", WAIT_S, lambda: stat(near, "shm_backlog_bytes") > 0)
        victim.close()
        local.subscribe("death")
        take_all(local)
        wait_returned()

        # The link dies while TCP has a part of a buffer in its send queue.
        sent = stat(far, "stream_link_sent_bytes")
        near.process.send_signal(signal.SIGSTOP)
        try:
            remote.publish("flow", values[3])
            api.flush(remote.handle)
            wait_stat(far, "link_bundles_up", 0)
            assert stat(far, "stream_link_sent_bytes") > sent + 65536
        finally:
            near.process.send_signal(signal.SIGCONT)
        remote.close()
        for n in near, far:
            wait_stat(n, "link_bundles_up", 1)
            wait_stat(n, "repl_peers_online", 1)

        def flow_is_empty():
            local.poll(10)
            while any(e.type == "MESSAGE" for e in local.events):
                m = local.take("MESSAGE")
                assert m.value == values[3]
                local.ack(m)
            return stat(near, "buffer_in_use") + stat(far, "buffer_in_use") == 0

        wait_until("the interrupted message has arrived or has been dropped", WAIT_S, flow_is_empty)

        # The queue moves while a consumer that does not read holds its first messages.
        remote, reader = Client(far.socket), Client(near.socket)
        put_all(remote, "moved")
        near.wait_dispatcher("moved", WAIT_S)
        reader.subscribe("moved")
        wait_until("a delivery waits for the consumer", WAIT_S, lambda: stat(near, "shm_backlog_bytes") > 0)
        far.ctl("drain")
        wait_stat(far, "queue_messages", 0)
        take_all(reader)
        reader.close()
        wait_returned()


def drain_job():
    """`ringpostctl drain --exit` of the worker's node or of the requester's node waits for a running job."""
    for drained in range(2):
        with nodes(2, stop="{grace_ms: 600000}") as (here, there):
            node = (here, there)[drained]
            requester, worker = Client(here.socket), Client(there.socket)
            worker.subscribe("q")
            job = requester.submit("q", "")
            m = worker.take("MESSAGE")
            worker.respond(m, "before")
            with concurrent.futures.ThreadPoolExecutor() as pool:
                command = pool.submit(node.ctl, "drain", "--exit")
                wait_until("the node drains", WAIT_S, lambda n=node: "draining" in n.ctl("status"))
                # A node that did not wait would exit during these chunks.
                for _ in range(20):
                    worker.respond(m, "during")
                    time.sleep(0.05)
                assert not command.done()
                api.respond(m.consumer, m.id, b"after", 5, True)
                api.flush(worker.handle)
                requester.take("JOB_DONE", id=job, value=b"after")
                command.result()
            assert [e.value for e in requester.events if e.type == "JOB_OUTPUT"] == [b"before"] + [b"during"] * 20
            assert node.process.wait(WAIT_S) == 0


def crowd():
    """Each of 2,000 workers on two nodes runs one job at the same time, and each response reaches its own job."""
    count = 2000
    with nodes(2) as both:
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


def redelivery_ms(node, survivor, queue):
    """Kills a process that has a message, and returns the time until the survivor has the message."""
    program = ("import sys, time, libringpost as l; c = l.Client(sys.argv[1]); c.subscribe(sys.argv[2]); "
               "c.take('MESSAGE'); print(flush=True); time.sleep(600)")
    survivor.put(queue, "work")
    with subprocess.Popen([sys.executable, "-c", program, node.socket, queue], stdout=subprocess.PIPE,
                          cwd=os.path.dirname(libringpost.__file__)) as victim:
        try:
            assert victim.stdout.readline()
            consumer = survivor.subscribe(queue)
            wait_consumers(auth.Client(node), queue, 2)
        finally:
            start = time.monotonic()
            victim.kill()
        m = survivor.take("MESSAGE", consumer=consumer, count=2)
        took = time.monotonic() - start
    survivor.ack(m)
    return took * 1000


def killed():
    """A killed client's messages do not wait for resume_ms."""
    with nodes(queues="{policies: [{match: '*', resume_ms: 600000}]}") as node:
        survivor = Client(node.socket)
        times = sorted(redelivery_ms(node, survivor, f"q{i}") for i in range(5))
        print(f"from SIGKILL to the redelivery: median {times[2]:.1f} ms, worst {times[-1]:.1f} ms")
        wait_stat(node, "shm_connections", 1)


def descriptors(node):
    return len(os.listdir(f"/proc/{node.process.pid}/fd"))


def corrupt():
    """Forged requests end their own connection, and random bytes harm nobody else."""
    with nodes() as node:
        good = Client(node.socket)
        round_trip(good)
        name = hostile.record(hostile.NAME_QUEUE, b"forged")
        job = struct.pack("=QQBH", 1, 10**9, 0, 12) + b"\0\0\0\0\x06victim\0"
        for data in [
            *(name + hostile.record(hostile.PUBLISH, m, arg=1) for m in (
                hostile.message(b"v", flags=1, headers=job), hostile.message(b"v", flags=2), hostile.message(b"v", flags=4),
                hostile.message(b"v", headers=b"x"), hostile.message(b"v", key=b"a/b"), hostile.message(b"v")[:-1])),
            hostile.record(hostile.PUBLISH, hostile.message(b"v"), arg=1), hostile.record(99), bytes(24), b"\xff" * 24,
            hostile.subscribe(b"q", settings=b";pull"), hostile.subscribe(b"q") * 2,
            hostile.subscribe(b"q") + hostile.record(hostile.ACK, struct.pack("=QI", 1, 2**32 - 1)),
            hostile.record(hostile.SUBMIT, b"short"),
            name + hostile.record(hostile.PUBLISH, hostile.message(b"v", flags=0x41, headers=job), arg=1),
            *(hostile.subscribe(b"q") + hostile.record(hostile.RESPOND, m, arg=1) for m in (
                hostile.message(b"not raw", key=b""), hostile.message(b"encoded", key=b"", flags=0x18),
                hostile.message(b"v", key=b"bad\r\ncode", flags=0x0E))),
        ]:
            raw = hostile.Raw(node.socket)
            raw.send(data)
            assert "corrupted" in raw.goodbye(), data
            raw.close()
        assert stat(node, "shm_published") == 1 and stat(node, "shm_malformed") == 18

        wait_stat(node, "shm_connections", 1)
        before, rng = descriptors(node), random.Random(2)
        for i in range(300):
            raw = hostile.Raw(node.socket)
            hostile.scribble(raw, rng)
            if i % 5 == 0:
                round_trip(good)
            raw.close()
        wait_stat(node, "shm_connections", 1)
        wait_until("the node has closed its descriptors", WAIT_S, lambda: descriptors(node) <= before)


def stalled():
    """A client that does not read loses its messages to others, and a large backlog costs the connection."""
    with nodes(shm="backlog_bytes: 4 MiB", shards="{idle: adaptive}") as node:
        good, slow = Client(node.socket), Client(node.socket)
        slow.subscribe("q", prefetch=10000)
        for i in range(60):
            good.put("q", b"%100000d" % i)
        # The other consumer gets all messages except those in the slow client's ring.
        good.subscribe("q")
        got = set()
        while len(got) < 60 - EVENT_RING_BYTES // 100000:
            m = good.take("MESSAGE", count=1)
            got.add(int(m.value))
            good.ack(m)
        for _ in range(EVENT_RING_BYTES // 100000):
            got.add(int(slow.take("MESSAGE").value))
        assert got == set(range(60))

        greedy = Client(node.socket)
        for i in range(8):
            for _ in range(10):
                good.put(f"big{i}", bytes(100000))
        for i in range(8):
            api.subscribe(greedy.handle, b"big%d" % i, None)
        api.flush(greedy.handle)
        wait_stat(node, "shm_evicted", 1)
        assert "shm.backlog_bytes" in greedy.take("DISCONNECTED", "UNAVAILABLE").reason
        round_trip(good)


def lingering_socket():
    """Returns a TCP socket whose last close blocks for ten minutes, and its peer."""
    with socket.create_server(("127.0.0.1", 0)) as server:
        sock = socket.create_connection(server.getsockname())
        peer = server.accept()[0]
    sock.setblocking(False)
    with contextlib.suppress(BlockingIOError):
        for _ in range(10000):
            sock.send(bytes(65536))
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 600))
    return sock, peer


def refusal(node, user):
    """Returns the reason for which the node refuses a user's connection."""
    try:
        hostile.Raw(node.socket, user, PASSWORD)
    except ConnectionRefusedError as e:
        return str(e)
    return ""


def resources():
    """A client can neither block the node through a descriptor, nor hold more than its share."""
    with nodes(required=True, shm="connections: 5, user_connections: 3") as node:
        root = auth.Client(node, "root")
        root.add_user("mallory", readwrite=["/q/"])
        good = Client(node.socket, user="root", password=PASSWORD)

        # Since Linux 6.16 the kernel refuses the descriptor. unit/api/shm/socket covers older kernels.
        peers = []
        for data in hostile.hello("mallory", PASSWORD), b"nonsense":
            sock, peer = lingering_socket()
            with hostile.dial(node.socket) as s:
                try:
                    socket.send_fds(s, [data], [sock.fileno()])
                    peers.append(peer)
                except PermissionError:
                    peer.close()
                sock.close()
            round_trip(good)
        for peer in peers:
            peer.close()
        wait_stat(node, "shm_connections", 1)

        raws = [hostile.Raw(node.socket, "mallory", PASSWORD) for _ in range(3)]
        assert "raise shm.user_connections" in refusal(node, "mallory")
        other = Client(node.socket, user="root", password=PASSWORD)
        assert "raise shm.connections" in refusal(node, "root")
        other.close()

        # The doorbell blocks and is full, the memory cannot shrink, and the wakeups are never read.
        raw = raws[0]
        for size in 0, 1 << 30:
            with contextlib.suppress(PermissionError):
                os.ftruncate(raw.memfd, size)
                raise AssertionError("the memory is not sealed")
        raw.send(hostile.subscribe(b"q"))
        os.eventfd_read(raw.doorbell)
        os.eventfd_write(raw.doorbell, 2**64 - 2)
        fcntl.fcntl(raw.doorbell, fcntl.F_SETFL, 0)
        for _ in range(400):
            raw.store(hostile.CLIENT_SLEEPING, 3)
            good.put("q", bytes(2000))
        round_trip(good)

        # The pages do not outlive the connection, although the client keeps the memfd.
        assert os.fstat(raw.memfd).st_blocks > 0
        raw.sock.close()
        wait_until("the node has freed the pages", WAIT_S, lambda: os.fstat(raw.memfd).st_blocks == 0)

        silent = [hostile.dial(node.socket) for _ in range(40)]
        assert b"too many clients are logging in" in silent[-1].recv(260)
        round_trip(good)


def examples():
    """The programs of docs/examples/libringpost do what their page says."""
    with nodes() as node:
        def start(name, *args, **options):
            return subprocess.Popen([os.path.join(EXAMPLES, name), *args], env={**os.environ, "RINGPOST_SOCKET": node.socket},
                                    stdout=subprocess.PIPE, text=True, **options)

        workers = [start("worker", "orders"), start("job_worker", "shout")]
        try:
            lines = [f"order {i}\n" for i in range(1000)]
            producer = start("producer", "orders", stdin=subprocess.PIPE)
            producer.communicate("".join(lines), timeout=WAIT_S)
            assert producer.returncode == 0 and [workers[0].stdout.readline() for _ in lines] == lines
            requester = start("job_requester", "shout", "good morning")
            assert requester.communicate(timeout=WAIT_S)[0] == "GOOD\nMORNING\n" and requester.returncode == 0
            wait_until("the orders are acked", WAIT_S, lambda: stat(node, "queue_acks") >= len(lines))
        finally:
            for w in workers:
                w.kill()
                w.wait()


globals()[SCENARIO]()
print("passed")

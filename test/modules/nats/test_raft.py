# SPDX-License-Identifier: Apache-2.0
"""Definitions that go through Raft, and durable streams."""
import base64
import contextlib
import ctypes
import json
import os
import socket

from harness.common import KIB, WAIT_S, skip, wait_until
from harness.faults import frozen
from harness.members import RaftCluster
from harness.nats_wire import API, MS, Client, connect, exchange, frame, header_block, make_cluster
from harness.ports import free_port
from modules.nats.core_clients import ask, received, subscribe
from modules.nats.job_clients import Worker, outcome
from modules.nats.streams import HOUR, check_rivals

SYS_PIDFD_GETFD = 438
# The policy dedup_s applies to the streams whose name starts with "keyed".
STREAMS = {"memory": "memory", "file": "file", "keyed-memory": "memory", "keyed-file": "file"}


def make_raft_cluster(nodes, **config):
    cluster = RaftCluster(nodes, config)
    for n in cluster.nodes:
        n.nats = f"127.0.0.1:{free_port()}"
        n.extra["nats"] = {"listen": n.nats}
    return cluster


def one_shard():
    return {"idle": "adaptive", "cpus": str(min(os.sched_getaffinity(0)))}


def add_stream(client, name, **config):
    """Creates a stream at a node that may still be learning of its cluster."""
    wait_until("the stream exists", lambda: "config" in client.add_stream(name, **config))


def check_job_in_stream(node, c):
    """A job that is the first message of a stream has the stream's storage, and survives the first publish."""
    add_stream(c, "jobs", storage="file")
    w = Worker(node.nats, "jobs")
    sid = c.start("$RP.JOB.jobs", b"job")
    job = w.job()
    c.must("jobs.x", b"plain")
    m = w.job()
    assert (job.data, m.data) == (b"job", b"plain")
    w.reply(job, b"done")
    w.reply(m)
    assert outcome(c, sid) == b"done"


def test_definitions_and_messages_survive_a_crash(start):
    cluster = make_cluster()
    node, = cluster.nodes
    node.extra["data_dir"] = os.path.join(node.dir, "data")
    start(cluster)
    c = connect(node.nats)
    check_job_in_stream(node, c)
    check_rivals([Client(node.nats) for _ in range(12)])
    c.add_queue("memory")
    add_stream(c, "s", storage="file")
    c.add_consumer("s", deliver_subject="to", filter_subject="s.k")
    c.subscribe("brief")
    config = {"ack_policy": "explicit", "deliver_subject": "brief", "filter_subject": "s.none", "inactive_threshold": 1000 * MS}
    ephemeral = c.must(f"{API}CONSUMER.CREATE.s", {"stream_name": "s", "config": config})["name"]
    values = [os.urandom(4 * KIB) for _ in range(2000)]
    first = c.must("s.k", "deleted")["seq"]
    c.send(b"".join(frame("s.k", value) for value in values))
    c.must("s.rare", "rare")
    c.must(f"{API}STREAM.MSG.DELETE.s", {"seq": first})

    node.kill()
    node.start()
    c = connect(node.nats)
    assert c.must(f"{API}STREAM.NAMES")["total"] == 7
    exchange(c, c, "memory", [64])
    wait_until("the stream is back", lambda: c.depth("s") == len(values) + 1)
    for request, value in (({"seq": first + 1000}, values[999]), ({"next_by_subj": "s.rare"}, b"rare"),
                           ({"last_by_subj": "s.k"}, values[-1])):
        assert base64.b64decode(c.must(f"{API}STREAM.MSG.GET.s", request)["message"]["data"]) == value
    sid = c.subscribe("to")
    for value in values:
        m = c.take(sid)
        assert m.data == value
        c.send(frame(m.reply, "+ACK"))
    wait_until("the ephemeral consumer is deleted",
               lambda: c.request(f"{API}CONSUMER.INFO.s.{ephemeral}")["error"]["err_code"] == 10014)


def test_a_write_without_a_quorum_delays_neither_messages_nor_other_requests(start, freeze):
    node, peer = start(make_raft_cluster(2, shards=one_shard())).nodes
    first, second, service = connect(node.nats), Client(node.nats), Client(node.nats)
    add_stream(first, "s")
    sid = subscribe(service, "echo")
    with freeze(peer):
        config = {"retention": "workqueue", "storage": "memory"}
        first_write = first.start(f"{API}STREAM.CREATE.a", config)
        first.flush()
        assert second.must(f"{API}STREAM.NAMES")["streams"] == ["s"]
        second_write = second.start(f"{API}STREAM.CREATE.b", config)
        names = second.start(f"{API}STREAM.NAMES")
        inbox = ask(second, "echo")
        service.send(frame(service.take(sid).reply, "here"))
        assert second.take(inbox).data == b"here"
        assert not received(first, first_write)
    assert first.take(first_write) and second.take(second_write) and second.take(names)


def test_info_names_the_copies_of_a_stream_at_every_node(start):
    def copies(client, subject="STREAM.INFO.s"):
        """Returns the state of each copy, by the name of its node."""
        report = client.must(API + subject)["cluster"]
        assert report["name"] == client.infos[0]["cluster"]
        states = {r["name"]: "current" if r["current"] else "offline" if r.get("offline") else "behind"
                  for r in report.get("replicas", [])}
        return {report["leader"]: "leader", **states}

    def delays(info):
        return [r.get(field, 0) for r in info["cluster"]["replicas"] for field in ("lag", "active")]

    def is_healthy(states):
        return sorted(states) == names and sorted(states.values()) == ["current", "current", "leader"]

    cluster = start(make_raft_cluster(3))
    clients = [connect(node.nats) for node in cluster.nodes]
    names = sorted(client.infos[0]["server_name"] for client in clients)
    admin = clients[0]
    add_stream(admin, "s", storage="file", num_replicas=3)
    # The stream has never had a message.
    for client in clients:
        wait_until("all copies are current", lambda c=client: is_healthy(copies(c)))
    assert admin.add_consumer("s", num_replicas=3)["config"]["num_replicas"] == 3
    admin.must("s.k", "x")
    wait_until("the consumer has the same copies", lambda: is_healthy(copies(admin, "CONSUMER.INFO.s.w")))
    wait_until("no copy is behind", lambda: delays(admin.must(f"{API}STREAM.LIST")["streams"][0]) == [0] * 4)
    wait_until("the account has storage", lambda: admin.must(f"{API}INFO")["storage"] > 0)

    states = copies(admin)
    victim = next(i for i in (1, 2) if states[clients[i].infos[0]["server_name"]] == "current")
    cluster.nodes[victim].kill()
    name = clients[victim].infos[0]["server_name"]
    wait_until("the lost copy is reported", lambda: copies(admin).get(name, "offline") == "offline")


def test_a_delayed_nak_after_the_crash_of_the_dispatcher_keeps_the_order(start):
    # The max_ack_pending of each stream's consumer. A policy gives the stream "grouped" its group_limit.
    streams, values = {"grouped": 1000, "pending": 1}, [b"1", b"2", b"3"]
    queues = {"rebalance_s": 0, "policies": [{"match": "grouped", "group_limit": 1}]}
    dispatcher, survivor, _ = start(make_raft_cluster(3, queues=queues)).nodes
    producer, worker, firsts = connect(dispatcher.nats), connect(survivor.nats), {}
    for stream, max_ack_pending in streams.items():
        add_stream(producer, stream, storage="file", num_replicas=3)
        assert "config" in producer.add_consumer(stream, max_ack_pending=max_ack_pending, ack_wait=HOUR)
        for value in values:
            headers = {"Ringpost-Group": "account", "Nats-Msg-Id": value.decode()}
            wait_until("the message is stored", lambda: "seq" in producer.request(f"{stream}.k", value, headers))
        wait_until("the consumer is known", lambda: "config" in worker.request(f"{API}CONSUMER.INFO.{stream}.w"))
        firsts[stream], = worker.fetch(stream)

    dispatcher.kill()
    for stream, first in firsts.items():
        wait_until("another node has taken over", lambda: worker.depth(stream) == len(values))
        worker.ack(first, f'-NAK {{"delay": {HOUR}}}')
        assert not worker.fetch(stream, no_wait=True), stream

        worker.ack(first, "-NAK")
        for value in values:
            message, = worker.fetch(stream)
            assert message.data == value, stream
            worker.ack(message)


def break_links(node, ports):
    """Discards the input that waits in the link sockets of a stopped node, and shuts the sockets down."""
    process = os.pidfd_open(node.process.pid)
    for fd in os.listdir(f"/proc/{node.process.pid}/fd"):
        if not os.readlink(f"/proc/{node.process.pid}/fd/{fd}").startswith("socket:"):
            continue
        copy = ctypes.CDLL(None).syscall(SYS_PIDFD_GETFD, process, int(fd), 0)
        if copy < 0:
            skip("pidfd_getfd is not permitted")
        with socket.socket(fileno=copy) as s, contextlib.suppress(OSError):
            if s.family != socket.AF_UNIX and {s.getsockname()[1], s.getpeername()[1]} & ports:
                s.shutdown(socket.SHUT_RD)
                s.recv(1 << 20, socket.MSG_DONTWAIT)
                s.shutdown(socket.SHUT_RDWR)
    os.close(process)


def publish(client, keys):
    """Sends one message for each key to each stream, and returns the inboxes. The key "named" has a Nats-Msg-Id."""
    inboxes = {name: client.inbox() for name in STREAMS}
    client.send(b"".join(frame(f"{name}.{key}", key, f"_INBOX.{sid}", header_block({"Nats-Msg-Id": 1} if key == "named" else {}))
                         for name, sid in inboxes.items() for key in keys))
    return inboxes


def check_pubacks(client, inboxes, firsts, plain, keyed):
    """Compares the PubAcks with a list of offsets from each stream's first message. A duplicate's offset is a string."""
    for name, sid in inboxes.items():
        wanted = [{"stream": name, "seq": firsts[name] + int(offset), **({"duplicate": True} if isinstance(offset, str) else {})}
                  for offset in (keyed if name.startswith("keyed") else plain)]
        replies = [json.loads(client.take(sid).data) for _ in wanted]
        assert replies == wanted


def test_the_puback_of_a_resent_publish_has_the_original_sequence(start):
    # A node with one shard has sent its commands when it has answered a few further PINGs.
    cluster = make_raft_cluster(2, shards=one_shard(), queues={"policies": [{"match": "keyed*", "dedup_s": 3600}]})
    for n in cluster.nodes:
        n.extra["links"] = {"listen": n.link_port, "secret_file": cluster.secret, "dead_after_ms": WAIT_S * 1000}
    dispatcher, other = start(cluster).nodes
    near, far, firsts = connect(dispatcher.nats), connect(other.nats), {}
    for name, storage in STREAMS.items():
        add_stream(near, name, storage=storage)
        firsts[name] = near.must(f"{name}.a", "a")["seq"]
        wait_until("the stream has replicated", lambda: far.must(f"{API}STREAM.INFO.{name}"))
    assert dispatcher.stat("queue_messages") == len(STREAMS)
    check_pubacks(far, publish(far, ["b"]), firsts, [1], [1])

    # The dispatcher executes the publishes, but its results are lost, so the other node resends the commands.
    with contextlib.ExitStack() as first, contextlib.ExitStack() as second:
        first.enter_context(frozen(dispatcher.process))
        inboxes = publish(far, ["c", "a", "d", "named", "e"])
        for _ in range(10):
            far.flush()
        second.enter_context(frozen(other.process))
        first.close()
        wait_until("the dispatcher has the messages", lambda: dispatcher.stat("queue_messages") == 26)
        break_links(other, {n.link_port for n in cluster.nodes})
    check_pubacks(far, inboxes, firsts, [2, 3, 4, 5, 6], [2, "0", 3, 4, 5])
    assert dispatcher.stat("queue_commands_duplicate") > 0

    # The client resends messages after the queues have moved.
    dispatcher.ctl("drain")
    wait_until("the queues have moved", lambda: other.stat("queue_messages") == 26)
    check_pubacks(far, publish(far, ["named", "f", "b"]), firsts, ["5", 7, 8], ["4", 6, "1"])

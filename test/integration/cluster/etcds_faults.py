#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Tests that Ringpost does not have the known faults of etcds, the design that it derives from.

usage: etcds_faults.py BINARIES SCENARIO

Each scenario is a function of this file and runs on real nodes.
"""
import json
import os
import signal
import sys
import time
import uuid

sys.path.insert(0, os.path.join(os.path.dirname(os.path.realpath(__file__)), "..", "harness"))
from cluster import Cluster, need, skip, wait_until

CONFIG = {"links": {"dead_after_ms": 1500}}


def node_id(node):
    bits = uuid.UUID(node.uuid).int
    return str(bits >> 64 ^ bits & (1 << 64) - 1)


def dispatched_by(queue, node, by):
    wait_until(f"node {node.index} knows the dispatcher of {queue}", 15, lambda: node.etcdctl(
        "get", "--print-value-only", f"/q/{queue}").stdout.startswith(node_id(by)))


def keep_at(queue, node):
    """Keeps the queue's dispatcher on `node` by opening a consumer there that matches no message."""
    idle = uuid.uuid4()
    node.etcdctl("put", f"/q/{queue}/consumer/{idle}", ";match=nothing")
    w = node.watch(f"/q/{queue}/consumer/{idle}")
    wait_until("the node is the dispatcher", 15, lambda: node.etcdctl(
        "get", "--print-value-only", f"/q/{queue}").stdout.startswith(node_id(node)))
    return w


def messages(nodes):
    return sum(n.stats("ringpost_queue")["queue_messages"] for n in nodes)


def forwarded_ack_on_dispatcher():
    """A forwarded message can be acked on the dispatcher's own node.

    In etcds the message kept the forwarder's id, so the ack found nothing and the message was redelivered.
    """
    with Cluster(sys.argv[1], nodes=2, config=CONFIG) as c:
        c.join()
        a, b = c.nodes
        w = b.watch(f"/q/jobs/consumer/{uuid.uuid4()}")
        dispatched_by("jobs", a, b)
        a.etcdctl("put", "/q/jobs/producer/one", "hello")
        key = w.wait("hello")
        assert b.etcdctl("del", key).stdout.strip() == "1"
        assert messages(c.nodes) == 0
        time.sleep(1.5)
        assert w.lines().count("PUT") == 1, "the acked message was redelivered"


def consumer_dead_before_ack():
    """The unacked messages of a dead consumer are redelivered. etcds lost them or kept them forever."""
    with Cluster(sys.argv[1], nodes=2, config=CONFIG) as c:
        c.join()
        a, b = c.nodes
        keep = keep_at("jobs", a)
        w = b.watch(f"/q/jobs/consumer/{uuid.uuid4()}")
        wait_until("A knows the consumer", 10, lambda: "1 here, 1 on other" in a.ctl("route", "explain", "jobs"))
        a.etcdctl("put", "/q/jobs/producer/one", "hello")
        w.wait("hello")
        w.process.kill()
        other = a.watch(f"/q/jobs/consumer/{uuid.uuid4()}")
        key = other.wait("hello", 15)
        assert a.etcdctl("del", key).stdout.strip() == "1" and messages(c.nodes) == 0
        # The same applies if the consumer's node dies.
        keep2 = keep_at("jobs2", a)
        third = b.watch(f"/q/jobs2/consumer/{uuid.uuid4()}")
        wait_until("A knows the consumer", 10, lambda: "1 here, 1 on other" in a.ctl("route", "explain", "jobs2"))
        a.etcdctl("put", "/q/jobs2/producer/one", "again")
        third.wait("again")
        b.stop(signal.SIGKILL)
        last = a.watch(f"/q/jobs2/consumer/{uuid.uuid4()}")
        assert a.etcdctl("del", last.wait("again", 20)).stdout.strip() == "1"
        keep.stop()
        keep2.stop()


def registry_of_an_unreachable_node():
    """A node that was unreachable catches up with the registry's writes and deletes. In etcds it stayed stale."""
    with Cluster(sys.argv[1], nodes=3, config=CONFIG) as c:
        c.join()
        a, b, d = c.nodes
        gone = b.watch(f"/q/old/consumer/{uuid.uuid4()}")
        dispatched_by("old", d, b)
        d.process.send_signal(signal.SIGSTOP)
        for n in (a, b):
            wait_until("the frozen node is marked down", 15, lambda n=n: n.stats("ringpost_repl")["repl_peers_online"] == 1)
        new = uuid.uuid4()
        w = b.watch(f"/q/new/consumer/{new}")
        dispatched_by("new", a, b)
        gone.stop()
        wait_until("the old consumer's record is gone", 15, lambda: not a.etcdctl(
            "get", "--prefix", "--keys-only", "/q/old/c/").stdout.strip())
        d.process.send_signal(signal.SIGCONT)
        wait_until("the resumed node is online", 30, lambda: d.stats("ringpost_repl")["repl_peers_online"] == 2)
        dispatched_by("new", d, b)
        wait_until("the resumed node knows the new consumer", 15, lambda: d.etcdctl(
            "get", "--keys-only", f"/q/new/c/{new}").stdout.strip())
        wait_until("the resumed node has dropped the old consumer", 15, lambda: not d.etcdctl(
            "get", "--prefix", "--keys-only", "/q/old/c/").stdout.strip())
        d.etcdctl("put", "/q/new/producer/x", "by the one that was away")
        assert b.etcdctl("del", w.wait("by the one that was away")).stdout.strip() == "1"


def ack_after_a_move():
    """An ack removes the right message after the queue has moved.

    In etcds the ack went to the old dispatcher, or removed another message with the same id at the new one.
    """
    with Cluster(sys.argv[1], nodes=2, config=CONFIG) as c:
        c.join()
        a, b = c.nodes
        keep = keep_at("jobs", a)
        w = b.watch(f"/q/jobs/consumer/{uuid.uuid4()}")
        wait_until("A knows the consumer", 10, lambda: "1 here, 1 on other" in a.ctl("route", "explain", "jobs"))
        for i in range(3):
            a.etcdctl("put", f"/q/jobs/producer/m{i}", f"first {i}")
        keys = [w.wait(f"first {i}") for i in range(3)]
        # The queue moves to B, which assigns the ids of the next messages.
        a.ctl("drain", "--seconds", "10")
        dispatched_by("jobs", b, b)
        for i in range(3):
            b.etcdctl("put", f"/q/jobs/producer/n{i}", f"second {i}")
        late = [w.wait(f"second {i}") for i in range(3)]
        assert b.etcdctl("del", keys[1]).stdout.strip() == "1"
        assert a.etcdctl("del", keys[0]).stdout.strip() == "1", "through the old dispatcher's node"
        assert messages(c.nodes) == 4
        assert b.etcdctl("del", keys[0]).stdout.strip() == "0"
        for key in (keys[2], *late):
            assert b.etcdctl("get", "--print-value-only", key).stdout.strip(), "an ack removed the wrong message"
            assert b.etcdctl("del", key).stdout.strip() == "1"
        assert messages(c.nodes) == 0 and w.lines().count("PUT") == 6
        keep.stop()


def delete_that_looks_like_an_ack():
    """Deleting an ordinary key never acks a message. etcds took any key ending in /<number>/<key> for an ack."""
    with Cluster(sys.argv[1], nodes=1) as c:
        n, = c.nodes
        wait_until("the node is ready", 30, n.ready)
        who = uuid.uuid4()
        w = n.watch(f"/q/jobs/consumer/{who}")
        n.etcdctl("put", "/q/jobs/producer/one", "hello")
        idx = w.wait("hello").split("/")[5]
        for key in (f"/app/jobs/{idx}/one", f"/x/jobs/c/{who}/{idx}/one", f"q/jobs/{idx}/one", f"//q/jobs/{idx}/one"):
            n.etcdctl("put", key, "mine")
            assert n.etcdctl("del", key).stdout.strip() == "1", key
            assert messages(c.nodes) == 1, key
        # Another queue, another message id, another consumer and a range do not ack the message either.
        for key in (f"/q/other/{idx}/one", f"/q/jobs/{int(idx) + 1}/one"):
            assert n.etcdctl("del", key).stdout.strip() == "0", key
        assert n.etcdctl("del", f"/q/jobs/c/{uuid.uuid4()}/{idx}/one", check=False).returncode != 0
        n.etcdctl("del", "--prefix", f"/q/jobs/{idx}", check=False)
        assert messages(c.nodes) == 1
        assert n.etcdctl("del", f"/q/jobs/{idx}/one").stdout.strip() == "1" and messages(c.nodes) == 0


def forged_x_peer():
    """The x-peer metadata gives a client no privileges.

    etcds treated such a client as a peer, whose writes bypassed all rules and were not replicated.
    """
    try:
        import grpc
    except ImportError:
        skip("python3-grpcio is not installed")
    with Cluster(sys.argv[1], nodes=2, config={**CONFIG, "readonly_prefix": "locked/"}) as c:
        c.join()
        a, b = c.nodes

        def call(path, body):
            with grpc.insecure_channel(a.client) as channel:
                return channel.unary_unary(path)(body, timeout=10, metadata=(("x-peer", node_id(b)),))

        def put(key, value):
            return b"\x0a" + bytes([len(key)]) + key + b"\x12" + bytes([len(value)]) + value

        before = a.stats("ringpost_etcd_peer_unauthenticated")["etcd_peer_unauthenticated"]
        call("/etcdserverpb.KV/Put", put(b"forged", b"x"))
        wait_until("the put is replicated like any client's", 10, lambda: b.etcdctl(
            "get", "--print-value-only", "forged").stdout.strip() == "x")
        for path, body in (("/etcdserverpb.KV/Put", put(b"locked/key", b"x")),
                           ("/ringpost.v1.Peer/Apply", b""), ("/ringpost.v1.Peer/DeliverOne", b"")):
            try:
                call(path, body)
                raise RuntimeError(f"{path} was taken")
            except grpc.RpcError as e:
                assert e.code() == grpc.StatusCode.PERMISSION_DENIED, e
        assert a.stats("ringpost_etcd_peer_unauthenticated")["etcd_peer_unauthenticated"] >= before + 3


def hung_peer_and_a_put():
    """A hung peer delays a put only briefly. In etcds a put waited for every peer indefinitely."""
    with Cluster(sys.argv[1], nodes=3, config={**CONFIG, "repl": "{ack_ms: 500}"}) as c:
        c.join()
        a, b, d = c.nodes
        for n in (b, d):
            n.process.send_signal(signal.SIGSTOP)
        begin = time.monotonic()
        a.etcdctl("put", "key", "value")
        took = time.monotonic() - begin
        assert took < 3, f"a put took {took:.1f} s"
        w = a.watch(f"/q/jobs/consumer/{uuid.uuid4()}")
        a.etcdctl("put", "/q/jobs/producer/one", "hello")
        a.etcdctl("del", w.wait("hello", 10))
        for n in (b, d):
            n.process.send_signal(signal.SIGCONT)
        for n in (b, d):
            wait_until("the resumed peer has the key", 30, lambda n=n: n.etcdctl(
                "get", "--print-value-only", "key").stdout.strip() == "value")
        print(f"  the put took {took:.2f} s")


def slow_peer_recovers():
    """A peer that timed out comes online again by itself. In etcds it stayed down until a restart."""
    with Cluster(sys.argv[1], nodes=2, config=CONFIG) as c:
        c.join()
        a, b = c.nodes
        for _ in range(2):
            b.process.send_signal(signal.SIGSTOP)
            wait_until("the peer is marked down", 15, lambda: a.stats("ringpost_repl")["repl_peers_online"] == 0)
            a.etcdctl("put", "while-it-slept", str(time.time()))
            b.process.send_signal(signal.SIGCONT)
            wait_until("the peer is online again", 30, lambda: a.stats(
                "ringpost_repl")["repl_peers_online"] == 1 and b.stats("ringpost_repl")["repl_peers_online"] == 1)
        state = {n["name"]: n["state"] for n in json.loads(a.ctl("nodes", "-j"))["nodes"]}
        assert state == {"n0": "online", "n1": "online"}, state
        want = a.etcdctl("get", "--print-value-only", "while-it-slept").stdout
        wait_until("the peer has the key that it missed", 10, lambda: b.etcdctl(
            "get", "--print-value-only", "while-it-slept").stdout == want)


def first_node_alone():
    """The first node of a cluster serves clients without its peers. In etcds it waited for a peer to sync with."""
    with Cluster(sys.argv[1], nodes=3, config=CONFIG) as c:
        a, b, d = c.nodes
        for n in (b, d):
            n.stop(signal.SIGKILL)
        a.stop(signal.SIGKILL)
        # The node now starts while both configured peers are down.
        begin = time.monotonic()
        a.start()
        wait_until("the node serves alone", 15, a.ready)
        print(f"  ready after {time.monotonic() - begin:.1f} s")
        a.etcdctl("put", "first", "alone")
        w = a.watch(f"/q/jobs/consumer/{uuid.uuid4()}")
        a.etcdctl("put", "/q/jobs/producer/one", "hello")
        a.etcdctl("del", w.wait("hello", 10))
        for n in (b, d):
            n.start()
        for n in (b, d):
            wait_until("the later node has the key", 30, lambda n=n: n.ready() and n.etcdctl(
                "get", "--print-value-only", "first").stdout.strip() == "alone")


GAPS = [forwarded_ack_on_dispatcher, consumer_dead_before_ack, registry_of_an_unreachable_node, ack_after_a_move,
        delete_that_looks_like_an_ack, forged_x_peer, hung_peer_and_a_put, slow_peer_recovers, first_node_alone]


def main():
    need("etcdctl")
    gap, = [g for g in GAPS if g.__name__ == sys.argv[2]]
    gap()
    print(f"{gap.__name__}: passed")


main()

#!/usr/bin/python3
# SPDX-License-Identifier: Apache-2.0
"""Tests that the Python node of peer.py can take part in a cluster of two ringpostd nodes.

    run.py BINARIES SOURCE

The Python node joins through MemberAdd, replicates keys in both directions, consumes from a queue of another node,
and acts as the dispatcher of a queue.
"""
import os
import struct
import subprocess
import sys
import tempfile
import threading
import time
import uuid

HERE = os.path.dirname(os.path.abspath(__file__))
sys.path[:0] = [HERE, os.path.join(HERE, "..", "..", "integration", "harness")]
from cluster import Cluster, need, skip, wait_until  # noqa: E402

try:
    import grpc
    import google.protobuf  # noqa: F401
except ImportError:
    skip("python3-grpcio or python3-protobuf is not installed")
import peer as wire  # noqa: E402
from peer import OK, Other, Peer, connect  # noqa: E402


def protos(source, folder):
    """Generates Python modules from the .proto files in `folder`, and returns the modules."""
    root = os.path.abspath(os.path.join(source, "proto"))
    files = ["ringpost/v1/peer.proto", "ringpost/v1/repl.proto", "etcdserverpb/rpc.proto", "mvccpb/kv.proto",
             "authpb/auth.proto"]
    subprocess.run(["protoc", f"-I{root}", f"--python_out={folder}", *files], cwd=root, check=True)
    sys.path.insert(0, folder)
    from etcdserverpb import rpc_pb2
    from ringpost.v1 import peer_pb2, repl_pb2
    return rpc_pb2, peer_pb2, repl_pb2


def join(peer, nodes):
    peer.serve()
    for n in nodes:
        peer.dial(n.client)
        n.etcdctl("member", "add", "python", f"--peer-urls=http://127.0.0.1:{peer.port}")
    for n in nodes:
        wait_until(f"node {n.index} sees the peer online", 30, lambda n=n: any(
            "python" in line and "online" in line for line in n.ctl("nodes").splitlines()))
        wait_until("the member list has the peer's name", 10, lambda n=n: "python" in n.etcdctl("member", "list").stdout)
    wait_until("the streams are open", 30, lambda: all(
        o.streams and all(s.open for s in o.streams) for o in peer.others.values()))


def keys(peer, a, b):
    a.etcdctl("put", "greeting", "from A")
    wait_until("the peer has A's key", 10, lambda: peer.value(b"greeting") == b"from A")
    peer.write(b"answer", b"from Python")
    for n in (a, b):
        wait_until("a node has the peer's key", 10,
                   lambda n=n: n.etcdctl("get", "--print-value-only", "answer").stdout.strip() == "from Python")
    b.etcdctl("del", "greeting")
    wait_until("the peer sees the delete", 10, lambda: peer.value(b"greeting") is None)
    print("  keys replicate in both directions")


class Consumer:
    """A consumer whose node is the Python peer. It acks every batch that it receives."""
    QUEUE_ID, SESSION, ATTACH_ID = 1, 77, 1 << 16

    def __init__(self, peer, name, count):
        node, self.epoch = peer.dispatcher(name)
        self.name, self.stream, self.uuid = name, peer.others[node].stream(wire.crc32c(name)), uuid.uuid4()
        self.got, self.results, self.sequence, self.count, self.done = [], [], 0, count, threading.Event()
        peer.handlers.update({wire.DELIVER: self.on_deliver, wire.RESULT: self.on_result})
        with peer.lock:
            self.command(wire.ATTACH, self.uuid.bytes + struct.pack("<QQBB", self.ATTACH_ID, 0, 0, 0) + b";prefetch=4")

    def command(self, kind, body):
        self.sequence += 1
        self.stream.send(kind, 0, self.name, wire.COMMAND.pack(
            self.QUEUE_ID, self.SESSION, self.sequence, len(self.results) + 1, 0, wire.crc32c(self.name), self.epoch,
            self.epoch, 0) + body)

    def on_deliver(self, stream, to, name, body):
        _, first_id, _, count, deliveries, _ = wire.DELIVER_FIELDS.unpack_from(body)
        assert to == self.ATTACH_ID and deliveries == 1
        self.got += [value for _, value in wire.batch_decode(body[wire.DELIVER_FIELDS.size:])]
        self.command(wire.ACK, self.uuid.bytes + struct.pack("<BQI", 0, first_id, count))

    def on_result(self, stream, to, name, body):
        _, _, _, _, missing, status, _ = wire.RESULT_FIELDS.unpack_from(body)
        self.results.append((status, missing))
        if len(self.got) == self.count and len(self.results) == self.sequence:
            self.done.set()


def consume(peer, a):
    count = 40
    for i in range(count):
        a.etcdctl("put", f"/q/to-python/producer/m-{i}", f"work {i}")
    wait_until("the peer knows the dispatcher", 10, lambda: peer.dispatcher(b"to-python")[0])
    c = Consumer(peer, b"to-python", count)
    assert c.done.wait(30), (len(c.got), c.results)
    assert c.got == [b"work %d" % i for i in range(count)], c.got
    assert set(c.results) == {(OK, 0)}, c.results
    wait_until("node A has no messages left", 10, lambda: a.stats()["queue_messages"] == 0)
    print(f"  {count} messages consumed and acknowledged, in order; {peer.calls} calls")


class Dispatcher:
    """A dispatcher at the Python peer. It delivers all messages to the consumer that attached last."""

    def __init__(self, peer, name):
        epoch = int((time.time() - 1767225600) / 60) + 10
        self.next_id, self.next_event, self.consumer = epoch << 40 | 1, 2, None
        self.waiting, self.held, self.acked = [], {}, []
        for kind in (wire.PUBLISH, wire.ACK, wire.ATTACH, wire.DETACH):
            peer.handlers[kind] = lambda stream, to, name, body, kind=kind: self.on_command(stream, kind, body)
        peer.write(b"/q/" + name, b"%d;epoch=%d" % (peer.node, epoch))

    def on_command(self, stream, kind, body):
        publisher, session, sequence = wire.COMMAND.unpack_from(body)[:3]
        body, missing = body[wire.COMMAND.size:], 0
        if kind == wire.PUBLISH:
            self.waiting += wire.batch_decode(body[5:])
        elif kind == wire.ATTACH:
            self.consumer = stream, struct.unpack_from("<Q", body, 16)[0]
        elif kind == wire.ACK:
            for first_id, count in struct.iter_unpack("<QI", body[17:]):
                found = [self.held.pop(i) for i in range(first_id, first_id + count) if i in self.held]
                self.acked += [value for _, value in found]
                missing += count - len(found)
        stream.send(wire.RESULT, publisher, b"", wire.RESULT_FIELDS.pack(session, sequence, 1, 0, missing, OK, 0))
        while self.waiting and self.consumer:
            self.held[self.next_id] = message = self.waiting.pop(0)
            self.consumer[0].send(wire.DELIVER, self.consumer[1], b"", wire.DELIVER_FIELDS.pack(
                self.next_event, self.next_id, 0, 1, 1, len(self.waiting)) + wire.batch_encode([message]))
            self.next_id, self.next_event = self.next_id + 1, self.next_event + 2


def dispatch(peer, a, b):
    d = Dispatcher(peer, b"by-python")
    for n in (a, b):
        wait_until("the nodes know the dispatcher", 10, lambda n=n: n.etcdctl(
            "get", "--print-value-only", "/q/by-python").stdout.startswith(str(peer.node)))
    w = b.watch(f"/q/by-python/consumer/{uuid.uuid4()}")
    for i in range(10):
        a.etcdctl("put", f"/q/by-python/producer/t{i}", f"task {i}")
    for i in range(10):
        key = w.wait(f"task {i}", 20)
        assert b.etcdctl("del", key).stdout.strip() == "1", key
        assert b.etcdctl("del", key).stdout.strip() == "0", "a repeated ack must delete nothing"
    assert [v for v in w.lines() if v.startswith("task")] == [f"task {i}" for i in range(10)]
    assert d.acked == [b"task %d" % i for i in range(10)] and not d.held and not d.waiting
    w.stop()
    print("  10 messages from A, dispatched by the peer, consumed at B")


def strangers(modules, cluster, node):
    """Checks that a client without the shared secret can neither authenticate nor call DeliverOne."""
    stranger = Peer(modules, cluster, b"not the secret at all, but long enough")
    stranger.serve()
    try:
        Other(stranger, node.client)
        raise RuntimeError("a peer with the wrong secret was authenticated")
    except grpc.RpcError as e:
        assert e.code() == grpc.StatusCode.PERMISSION_DENIED, e
    channel = connect(node.client)
    try:
        channel.unary_unary("/ringpost.v1.Peer/DeliverOne")(b"", timeout=10)
        raise RuntimeError("an unauthenticated DeliverOne call was accepted")
    except grpc.RpcError as e:
        assert e.code() == grpc.StatusCode.PERMISSION_DENIED, e
    channel.close()
    stranger.stop()
    print("  a peer without the secret is refused")


def play(modules):
    with Cluster(sys.argv[1], nodes=2, config={"shards": '{idle: adaptive, cpus: "0,1,0"}'}) as c:
        c.join()
        a, b = c.nodes
        with open(c.secret, "rb") as f:
            peer = Peer(modules, uuid.UUID(c.uuid), f.read())
        join(peer, c.nodes)
        keys(peer, a, b)
        consume(peer, a)
        dispatch(peer, a, b)
        assert all(n.stats()["stream_fallback_received_bytes"] > 0 for n in c.nodes)
        assert all(n.stats()["stream_violations"] == 0 for n in c.nodes)
        strangers(modules, uuid.UUID(c.uuid), a)
        peer.stop()


def main():
    need("etcdctl", "protoc")
    with tempfile.TemporaryDirectory() as folder:
        play(protos(sys.argv[2], folder))
    print("passed")


main()

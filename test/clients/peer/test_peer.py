# SPDX-License-Identifier: Apache-2.0
"""Tests that the Python node of peer.py can take part in a cluster of two ringpostd nodes.

The Python node joins through MemberAdd, replicates keys in both directions, consumes from a queue of another node,
and acts as the dispatcher of a queue.
"""
import pathlib
import struct
import threading
import time
import types
import uuid

import grpc
import pytest
from google.protobuf import descriptor_pb2, message_factory

from clients.peer import peer as wire
from harness import build
from harness.cluster import consumer_key
from harness.common import WAIT_S, need, run, wait_until
from harness.nats_wire import THREE_SHARDS


@pytest.fixture
def messages(tmp_path):
    """The message classes of the .proto files, in a pool of their own. The package etcd3 has messages of the same names."""
    need("protoc")
    run("protoc", "--include_imports", f"--descriptor_set_out={tmp_path}/descriptors", "ringpost/v1/peer.proto",
        "ringpost/v1/repl.proto", "etcdserverpb/rpc.proto", cwd=build.ROOT / "proto")
    files = descriptor_pb2.FileDescriptorSet.FromString((tmp_path / "descriptors").read_bytes()).file
    classes = message_factory.GetMessages(files).values()
    return types.SimpleNamespace(**{message.DESCRIPTOR.name: message for message in classes})


def join(peer, nodes):
    peer.serve()
    for n in nodes:
        peer.dial(n.client)
        n.etcdctl("member", "add", "python", f"--peer-urls=http://127.0.0.1:{peer.port}")
    for n in nodes:
        wait_until(f"node {n.index} sees the peer online", lambda: any(
            "python" in line and "online" in line for line in n.ctl("nodes").splitlines()))
        wait_until("the member list has the peer's name", lambda: "python" in n.etcdctl("member", "list").stdout)
    wait_until("the streams are open", lambda: all(
        o.streams and all(s.open for s in o.streams) for o in peer.others.values()))


def keys(peer, a, b):
    a.etcdctl("put", "greeting", "from A")
    wait_until("the peer has A's key", lambda: peer.value(b"greeting") == b"from A")
    peer.write(b"answer", b"from Python")
    for n in (a, b):
        wait_until("a node has the peer's key", lambda: n.value("answer") == "from Python")
    b.etcdctl("del", "greeting")
    wait_until("the peer sees the delete", lambda: peer.value(b"greeting") is None)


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
    wait_until("the peer knows the dispatcher", lambda: peer.dispatcher(b"to-python")[0])
    c = Consumer(peer, b"to-python", count)
    assert c.done.wait(WAIT_S), (len(c.got), c.results)
    assert c.got == [b"work %d" % i for i in range(count)]
    assert set(c.results) == {(wire.OK, 0)}
    a.wait_stat("queue_messages", 0)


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
        stream.send(wire.RESULT, publisher, b"", wire.RESULT_FIELDS.pack(session, sequence, 1, 0, missing, wire.OK, 0))
        while self.waiting and self.consumer:
            self.held[self.next_id] = message = self.waiting.pop(0)
            self.consumer[0].send(wire.DELIVER, self.consumer[1], b"", wire.DELIVER_FIELDS.pack(
                self.next_event, self.next_id, 0, 1, 1, len(self.waiting)) + wire.batch_encode([message]))
            self.next_id, self.next_event = self.next_id + 1, self.next_event + 2


def dispatch(peer, a, b):
    d = Dispatcher(peer, b"by-python")
    for n in (a, b):
        wait_until("the nodes know the dispatcher", lambda: n.value("/q/by-python").startswith(str(peer.node)))
    w = b.watch(consumer_key("by-python"))
    for i in range(10):
        a.etcdctl("put", f"/q/by-python/producer/t{i}", f"task {i}")
    for i in range(10):
        key = w.wait(f"task {i}")
        assert b.etcdctl("del", key).stdout.strip() == "1", key
        assert b.etcdctl("del", key).stdout.strip() == "0", "a repeated ack must delete nothing"
    assert [v for v in w.lines() if v.startswith("task")] == [f"task {i}" for i in range(10)]
    assert d.acked == [b"task %d" % i for i in range(10)] and not d.held and not d.waiting


def strangers(messages, cluster):
    """Checks that a client without the shared secret can neither authenticate nor call DeliverOne."""
    address = cluster.nodes[0].client
    stranger = wire.Peer(messages, uuid.UUID(cluster.uuid), b"not the secret at all, but long enough")
    stranger.serve()
    with pytest.raises(grpc.RpcError) as refusal:
        wire.Other(stranger, address)
    assert refusal.value.code() == grpc.StatusCode.PERMISSION_DENIED
    with pytest.raises(grpc.RpcError) as refusal:
        wire.connect(address).unary_unary("/ringpost.v1.Peer/DeliverOne")(b"", timeout=WAIT_S)
    assert refusal.value.code() == grpc.StatusCode.PERMISSION_DENIED
    stranger.stop()


@pytest.mark.cluster(config={"shards": THREE_SHARDS}, in_memory=True)
def test_python_node_takes_part(cluster, messages):
    a, b = cluster.nodes
    peer = wire.Peer(messages, uuid.UUID(cluster.uuid), pathlib.Path(cluster.secret).read_bytes())
    join(peer, cluster.nodes)
    keys(peer, a, b)
    consume(peer, a)
    dispatch(peer, a, b)
    for n in cluster.nodes:
        assert n.stat("stream_fallback_received_bytes") > 0
        assert n.stat("stream_violations") == 0
    strangers(messages, cluster)
    peer.stop()


@pytest.mark.cluster(config={"links": {"dead_after_ms": 60000, "handshake_grace_ms": 120000}}, in_memory=True)
def test_python_node_dials_links(cluster, messages):
    node = cluster.nodes[0]
    # The node with the lower id dials.
    peer = wire.Peer(messages, uuid.UUID(cluster.uuid), pathlib.Path(cluster.secret).read_bytes(), uuid.UUID(int=1))
    join(peer, cluster.nodes)
    for epoch, later in ((1, b""), (2, wire.LATER)):
        link = wire.Link(peer, node.node_id, ("127.0.0.1", node.link_port), epoch, later)
        assert {link.receive()[0] for _ in range(481)} == {wire.PING}
        link.socket.sendall(link.encode(wire.PING, b"my clock" + later))
        assert link.receive() == (wire.PONG, b"my clock")
    link.socket.sendall(link.encode(wire.PING, b"my clock").replace(b"clock", b"block"))
    node.wait_stat("link_checksum_errors", 1)
    peer.stop()

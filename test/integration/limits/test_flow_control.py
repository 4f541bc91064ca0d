# SPDX-License-Identifier: Apache-2.0
"""Tests gRPC streams whose client has let HTTP/2's default window of 65,535 bytes fill up."""
import collections
import json
import socket
import struct

import pytest

from harness.cluster import consumer_key
from harness.common import WAIT_S, wait_until
from harness.http2 import DATA, END_HEADERS, HEADERS, WATCH, WINDOW_UPDATE, block, frame
from harness.protobuf import field
from harness.queue_client import Client, pb
from integration.limits.attacks import HTTP2, data, message

LARGE, MEDIUM = bytes(60000), bytes(10000)
WIDE = 1 << 30
BACKLOG = 200
DEFERRED = "control_deliveries_deferred"


class Connection:
    """An HTTP/2 client that opens its windows only on request. Stream 0 stands for the connection."""

    def __init__(self, node):
        self.socket = socket.create_connection(("127.0.0.1", node.port), WAIT_S)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.socket.sendall(HTTP2)
        self.input = self.socket.makefile("rb")
        self.received = collections.defaultdict(bytes)

    def call(self, stream, path):
        self.socket.sendall(frame(HEADERS, END_HEADERS, stream, block(path)))

    def send(self, stream, body):
        self.socket.sendall(data(stream, message(body)))

    def grant(self, stream, count):
        self.socket.sendall(frame(WINDOW_UPDATE, 0, stream, struct.pack(">I", count)))

    def close(self):
        self.socket.shutdown(socket.SHUT_RDWR)

    def take(self, renewed=None):
        """Returns the next complete message of any stream. The bytes that are read return to the window `renewed`."""
        while True:
            for stream, have in self.received.items():
                if len(have) >= (end := 5 + int.from_bytes(have[1:5], "big")):
                    self.received[stream] = have[end:]
                    return have[5:end]
            length, kind, _, stream = struct.unpack(">3sBBI", self.input.read(9))
            payload = self.input.read(int.from_bytes(length, "big"))
            if kind == DATA:
                self.received[stream] += payload
                if renewed is not None:
                    self.grant(renewed, len(payload))

    def watch(self, stream, key):
        self.send(stream, field(1, field(1, key.encode())))
        assert pb.WatchResponse.FromString(self.take()).created

    def event(self, renewed=None):
        return pb.WatchResponse.FromString(self.take(renewed)).events[0].kv


def watching(node, *keys):
    """Returns a connection with one Watch call, whose own window is the only limit."""
    h = Connection(node)
    h.grant(0, WIDE)
    h.call(1, WATCH)
    for key in keys:
        h.watch(1, key)
    return h


def put_refused(node, client, key, value):
    """Puts a message, and waits until the consumer's stream has refused the message."""
    before = node.stat(DEFERRED)
    client.put(key, value)
    wait_until(f"the delivery of {key} finds no space", lambda: node.stat(DEFERRED) > before)


def overtaken_consumer(node, client):
    """A message that waits for the window still arrives after another consumer's small message has overtaken it."""
    h = watching(node, consumer_key("large"), consumer_key("small"))
    client.put("/q/large/p/1", LARGE)
    assert h.event().value == LARGE
    put_refused(node, client, "/q/large/p/2", LARGE)
    client.put("/q/small/p/1", "small")
    assert h.event().value == b"small"
    h.grant(1, WIDE)
    assert h.event().value == LARGE


def gets_a_turn(node, h, limit, most=BACKLOG // 4):
    """Opens the window of stream `limit` in small steps. The key "wanted" must not wait for the busy sender's backlog."""
    before = 0
    while not h.event(limit).key.endswith(b"wanted"):
        before += 1
        # The node sees each step by itself, so the window never has space for more than the busy sender's message.
        node.stat(DEFERRED)
    # On a machine that stalls for seconds, a recall decides the order instead.
    assert before < most or node.stat("queue_returns") > 0, before
    h.close()


def fill(client, queue):
    client.put_batch([(f"/q/{queue}/p/{i}", MEDIUM) for i in range(BACKLOG // 2)], times=2)


def starved_consumer(node, client):
    h = watching(node, consumer_key("busy-1"), consumer_key("quiet-1"))
    fill(client, "busy-1")
    put_refused(node, client, "/q/quiet-1/p/wanted", LARGE[:30000])
    gets_a_turn(node, h, 1)


def starved_key_watch(node, client):
    h = watching(node, consumer_key("busy-2"), "wanted")
    fill(client, "busy-2")
    client.put("wanted", LARGE[:30000])
    gets_a_turn(node, h, 1)


def starved_by_key_watch(node, client):
    h = watching(node, "busy", consumer_key("quiet-4"))
    for _ in range(10):
        client.put("busy", bytes(1 << 20))
    put_refused(node, client, "/q/quiet-4/p/wanted", MEDIUM)
    gets_a_turn(node, h, 1, most=5)


def starved_stream(node, client):
    """Two calls with wide windows compete for the connection's window."""
    h = Connection(node)
    for stream, queue in ((1, "busy-3"), (3, "quiet-3")):
        h.call(stream, WATCH)
        h.grant(stream, WIDE)
        h.watch(stream, consumer_key(queue))
    fill(client, "busy-3")
    put_refused(node, client, "/q/quiet-3/p/wanted", LARGE[:30000])
    gets_a_turn(node, h, 0)


@pytest.mark.core
def test_windows(node, kv):
    for scenario in (overtaken_consumer, starved_consumer, starved_key_watch, starved_by_key_watch, starved_stream):
        scenario(node, kv)


def test_recalls(cluster):
    """doctor reports a consumer whose deliveries keep being recalled, until the consumer has caught up."""
    def findings():
        r = remote.run_ctl("doctor", "-j", endpoints=remote.client, status=None)
        return [f for f in json.loads(r.stdout)["findings"] if f["check"] == "consumer_recalled"]

    remote, client, key = cluster.nodes[1], Client(cluster.nodes[0]), consumer_key("unread")
    client.put("/q/unread/p/1", LARGE)
    remote.wait_dispatcher("unread")
    h = watching(remote, key)
    client.delete(h.event().key)
    client.put("/q/unread/p/2", LARGE)
    finding, = wait_until("doctor reports the consumer", findings, 2 * WAIT_S)
    assert (finding["queue"], finding["consumer"]) == ("unread", key[-36:]) and "on node n1" in finding["message"]
    assert sum(n.stat("queue_returns") for n in cluster.nodes) >= 3
    h.grant(1, WIDE)
    assert client.delete(h.event().key) == 1
    assert not findings()

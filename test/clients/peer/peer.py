# SPDX-License-Identifier: Apache-2.0
"""An independent implementation of a cluster node, which tests that the wire protocol is fully documented.

The node follows only proto/wire-protocol.md and proto/ringpost/v1. Its streams use the gRPC fallback,
the method DeliverOne of ringpost.v1.Peer. The class Link has the handshake and the frames of a link.

    peer = Peer(pb, cluster_uuid, secret)      # pb has the message classes of the .proto files
    peer.serve(); peer.dial("127.0.0.1:2379")
"""
import hashlib
import hmac
import os
import random
import socket
import struct
import threading
import time
import uuid as uuids
from concurrent import futures

import grpc

VERSION, WINDOW = 11, 1 << 20
PING, PONG, OPEN, OPENED, DATA = 1, 2, 3, 4, 5
# The types of the queue frames.
PUBLISH, ACK, ATTACH, DETACH = 1, 2, 14, 15
RESULT, ELECT, LOOKUP, ELECTED, DELIVER, REFUSE, OFFER = 32, 35, 36, 37, 39, 45, 48
# The layouts of a command's common fields, of a result and of a delivery.
COMMAND, RESULT_FIELDS, DELIVER_FIELDS = struct.Struct("<5Q3IB"), struct.Struct("<4QIBB"), struct.Struct("<3Q3I")
HEADER = struct.Struct("<IBBQBHB")
# The sizes of the fixed part, the head and an item in the frames that this peer sends.
LAYOUTS = {PUBLISH: (COMMAND.size, 5, 0), ACK: (COMMAND.size, 17, 12), ATTACH: (COMMAND.size, 34, 0),
           RESULT: (RESULT_FIELDS.size, 0, 0), DELIVER: (DELIVER_FIELDS.size, 0, 0)}
OK = 0
# Stands for the fields of a later version, which a node must skip.
LATER = b"later"


def crc32c(data, crc=0):
    crc ^= 0xffffffff
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ (0x82f63b78 if crc & 1 else 0)
    return crc ^ 0xffffffff


def node_id(u):
    return u.int >> 64 ^ u.int & (1 << 64) - 1


def batch_encode(messages):
    """Encodes (key, value) pairs as a batch."""
    return b"".join(struct.pack("<IHBB", len(value), 0, len(key), 0) + key + value for key, value in messages)


def batch_decode(batch):
    """Returns the (key, value) pairs of a batch."""
    messages = []
    while batch:
        value, headers, key, _ = struct.unpack_from("<IHBB", batch)
        start = 8 + key + headers
        messages.append((batch[8:8 + key], batch[start:start + value]))
        batch = batch[start + value:]
    return messages


class Stream:
    """One end of a stream. The peer's lock protects the fields, and a thread makes the calls one at a time."""

    def __init__(self, other, first, last):
        self.other, self.first, self.last = other, first, last
        self.changed, self.stopped = threading.Condition(other.peer.lock), False
        self.reset()
        threading.Thread(target=self.run, daemon=True).start()

    def reset(self):
        self.id, self.remote, self.open, self.handshake_due = random.getrandbits(32) | 1, 0, False, True
        self.out, self.buffered, self.window = b"", b"", 0
        self.sent, self.acked, self.received, self.reported = [0, 0], [0, 0], [0, 0], [0, 0]  # frames and bytes

    def next_frame(self):
        """Returns the type and the body of the next frame, or None."""
        if self.handshake_due:
            self.handshake_due = False
            return (OPENED if self.open else OPEN,
                    struct.pack("<IIBBBBII", self.id, self.remote, VERSION, VERSION, 1, 1, self.last, WINDOW) + LATER)
        credit = self.window - (self.sent[1] - self.acked[1]) if self.sent[0] - self.acked[0] < 256 else 0
        payload = self.out[:min(credit, 65536)]
        if not payload and self.received[0] - self.reported[0] < 64 and self.received[1] - self.reported[1] < 32768:
            return None
        body = struct.pack("<B5I", 21 + len(LATER), self.id, self.remote, self.sent[0], *self.received) + LATER + payload
        self.out, self.reported = self.out[len(payload):], self.received
        self.sent = [self.sent[0] + bool(payload), self.sent[1] + len(payload)]
        return DATA, body

    def run(self):
        while not self.stopped:
            with self.changed:
                frame, caller = self.next_frame(), self.id
                if not frame:
                    if not self.changed.wait(0.2) and not self.open:
                        self.handshake_due = True
                    continue
            try:
                self.other.call("/ringpost.v1.Peer/DeliverOne", self.other.peer.pb.Frame(
                    frame=struct.pack("<III", frame[0], self.first, len(frame[1])) + frame[1]).SerializeToString())
            except (grpc.RpcError, ValueError):
                with self.changed:
                    if self.id == caller:
                        self.reset()
                time.sleep(0.2)

    def on_handshake(self, kind, first, sender, receiver, last, window):
        if kind == OPENED and receiver != self.id:
            return False
        if self.open and sender != self.remote:
            self.reset()
        self.handshake_due |= kind == OPEN
        if (first, last) == (self.first, self.last):
            self.remote = sender
            if not self.open and receiver == self.id:
                self.open, self.window = True, min(window, WINDOW)
        return True

    def on_data(self, body):
        fixed, sender, receiver, sequence, *acked = struct.unpack_from("<B5I", body)
        if not self.open or (sender, receiver) != (self.remote, self.id):
            return False
        assert sequence == self.received[0]
        self.acked, self.buffered = acked, self.buffered + body[fixed:]
        self.received = [self.received[0] + (len(body) > fixed), self.received[1] + len(body) - fixed]
        while len(self.buffered) >= HEADER.size:
            size, kind, name_length, to, *_ = HEADER.unpack_from(self.buffered)
            if size > len(self.buffered):
                break
            frame, self.buffered = self.buffered[HEADER.size:size], self.buffered[size:]
            self.other.peer.on_queue_frame(self, kind, to, frame[:name_length], frame[name_length:])
        return True

    def send(self, kind, to, name, body):
        """Sends a queue frame. A type that LAYOUTS lacks has only a fixed part."""
        layout = LAYOUTS.get(kind, (len(body), 0, 0))
        with self.changed:
            self.out += HEADER.pack(HEADER.size + len(name) + len(body), kind, len(name), to, *layout) + name + body
            self.changed.notify()


class Link:
    """A dialed link without TLS, to a node that wants the checksum. Each message ends with `later`."""

    def __init__(self, peer, node, address, epoch, later):
        self.socket = socket.create_connection(address, timeout=60)
        self.read = self.socket.makefile("rb").read
        nonce = os.urandom(32)
        self.socket.sendall(struct.pack("<4s4BQ", b"RPLK", 3, 0, 0, 1, peer.node))
        # The hello ends with k, because the fields after k are 0.
        hello = struct.pack("<16s4Q32sB", peer.cluster.bytes, peer.node, node, peer.boot, epoch, nonce, 1)
        hello = self.send_message(1, hello + bytes(3) + later if later else hello)
        challenge = self.receive_message()
        mac, their_nonce, wants_checksum = struct.unpack_from("<32s16x32sB", challenge)
        text = b"ringpost link 1\0" + hashlib.sha256(hello).digest() + hashlib.sha256(challenge[32:]).digest() + bytes(32)
        assert mac == hmac.digest(peer.secret, text + b"\1", "sha256") and wants_checksum
        self.send_message(3, hmac.digest(peer.secret, text + b"\0", "sha256") + later)
        assert self.receive_message()[0] == 0
        self.sent_crc, self.received_crc = crc32c(nonce), crc32c(their_nonce)

    def send_message(self, kind, body):
        message = struct.pack("<BBH", kind, 3, 4 + len(body)) + body
        self.socket.sendall(message)
        return message

    def receive_message(self):
        _, _, length = struct.unpack("<BBH", self.read(4))
        return self.read(length - 4)

    def encode(self, kind, body):
        rest = struct.pack("<BBHI", kind, len(body) % 256 ^ len(body) // 256, len(body), 0) + body
        self.sent_crc = crc32c(rest, self.sent_crc)
        return struct.pack("<I", self.sent_crc) + rest

    def receive(self):
        """Returns the type and the body of the next frame."""
        header = self.read(12)
        crc, kind, guard, length, _ = struct.unpack("<IBBHI", header)
        assert guard == header[6] ^ header[7]
        body = self.read(length)
        self.received_crc = crc32c(header[4:] + body, self.received_crc)
        assert crc == self.received_crc
        return kind, body


def connect(address):
    """Opens a channel that shares no connection with others, because authentication applies to one connection."""
    return grpc.insecure_channel(address, options=(("grpc.use_local_subchannel_pool", 1),))


class Other:
    """The connection to another node, and the streams to its shards."""

    def __init__(self, peer, address):
        self.peer, self.address = peer, address
        self.channel = connect(address)
        status = peer.pb.StatusResponse.FromString(
            self.call("/etcdserverpb.Maintenance/Status", b""))
        self.node = status.header.member_id
        assert status.header.cluster_id == node_id(peer.cluster), "the node belongs to another cluster"
        self.prove()
        self.streams = []

    def call(self, path, data):
        return self.channel.unary_unary(path)(data, timeout=60, metadata=(("x-peer", str(self.peer.node)),))

    def prove(self):
        pb = self.peer.pb
        nonce = os.urandom(32)
        ask = pb.ProveRequest(node=self.peer.node, cluster=self.peer.cluster.bytes, frame=nonce)
        theirs = pb.ProveReply.FromString(self.call("/ringpost.v1.Peer/Prove", ask.SerializeToString())).frame
        ask.frame = self.peer.mac(1, self.peer.node, self.node, nonce, theirs)
        reply = pb.ProveReply.FromString(self.call("/ringpost.v1.Peer/Prove", ask.SerializeToString()))
        assert reply.proved and reply.frame == self.peer.mac(2, self.peer.node, self.node, nonce, theirs)

    def divide(self, shards, links):
        """Creates a stream for each interval of hashes. The Python node has one shard and one link."""
        starts = sorted({-(-(i << 32) // n) for n in (shards, links) for i in range(n + 1)})
        self.streams = [Stream(self, first, end - 1) for first, end in zip(starts, starts[1:])]

    def stream(self, hash_value):
        return next(s for s in self.streams if s.first <= hash_value <= s.last)

    def apply(self, records):
        pb = self.peer.pb
        reply = pb.ReplApplyReply.FromString(self.call("/ringpost.v1.Peer/Apply", pb.ReplApply(
            hello=self.peer.hello(), records=records).SerializeToString()))
        assert reply.skewed == 0 and reply.taken == len(records), reply

    def close(self):
        for s in self.streams:
            s.stopped = True
        self.channel.close()


class Peer:
    def __init__(self, pb, cluster, secret, uuid=None):
        self.pb = pb
        self.uuid = uuid or uuids.uuid4()
        self.node, self.cluster, self.secret = node_id(self.uuid), cluster, secret
        self.boot = int(time.time() * 1e6)
        self.store, self.lock = {}, threading.RLock()  # key: ReplRecord
        self.others, self.proofs, self.callers = {}, {}, {}
        self.handlers = {}  # type of a queue frame: function(stream, object, name, body)

    # ---- authentication ----

    def mac(self, direction, client, server, client_nonce, server_nonce):
        text = (b"ringpost prove 1\0" + bytes([direction]) + self.cluster.bytes + struct.pack(">QQ", client, server)
                + client_nonce + server_nonce)
        return hmac.new(self.secret, text, hashlib.sha256).digest()

    def on_prove(self, data, context):
        ask, who = self.pb.ProveRequest.FromString(data), context.peer()
        if ask.cluster != self.cluster.bytes:
            context.abort(grpc.StatusCode.PERMISSION_DENIED, "the node belongs to another cluster")
        reply = self.pb.ProveReply(node=self.node)
        if who not in self.proofs:
            reply.frame = os.urandom(32)
            self.proofs[who] = (ask.frame, reply.frame)
            return reply.SerializeToString()
        theirs, ours = self.proofs.pop(who)
        if ask.frame != self.mac(1, ask.node, self.node, theirs, ours):
            context.abort(grpc.StatusCode.PERMISSION_DENIED, "the secret is wrong")
        self.callers[who] = ask.node
        reply.proved, reply.frame = True, self.mac(2, ask.node, self.node, theirs, ours)
        return reply.SerializeToString()

    # ---- keys ----

    def hello(self):
        high, low = struct.unpack(">QQ", self.cluster.bytes)
        return self.pb.ReplHello(node=self.node, cluster_high=high, cluster_low=low, ready=True,
                                 wall_us=int(time.time() * 1e6))

    @staticmethod
    def rank(key, deleted, stamp, node, value, epoch=0):
        """Returns a write's rank in conflicts: by (epoch, dispatcher) for a queue record, otherwise by (stamp, writer)."""
        if key.startswith(b"/q/") and key.count(b"/") == 2:
            fields = value.split(b";")
            for f in fields:
                if f.startswith(b"epoch="):
                    epoch = int(f[6:])
            return (epoch, deleted, 0 if deleted or not fields[0].isdigit() else int(fields[0]), stamp, node)
        return (0, False, 0, stamp, node)

    def merge(self, record):
        have = self.store.get(record.key)
        new = self.rank(record.key, record.deleted, record.stamp, record.node, record.value, record.epoch)
        if have is None or new > self.rank(have.key, have.deleted, have.stamp, have.node, have.value, have.epoch):
            self.store[record.key] = record

    def on_apply(self, data, context):
        m = self.pb.ReplApply.FromString(data)
        with self.lock:
            for r in m.records:
                self.merge(r)
        return self.pb.ReplApplyReply(hello=self.hello(), taken=len(m.records)).SerializeToString()

    def on_sync(self, data, context):
        """Handles Sync. The store is small, so this reports every range as different and compares key by key."""
        m = self.pb.ReplSync.FromString(data)
        reply = self.pb.ReplSyncReply(hello=self.hello(), differ=range(len(m.ranges)))
        if not m.HasField("listed"):
            return reply.SerializeToString()
        begin, end = m.listed.begin, m.listed.end
        with self.lock:
            seen = set()
            for i, meta in enumerate(m.list):
                seen.add(meta.key)
                have = self.store.get(meta.key)
                if have is None:
                    reply.wanted.append(i)
                    reply.unknown.append(i)
                elif (meta.stamp, meta.node) > (have.stamp, have.node):
                    reply.wanted.append(i)
                elif (meta.stamp, meta.node) < (have.stamp, have.node):
                    reply.newer.append(have)
            for key in sorted(self.store):
                if key not in seen and key >= begin and (not end or key < end):
                    reply.newer.append(self.store[key])
        return reply.SerializeToString()

    def write(self, key, value):
        record = self.pb.ReplRecord(key=key, value=value, stamp=int(time.time() * 1e6), node=self.node)
        with self.lock:
            self.merge(record)
        for other in list(self.others.values()):
            other.apply([record])

    def value(self, key):
        with self.lock:
            r = self.store.get(key)
            return None if r is None or r.deleted else r.value

    # ---- messages ----

    def on_queue_frame(self, stream, kind, to, name, body):
        if kind in (ELECT, LOOKUP):
            stream.send(ELECTED, 0, name, struct.pack("<QI", *self.arbitrate(stream.other.node, kind, name, body)))
        elif kind == OFFER:
            stream.send(REFUSE, to, b"", struct.pack("<Q", self.boot))
        elif kind in self.handlers:
            self.handlers[kind](stream, to, name, body)

    def arbitrate(self, sender, kind, name, body):
        """Returns the dispatcher and the epoch with which an arbiter answers ELECT or LOOKUP."""
        seen = struct.unpack("<QI", body)[1]
        node, epoch = self.dispatcher(name)
        if node and epoch > seen:
            return node, epoch
        return (sender, max(epoch, seen) + 1) if kind == ELECT else (0, 0)

    def dispatcher(self, name):
        """Returns the node and the epoch in a queue's record, or zeros."""
        fields = (self.value(b"/q/" + name) or b"0").split(b";")
        return int(fields[0]), next((int(f[6:]) for f in fields if f.startswith(b"epoch=")), 0)

    def on_deliver_one(self, data, context):
        frame = self.pb.Frame.FromString(data).frame
        kind, first, length = struct.unpack_from("<III", frame)
        assert length == len(frame) - 12
        with self.lock:
            other, taken = self.others.get(self.callers.get(context.peer())), False
            if other and kind != DATA:
                sender, receiver, lowest, highest, shards, links, last, window = struct.unpack_from("<II4BII", frame, 12)
                assert lowest <= VERSION <= highest
                if not other.streams:
                    other.divide(shards, links)
                taken = other.stream(first).on_handshake(kind, first, sender, receiver, last, window)
            elif other and other.streams:
                taken = other.stream(first).on_data(frame[12:])
            if taken:
                other.stream(first).changed.notify()
        if not taken:
            context.abort(grpc.StatusCode.ABORTED, "the stream has been reset")
        return b""

    # ---- startup and shutdown ----

    def on_status(self, data, context):
        reply = self.pb.StatusResponse()
        reply.header.cluster_id, reply.header.member_id = node_id(self.cluster), self.node
        return reply.SerializeToString()

    def serve(self):
        def unary(fn):
            return grpc.unary_unary_rpc_method_handler(fn)

        methods = {"Prove": unary(self.on_prove), "Apply": unary(self.on_apply), "Sync": unary(self.on_sync),
                   "DeliverOne": unary(self.on_deliver_one)}
        self.server = grpc.server(futures.ThreadPoolExecutor(16))
        self.server.add_generic_rpc_handlers((
            grpc.method_handlers_generic_handler("ringpost.v1.Peer", methods),
            grpc.method_handlers_generic_handler("etcdserverpb.Maintenance", {"Status": unary(self.on_status)})))
        self.port = self.server.add_insecure_port("127.0.0.1:0")
        self.server.start()
        self.merge(self.pb.ReplRecord(
            key=b"/_ringpost/node/%d" % self.node, stamp=int(time.time() * 1e6), node=self.node,
            value=b"1;boot=%d;k=1;shards=1;name=python;oldest=%d;newest=%d;version=foreign" % (self.boot, VERSION, VERSION)))

    def dial(self, address):
        other = Other(self, address)
        self.others[other.node] = other
        with self.lock:
            mine = [r for r in self.store.values() if r.node == self.node]
        other.apply(mine)

    def stop(self):
        for other in self.others.values():
            other.close()
        self.server.stop(0)

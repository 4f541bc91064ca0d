# SPDX-License-Identifier: Apache-2.0
"""Tests that one tenant's most expensive operations do not make another tenant wait for 50 ms of shard CPU time.

The node has one shard and auth on. The victim is a second process, which publishes a message through libringpost and
waits for the delivery, again and again. Only the CPU time that the shard has certainly used during a wait counts, so a
victim that is not scheduled can only lower the result.
"""
import glob
import json
import multiprocessing
import os
import select
import socket
import struct
import time

import pytest

from harness import build, nats_wire, timing
from harness.cluster import consumer_key
from harness.common import WAIT_S, skip, wait_until
from harness.http2 import END_HEADERS, END_STREAM, HEADERS, PREFACE, SETTINGS, WATCH, block, frame, message, streams
from harness.libringpost import TYPES, Client, api, with_sockets
from harness.protobuf import field
from harness.users import PASSWORD, AuthCluster, User, nats_login

WAIT_NS_MAX = 50_000_000
PUT = "/etcdserverpb.KV/Put"
DEPTH, VALUE_BYTES, TXN_OPS = 65536, 1536 * 1024 - 1024, 128
POLICIES = [{"match": "a-overflow", "overflow": "drop-oldest", "bytes_max": VALUE_BYTES + 4096},
            {"match": "a-dedup", "dedup_s": 600, "overflow": "drop-oldest"},
            {"match": "a-timeouts", "ack_timeout_ms": 500, "deliveries_max": 2},
            {"match": "a-jobs", "envelope": "always"}]


def victim(path, schedstat, pipe):
    """Answers each request on the pipe with the longest wait since the previous request."""
    client, stat = Client(path, user="victim", password=PASSWORD), os.open(schedstat, os.O_RDONLY)
    client.subscribe("v")

    def cpu_ns():
        return int(os.pread(stat, 64, 0).split()[0])

    def wait_ns():
        client.publish("v", "v")
        api.flush(client.handle)
        # The kernel updates the time of a running thread only at a tick, so the first reading may be out of date.
        stale, readings = cpu_ns(), []
        while True:
            now = cpu_ns()
            while client.poll():
                pass
            if any(e.type == "MESSAGE" for e in client.events):
                return readings[-1] - readings[0] if readings else 0
            readings += [now] * (now != stale)
            client.poll(1)

    longest = 0
    while True:
        longest = max(longest, wait_ns())
        m = client.take("MESSAGE")
        client.events.clear()
        api.ack(m.consumer, m.id)
        if select.select([pipe], [], [], 0.001)[0]:
            pipe.recv()
            pipe.send(longest)
            longest = 0


class Attacker:
    """A tenant with a client for each protocol. Each public method is an expensive operation."""

    def __init__(self, user):
        self.node, self.user, self.nats = user.node, user, nats_login(user.node, "attacker")

    def _shm(self):
        return Client(self.node.socket, user="attacker", password=PASSWORD)

    def _put(self, pairs):
        """Makes up to TXN_OPS puts at once. Python's gRPC would need far longer than the node."""
        head, unfinished = block(PUT, token=self.user.token), 0
        data = PREFACE + frame(SETTINGS, 0, 0)
        for stream, (key, value) in zip(streams(), pairs):
            data += frame(HEADERS, END_HEADERS, stream, head) + message(stream, field(1, key) + field(2, value))
            unfinished += 1
        with socket.create_connection(("127.0.0.1", self.node.port), WAIT_S) as s, s.makefile("rb") as responses:
            s.sendall(data)
            while unfinished:
                length, kind, flags = struct.unpack("3sBB4x", responses.read(9))
                responses.read(int.from_bytes(length, "big"))
                if kind == HEADERS and flags & END_STREAM:
                    unfinished -= 1

    def _watch(self, queue, settings):
        """Starts a consumer with each of the settings, all on one stream, and returns the encoded responses."""
        records = [(consumer_key(queue), text) for text in settings]
        for at in range(0, len(records), TXN_OPS):
            self._put(records[at:at + TXN_OPS])
        creates = [field(1, field(1, key)) for key, _ in records]
        return self.user.channel.stream_stream(WATCH)(iter(creates), metadata=self.user.metadata)

    def _wait_events(self, call, queue, count):
        while count > 0:
            count -= next(call).count(f"/q/{queue}/".encode())

    def _finish(self, client):
        while api.pending(client.handle):
            client.poll(100)

    def _fill(self, queue, count, value=b"", key=lambda i: b"k"):
        client = self._shm()
        handle = client.queue(queue)
        for k in map(key, range(count)):
            while api.publish(handle, k, len(k), value, len(value)) < 0:
                client.take("WRITABLE")
        self._finish(client)
        assert {e.status for e in client.events} == {"OK"}
        client.close()

    def _consume(self, queue, count):
        """Returns a new client, its consumer, and the ids of `count` deliveries. Client.poll() would be too slow."""
        client, ids = self._shm(), []
        consumer = client.subscribe(queue, prefetch=DEPTH)
        while len(ids) < count:
            polled = api.poll(client.handle, client.array, len(client.array), WAIT_S * 1000)
            assert polled > 0
            ids += [e.id for e in client.array[:polled] if e.type == TYPES.index("MESSAGE")]
        return client, consumer, ids

    def _wait(self, name, value):
        wait_until(f"{name} is about {value}", lambda: abs(self.node.stat(name) - value) <= 1)

    def _ack(self, client, consumer, ids):
        for message_id in ids:
            while api.ack(consumer, message_id) < 0:
                client.take("WRITABLE")
        self._finish(client)

    def _purge(self, queue):
        self.nats.add_stream(queue)
        self.nats.must(f"{nats_wire.API}STREAM.PURGE.{queue}")

    def acks(self):
        """A full queue is delivered, returned by a crash, delivered again, and acked twice."""
        self._fill("a-acks", DEPTH)
        for crashes in True, False:
            client, consumer, ids = self._consume("a-acks", DEPTH)
            if not crashes:
                self._ack(client, consumer, ids * 2)
            client.close()

    def compaction(self):
        """Every segment of a large log keeps only a few messages."""
        self._fill("a-sparse", DEPTH, b"x" * 1500)
        client, consumer, ids = self._consume("a-sparse", DEPTH)
        self._ack(client, consumer, [m for i, m in enumerate(ids) if i % 5])
        wait_until("the log is compacted", lambda: self.node.stat("queue_memory_bytes") < DEPTH * 1000)
        self._ack(client, consumer, ids[::5])
        client.close()

    def timeouts(self):
        """The deliveries of a full queue time out together."""
        self._fill("a-timeouts", DEPTH)
        client, _, _ = self._consume("a-timeouts", 2 * DEPTH)
        self._wait("queue_parked", DEPTH)
        client.close()
        self._purge("a-timeouts")
        self._wait("queue_messages", 0)

    def large_messages(self):
        """Values of the largest size, which need the check for a forged reply queue, are stored and acked together."""
        envelope = '{"v":1,"ttl_ms":0,"x":[%s],"reply\\u005fto":"a-replies"}'
        bodies = ["x" * VALUE_BYTES, envelope % ("{}," * (VALUE_BYTES // 3 - 30) + "0"),
                  envelope % ('"%s"' % ("\\u005f" * (VALUE_BYTES // 6 - 20))), '{"reply_to":' * (VALUE_BYTES // 12)]
        client = self._shm()
        self.nats.add_stream("a-large")
        for body in bodies * 2:
            self.nats.request("a-large.k", body)
            client.publish("a-large", body)
            self._finish(client)
        self.user.call_all(PUT, [field(1, "/q/a-large/p/k") + field(2, bodies[0])] * 4)
        self._fill("a-large", 100, bodies[0].encode())
        client.close()
        client, consumer, ids = self._consume("a-large", self.nats.depth("a-large"))
        self._ack(client, consumer, ids)
        client.close()

    def overflow(self):
        """One large message displaces a full queue of empty messages."""
        self._fill("a-overflow", DEPTH)
        self._fill("a-overflow", 1, b"x" * VALUE_BYTES)
        self._purge("a-overflow")

    def deduplication(self):
        """The table of recent keys doubles many times, and then the largest txn arrives."""
        self._fill("a-dedup", 270000, key=lambda i: b"%d" % i)
        puts = (field(1, f"/q/a-dedup/p/t{i}") + field(2, bytes(VALUE_BYTES // TXN_OPS - 64)) for i in range(TXN_OPS))
        self.user.call("/etcdserverpb.KV/Txn", b"".join(field(2, field(2, put)) for put in puts))
        self._purge("a-dedup")

    def subjects(self):
        """Filtered pulls, counts and a purge scan a full queue of long subjects."""
        stem = "a-deep." + "a." * 120
        self.nats.add_queue("a-deep", filter_subjects=[stem + last for last in "bcd"])
        self.nats.send(nats_wire.frame(stem + "z") * DEPTH)
        self._wait("queue_messages", DEPTH)
        pullers = [nats_login(self.node, "attacker") for _ in range(5)]
        for p in pullers:
            p.pull("a-deep", batch=DEPTH)
            p.start(nats_wire.API + "CONSUMER.INFO.a-deep.w")
        self.nats.must(nats_wire.API + "CONSUMER.INFO.a-deep.w")
        assert self.nats.must(nats_wire.API + "STREAM.PURGE.a-deep", {"filter": stem + "z"})["purged"] == DEPTH
        for p in pullers:
            p.close()

    def filters(self):
        """Thousands of consumers with different filters and capabilities meet a full queue, and disconnect together."""
        self._fill("a-filters", DEPTH, key=lambda i: b"%d-" % (i % 2000))
        call = self._watch("a-filters", [f";prefetch=8;match={i}-;cap=all,c{i}" for i in range(2000)])
        self._wait_events(call, "a-filters", 8 * 2000)
        call.cancel()
        self._wait("queue_consumers", 1)
        self._purge("a-filters")

    def jobs(self):
        """Many jobs with one key are cancelled together, and many with different needs expire together."""
        calls = [self._watch("a-replies", [";prefetch=1"]), self._watch("a-jobs", [f";cap=all,c{i}" for i in range(1000)])]
        self._wait("queue_consumers", 1002)

        def job(**members):
            return json.dumps({"v": 1, **members})

        for _ in range(DEPTH // 4 // TXN_OPS):
            self._put([("/q/a-jobs/p/same", job(ttl_ms=600000))] * TXN_OPS)
        assert self.user.unary("/etcdserverpb.KV/DeleteRange", field(1, "/q/a-jobs/p/same"))[2] == DEPTH // 4
        deadline = time.monotonic() + 3
        for first in range(0, 8192, TXN_OPS):
            ttl_ms = max(int((deadline - time.monotonic()) * 1000), 100)
            self._put((f"/q/a-jobs/p/{i}", job(ttl_ms=ttl_ms, reply_to="a-replies", need=["all", f"c{i % 1000}"]))
                      for i in range(first, first + TXN_OPS))
        # A slow node refuses the jobs that cannot start before their deadlines, and those get no reply.
        self._wait_events(calls[0], "a-replies", 8192 - self.node.stat("queue_refused_deadline"))
        for call in calls:
            call.cancel()
        self._wait("queue_consumers", 1)


def exceeding(operations):
    """Runs operations against a new node, and returns those that made the victim wait too long."""
    # A command times out after twice dead_after_ms, and some commands here wait behind many scans.
    cluster = AuthCluster(links={"dead_after_ms": 60000}, queues={"resume_ms": 200, "policies": POLICIES})
    node, = nats_wire.with_listeners(with_sockets(cluster)).nodes
    with cluster:
        cluster.join()
        root = User(node, "root")
        root.add_user("victim", readwrite=["/q/v/"])
        attacker = Attacker(root.tenant("attacker", readwrite=["/q/a-"]))
        shard, = [path for path in glob.glob(f"/proc/{node.process.pid}/task/*") if "worker" in open(path + "/comm").read()]
        pipe, other_end = multiprocessing.Pipe()
        process = multiprocessing.get_context("fork").Process(target=victim, args=(node.socket, shard + "/schedstat", other_end))
        process.start()

        def longest_wait_ns():
            pipe.send(None)
            assert pipe.poll(WAIT_S), "the victim got no message"
            return pipe.recv()

        waits = {}
        longest_wait_ns()
        for name in operations:
            getattr(attacker, name)()
            waits[name] = longest_wait_ns()
        process.kill()
    return [name for name in operations if waits[name] >= WAIT_NS_MAX]


@pytest.mark.repetition
@timing.has_bounds
def test_expensive_operations():
    is_fast_build = build.option("optimization") in ("2", "3") and not build.is_sanitized()
    if timing.is_checked() and not is_fast_build:
        skip("the limit on CPU time holds only for an optimized build without a sanitizer")
    operations = [name for name in vars(Attacker) if name[0] != "_"]
    slow = exceeding(operations)
    if timing.is_checked():
        assert not slow

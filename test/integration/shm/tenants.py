#!/usr/bin/python3
# SPDX-License-Identifier: Apache-2.0
"""Tests that one tenant's most expensive operations do not make another tenant wait for 10 ms of shard CPU time.

usage: tenants.py BINARIES SOURCE_ROOT all|OPERATION[,OPERATION...]

The node has one shard and auth on. The victim is a second process, which publishes a message through libringpost and
waits for the delivery, again and again. Only the CPU time that the shard has certainly used during a wait counts, so a
victim that is not scheduled can only lower the result. A hypervisor's pauses count as CPU time, so an operation fails
only if it exceeds the limit in every attempt.
"""
import glob
import json
import multiprocessing
import os
import sys
import uuid

sys.path[:0] = [os.path.join(os.path.dirname(os.path.realpath(__file__)), "..", f) for f in ("harness", "security")]
import auth
import nats_wire
from cluster import wait_until
from libringpost import WAIT_S, Client, api
from queue_client import connect, pb, stubs

WAIT_NS_MAX = 10_000_000
ATTEMPTS = 4
DEPTH, VALUE_BYTES, TXN_OPS = 65536, 1536 * 1024 - 1024, 128
POLICIES = [{"match": "a-overflow", "overflow": "drop-oldest", "bytes_max": VALUE_BYTES + 4096},
            {"match": "a-dedup", "dedup_s": 600, "overflow": "drop-oldest"},
            {"match": "a-timeouts", "ack_timeout_ms": 500, "deliveries_max": 2}]


def victim(socket, schedstat, pipe):
    """Answers each request on the pipe with the longest wait since the previous request."""
    client, stat = Client(socket, user="victim", password=auth.PASSWORD), os.open(schedstat, os.O_RDONLY)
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
        message = client.take("MESSAGE")
        client.events.clear()
        api.ack(message.consumer, message.id)
        if pipe.poll(0.001):
            pipe.recv()
            pipe.send(longest)
            longest = 0


class Attacker:
    """A tenant with a client for each protocol. Each public method is an expensive operation."""

    def __init__(self, node, token):
        self.node, self.channel, self.options = node, connect(node), {"metadata": [("token", token)], "timeout": 10 * WAIT_S}
        self.kv, self.nats = stubs.KVStub(self.channel), self._nats()

    def _nats(self):
        return nats_wire.connect(self.node.nats, **{"user": "attacker", "pass": auth.PASSWORD})

    def _shm(self):
        return Client(self.node.socket, user="attacker", password=auth.PASSWORD)

    def _put(self, pairs):
        for at in range(0, len(pairs), TXN_OPS):
            for call in [self.kv.Put.future(pb.PutRequest(key=k.encode(), value=v.encode()), **self.options)
                         for k, v in pairs[at:at + TXN_OPS]]:
                call.result()

    def _delete(self, key):
        return self.kv.DeleteRange(pb.DeleteRangeRequest(key=key.encode()), **self.options).deleted

    def _watch(self, queue, settings):
        """Starts a consumer with each of the settings, all on one stream."""
        keys = [f"/q/{queue}/c/{uuid.uuid4()}" for _ in settings]
        for key, text in zip(keys, settings):
            self.kv.Put(pb.PutRequest(key=key.encode(), value=text.encode()), **self.options)
        creates = [pb.WatchRequest(create_request=pb.WatchCreateRequest(key=key.encode())) for key in keys]
        return stubs.WatchStub(self.channel).Watch(iter(creates), **self.options)

    def _fill(self, queue, count, value="", key=lambda i: "k"):
        client = self._shm()
        for i in range(count):
            client.publish(queue, value, key(i))
        while api.pending(client.handle):
            client.poll(100)
        assert all(e.status == "OK" for e in client.events), next(e for e in client.events if e.status != "OK")
        client.close()

    def _receive(self, client, count):
        messages = []
        while len(messages) < count:
            assert client.poll(WAIT_S * 1000), len(messages)
            messages += [e for e in client.events if e.type == "MESSAGE"]
            client.events.clear()
        return messages

    def _wait(self, name, value):
        wait_until(f"{name} is about {value}", WAIT_S, lambda: abs(self.node.stats("ringpost_" + name)[name] - value) <= 1)

    def _ack(self, client, messages):
        for m in messages:
            client.repeat(lambda m=m: api.ack(m.consumer, m.id))
        while api.pending(client.handle):
            client.poll(100)

    def acks(self):
        """A full queue is delivered, returned by a crash, delivered again, and acked twice."""
        self._fill("a-acks", DEPTH)
        for crashes in True, False:
            client = self._shm()
            client.subscribe("a-acks", prefetch=DEPTH)
            messages = self._receive(client, DEPTH)
            if not crashes:
                self._ack(client, messages * 2)
            client.close()

    def compaction(self):
        """Every segment of a large log keeps only a few messages."""
        self._fill("a-sparse", DEPTH, "x" * 1500)
        client = self._shm()
        client.subscribe("a-sparse", prefetch=DEPTH)
        messages = self._receive(client, DEPTH)
        self._ack(client, [m for i, m in enumerate(messages) if i % 5])
        name = "queue_memory_bytes"
        wait_until("the log is compacted", WAIT_S, lambda: self.node.stats("ringpost_" + name)[name] < DEPTH * 1000)
        self._ack(client, messages[::5])
        client.close()

    def timeouts(self):
        """The deliveries of a full queue time out together."""
        self._fill("a-timeouts", DEPTH)
        client = self._shm()
        client.subscribe("a-timeouts", prefetch=DEPTH)
        self._receive(client, 2 * DEPTH)
        self._wait("queue_parked", DEPTH)
        client.close()
        self.nats.add_stream("a-timeouts")
        self.nats.must(nats_wire.API + "STREAM.PURGE.a-timeouts")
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
            while api.pending(client.handle):
                client.poll(100)
        self._put([("/q/a-large/p/k", bodies[0])] * 4)
        self._fill("a-large", 100, bodies[0])
        client.subscribe("a-large", prefetch=DEPTH)
        self._ack(client, self._receive(client, self.nats.depth("a-large")))
        client.close()

    def overflow(self):
        """One large message displaces a full queue of empty messages."""
        self._fill("a-overflow", DEPTH)
        self._fill("a-overflow", 1, "x" * VALUE_BYTES)
        self.nats.add_stream("a-overflow")
        self.nats.must(nats_wire.API + "STREAM.PURGE.a-overflow")

    def deduplication(self):
        """The table of recent keys doubles many times, and then the largest txn arrives."""
        self._fill("a-dedup", 270000, key=str)
        puts = [pb.RequestOp(request_put=pb.PutRequest(key=b"/q/a-dedup/p/t%d" % i, value=bytes(VALUE_BYTES // TXN_OPS - 64)))
                for i in range(TXN_OPS)]
        self.kv.Txn(pb.TxnRequest(success=puts), **self.options)
        self.nats.add_stream("a-dedup")
        self.nats.must(nats_wire.API + "STREAM.PURGE.a-dedup")

    def subjects(self):
        """Filtered pulls, counts and a purge scan a full queue of long subjects."""
        stem = "a-deep." + "a." * 120
        self.nats.add_queue("a-deep", filter_subjects=[stem + last for last in "bcd"])
        self.nats.send(nats_wire.frame(stem + "z") * DEPTH)
        self._wait("queue_messages", DEPTH)
        pullers = [self._nats() for _ in range(5)]
        for p in pullers:
            p.pull("a-deep", batch=DEPTH)
            p.start(nats_wire.API + "CONSUMER.INFO.a-deep.w")
        self.nats.must(nats_wire.API + "CONSUMER.INFO.a-deep.w")
        assert self.nats.must(nats_wire.API + "STREAM.PURGE.a-deep", {"filter": stem + "z"})["purged"] == DEPTH
        for p in pullers:
            p.close()

    def filters(self):
        """Thousands of consumers with different filters and capabilities meet a full queue, and disconnect together."""
        self._fill("a-filters", DEPTH, key=lambda i: f"{i % 2000}-")
        call = self._watch("a-filters", [f";prefetch=8;match={i}-;cap=all,c{i}" for i in range(2000)])
        events = 0
        while events < 8 * 2000:
            events += len(next(call).events)
        call.cancel()
        self._wait("queue_consumers", 1)
        self.nats.add_stream("a-filters")
        self.nats.must(nats_wire.API + "STREAM.PURGE.a-filters")

    def jobs(self):
        """Many jobs with one key are cancelled together, and many with different needs expire together."""
        calls = [self._watch("a-replies", [";prefetch=1"]), self._watch("a-jobs", [f";cap=all,c{i}" for i in range(1000)])]
        self._wait("queue_consumers", 1002)

        def job(**members):
            return json.dumps({"v": 1, **members})

        self._put([("/q/a-jobs/p/same", job(ttl_ms=600000))] * (DEPTH // 4))
        assert self._delete("/q/a-jobs/p/same") == DEPTH // 4
        self._put([(f"/q/a-jobs/p/{i}", job(ttl_ms=3000 - i // 4, reply_to="a-replies", need=["all", f"c{i % 1000}"]))
                   for i in range(8192)])
        events = 0
        while events < 8192:
            events += len(next(calls[0]).events)
        for call in calls:
            call.cancel()
        self._wait("queue_consumers", 1)


def exceeding(operations):
    """Runs operations against a new node, and returns those that made the victim wait too long."""
    policies = POLICIES + [{"match": "a-jobs", "envelope": "always"}]
    # A command times out after twice dead_after_ms, and some commands here wait behind many scans.
    cluster = auth.make_cluster(1, True, shards="{idle: adaptive}", links={"dead_after_ms": 60000},
                                queues=json.dumps({"resume_ms": 200, "policies": policies}))
    node, = nats_wire.with_listeners(cluster).nodes
    node.socket = os.path.join(node.dir, "client.sock")
    node.extra["shm"] = f"{{socket: {node.socket}}}"
    with cluster:
        auth.wait_joined(cluster)
        root = auth.Client(node, "root")
        root.tenant("victim", readwrite=["/q/v/"])
        token = root.tenant("attacker", readwrite=["/q/a-"]).token
        shard, = [path for path in glob.glob(f"/proc/{node.process.pid}/task/*") if "worker" in open(path + "/comm").read()]
        pipe, other_end = multiprocessing.Pipe()
        process = multiprocessing.Process(target=victim, args=(node.socket, shard + "/schedstat", other_end), daemon=True)
        process.start()

        def longest_wait_ns():
            pipe.send(None)
            assert pipe.poll(WAIT_S), "the victim got no message"
            return pipe.recv()

        attacker, waits = Attacker(node, token), {}
        longest_wait_ns()
        for name in operations:
            getattr(attacker, name)()
            waits[name] = longest_wait_ns()
            print(f"{name}: the victim waited for at most {waits[name] / 1e6:.1f} ms of the shard's CPU time", flush=True)
        process.kill()
    return [name for name in operations if waits[name] >= WAIT_NS_MAX]


def main():
    operations = [name for name in vars(Attacker) if name[0] != "_"] if sys.argv[3] == "all" else sys.argv[3].split(",")
    for _ in range(ATTEMPTS):
        operations = operations and exceeding(operations)
    assert not operations, f"these operations stall the shard: {operations}"


main()

# SPDX-License-Identifier: Apache-2.0
"""Tests that a queue on disk behaves like any other queue behind a backlog of five times the node's message memory.

Messages of the etcd API have long, unique keys, which the node keeps only on disk.
"""
import itertools
import json
import time

import pytest

from harness import bulk, faults, libringpost, queue_client
from harness.browser import Browser
from harness.common import KIB, MIB, WAIT_S, wait_until
from harness.durable import DISK, body
from harness.nats_wire import API
from harness.protocols import Etcd, JetStream, Library
from harness.queue_client import pb

HOUR_MS = 3600000
SMALL, LARGE = 4 * KIB, 200000
VARIANTS = [(JetStream, SMALL), (Etcd, SMALL), (Library, SMALL), (JetStream, LARGE)]


def variants(full=(), long=()):
    """Runs a test with (protocol, message size) pairs in the full tier and in the long tier."""
    return pytest.mark.parametrize("protocol, size", [*full, *(pytest.param(*v, marks=pytest.mark.long) for v in long)])


class Rig:
    """A cluster whose queues are on disk, and the protocol and the message size of a test. `policy` applies to Q."""

    def __init__(self, start, protocol, size, nodes=1, **policy):
        self.protocol, self.size = protocol, size
        self.memory = 16 * MIB if size == LARGE else 4 * MIB
        self.count, self.prefetch = 5 * self.memory // size, max(4, min(128, MIB // size))
        self.cluster = start(bulk.make_cluster(nodes, self.memory, stop={"grace_ms": 0}, queues=self.policies(policy)))
        self.node = self.cluster.nodes[0]
        self.create("dead")

    @staticmethod
    def policies(of_q):
        return {"policies": [{"match": "Q", **of_q, **DISK}, *({"match": q, **DISK} for q in ("dead", "stuck", "due", "new"))]}

    def set_policy(self, **policy):
        self.node.reload(queues=self.policies(policy))

    def create(self, name, storage="file", replicas=1):
        """Creates a stream, and returns the client that has done so."""
        client = bulk.Client(self.node)
        client.create(name, storage, replicas)
        return client

    def depth(self, name):
        return bulk.Client(self.node).depth(name)

    def evict(self):
        """Passes twice the node's memory through the cache."""
        client = self.create("other")
        client.add_consumer("other")
        client.fill("other", 2 * self.memory // (16 * KIB), 16 * KIB)
        for _ in range(2 * self.memory // (256 * KIB)):
            client.consume("other", 16)


class Backlog:
    """A queue whose messages have the keys QUEUE.KIND.*. Ten messages of each of `kinds` are spread among the kind "bulk"."""

    def __init__(self, rig, name, kinds=(), count=None, replicas=1):
        self.rig, self.name, self.count = rig, name, count or rig.count
        self.kinds = {self.count - 1 - k - i * (self.count // 10): kind for k, kind in enumerate(kinds) for i in range(10)}
        rig.create(name, replicas=replicas)
        self.publish(range(self.count))
        assert bulk.durable_queues(rig.node)[name]["durability"] == "disk"

    def message(self, number):
        suffix = f"{number:08}" * 25 if self.rig.protocol is Etcd else "x"
        return f"{self.name}.{self.kinds.get(number, 'bulk')}.{suffix}".encode(), body(number, self.rig.size)

    def of_kind(self, kind):
        return [i for i in range(self.count) if self.kinds.get(i, "bulk") == kind]

    def publish(self, numbers):
        assert not self.rig.protocol(self.rig.node).publish(self.name, map(self.message, numbers))

    def consumer(self, kind=None, node=None, queue=None, ack_wait_ms=HOUR_MS):
        prefix = f"{self.name}.{kind}." if kind else ""
        return self.rig.protocol(node or self.rig.node, queue or self.name, prefix, self.rig.prefetch, ack_wait_ms)

    def receive(self, consumer, count):
        """Yields lists of deliveries with their numbers, and checks the keys and the values."""
        while count > 0:
            deliveries = consumer.take(min(count, 100))
            numbers = [int(d.value[:16]) for d in deliveries]
            assert all((d.key, d.value) == self.message(i) for d, i in zip(deliveries, numbers)), numbers
            count -= len(deliveries)
            yield deliveries, numbers

    def consume(self, numbers, kind=None, node=None):
        """Receives and acks exactly these messages, in order."""
        consumer, expected = self.consumer(kind, node), iter(numbers)
        for deliveries, found in self.receive(consumer, len(numbers)):
            assert found == list(itertools.islice(expected, len(found)))
            consumer.finish(deliveries)
        consumer.leave()

    def consume_dead_letters(self, numbers, reason):
        """Receives the dead letters of exactly these messages, and returns their headers."""
        consumer, headers = self.consumer(queue="dead"), {}
        while len(headers) < len(numbers):
            deliveries = consumer.take(min(len(numbers) - len(headers), 100))
            for d in deliveries:
                line, value = d.value.split(b"\n", 1)
                number, header = int(value[:16]), json.loads(line)["dead_letter"]
                assert (d.key, value) == self.message(number) and header["reason"] == reason
                assert headers.setdefault(number, header) is header, f"message {number} has two dead letters"
            consumer.finish(deliveries)
        consumer.leave()
        assert sorted(headers) == list(numbers)
        return headers.values()

    def pending(self, kind, node=None):
        client = bulk.Client(node or self.rig.node)
        assert "config" in client.add_consumer(self.name, "count", filter_subject=f"{self.name}.{kind}.>")
        count = client.pending(self.name, "count")
        client.must(f"{API}CONSUMER.DELETE.{self.name}.count")
        return count


# With 2 KiB, the etcd variant has so many keys that they would exceed the memory if they stayed there.
@variants(full=[(JetStream, SMALL)], long=[(Etcd, 2 * KIB), (Library, SMALL), (JetStream, LARGE)])
def test_filters(start, protocol, size):
    """Filters, pending counts, a purge with a filter and a peek reach every message."""
    rig = Rig(start, protocol, size)
    n, queue = rig.node, Backlog(rig, "Q", ("rare", "purged"))
    rig.evict()
    # The count for a filter is exact only in a queue of this size.
    assert rig.count <= 16384
    assert queue.pending("rare") == 10
    result = n.run_ctl("--local", "dead-letters", "drop", "Q", status=None)
    assert result.returncode == 0 or "not dead letters" in result.stderr
    assert rig.depth("Q") == rig.count
    shown = n.ctl_json("queue", "peek", "Q", "--count", rig.count // 4)["messages"]
    assert [m["key"].encode() for m in shown] == [queue.message(i)[0] for i in range(rig.count // 4)]
    queue.consume(queue.of_kind("rare"), "rare")
    assert queue.pending("rare") == 0
    assert bulk.Client(n).must(f"{API}STREAM.PURGE.Q", {"filter": "Q.purged.>"})["purged"] == 10
    assert queue.pending("bulk") == rig.count - 20
    queue.consume(queue.of_kind("bulk"))
    assert rig.depth("Q") == 0
    wait_until("the node has counted its reads", lambda: n.stat("durable_log_read_bytes") > 3 * rig.memory)


@pytest.mark.long
def test_status_page(start, enter):
    """The status page shows messages that are only on disk."""
    browser, rig = enter(Browser()), Rig(start, JetStream, SMALL)
    queue = Backlog(rig, "Q")
    rig.evict()
    browser.open(f"http://{rig.node.client}/ui#/queue?name=Q")
    browser.wait_text(queue.message(0)[0].decode())
    assert not browser.problems


# The memory of the delays grows with their number, so one variant has more messages.
@variants(full=[(Library, 2 * KIB)], long=[(JetStream, SMALL), (Etcd, SMALL), (JetStream, LARGE)])
def test_retries(start, protocol, size):
    """A backlog in which every message is delayed harms no other queue, and the messages come due."""
    rig = Rig(start, protocol, size)
    stuck, due, count = Backlog(rig, "stuck"), Backlog(rig, "due"), rig.count
    consumer, began = stuck.consumer(), time.monotonic()
    for deliveries, _ in stuck.receive(consumer, count):
        consumer.retry(deliveries, HOUR_MS)
    # On a steady machine, no message of the second queue comes due before the last one has been delayed.
    due_at = time.monotonic() + 1.3 * (time.monotonic() - began)
    Backlog(rig, "new", count=10).consume(range(10))
    stuck.publish([count])
    assert [numbers for _, numbers in stuck.receive(consumer, 1)] == [[count]]

    now, consumer, not_before, acked = time.monotonic(), due.consumer(), {}, []
    for deliveries, numbers in due.receive(consumer, 2 * count):
        # A shard reads its clock once for each loop iteration. That reading follows the start of the last round trip.
        earlier, now = now, time.monotonic()
        for d, i in zip(deliveries, numbers):
            assert d.count == 1 + (i in not_before) and now >= not_before.get(i, 0), i
        delay_ms = max(1, int((due_at - now) * 1000))
        acked += [i for i in numbers if i in not_before]
        not_before.update(dict.fromkeys(numbers, earlier + (delay_ms - 1) / 1000))
        if first := [d for d in deliveries if d.count == 1]:
            consumer.retry(first, delay_ms)
        if second := [d for d in deliveries if d.count == 2]:
            consumer.finish(second)
    assert sorted(acked) == list(range(count)) and (rig.depth("due"), rig.depth("stuck")) == (0, count + 1)


@variants(long=VARIANTS)
def test_discards(start, protocol, size):
    """Ack timeouts, drop-oldest and the TTL turn messages on disk into complete dead letters."""
    rig = Rig(start, protocol, size)
    count, policy = rig.count, {"dead_letter": "dead", "depth_max": rig.count, "overflow": "drop-oldest"}
    rig.set_policy(**policy, ack_timeout_ms=200, deliveries_max=2)
    queue = Backlog(rig, "Q", ("slow",))
    slow, rest = queue.of_kind("slow"), queue.of_kind("bulk")
    consumer = queue.consumer("slow", ack_wait_ms=200)
    wait_until("the unacked messages are discarded", lambda: consumer.ignore() or rig.depth("Q") == len(rest))
    consumer.leave()
    assert {header["deliveries"] for header in queue.consume_dead_letters(slow, "deliveries")} == {2}

    added = range(count, count + 10 + count // 8)
    queue.publish(added)
    queue.consume_dead_letters(rest[:count // 8], "overflow")
    assert rig.depth("Q") == count

    rig.set_policy(**policy, ttl_ms=1)
    wait_until("the messages have expired", lambda: rig.depth("Q") == 0)
    queue.consume_dead_letters(rest[count // 8:] + list(added), "expired")


@pytest.mark.long
@pytest.mark.parametrize("sync_ms", [0, 1, 20])
def test_replay(start, sync_ms):
    """A replay moves dead letters that are only on disk back to their queue, and does not outrun a slow disk."""
    rig = Rig(start, JetStream, SMALL, dead_letter="dead")
    queue = Backlog(rig, "Q")
    rig.set_policy(dead_letter="dead", ttl_ms=1)
    wait_until("the messages have expired", lambda: (rig.depth("Q"), rig.depth("dead")) == (0, rig.count))
    rig.set_policy(dead_letter="dead")
    faults.slow_down_disk(rig.node, sync_ms)
    rig.node.ctl("dead-letters", "replay", "dead")
    faults.slow_down_disk(rig.node, 0)
    assert (rig.depth("Q"), rig.depth("dead")) == (rig.count, 0)
    queue.consume(range(rig.count))


@variants(full=[(Etcd, SMALL)], long=[(Etcd, LARGE)])
def test_unacked(start, protocol, size):
    """A get, an ack and a redelivery return an unacked message whose body has left the memory."""
    rig = Rig(start, protocol, size)
    queue = Backlog(rig, "Q", ("rare",))
    consumer = queue.consumer("rare")
    got, deleted, retried, batched = (consumer.take()[0] for _ in range(4))
    rig.evict()
    assert consumer.client.get(got.handle) == got.value
    response = consumer.client.kv.DeleteRange(pb.DeleteRangeRequest(key=deleted.handle, prev_kv=True), timeout=WAIT_S)
    assert [kv.value for kv in response.prev_kvs] == [deleted.value]
    delete = pb.RequestOp(request_delete_range=pb.DeleteRangeRequest(key=batched.handle, prev_kv=True))
    response = consumer.client.kv.Txn(pb.TxnRequest(success=[delete]), timeout=WAIT_S).responses[0].response_delete_range
    assert [kv.value for kv in response.prev_kvs] == [batched.value]
    consumer.finish([got])
    consumer.retry([retried], 1)
    counts = {}
    for deliveries, numbers in queue.receive(consumer, 7):
        counts.update({i: d.count for d, i in zip(deliveries, numbers)})
        consumer.finish(deliveries)
    rare = queue.of_kind("rare")
    assert counts == {rare[2]: 2, **dict.fromkeys(rare[4:], 1)}


@variants(full=[(Library, SMALL)], long=[(Etcd, LARGE)])
def test_jobs(start, protocol, size):
    """Jobs wait behind a backlog and on disk, keep their needs and priorities, and get their responses."""
    rig = Rig(start, protocol, size, envelope="always")
    n, queue = rig.node, Backlog(rig, "Q")
    etcd, requester = queue_client.Client(n), libringpost.Client(n.socket)
    for priority in (0, 9):
        etcd.put(f"/q/Q/p/job.{priority}", json.dumps({"v": 1, "ttl_ms": HOUR_MS, "priority": priority, "data": "x" * size}))
    worker = queue_client.Consumer("Q", ";prefetch=1;match=job.").start(n)
    for priority in (9, 0):
        job = worker.take()
        assert job.key.endswith(b"job.%d" % priority) and json.loads(job.value)["data"] == "x" * size
        assert etcd.delete(job.key) == 1
    etcd.delete(worker.key)

    submitted = [requester.submit("Q", body(i, size), need="gpu", wait=True) for i in range(3)]
    wait_until("the jobs are stored", lambda: requester.poll() >= 0 and rig.depth("Q") == rig.count + 3)
    rig.evict()
    assert libringpost.api.cancel(requester.handle, submitted[1]) == 0
    requester.take("JOB_DONE", "CANCELLED", id=submitted[1])
    queue.consume(range(rig.count))
    worker = libringpost.Client(n.socket)
    worker.subscribe("Q", capabilities="gpu", prefetch=1)
    for i in (0, 2):
        worker.respond(worker.take("MESSAGE", value=body(i, size)), "done", last=True)
        requester.take("JOB_DONE", id=submitted[i], value=b"done")
    assert rig.depth("Q") == 0


@variants(long=VARIANTS)
def test_moves(start, protocol, size):
    """Filters, counts and retries work after a restart of all nodes, a drain and a failover."""
    def check(kind):
        """Retries and acks the messages of a kind, starts all nodes, and returns the dispatcher."""
        n = bulk.wait_served(c, ["Q"], ("ok", "degraded"))
        assert queue.pending(kind, n) == 10
        # The client's node is not the dispatcher.
        consumer, seen = queue.consumer(kind, c.others(n)[0]), []
        for deliveries, numbers in queue.receive(consumer, 20):
            for d, i in zip(deliveries, numbers):
                if i in seen:
                    consumer.finish([d])
                else:
                    consumer.retry([d], 50)
                seen.append(i)
        consumer.leave()
        assert sorted(seen) == sorted(queue.of_kind(kind) * 2)
        c.start()
        return bulk.wait_served(c, ["Q"])

    rig = Rig(start, protocol, size, nodes=3)
    c, queue = rig.cluster, Backlog(rig, "Q", ("restart", "drain", "failover"), replicas=3)
    bulk.wait_served(c, ["Q"])
    c.restart()
    bulk.wait_served(c, ["Q"])
    n = check("restart")
    n.ctl("drain", "--exit", "--seconds", "60")
    assert n.exit_status() == 0
    check("drain").kill()
    queue.consume(queue.of_kind("bulk"), node=check("failover"))


def test_memory(start):
    """The cache yields to a memory queue, and only index entries limit a queue on disk."""
    def free_bytes():
        """Returns the bytes that a memory queue accepts, and empties the queue."""
        stored = 0
        while client.try_publish([(b"M.x", bytes(16 * KIB))])[0]:
            stored += 16 * KIB
        client.must(f"{API}STREAM.PURGE.M")
        return stored

    def read_into_cache():
        """Gets a message of each of many blocks, and returns the size of the cache. A scan would not keep its blocks there."""
        first = client.must(f"{API}STREAM.INFO.Q")["state"]["first_seq"]
        for sequence in range(first, first + count // 4, 16):
            client.must(f"{API}STREAM.MSG.GET.Q", {"seq": sequence})
        return n.stat("durable_cache_bytes")

    rig = Rig(start, JetStream, 2 * KIB)
    n, memory, count, client = rig.node, rig.memory, rig.count, rig.create("M", "memory")
    # The shard's buffers grow with the first traffic.
    Backlog(rig, "new", count=4 * rig.prefetch).consume(range(4 * rig.prefetch))
    alone = free_bytes()
    queue = Backlog(rig, "Q")
    queue.consume(range(count // 4))
    wait_until("the cache has messages", lambda: read_into_cache() > memory // 4)
    assert alone > memory * 2 // 3
    wait_until("a checkpoint has freed the last messages", lambda: free_bytes() >= alone - 64 * count)

    client.create("tiny")
    stored, refusals = 0, []
    while not refusals:
        assert stored < memory // 32
        accepted, refusals = client.try_publish(itertools.repeat((b"tiny.x", b"v"), 5000))
        stored += accepted
    assert all("limits.queue_memory_bytes" in text for text in refusals)
    assert stored + count > memory // 80
    assert client.try_publish([(b"new.x", b"v")])[0], "a full queue has stopped another queue on disk"
    assert free_bytes() > alone - memory * 5 // 8
    queue.consume(range(count // 4, count))
    client.must(f"{API}STREAM.PURGE.tiny")
    wait_until("publishes work again", lambda: client.try_publish([(b"tiny.x", b"v")])[0])

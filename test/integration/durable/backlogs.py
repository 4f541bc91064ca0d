#!/usr/bin/python3
# SPDX-License-Identifier: Apache-2.0
"""Tests that a queue on disk behaves like any other queue behind a backlog of five times the node's message memory.

usage: backlogs.py APP_DIR SCENARIO PROTOCOL SIZE [memory]

PROTOCOL is nats, etcd or libringpost, and SIZE is the size of a message in bytes. Messages of the etcd API have long,
unique keys, which the node keeps only on disk. With "memory", the scenario runs on memory queues of a node with enough
memory, which shows that the scenario expects nothing special of a disk.
"""
import collections
import itertools
import json
import os
import sys
import time

sys.path.insert(0, os.path.join(os.path.dirname(os.path.realpath(__file__)), "..", "harness"))
import bulk
from bulk import API, KIB, MIB, WAIT_S, wait_served, wait_until
from browser import Browser
import queue_client
from queue_client import DELETE, PUT, pb

import libringpost
from libringpost import api

APP, SCENARIO, PROTOCOL, SIZE = *sys.argv[1:4], int(sys.argv[4])
ON_DISK = sys.argv[5:] != ["memory"]
DURABILITY = {"durability": "disk"} if ON_DISK else {}
MEMORY = 4 * MIB if SIZE < 100 * KIB else 16 * MIB
COUNT = 5 * MEMORY // SIZE
PREFETCH = max(4, min(128, MIB // SIZE))
HOUR_MS = 3600000
Delivery = collections.namedtuple("Delivery", "key value count handle")


class Nats:
    """Each protocol has a class with these methods. An object is a producer, and a consumer of the keys with a prefix."""
    serial = itertools.count()

    def __init__(self, node, queue=None, prefix="", ack_wait_ms=HOUR_MS):
        self.client, self.queue, self.name = bulk.Client(node), queue, f"c{next(self.serial)}"
        if queue:
            response = self.client.add_consumer(queue, self.name, ack_wait=ack_wait_ms * 1000000, max_ack_pending=-1,
                                                **({"filter_subject": prefix + ">"} if prefix else {}))
            assert "config" in response, response

    def publish(self, _queue, messages):
        self.client.publish(messages)

    def take(self, most):
        """Waits for at least one delivery."""
        messages = (self.client.fetch(self.queue, min(most, PREFETCH), self.name, no_wait=True)
                    or self.client.fetch(self.queue, 1, self.name))
        return [Delivery(m.subject.encode(), m.data, m.meta[0], m) for m in messages]

    def ack(self, deliveries):
        self.client.settle([d.handle for d in deliveries])

    def retry(self, deliveries, delay_ms):
        self.client.settle([d.handle for d in deliveries], f'-NAK {{"delay": {delay_ms * 1000000}}}')

    def ignore(self):
        """Receives deliveries for a moment without settling them."""
        self.client.fetch(self.queue, PREFETCH, self.name, expires=100000000)

    def close(self):
        self.client.must(f"{API}CONSUMER.DELETE.{self.queue}.{self.name}")
        self.client.close()


class Etcd:
    def __init__(self, node, queue=None, prefix="", ack_wait_ms=None):
        self.client = queue_client.Client(node)
        if queue:
            self.consumer = queue_client.Consumer(queue, f";prefetch={PREFETCH};match={prefix}").start(node)

    def publish(self, queue, messages):
        messages = iter(messages)
        while batch := list(itertools.islice(messages, max(1, min(100, 256 * KIB // SIZE)))):
            self.client.put_batch([(f"/q/{queue}/p/".encode() + key, value) for key, value in batch])

    def take(self, most):
        found = []
        while not found or (len(found) < most and not self.consumer.events.empty()):
            event = self.consumer.events.get(timeout=WAIT_S)
            if event.type != DELETE:
                found.append(Delivery(event.kv.key.rsplit(b"/", 1)[1], event.kv.value, event.kv.version, event.kv.key))
        return found

    def ack(self, deliveries):
        assert all(self.client.delete_batch([d.handle for d in deliveries]))

    def retry(self, deliveries, delay_ms):
        for call in [self.client.kv.Put.future(pb.PutRequest(key=d.handle, value=b"retry:%d" % delay_ms)) for d in deliveries]:
            call.result(WAIT_S)

    def ignore(self):
        pass

    def close(self):
        self.client.delete(self.consumer.key)
        self.consumer.disconnect()


class Library:
    def __init__(self, node, queue=None, prefix="", ack_wait_ms=None):
        self.client = libringpost.Client(node.socket)
        if queue:
            self.client.subscribe(queue, prefetch=PREFETCH, match=prefix or None)

    def wait_results(self, kind, count):
        while count > 0:
            count -= self.client.take(kind).count

    def publish(self, queue, messages):
        self.wait_results("CONFIRMED", len([self.client.publish(queue, value, key) for key, value in messages]))

    def take(self, most):
        events = [self.client.take("MESSAGE")]
        while len(events) < most and self.client.events and self.client.events[0].type == "MESSAGE":
            events.append(self.client.take("MESSAGE"))
        return [Delivery(e.key, e.value, e.count, e) for e in events]

    def ack(self, deliveries):
        for d in deliveries:
            self.client.repeat(lambda d=d: api.ack(d.handle.consumer, d.handle.id))
        self.wait_results("SETTLED", len(deliveries))

    def retry(self, deliveries, delay_ms):
        for d in deliveries:
            self.client.repeat(lambda d=d: api.retry(d.handle.consumer, d.handle.id, delay_ms, None))
        self.wait_results("SETTLED", len(deliveries))

    def ignore(self):
        self.client.poll(100)

    def close(self):
        self.client.close()


Protocol = {"nats": Nats, "etcd": Etcd, "libringpost": Library}[PROTOCOL]


def value_of(number):
    return (b"%15d " % number * (SIZE // 16 + 1))[:SIZE]


class Backlog:
    """A queue whose messages have the keys QUEUE.KIND.*. Ten messages of each of `kinds` are spread among those of the kind "bulk"."""

    def __init__(self, node, name, kinds=(), count=COUNT, replicas=1):
        self.name, self.numbers = name, range(count)
        self.kinds = {count - 1 - k - i * (count // 10): kind for k, kind in enumerate(kinds) for i in range(10)}
        bulk.Client(node).create(name, "file" if ON_DISK else "memory", replicas)
        Protocol(node).publish(name, ((self.key(i), value_of(i)) for i in self.numbers))
        assert not ON_DISK or count == 0 or bulk.durable_queues(node)[name]["durability"] == "disk"

    def key(self, number):
        suffix = f"{number:08}" * 25 if PROTOCOL == "etcd" else "x"
        return f"{self.name}.{self.kinds.get(number, 'bulk')}.{suffix}".encode()

    def of_kind(self, kind):
        return [i for i in self.numbers if self.kinds.get(i, "bulk") == kind]

    def receive(self, consumer, count):
        """Yields lists of deliveries with their numbers, and checks the keys and the values."""
        while count > 0:
            deliveries = consumer.take(min(count, 100))
            numbers = [int(d.value[:16]) for d in deliveries]
            assert all((d.key, d.value) == (self.key(i), value_of(i)) for d, i in zip(deliveries, numbers)), numbers
            count -= len(deliveries)
            yield deliveries, numbers

    def consume(self, node, numbers, kind=None):
        """Receives and acks exactly these messages, in order."""
        consumer, received = Protocol(node, self.name, f"{self.name}.{kind}." if kind else ""), []
        for deliveries, found in self.receive(consumer, len(numbers)):
            received += found
            assert found == list(numbers[len(received) - len(found):len(received)]), (found, len(received))
            consumer.ack(deliveries)
        consumer.close()

    def consume_dead_letters(self, node, numbers, reason):
        """Receives the dead letters of exactly these messages, and returns their headers."""
        consumer, headers = Protocol(node, "dead"), {}
        while len(headers) < len(numbers):
            deliveries = consumer.take(min(len(numbers) - len(headers), 100))
            for d in deliveries:
                line, value = d.value.split(b"\n", 1)
                number, header = int(value[:16]), json.loads(line)["dead_letter"]
                assert (d.key, value, header["reason"]) == (self.key(number), value_of(number), reason), header
                assert headers.setdefault(number, header) is header, f"message {number} has two dead letters"
            consumer.ack(deliveries)
        consumer.close()
        assert sorted(headers) == list(numbers)
        return headers.values()


def cluster(nodes=1, policies=()):
    policies = [{**policy, **DURABILITY} for policy in ({"match": "dead"}, *(policies or [{"match": "Q"}]), {"match": "stuck"},
                                                        {"match": "due"}, {"match": "new"})]
    return bulk.make_cluster(APP, nodes, MEMORY if ON_DISK else 64 * MEMORY, stop={"grace_ms": 0},
                             queues={"policies": policies})


def started(c):
    c.wait_ready()
    bulk.Client(c.nodes[0]).create("dead", "file" if ON_DISK else "memory")
    return c.nodes[0]


def depth(node, name):
    return bulk.Client(node).depth(name)


def evict(node):
    """Passes twice the node's memory through the cache."""
    client = bulk.Client(node)
    client.create("other", "file" if ON_DISK else "memory")
    client.add_consumer("other")
    client.fill("other", 2 * MEMORY // (16 * KIB), 16 * KIB)
    for _ in range(2 * MEMORY // (256 * KIB)):
        client.consume("other", 16)


def check_pending(node, queue, kind, count):
    client = bulk.Client(node)
    assert "config" in client.add_consumer(queue.name, "count", filter_subject=f"{queue.name}.{kind}.>")
    assert (found := client.pending(queue.name, "count")) == count, f"{found} messages of the kind {kind} are pending, not {count}"
    client.must(f"{API}CONSUMER.DELETE.{queue.name}.count")


def filters():
    """Filters, pending counts, a purge with a filter and a peek reach every message."""
    with cluster() as c:
        n = started(c)
        queue = Backlog(n, "Q", ("rare", "purged"))
        evict(n)
        # The count for a filter is exact only in a queue of this size.
        assert COUNT <= 16384
        check_pending(n, queue, "rare", 10)
        try:
            n.ctl("dead-letters", "drop", "Q")
        except AssertionError as error:
            assert "not dead letters" in str(error), error
        assert depth(n, "Q") == COUNT
        shown = json.loads(n.ctl("queue", "peek", "Q", "--count", str(COUNT // 4), "-j"))["messages"]
        assert [m["key"].encode() for m in shown] == [queue.key(i) for i in range(COUNT // 4)]
        queue.consume(n, queue.of_kind("rare"), "rare")
        check_pending(n, queue, "rare", 0)
        assert bulk.Client(n).must(f"{API}STREAM.PURGE.Q", {"filter": "Q.purged.>"})["purged"] == 10
        check_pending(n, queue, "bulk", COUNT - 20)
        queue.consume(n, queue.of_kind("bulk"))
        assert depth(n, "Q") == 0
        wait_until("the node has counted its reads", WAIT_S,
                   lambda: not ON_DISK or n.stats("ringpost_durable")["durable_log_read_bytes"] > 3 * MEMORY)


def status_page():
    """The status page shows messages that are only on disk."""
    with Browser() as browser, cluster() as c:
        n = started(c)
        queue = Backlog(n, "Q")
        evict(n)
        browser.open(f"http://{n.client}/ui#/queue?name=Q")
        browser.wait_text(queue.key(0).decode())
        assert not browser.problems, browser.problems


def retries():
    """A backlog in which every message is delayed harms no other queue, and the messages come due."""
    with cluster() as c:
        n = started(c)
        stuck, due = Backlog(n, "stuck"), Backlog(n, "due")
        consumer, began = Protocol(n, "stuck"), time.monotonic()
        for deliveries, _ in stuck.receive(consumer, COUNT):
            consumer.retry(deliveries, HOUR_MS)
        # On a steady machine, no message of the second queue comes due before the last one has been delayed.
        due_at = time.monotonic() + 1.3 * (time.monotonic() - began)
        Backlog(n, "new", count=10).consume(n, range(10))
        Protocol(n).publish("stuck", [(stuck.key(COUNT), value_of(COUNT))])
        assert [numbers for _, numbers in stuck.receive(consumer, 1)] == [[COUNT]]

        consumer, not_before, acked = Protocol(n, "due"), {}, []
        for deliveries, numbers in due.receive(consumer, 2 * COUNT):
            now = time.monotonic()
            for d, i in zip(deliveries, numbers):
                assert d.count == 1 + (i in not_before) and now >= not_before.get(i, 0), (i, d.count)
            delay_ms = max(1, int((due_at - now) * 1000))
            acked += [i for i in numbers if i in not_before]
            not_before.update(dict.fromkeys(numbers, now + (delay_ms - 1) / 1000))
            if first := [d for d in deliveries if d.count == 1]:
                consumer.retry(first, delay_ms)
            if second := [d for d in deliveries if d.count == 2]:
                consumer.ack(second)
        assert sorted(acked) == list(range(COUNT)) and (depth(n, "due"), depth(n, "stuck")) == (0, COUNT + 1)


def set_policy(node, policy):
    node.extra["queues"]["policies"][1] = {**policy, **DURABILITY}
    node.write_config()
    node.ctl("reload")


def discards():
    """Ack timeouts, drop-oldest and the TTL turn messages on disk into complete dead letters."""
    policy = {"match": "Q", "dead_letter": "dead", "depth_max": COUNT, "overflow": "drop-oldest"}
    with cluster(policies=[{**policy, "ack_timeout_ms": 200, "deliveries_max": 2}]) as c:
        n = started(c)
        queue = Backlog(n, "Q", ("slow",))
        slow, rest = queue.of_kind("slow"), queue.of_kind("bulk")
        consumer = Protocol(n, "Q", "Q.slow.", ack_wait_ms=200)
        wait_until("the unacked messages are discarded", WAIT_S, lambda: consumer.ignore() or depth(n, "Q") == len(rest))
        consumer.close()
        assert {header["deliveries"] for header in queue.consume_dead_letters(n, slow, "deliveries")} == {2}

        added = range(COUNT, COUNT + 10 + COUNT // 8)
        Protocol(n).publish("Q", ((queue.key(i), value_of(i)) for i in added))
        queue.consume_dead_letters(n, rest[:COUNT // 8], "overflow")
        assert depth(n, "Q") == COUNT

        set_policy(n, {**policy, "ttl_ms": 1})
        wait_until("the messages have expired", WAIT_S, lambda: depth(n, "Q") == 0)
        queue.consume_dead_letters(n, rest[COUNT // 8:] + list(added), "expired")


def replay():
    """A replay moves dead letters that are only on disk back to their queue."""
    policy = {"match": "Q", "dead_letter": "dead"}
    with cluster(policies=[policy]) as c:
        n = started(c)
        queue = Backlog(n, "Q")
        set_policy(n, {**policy, "ttl_ms": 1})
        wait_until("the messages have expired", WAIT_S, lambda: (depth(n, "Q"), depth(n, "dead")) == (0, COUNT))
        set_policy(n, policy)
        n.ctl("dead-letters", "replay", "dead")
        assert (depth(n, "Q"), depth(n, "dead")) == (COUNT, 0)
        queue.consume(n, range(COUNT))


def unacked():
    """A get, an ack and a redelivery return an unacked message whose body has left the memory."""
    with cluster() as c:
        n = started(c)
        queue, consumer = Backlog(n, "Q", ("rare",)), Etcd(n, "Q", "Q.rare.")
        got, deleted, retried, batched = (consumer.take(1)[0] for _ in range(4))
        evict(n)
        assert consumer.client.get(got.handle) == got.value
        response = consumer.client.kv.DeleteRange(pb.DeleteRangeRequest(key=deleted.handle, prev_kv=True), timeout=WAIT_S)
        assert [kv.value for kv in response.prev_kvs] == [deleted.value]
        delete = pb.RequestOp(request_delete_range=pb.DeleteRangeRequest(key=batched.handle, prev_kv=True))
        response = consumer.client.kv.Txn(pb.TxnRequest(success=[delete]), timeout=WAIT_S).responses[0].response_delete_range
        assert [kv.value for kv in response.prev_kvs] == [batched.value]
        consumer.ack([got])
        consumer.retry([retried], 1)
        counts = {}
        for deliveries, numbers in queue.receive(consumer, 7):
            counts.update({i: d.count for d, i in zip(deliveries, numbers)})
            consumer.ack(deliveries)
        rare = queue.of_kind("rare")
        assert counts == {rare[2]: 2, **dict.fromkeys(rare[4:], 1)}, counts


def jobs():
    """Jobs wait behind a backlog and on disk, keep their needs and priorities, and get their responses."""
    with cluster(policies=[{"match": "Q", "envelope": "always"}]) as c:
        n = started(c)
        queue, etcd, requester = Backlog(n, "Q"), queue_client.Client(n), libringpost.Client(n.socket)
        for priority in (0, 9):
            etcd.put(f"/q/Q/p/job.{priority}", json.dumps({"v": 1, "ttl_ms": HOUR_MS, "priority": priority, "data": "x" * SIZE}))
        worker = queue_client.Consumer("Q", ";prefetch=1;match=job.").start(n)
        for priority in (9, 0):
            job = worker.take(PUT)
            assert job.key.endswith(b"job.%d" % priority) and json.loads(job.value)["data"] == "x" * SIZE, job.key
            assert etcd.delete(job.key) == 1
        etcd.delete(worker.key)

        submitted = [requester.submit("Q", value_of(i), need="gpu", wait=True) for i in range(3)]
        wait_until("the jobs are stored", WAIT_S, lambda: (requester.poll(), depth(n, "Q") == COUNT + 3)[1])
        evict(n)
        assert api.cancel(requester.handle, submitted[1]) == 0
        requester.take("JOB_DONE", "CANCELLED", id=submitted[1])
        queue.consume(n, range(COUNT))
        worker = libringpost.Client(n.socket)
        worker.subscribe("Q", capabilities="gpu", prefetch=1)
        for i in (0, 2):
            worker.respond(worker.take("MESSAGE", value=value_of(i)), "done", last=True)
            requester.take("JOB_DONE", id=submitted[i], value=b"done")
        assert depth(n, "Q") == 0


def moves():
    """Filters, counts and retries work after a restart of all nodes, a drain and a failover."""
    with cluster(3) as c:
        queue = Backlog(started(c), "Q", ("restart", "drain", "failover"), replicas=3)

        def check(kind):
            n = wait_served(c, ["Q"], ("ok", "degraded"))
            check_pending(n, queue, kind, 10)
            # The client's node is not the dispatcher.
            other = next(m for m in c.running() if m is not n)
            consumer, seen = Protocol(other, "Q", f"Q.{kind}."), []
            for deliveries, numbers in queue.receive(consumer, 20):
                for d, i in zip(deliveries, numbers):
                    if i in seen:
                        consumer.ack([d])
                    else:
                        consumer.retry([d], 50)
                    seen.append(i)
            consumer.close()
            assert sorted(seen) == sorted(queue.of_kind(kind) * 2)
            for m in c.nodes:
                if not m.process:
                    m.start()
            c.wait_ready()
            return wait_served(c, ["Q"])

        wait_served(c, ["Q"])
        for n in c.nodes:
            n.process.kill()
        for n in c.nodes:
            n.kill()
            n.start()
        c.wait_ready()
        wait_served(c, ["Q"])
        n = check("restart")
        n.ctl("drain", "--exit", "--seconds", "25")
        assert n.exit_status() == 0
        check("drain").kill()
        queue.consume(check("failover"), queue.of_kind("bulk"))


def fill_memory_queue(client):
    """Returns the bytes that a memory queue accepts, and empties the queue."""
    stored = 0
    while client.try_publish([(b"M.x", bytes(16 * KIB))])[0]:
        stored += 16 * KIB
    client.must(f"{API}STREAM.PURGE.M")
    return stored


def memory():
    """The cache yields to a memory queue, and only index entries limit a queue on disk."""
    with cluster() as c:
        n = started(c)
        client = bulk.Client(n)
        client.create("M", "memory")
        # The shard's buffers grow with the first traffic.
        Backlog(n, "new", count=4 * PREFETCH).consume(n, range(4 * PREFETCH))
        alone = fill_memory_queue(client)
        queue = Backlog(n, "Q")
        queue.consume(n, range(COUNT // 4))
        wait_until("the cache has messages", WAIT_S, lambda: n.ctl("queue", "peek", "Q", "--count", str(COUNT // 8)) and
                   n.stats("ringpost_durable")["durable_cache_bytes"] > MEMORY // 4)
        beside = fill_memory_queue(client)
        assert alone > MEMORY * 2 // 3 and beside >= alone - 64 * COUNT, (alone, beside)

        client.create("tiny")
        stored, refusals = client.try_publish(itertools.repeat((b"tiny.x", b"v"), MEMORY // 2 // 16))
        assert refusals and all("index" in text and "limits.queue_memory_bytes" in text for text in refusals), set(refusals)
        assert stored + COUNT > MEMORY // 2 // 64, stored
        # The buffers of the disk's writes return their memory some time after the publishes.
        wait_until("only the index entries take memory", WAIT_S, lambda: fill_memory_queue(client) > alone - MEMORY * 5 // 8)
        queue.consume(n, range(COUNT // 4, COUNT))
        client.must(f"{API}STREAM.PURGE.tiny")
        wait_until("publishes work again", WAIT_S, lambda: client.try_publish([(b"tiny.x", b"v")])[0])


{f.__name__: f for f in (filters, status_page, retries, discards, replay, unacked, jobs, moves, memory)}[SCENARIO]()

#!/usr/bin/python3
# SPDX-License-Identifier: Apache-2.0
"""Tests the rules of docs/reference/scheduling.md against the daemon, with every kind of producer.

usage: scheduling.py APP_DIR SCENARIO
"""
import itertools
import json
import os
import sys
import time

sys.path.insert(0, os.path.join(os.path.dirname(os.path.realpath(__file__)), "..", "harness"))
import bulk
from bulk import KIB, MIB, WAIT_S, wait_served, wait_until
from nats_wire import frame, header_block
import queue_client
from queue_client import PUT, grpc

import libringpost

APP, SCENARIO = sys.argv[1:]
HOUR_MS = 3600000
MEMORY, SIZE = 4 * MIB, 2 * KIB
COUNT = 5 * MEMORY // SIZE
serial = itertools.count()


# ---- Producers. Each function sends pairs of a value and its attributes, and returns the refusals. ----

def headers_of(attributes):
    return {"Ringpost-" + name.title().replace("_", "-"): value for name, value in attributes.items()}


def nats_publish(node, subject, messages):
    client, refusals, messages = bulk.Client(node), [], iter(messages)
    sid = client.inbox()
    while batch := list(itertools.islice(messages, 100)):
        client.send(b"".join(frame(subject, value, f"_INBOX.{sid}", header_block(headers_of(a))) for value, a in batch))
        replies = [client.take(sid) for _ in batch]
        refusals += [str(r.headers + r.data) for r in replies if b"error" in (r.headers + r.data).lower()]
    client.close()
    return refusals


def jetstream(node, queue, messages):
    return nats_publish(node, f"{queue}.x", messages)


def nats_message(node, queue, messages):
    return nats_publish(node, f"$RP.PUB.{queue}", messages)


def nats_job(node, queue, messages):
    client, depth = bulk.Client(node), bulk.Client(node).depth(queue)
    for value, attributes in messages:
        client.send(frame(f"$RP.JOB.{queue}", value, "", header_block(headers_of({"timeout_ms": HOUR_MS, **attributes}))))
    client.flush()
    wait_until("the jobs are stored", WAIT_S, lambda: client.depth(queue) == depth + len(messages) - len(client.errors))
    return client.errors


def etcd_put(node, pairs, batch_count):
    client, refusals, pairs = queue_client.Client(node), [], iter(pairs)
    while batch := list(itertools.islice(pairs, batch_count)):
        try:
            client.put_batch(batch) if len(batch) > 1 else client.put(*batch[0])
        except grpc.RpcError as error:
            refusals.append(error.details())
    return refusals


def etcd_message(node, queue, messages):
    def key(attributes):
        settings = "".join(f";{name}={value}" for name, value in attributes.items())
        return (f"/q/{queue}/p/{next(serial):0100}" + (settings and f"/{settings}")).encode()
    return etcd_put(node, ((key(a), value) for value, a in messages), 100)


def etcd_job(node, queue, messages):
    return etcd_put(node, ((f"/q/{queue}/p/{next(serial)}", json.dumps({"v": 1, "ttl_ms": HOUR_MS, "data": value.decode(), **a}))
                           for value, a in messages), 1)


def members_of(attributes):
    return {"has_priority": "priority" in attributes, **attributes}


def library_message(node, queue, messages):
    client = libringpost.Client(node.socket)
    count = len([client.repeat(lambda v=value, a=a: client.try_publish_message(queue, v, [], **members_of(a)))
                 for value, a in messages])
    while count > 0:
        count -= client.take("CONFIRMED").count
    client.close()
    return []


def library_job(node, queue, messages):
    """The connection stays open, because its end would cancel the jobs."""
    client, nats = libringpost.Client(node.socket), bulk.Client(node)
    depth = nats.depth(queue)
    for value, attributes in messages:
        client.submit(queue, value, **members_of(attributes))
    wait_until("the jobs are stored", WAIT_S, lambda: (client.poll(), nats.depth(queue) == depth + len(messages))[1])
    return []


PRODUCERS = (jetstream, nats_message, nats_job, etcd_message, etcd_job, library_message, library_job)


class Worker:
    def __init__(self, node, queue, prefetch=1, **settings):
        self.client = libringpost.Client(node.socket)
        self.client.subscribe(queue, prefetch=prefetch, **settings)

    def take(self):
        event = self.client.take("MESSAGE")
        assert not event.headers, event.headers
        return event

    def finish(self, event):
        if event.left_us:
            self.client.respond(event, "done", last=True)
        else:
            self.client.ack(event)
        return event.value

    def work(self, count):
        return [self.finish(self.take()) for _ in range(count)]

    def drain(self, count):
        """Acks plain messages without waiting for each result, and returns the first word of each."""
        words = []
        for _ in range(count):
            event = self.take()
            words.append(event.value.split()[0])
            self.client.repeat(lambda e=event: libringpost.api.ack(e.consumer, e.id))
            while self.client.events and self.client.events[0].type == "SETTLED":
                count -= self.client.take("SETTLED").count
        while count > 0:
            count -= self.client.take("SETTLED").count
        return words


def define(node, queue, *fields):
    node.ctl("queue", "set", queue, *fields)


def new_queue(node, storage="memory"):
    bulk.Client(node).create(queue := f"q{next(serial)}", storage)
    return queue


# ---- Scenarios ----

def check_order(node, produce):
    queue = new_queue(node)
    define(node, queue, "envelope=always")
    assert not produce(node, queue, [(b"never", {"delay_ms": HOUR_MS // 10, "priority": 9}), (b"a1", {"group": "a"}),
                                     (b"a2", {"group": "a"}), (b"a3", {"group": "a"}), (b"b1", {"group": "b" * 255}),
                                     (b"none", {}), (b"b2", {"group": "b" * 255}), (b"urgent", {"priority": 9})])
    worker = Worker(node, queue)
    assert (order := worker.work(7)) == b"urgent a1 b1 none a2 b2 a3".split(), order
    define(node, queue, "paused=true")
    began = time.monotonic()
    assert not produce(node, queue, [(b"late", {"delay_ms": 200})])
    define(node, queue, "paused=false")
    assert worker.work(1) == [b"late"] and time.monotonic() - began > 0.1


def check_affinity(node, produce):
    """The least busy worker would be the other one each time."""
    queue = new_queue(node)
    define(node, queue, "envelope=always", "paused=true")
    assert not produce(node, queue, [(b"x", {"affinity": "k" * 255})] * 4)
    workers = [Worker(node, queue, 4), Worker(node, queue, 4)]
    wait_until("the queue has both workers", WAIT_S, lambda: len(json.loads(node.ctl("consumers", queue, "-j"))["consumers"]) == 2)
    define(node, queue, "paused=false")
    wait_until("one worker has all messages", WAIT_S,
               lambda: [w.client.poll() for w in workers] and sorted(len(w.client.events) for w in workers) == [0, 4])


def check_refusals(node):
    queue = new_queue(node)
    define(node, queue, "envelope=always")
    for produce in (jetstream, nats_message, nats_job, etcd_message, etcd_job):
        for name, value in (("priority", 10), ("delay_ms", 1 << 32), ("delay_ms", -1), ("group", "g" * 256), ("affinity", "")):
            refusals = produce(node, queue, [(b"x", {name: value})])
            assert refusals and name in refusals[0].lower().replace("-", "_"), (produce.__name__, name, refusals)
    assert "settings segment" in etcd_message(node, queue, [(b"x", {"colour": "red"})])[0]
    assert "settings segment" in etcd_message(node, queue, [(json.dumps({"v": 1, "ttl_ms": 1000}).encode(), {"group": "a"})])[0]
    assert libringpost.Client(node.socket).try_publish_message(queue, "x", [], group="g" * 256) < 0
    assert bulk.Client(node).depth(queue) == 0


def check_dead_letter(node):
    """A dead letter keeps its group and its priority, but not its delay."""
    queue, dead = new_queue(node), new_queue(node)
    define(node, queue, f"dead_letter={dead}", "ttl_ms=1")
    for value, attributes in ((b"a1", {"group": "a"}), (b"a2", {"group": "a"}), (b"b1", {"group": "b"}),
                              (b"urgent", {"priority": 9, "delay_ms": HOUR_MS})):
        assert not jetstream(node, queue, [(value, attributes)])
        wait_until("the message has expired", WAIT_S, lambda: bulk.Client(node).depth(queue) == 0)
    assert [value.split()[-1] for value in Worker(node, dead).work(4)] == b"urgent a1 b1 a2".split()


def protocols(c):
    """Every producer sets every attribute. Meanwhile, jobs wait for ten seconds, and an urgent job still overtakes them."""
    node = c.nodes[0]
    waiting = new_queue(node)
    nats_job(node, waiting, [(b"batch", {"priority": 0})] * 20)
    urgent_at = time.monotonic() + 10
    for produce in PRODUCERS:
        print(produce.__name__, flush=True)
        check_order(node, produce)
        check_affinity(node, produce)
    check_refusals(node)
    check_dead_letter(node)
    time.sleep(max(0, urgent_at - time.monotonic()))
    nats_job(node, waiting, [(b"urgent", {"priority": 9, "group": "g"})])
    envelope = json.loads(queue_client.Consumer(waiting, ";prefetch=1").start(node).take(PUT).value)
    assert (envelope["data"], envelope["priority"], envelope["group"]) == ("urgent", 9, "g"), envelope


def padded(word):
    return word.encode().ljust(SIZE)


def fill(node, queue, produce):
    """Stores five times the node's memory, and returns the order in which one consumer must get the messages."""
    def messages():
        yield padded("never"), {"delay_ms": HOUR_MS, "priority": 9}
        for i in range(COUNT):
            yield padded(f"a{i}"), {"group": "a", "affinity": f"key{i}"}
            if i % (COUNT // 10) == 0:
                yield padded(f"b{i // (COUNT // 10)}"), {"group": "b"}
        yield padded("none"), {}
        yield padded("delayed"), {"delay_ms": 1, "priority": 8}
        yield padded("urgent"), {"priority": 9}
    assert not (refusals := produce(node, queue, messages())), refusals[0]
    # The short delay must have ended.
    time.sleep(0.05)
    turns = [f"{group}{i}" for i in range(10) for group in "ab"]
    return [word.encode() for word in ("urgent", "delayed", *turns[:2], "none", *turns[2:], *(f"a{i}" for i in range(10, COUNT)))]


def resident_bytes(node):
    """Returns the message memory, which does not include the cached bodies."""
    return node.stats("ringpost_queue_memory")["queue_memory_bytes"]


def crash(c, queue):
    c.nodes[0].kill()
    c.nodes[0].start()
    c.wait_ready()
    wait_served(c, [queue])


def check_backlog(c, produce, crashes, **settings):
    node = c.nodes[0]
    order = fill(node, queue := new_queue(node, "file"), produce)
    if crashes:
        crash(c, queue)
    assert Worker(node, queue, 100, **settings).drain(len(order)) == order
    assert bulk.Client(node).depth(queue) == 1


def backlog(c):
    """The order behind a backlog on disk is that of a small queue."""
    check_backlog(c, library_message, False)


def crashes(c):
    """The same holds after a crash, and for a filter that makes the dispatcher read the keys back."""
    check_backlog(c, jetstream, True)
    check_backlog(c, etcd_message, True, match="0")
    check_backlog(c, etcd_message, False, match="0")


def sizes(c):
    """A message on disk needs at most 64 bytes of memory. A crash removes the buffers of the traffic from the measurement."""
    node = c.nodes[0]
    for attributes in (lambda i: {"group": f"g{i % 10}", "priority": i % 2}, lambda i: {"group": f"g{i}", "delay_ms": HOUR_MS + i}):
        queue, used = new_queue(node, "file"), []
        for _ in range(2):
            assert not jetstream(node, queue, ((padded("x"), attributes(i)) for i in range(COUNT)))
            crash(c, queue)
            used.append(resident_bytes(node))
        print(f"{(used[1] - used[0]) / COUNT:.0f} bytes for a message with {attributes(0)}")
        assert used[1] - used[0] <= 64 * COUNT
        node.ctl("queue", "remove", queue, "--accept-loss")


def many_groups(c):
    """A queue on disk with too many groups refuses puts, leaves memory to other queues, and still delivers everything."""
    node = c.nodes[0]
    queue = new_queue(node, "file")
    refusals = jetstream(node, queue, ((padded(f"{i}"), {"group": i}) for i in range(COUNT)))
    assert refusals and all("queue_memory_bytes" in text for text in refusals), set(refusals)
    print(f"{COUNT - len(refusals)} groups in {MEMORY} bytes")
    assert not (denied := jetstream(node, other := new_queue(node), [(padded("x"), {})] * 200)), denied[0]
    Worker(node, other, 100).drain(200)
    numbers = [int(word) for word in Worker(node, queue, 100).drain(COUNT - len(refusals))]
    assert numbers == sorted(numbers)
    wait_until("the groups are freed", WAIT_S, lambda: resident_bytes(node) < MEMORY // 4)
    # A delayed message gets its group only after its admission.
    count = COUNT - len(jetstream(node, queue := new_queue(node, "file"), ((b"x", {"group": i, "delay_ms": 1000}) for i in range(COUNT))))
    time.sleep(1.5)
    print(f"{count} delayed groups in {(used := resident_bytes(node))} bytes")
    assert used < MEMORY * 7 // 8
    Worker(node, queue, 100).drain(count)


with bulk.make_cluster(APP, 1, MEMORY, stop={"grace_ms": 0}) as cluster:
    cluster.wait_ready()
    {f.__name__: f for f in (protocols, backlog, crashes, sizes, many_groups)}[SCENARIO](cluster)

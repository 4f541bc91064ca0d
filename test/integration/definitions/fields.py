#!/usr/bin/python3
# SPDX-License-Identifier: Apache-2.0
"""Follows every field of a queue's definition through every protocol and every kind of recovery.

usage: fields.py APP_DIR [FIELD...]

Each field is set through etcd, through ringpostctl, and through NATS if a stream has such an option. The test reads the
field back in all three ways, and observes its effect through etcd, NATS and libringpost. The test repeats that after a
restart, a failover and a restore from a snapshot. Every row of lib/catalog/fields.def needs a function with @field.
"""
import collections
import contextlib
import itertools
import json
import os
import pathlib
import re
import shutil
import sys
import time

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "harness"))
import bulk
from bulk import API, WAIT_S, wait_served, wait_until
from nats_wire import MS, frame
import queue_client
from queue_client import DELETE, PUT, grpc

HERE = pathlib.Path(__file__).resolve().parent
import libringpost
from libringpost import api

APP, *SELECTED = sys.argv[1:]
PREFIX = "/ringpost/queues/"
HOUR_MS = 3600000
# The node's own resume_ms, and a duration that the test can tell from that value and from 0.
NODE_RESUME_MS, SHORT_MS = 50, 400
# How the value of a field appears in the configuration of a stream.
AS_OPTION = {"overflow": {"drop-oldest": "old", "reject": "new"}.get, "ttl_ms": lambda ms: ms * MS,
             "durability": {"disk": "file"}.get}
serial = itertools.count()

# `left_ms` is 0 unless the message is a job.
Delivery = collections.namedtuple("Delivery", "value left_ms handle")


class Etcd:
    """Each protocol has a class with these methods. An object is a producer, and with `queue` also a consumer."""

    def __init__(self, node, queue=None):
        self.client, self.consumer = queue_client.Client(node), queue and queue_client.Consumer(queue).start(node)

    def publish(self, queue, key, value, **attributes):
        """Returns the text of the refusal, or ""."""
        settings = "".join(f";{name}={text}" for name, text in attributes.items())
        try:
            self.client.put(f"/q/{queue}/p/{key}" + (settings and f"/{settings}"), value)
        except grpc.RpcError as error:
            return error.details()
        return ""

    def take(self):
        while (event := self.consumer.events.get(timeout=WAIT_S)).type == DELETE:
            pass
        job = event.kv.lease and json.loads(event.kv.value)
        return Delivery(job["data"].encode() if job else event.kv.value, job and job["ttl_ms"], event.kv.key)

    def finish(self, delivery):
        """Acks a message, or ends a job with the response "done"."""
        if delivery.left_ms:
            self.client.put(delivery.handle + b"/0", '{"v":1,"final":true,"data":"done"}')
        else:
            assert self.client.delete(delivery.handle) == 1

    def retry(self, delivery):
        self.client.put(delivery.handle, "retry:1")

    def close(self):
        if self.consumer:
            self.client.delete(self.consumer.key)
            self.consumer.disconnect()
        self.client.channel.close()


class Stream:
    """A JetStream client."""

    def __init__(self, node, queue=None):
        self.client, self.queue = bulk.Client(node), queue
        if queue:
            assert "config" in (response := self.client.add_consumer(queue)), response

    def publish(self, _queue, key, value):
        response = self.client.request(key, value)
        return "" if response.get("seq") else str(response)

    def take(self):
        message, = self.client.fetch(self.queue)
        return Delivery(message.data, 0, message)

    def finish(self, delivery):
        self.client.ack(delivery.handle)

    def retry(self, delivery):
        self.client.ack(delivery.handle, "-NAK")

    def close(self):
        self.client.close()


class Worker(Stream):
    """A NATS client that consumes as a worker. A JetStream consumer gets no jobs, and has its own prefetch and timeout."""

    def __init__(self, node, queue=None):
        super().__init__(node)
        if queue:
            self.client.subscribe(f"$RP.JOB.{queue}", "workers")

    def take(self):
        message = self.client.take("sub")
        left = re.search(rb"Ringpost-Timeout-Ms: (\d+)", message.headers)
        return Delivery(message.data, int(left[1]) if left else 0, message)

    def finish(self, delivery):
        self.client.send(frame(delivery.handle.reply, "done"))
        self.client.flush()


class Library:
    def __init__(self, node, queue=None):
        self.client = libringpost.Client(node.socket)
        if queue:
            self.client.subscribe(queue)

    def publish(self, queue, key, value):
        self.client.publish(queue, value, key)
        wait_until("the publish has a result", WAIT_S, lambda: self.client.poll(100) and self.client.events)
        result = self.client.events.pop()
        assert result.type == "CONFIRMED", result
        return "" if result.status == "OK" else result.reason

    def take(self):
        event = self.client.take("MESSAGE")
        return Delivery(event.value, event.left_us // 1000, event)

    def finish(self, delivery):
        if delivery.left_ms:
            self.client.respond(delivery.handle, "done", last=True)
        else:
            self.client.ack(delivery.handle)

    def retry(self, delivery):
        assert api.retry(delivery.handle.consumer, delivery.handle.id, 1, None) == 0
        self.client.take("SETTLED", count=1)

    def close(self):
        self.client.close()


class Trial(contextlib.ExitStack):
    """One use of a queue through one protocol. The consumers connect to `home`, and the producer to another node."""

    def __init__(self, cluster, home, queue, protocol):
        super().__init__()
        self.cluster, self.home, self.queue, self.protocol = cluster, home, queue, protocol
        self.other = next(n for n in cluster.running() if n is not home)
        self.producer, self.nats = self.open(protocol, self.other), self.open(Stream, self.other).client

    def open(self, protocol, node, queue=None):
        return self.enter_context(contextlib.closing(protocol(node, queue)))

    def consumer(self, queue=None):
        return self.open(self.protocol, self.home, queue or self.queue)

    def worker(self):
        return self.open(Worker if self.protocol is Stream else self.protocol, self.home, self.queue)

    def replies(self):
        """Returns a consumer of the reply queue once its dispatcher knows the consumer. A job is cancelled otherwise."""
        replies = self.open(Etcd, self.other, "replies")
        self.other.wait_consumer("replies", replies.consumer.key.decode().rsplit("/", 1)[1], WAIT_S)
        return replies

    def try_publish(self, value, key=None):
        return self.producer.publish(self.queue, f"{self.queue}.{key or next(serial)}", value)

    def publish(self, *values, key=None):
        for value in values:
            assert not (refusal := self.try_publish(value, key)), refusal

    def publish_with(self, value, **attributes):
        """Puts a message with attributes through etcd."""
        refusal = self.open(Etcd, self.other).publish(self.queue, f"{self.queue}.{next(serial)}", value, **attributes)
        assert not refusal, refusal

    def submit(self, **envelope):
        """Puts an envelope through etcd."""
        value = json.dumps({"v": 1, "ttl_ms": HOUR_MS, "data": "job", **envelope})
        assert not (refusal := self.open(Etcd, self.other).publish(self.queue, f"job{next(serial)}", value)), refusal

    def depth(self):
        return self.nats.depth(self.queue)

    def consume(self, *values, consumer=None):
        """Receives and finishes these messages, which must be all that the queue has. Returns the deliveries."""
        consumer, deliveries = consumer or self.consumer(), []
        for value in values:
            deliveries.append(consumer.take())
            assert deliveries[-1].value == value, (deliveries[-1], value)
            consumer.finish(deliveries[-1])
        wait_until("the queue is empty", WAIT_S, lambda: self.depth() == 0)
        return deliveries

    def copies(self):
        """Returns the queue's row of `ringpostctl copies`, once the queue has all its copies that can be online."""
        states = ("ok", "degraded") if len(self.cluster.running()) < CASES[self.queue].fields["copies"] else ("ok",)
        return bulk.durable_queues(wait_served(self.cluster, [self.queue], states))[self.queue]


# ---- The effect of each field ----

EFFECTS = {}


def field(**fields):
    """Registers a function that observes the field of its name, in a queue with these fields."""
    return lambda observe: EFFECTS.setdefault(observe.__name__, (observe, fields))


@field(depth_max=2, overflow="reject")
def depth_max(t):
    t.publish(b"1", b"2")
    assert re.search("depth_max|maximum messages", refusal := t.try_publish(b"3")), refusal
    t.consume(b"1", b"2")


@field(bytes_max=25000, overflow="reject")
def bytes_max(t):
    value = b"v" * 10000
    t.publish(value, value)
    assert re.search("bytes_max|maximum bytes", refusal := t.try_publish(value)), refusal
    t.consume(value, value)


@field(overflow="drop-oldest", depth_max=2)
def overflow(t):
    t.publish(b"1", b"2", b"3")
    t.consume(b"2", b"3")


@field(dead_letter="dead", ttl_ms=100)
def dead_letter(t):
    t.publish(b"expires")
    consumer = t.consumer("dead")
    head, value = (letter := consumer.take()).value.split(b"\n")
    assert (json.loads(head)["dead_letter"]["queue"], value) == (t.queue, b"expires"), letter
    consumer.finish(letter)


@field(deliveries_max=2)
def deliveries_max(t):
    t.publish(b"poison")
    consumer = t.consumer()
    for _ in range(2):
        consumer.retry(consumer.take())
    wait_until("the message is parked", WAIT_S, lambda: json.loads(t.home.ctl("parked", "list", t.queue, "-j"))["messages"])
    t.home.ctl("parked", "requeue", t.queue)
    t.consume(b"poison", consumer=consumer)


@field(ttl_ms=SHORT_MS)
def ttl_ms(t):
    with lasts(SHORT_MS):
        t.publish(b"expires")
        wait_until("the message has expired", WAIT_S, lambda: t.depth() == 0)


@field(delay_ms=SHORT_MS)
def delay_ms(t):
    consumer = t.consumer()
    with lasts(SHORT_MS):
        t.publish(b"late")
        t.consume(b"late", consumer=consumer)


@field(dedup_s=3600)
def dedup_s(t):
    t.publish(b"first", b"repeated", key=f"same{next(serial)}")
    t.publish(b"other")
    t.consume(b"first", b"other")


@field(priority=9)
def priority(t):
    t.publish(b"urgent")
    replies = t.replies()
    t.submit(priority=8, reply_to="replies")
    t.consume(b"urgent", b"job", consumer=t.worker())
    replies.take()


@field(priority_aging_ms=1)
def priority_aging_ms(t):
    t.publish(b"old")
    time.sleep(0.02)
    t.publish_with(b"urgent", priority=1)
    t.consume(b"old", b"urgent")


@field(group_limit=1)
def group_limit(t):
    t.publish_with(b"1", group="g")
    t.publish_with(b"2", group="g")
    t.publish(b"other")
    consumer = t.consumer()
    unacked = [consumer.take(), consumer.take()]
    assert [d.value for d in unacked] == [b"1", b"other"], unacked
    for delivery in unacked:
        consumer.finish(delivery)
    t.consume(b"2", consumer=consumer)


@field(rate_limit=5)
def rate_limit(t):
    t.publish(b"1", b"2")
    with lasts(200):
        t.consume(b"1", b"2")


@field(paused=True)
def paused(t):
    t.publish(b"kept")
    t.nats.add_consumer(t.queue)
    assert not t.nats.fetch(t.queue, no_wait=True) and t.depth() == 1
    t.nats.must(f"{API}STREAM.PURGE.{t.queue}")


@field(fail_fast=True)
def fail_fast(t):
    # A consumer of the previous trial may still count.
    wait_until("a publish is refused", WAIT_S, lambda: "no consumer" in t.try_publish(b"refused"))
    t.nats.must(f"{API}STREAM.PURGE.{t.queue}")
    worker = t.worker()
    wait_until("a publish is accepted", WAIT_S, lambda: not t.try_publish(b"wanted"))
    t.consume(b"wanted", consumer=worker)


@field(prefetch=2)
def prefetch(t):
    t.publish(b"1", b"2", b"3")
    first = t.worker()
    unacked = [first.take(), first.take()]
    second = t.worker()
    assert (third := second.take()).value == b"3", third
    second.finish(third)
    for delivery in unacked:
        first.finish(delivery)
    t.consume()


@field(resume_ms=SHORT_MS)
def resume_ms(t):
    # The messages of a JetStream or libringpost consumer return at once, so the consumer that crashes uses etcd.
    t.publish(b"kept")
    crashing = t.open(Etcd, t.home, t.queue)
    crashing.take()
    consumer = t.consumer()
    with lasts(SHORT_MS):
        crashing.consumer.disconnect()
        t.consume(b"kept", consumer=consumer)


@field(ack_timeout_ms=SHORT_MS, prefetch=1000)
def ack_timeout_ms(t):
    worker = t.worker()
    with lasts(SHORT_MS):
        t.publish(b"ignored")
        assert [worker.take().value for _ in range(2)] == [b"ignored"] * 2
    t.nats.must(f"{API}STREAM.MSG.DELETE.{t.queue}", {"seq": t.nats.must(f"{API}STREAM.INFO.{t.queue}")["state"]["first_seq"]})


@field(job_ttl_ms=HOUR_MS)
def job_ttl_ms(t):
    request = t.nats.start(f"$RP.JOB.{t.queue}", "job")
    job, = t.consume(b"job", consumer=t.worker())
    assert HOUR_MS / 2 < job.left_ms <= HOUR_MS and t.nats.take(request).data == b"done", job


@field(reply_to="replies")
def reply_to(t):
    replies = t.replies()
    t.submit()
    t.consume(b"job", consumer=t.worker())
    assert json.loads(replies.consumer.take(PUT).value)["data"] == "done"


@field(envelope="always")
def envelope(t):
    t.submit()
    assert t.consume(b"job", consumer=t.worker())[0].left_ms > 0


def keep_message(t):
    """Consumes the message that the previous trial has left in a durable queue, and leaves another."""
    if t.queue in KEPT:
        t.consume(KEPT.pop(t.queue))
    t.close()
    with Trial(t.cluster, t.home, t.queue, t.protocol) as again:
        again.publish(KEPT.setdefault(t.queue, b"%d" % next(serial)))


@field(durability="disk", copies=3)
def durability(t):
    keep_message(t)
    assert t.copies()["durability"] == "disk"


@field(copies=2, durability="disk")
def copies(t):
    keep_message(t)
    assert len(t.copies()["copies"]) == 2


@field(min_copies=3, copies=3, durability="disk")
def min_copies(t):
    if len(t.cluster.running()) == 3:
        t.publish(b"safe")
        t.consume(b"safe")
    else:
        refusals = []
        wait_until("the queue has stopped", WAIT_S,
                   lambda: refusals.append(t.try_publish(b"unsafe")) or "fewer than min_copies" in refusals[-1])
        assert all(refusals), refusals


@contextlib.contextmanager
def lasts(ms):
    """Checks that a block takes at least this long. A node's clock may lag by a loop iteration."""
    start = time.monotonic()
    yield
    assert (elapsed_ms := (time.monotonic() - start) * 1000) >= ms / 2, elapsed_ms


# ---- Setting and reading ----

TABLE = (HERE.parents[2] / "lib/catalog/fields.def").read_text()
NATS_NAMES = {**dict.fromkeys(re.findall(r"^RP_QUEUE_FIELD\((\w+),", TABLE, re.M), ""),
              **dict(re.findall(r'^RP_FIELD\((\w+),(?:[^,]*,){7} *"(\w*)",', TABLE, re.M))}
assert len(NATS_NAMES) == len(re.findall(r"^RP_\w*FIELD\(", TABLE, re.M)), "the test cannot read fields.def"
assert set(NATS_NAMES) == set(EFFECTS), f"fields.def and the test disagree about {set(NATS_NAMES) ^ set(EFFECTS)}"


def options_of(fields):
    return {NATS_NAMES[name]: AS_OPTION.get(name, int)(value) for name, value in fields.items() if NATS_NAMES[name]}


def set_by_etcd(node, queue, fields):
    node.put(PREFIX + queue, json.dumps({"subjects": [f"{queue}.>"], **fields}))


def set_by_cli(node, queue, fields):
    node.ctl("queue", "set", queue, f"subjects={queue}.>", *(f"{k}={json.dumps(v).strip(chr(34))}" for k, v in fields.items()))


def set_by_nats(node, queue, fields):
    with contextlib.closing(bulk.Client(node)) as client:
        # The listener learns the number of nodes with a delay.
        wait_until(f"stream {queue} exists", WAIT_S, lambda: client.add_stream(queue, **options_of(fields))["config"])


def read_back(node, client, queue, fields):
    stored = json.loads(node.get(PREFIX + queue))
    assert {name: value for name, value in stored.items() if name != "stream"} == {"subjects": [f"{queue}.>"], **fields}, stored
    settings = json.loads(node.ctl("queue", "show", queue, "-j", "-d", "0"))["settings"]
    shown = {name: (s["value"], s["source"]) for name, s in settings.items() if s["source"] != "default"}
    assert shown == {name: (value, "definition") for name, value in stored.items() if name != "stream"}, shown
    config = client.must(f"{API}STREAM.INFO.{queue}")["config"]
    assert config.items() >= options_of(fields).items(), config


Case = collections.namedtuple("Case", "observe fields setter protocol")
CASES = {f"{name}-{setter.__name__}-{protocol.__name__}": Case(observe, fields, setter, protocol)
         for name, (observe, fields) in EFFECTS.items() if name in (SELECTED or EFFECTS)
         for setter in (set_by_etcd, set_by_cli, set_by_nats) if NATS_NAMES[name] or setter is not set_by_nats
         for protocol in (Etcd, Stream, Library)}
# The message that each durable queue must keep until its next trial.
KEPT = {}


def check(c, stage):
    """Reads and observes every field. Returns the Raft leader, to which the consumers have moved the memory queues."""
    home, start = c.leader(), time.monotonic()
    with contextlib.closing(bulk.Client(c.running()[-1])) as client:
        for (queue, case), reader in zip(CASES.items(), itertools.cycle(c.running())):
            try:
                if "min_copies" not in case.fields or len(c.running()) == 3:
                    wait_until("the queue serves", WAIT_S, lambda queue=queue: client.depth(queue) >= 0)
                    read_back(reader, client, queue, case.fields)
                with Trial(c, home, queue, case.protocol) as trial:
                    case.observe(trial)
            except Exception:
                print(f"{stage}: the queue {queue} has failed")
                raise
    print(f"{stage}: {len(CASES)} queues in {time.monotonic() - start:.0f} s", flush=True)
    return home


def restart(c, prepare=lambda node: None):
    for node in c.running():
        node.kill()
    for node in c.nodes:
        prepare(node)
        node.start()
    c.wait_ready()


def fail_over(c, node):
    node.kill()
    for survivor in c.running():
        wait_until("the node counts as unreachable", WAIT_S, lambda n=survivor: "peer_unreachable" in n.conditions())


def main():
    with bulk.make_cluster(APP, 3, 16 * bulk.MIB, queues={"resume_ms": NODE_RESUME_MS}) as c:
        backup = os.path.join(c.dir, "backup.db")

        def restore(node):
            shutil.rmtree(node.data)
            node.etcdctl("snapshot", "restore", backup, "--data-dir", node.data, "--name", node.name,
                         "--initial-cluster", c.initial_cluster(), "--initial-advertise-peer-urls", node.peer_url)

        c.wait_ready()
        set_by_etcd(c.nodes[0], "dead", {})
        for (queue, case), writer in zip(CASES.items(), itertools.cycle(c.nodes)):
            case.setter(writer, queue, case.fields)
        c.nodes[0].etcdctl("snapshot", "save", backup)
        check(c, "at first")
        restart(c)
        fail_over(c, check(c, "after a restart"))
        check(c, "after a failover")
        # A snapshot has no messages.
        KEPT.clear()
        restart(c, restore)
        fail_over(c, check(c, "after a restore"))
        check(c, "after a restore and a failover")


main()

# SPDX-License-Identifier: Apache-2.0
"""Follows every field of a queue's definition through every protocol and every kind of recovery.

Each field has three queues. The field is set through etcd, through ringpostctl, and through NATS if a stream has such
an option. The test reads the field back in all three ways, and observes its effect through etcd, NATS and libringpost.
The test repeats that after a restart, a failover and a restore from a snapshot. Every row of lib/catalog/fields.def
needs a function with @field.
"""
import collections
import contextlib
import itertools
import json
import re
import time

import pytest

from harness import build, bulk
from harness.common import MIB, wait_until
from harness.nats_wire import API, MS, frame
from harness.protocols import Delivery, Etcd, JetStream, Library

HOUR_MS = 3600000
# The node's own resume_ms, and a duration that the test can tell from that value and from 0.
NODE_RESUME_MS, SHORT_MS = 50, 400
# How the value of a field appears in the configuration of a stream.
AS_OPTION = {"overflow": {"drop-oldest": "old", "reject": "new"}.get, "ttl_ms": lambda ms: ms * MS,
             "durability": {"disk": "file", "memory": "memory"}.get}
serial = itertools.count()
# The message that each durable queue must keep until its next trial.
kept = {}

Case = collections.namedtuple("Case", "queue observe fields setter protocol")


class Worker(JetStream):
    """A NATS client that consumes as a worker. A JetStream consumer gets no jobs, and has its own prefetch and timeout."""

    def __init__(self, node, queue):
        super().__init__(node)
        self.client.subscribe(f"$RP.JOB.{queue}", "workers")

    def take(self):
        message = self.client.take("sub")
        left = re.search(rb"Ringpost-Timeout-Ms: (\d+)", message.headers)
        return [Delivery(None, message.data, None, int(left[1]) if left else 0, message)]

    def finish(self, deliveries):
        self.client.send(b"".join(frame(d.handle.reply, "done") for d in deliveries))
        self.client.flush()


class Trial(contextlib.ExitStack):
    """One use of a queue through one protocol. The consumers connect to `home`, and the producer to another node."""

    def __init__(self, cluster, home, case):
        super().__init__()
        self.cluster, self.home, self.other, self.case = cluster, home, cluster.others(home)[0], case
        self.queue, self.protocol = case.queue, case.protocol
        self.producer, self.nats = self.open(self.protocol, self.other), self.open(JetStream, self.other).client

    def open(self, protocol, node, queue=None):
        return self.enter_context(contextlib.closing(protocol(node, queue)))

    def consumer(self, queue=None):
        return self.open(self.protocol, self.home, queue or self.queue)

    def worker(self):
        return self.open(Worker if self.protocol is JetStream else self.protocol, self.home, self.queue)

    def replies(self):
        """Returns a consumer of the reply queue once its dispatcher knows the consumer. A job is cancelled otherwise."""
        replies = self.open(Etcd, self.other, "replies")
        self.other.wait_consumer("replies", replies.consumer.key.decode().rsplit("/", 1)[1])
        return replies

    def try_publish(self, value, key=None):
        """Returns the text of the refusal, or ""."""
        return "".join(self.producer.publish(self.queue, [(f"{self.queue}.{key or next(serial)}".encode(), value)]))

    def publish(self, *values, key=None):
        for value in values:
            assert not self.try_publish(value, key)

    def put(self, value, settings=""):
        """Puts a message through etcd, with attributes in the key's settings segment."""
        self.open(Etcd, self.other).client.put(f"/q/{self.queue}/p/{self.queue}.{next(serial)}{settings}", value)

    def submit(self, **envelope):
        self.put(json.dumps({"v": 1, "ttl_ms": HOUR_MS, "data": "job", **envelope}))

    def depth(self):
        return self.nats.depth(self.queue)

    def consume(self, *values, consumer=None):
        """Receives and finishes these messages, which must be all that the queue has. Returns the deliveries."""
        consumer, deliveries = consumer or self.consumer(), []
        for value in values:
            deliveries += consumer.take()
            assert deliveries[-1].value == value
            consumer.finish(deliveries[-1:])
        wait_until("the queue is empty", lambda: self.depth() == 0)
        return deliveries

    def copies(self):
        """Returns the queue's row of `ringpostctl copies`, once the queue has all its copies that can be online."""
        states = ("ok", "degraded") if len(self.cluster.running()) < self.case.fields["copies"] else ("ok",)
        return bulk.durable_queues(bulk.wait_served(self.cluster, [self.queue], states))[self.queue]


# ---- The effect of each field ----

EFFECTS = {}


def field(**fields):
    """Registers a function that observes the field of its name, in a queue with these fields."""
    return lambda observe: EFFECTS.setdefault(observe.__name__, (observe, fields))


@field(depth_max=2, overflow="reject")
def depth_max(t):
    t.publish(b"1", b"2")
    assert re.search("depth_max|maximum messages", t.try_publish(b"3"))
    t.consume(b"1", b"2")


@field(bytes_max=25000, overflow="reject")
def bytes_max(t):
    value = b"v" * 10000
    t.publish(value, value)
    assert re.search("bytes_max|maximum bytes", t.try_publish(value))
    t.consume(value, value)


@field(overflow="drop-oldest", depth_max=2)
def overflow(t):
    t.publish(b"1", b"2", b"3")
    t.consume(b"2", b"3")


@field(dead_letter="dead", ttl_ms=100)
def dead_letter(t):
    t.publish(b"expires")
    consumer = t.consumer("dead")
    letter, = consumer.take()
    head, value = letter.value.split(b"\n")
    assert (json.loads(head)["dead_letter"]["queue"], value) == (t.queue, b"expires")
    consumer.finish([letter])


@field(deliveries_max=2)
def deliveries_max(t):
    t.publish(b"poison")
    consumer = t.consumer()
    for _ in range(2):
        consumer.retry(consumer.take(), 1)
    wait_until("the message is parked", lambda: json.loads(t.home.run_ctl("parked", "list", t.queue, "-j").stdout)["messages"])
    t.home.run_ctl("parked", "requeue", t.queue)
    t.consume(b"poison", consumer=consumer)


@field(ttl_ms=SHORT_MS)
def ttl_ms(t):
    with lasts(SHORT_MS):
        t.publish(b"expires")
        wait_until("the message has expired", lambda: t.depth() == 0)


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
    t.put(b"urgent", "/;priority=1")
    t.consume(b"old", b"urgent")


@field(group_limit=1)
def group_limit(t):
    t.put(b"1", "/;group=g")
    t.put(b"2", "/;group=g")
    t.publish(b"other")
    consumer = t.consumer()
    unacked = consumer.take() + consumer.take()
    assert [d.value for d in unacked] == [b"1", b"other"]
    consumer.finish(unacked)
    t.consume(b"2", consumer=consumer)


@field(group_depth_max=1)
def group_depth_max(t):
    t.put(b"1", "/;group=g")
    with pytest.raises(Exception, match="group_depth_max"):
        t.put(b"2", "/;group=g")
    t.put(b"other", "/;group=h")
    t.consume(b"1", b"other")


@field(affinity_wait_ms=HOUR_MS, envelope="always", durability="memory")
def affinity_wait_ms(t):
    worker = t.worker()
    # The queue moves to its worker's node, and a transfer forgets the affinity keys.
    wait_until("the queue has moved", lambda: t.home.get(f"/q/{t.queue}").partition(";")[0] == str(int(t.home.id(), 16)))
    t.submit(data="first", affinity="a")
    first = worker.take()
    t.submit(data="other", affinity="b")
    t.submit(data="preferred", affinity="a")
    worker.finish(first)
    t.consume(b"preferred", b"other", consumer=worker)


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
    wait_until("a publish is refused", lambda: "no consumer" in t.try_publish(b"refused"))
    t.nats.must(f"{API}STREAM.PURGE.{t.queue}")
    worker = t.worker()
    wait_until("a publish is accepted", lambda: not t.try_publish(b"wanted"))
    t.consume(b"wanted", consumer=worker)


@field(prefetch=2)
def prefetch(t):
    t.publish(b"1", b"2", b"3")
    first = t.worker()
    unacked = first.take() + first.take()
    second = t.worker()
    third, = second.take()
    assert third.value == b"3"
    second.finish([third])
    first.finish(unacked)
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
        assert [worker.take()[0].value for _ in range(2)] == [b"ignored"] * 2
    state = t.nats.must(f"{API}STREAM.INFO.{t.queue}")["state"]
    t.nats.must(f"{API}STREAM.MSG.DELETE.{t.queue}", {"seq": state["first_seq"]})


@field(job_ttl_ms=HOUR_MS)
def job_ttl_ms(t):
    request = t.nats.start(f"$RP.JOB.{t.queue}", "job")
    job, = t.consume(b"job", consumer=t.worker())
    assert HOUR_MS / 2 < job.left_ms <= HOUR_MS and t.nats.take(request).data == b"done"


@field(job_ttl_max_ms=HOUR_MS // 4)
def job_ttl_max_ms(t):
    replies = t.replies()
    t.submit(reply_to="replies")
    job, = t.consume(b"job", consumer=t.worker())
    assert json.loads(replies.consumer.take().value)["data"] == "done"
    assert HOUR_MS / 8 < job.left_ms <= HOUR_MS / 4


@field(keep_success_ms=1000)
def keep_success_ms(t):
    def submit():
        reply = t.nats.take(t.nats.start(f"$RP.TASK.SUBMIT.{t.queue}", "task", {"Ringpost-Task-Id": "a"}))
        return b'"created":true' in reply.data

    worker = t.worker()
    for _ in range(2):
        wait_until("the id is free", submit)
        worker.finish(worker.take())


@field(keep_failure_ms=1000)
def keep_failure_ms(t):
    def submit():
        headers = {"Ringpost-Task-Id": "a", "Ringpost-Max-Bytes": "1"}
        return b'"created":true' in t.nats.take(t.nats.start(f"$RP.TASK.SUBMIT.{t.queue}", "task", headers)).data

    # The result of this worker is too large.
    worker = t.open(Worker, t.home, t.queue)
    for _ in range(2):
        wait_until("the id is free", submit)
        worker.finish(worker.take())


@field(keep_max_ms=1000)
def keep_max_ms(t):
    def ask(verb):
        headers = {"Ringpost-Task-Id": "a"} if verb == "SUBMIT" else None
        return t.nats.take(t.nats.start(f"$RP.TASK.{verb}.{t.queue}", "a", headers))

    wait_until("the task is known", lambda: b"created" in ask("SUBMIT").data)
    assert b"cancelled" in ask("CANCEL").data
    wait_until("the outcome has expired", lambda: b"cancelled" not in ask("STATUS").data)


@field(wait_max_ms=50)
def wait_max_ms(t):
    replies = t.replies()
    t.submit(reply_to="replies")
    error = json.loads(replies.consumer.take().value)["error"]
    assert error["code"] == "OVERLOADED" and "wait_max_ms" in error["reason"]


@field(reply_to="replies")
def reply_to(t):
    replies = t.replies()
    t.submit()
    t.consume(b"job", consumer=t.worker())
    assert json.loads(replies.consumer.take().value)["data"] == "done"


@field(envelope="always")
def envelope(t):
    t.submit()
    assert t.consume(b"job", consumer=t.worker())[0].left_ms > 0


def keep_message(t):
    """Consumes the message that the previous trial has left in a durable queue, and leaves another."""
    if t.queue in kept:
        t.consume(kept.pop(t.queue))
    t.close()
    with Trial(t.cluster, t.home, t.case) as again:
        again.publish(kept.setdefault(t.queue, b"%d" % next(serial)))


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
        wait_until("the queue has stopped",
                   lambda: refusals.append(t.try_publish(b"unsafe")) or "fewer than min_copies" in refusals[-1])
        assert all(refusals)


@contextlib.contextmanager
def lasts(ms):
    """Checks that a block takes at least this long. A node's clock may lag by a loop iteration."""
    start = time.monotonic()
    yield
    assert (time.monotonic() - start) * 1000 >= ms / 2


# ---- Setting and reading ----

TABLE = (build.ROOT / "lib/catalog/fields.def").read_text()
NATS_NAMES = {**dict.fromkeys(re.findall(r"^RP_QUEUE_FIELD\((\w+),", TABLE, re.M), ""),
              **dict(re.findall(r'^RP_FIELD\((\w+),(?:[^,]*,){7} *"(\w*)",', TABLE, re.M))}


def options_of(fields):
    return {NATS_NAMES[name]: AS_OPTION.get(name, int)(value) for name, value in fields.items() if NATS_NAMES[name]}


def set_by_etcd(node, queue, fields):
    node.define(queue, subjects=[f"{queue}.>"], **fields)


def set_by_cli(node, queue, fields):
    node.ctl("queue", "set", queue, f"subjects={queue}.>", *(f"{k}={json.dumps(v).strip(chr(34))}" for k, v in fields.items()))


def set_by_nats(node, queue, fields):
    with contextlib.closing(bulk.Client(node)) as client:
        # The listener learns the number of nodes with a delay.
        wait_until(f"stream {queue} exists", lambda: client.add_stream(queue, **options_of(fields))["config"])


def read_back(node, client, queue, fields):
    stored = {name: value for name, value in node.definition(queue).items() if name != "stream"}
    assert stored == {"subjects": [f"{queue}.>"], **fields}
    settings = node.ctl_json("queue", "show", queue, "-d", "0")["settings"]
    defaults = ("default", "limits.queue_bytes")
    shown = {name: (s["value"], s["source"]) for name, s in settings.items() if s["source"] not in defaults}
    assert shown == {name: (value, "definition") for name, value in stored.items()}
    assert client.must(f"{API}STREAM.INFO.{queue}")["config"].items() >= options_of(fields).items()


def cases():
    """Pairs each protocol with one setter. read_back() shows that all setters store the same definition."""
    for index, (name, (observe, fields)) in enumerate(EFFECTS.items()):
        # A stream cannot ask for fewer copies than the default.
        is_for_nats = NATS_NAMES[name] and name != "copies"
        setters = [set_by_etcd, set_by_cli, set_by_nats] if is_for_nats else [set_by_etcd, set_by_cli]
        for position, protocol in enumerate((Etcd, JetStream, Library), index):
            setter = setters[position % len(setters)]
            yield Case(f"{name}-{setter.__name__}-{protocol.__name__}", observe, fields, setter, protocol)


def check(c):
    """Reads and observes every field. Returns the Raft leader, to which the consumers have moved the memory queues."""
    home, client = c.leader(), bulk.Client(c.running()[-1])
    for case, reader in zip(cases(), itertools.cycle(c.running())):
        if "min_copies" not in case.fields or len(c.running()) == 3:
            wait_until(f"the queue {case.queue} serves", lambda: client.depth(case.queue) >= 0)
            read_back(reader, client, case.queue, case.fields)
        with Trial(c, home, case) as trial:
            case.observe(trial)
    client.close()
    return home


def check_before_and_after_failover(c):
    check(c).kill()
    for survivor in c.running():
        survivor.wait_condition("peer_unreachable")
    check(c)


def test_every_field_has_an_effect():
    assert len(NATS_NAMES) == len(re.findall(r"^RP_\w*FIELD\(", TABLE, re.M)), "the test cannot read fields.def"
    assert set(NATS_NAMES) == set(EFFECTS)


@pytest.mark.long
@pytest.mark.timeout(1800)
def test_fields(start, tmp_path):
    c = start(bulk.make_cluster(3, 16 * MIB, queues={"resume_ms": NODE_RESUME_MS}))
    set_by_etcd(c.nodes[0], "dead", {})
    for case, writer in zip(cases(), itertools.cycle(c.nodes)):
        case.setter(writer, case.queue, case.fields)
    c.nodes[0].etcdctl("snapshot", "save", tmp_path / "backup.db")
    check(c)
    c.restart()
    check_before_and_after_failover(c)
    with c.crashed():
        for node in c.nodes:
            node.restore(tmp_path / "backup.db")
            node.extra["restore_without_messages"] = True
    # A snapshot has no messages.
    kept.clear()
    check_before_and_after_failover(c)

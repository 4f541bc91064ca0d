# SPDX-License-Identifier: Apache-2.0
"""Tests jobs through etcd keys, with requesters and workers on different nodes of a three-node cluster."""
import json
import os
import queue
import statistics
import threading
import time
import uuid

import psutil
import pytest

from harness.cluster import consumer_key
from harness.common import MIB, WAIT_S, wait_until
from harness.queue_client import DELETE, Client, Consumer, grpc, pb, status_of, stubs

pytestmark = pytest.mark.cluster(nodes=3)

FINAL = b'{"v":1,"final":true}'
CHUNK = os.urandom(64 << 10)


def envelope(reply_to, **fields):
    return json.dumps({"v": 1, "ttl_ms": 1200000, "reply_to": reply_to, **fields})


def message_key(kv):
    return kv.key.rsplit(b"/", 1)[1].decode()


def wait_known(node, name):
    """Waits until every node knows the queue's dispatcher."""
    for n in node.cluster.nodes:
        n.wait_dispatcher(name)


class Requester(Consumer):
    """The consumer of a new reply queue, whose dispatcher is `node`."""

    def __init__(self, node):
        super().__init__(f"replies-{uuid.uuid4()}")
        self.client = Client(node)
        self.start(node)
        wait_known(node, self.name)

    def submit(self, name, key, **fields):
        self.client.put(f"/q/{name}/p/{key}", envelope(self.name, **fields))

    def expect(self, key, chunk):
        kv = self.take()
        assert (message_key(kv), kv.value) == (key, chunk)

    def failed(self, key, code):
        """Waits for a job's failure, and returns the reason."""
        kv = self.take()
        event = json.loads(kv.value)
        assert message_key(kv) == key and event["final"] and event["error"]["code"] == code, kv
        return event["error"]["reason"]


class Worker(Consumer):
    def __init__(self, node, name, settings=""):
        super().__init__(name, settings)
        self.client, self.uuid = Client(node), self.key[-36:].decode()
        self.start(node)
        wait_known(node, name)

    def job(self, key):
        kv = self.take()
        assert message_key(kv) == key
        return kv

    def respond(self, job, chunk=FINAL):
        self.client.put(f"/q/{json.loads(job.value)['reply_to']}/p/{message_key(job)}", chunk)

    def drop(self):
        """Ends the watch without leaving the queue, and waits until the watch has ended."""
        self.disconnect()
        wait_until("the watch has ended", lambda: not self.created.is_set())


def wait_forgotten(node, worker):
    """Waits until the dispatcher `node` no longer expects a disconnected worker to resume."""
    wait_until("the dispatcher has removed the worker", lambda: all(
        c["uuid"] != worker.uuid for c in node.ctl_json("consumers", worker.name, "-x")["consumers"]))

# ---- rules ----


def concurrent_jobs(a, b, name):
    """Concurrent jobs of one requester carry text, binary and empty chunks."""
    w, r = Worker(b, name, ";prefetch=3"), Requester(a)
    for key in "xyz":
        r.submit(name, key, data=key)
    jobs = {key: w.job(key) for key in "xyz"}
    assert all(json.loads(job.value)["data"] == key for key, job in jobs.items()), jobs
    for n, chunk in enumerate([b"text", b"\xff\x00bytes", "Grüße \"x\"\\".encode(), b"", b"n" * 70000]):
        w.respond(jobs["y"], chunk)
        w.respond(jobs["x"], b"%d" % n)
        assert {message_key(kv): kv.value for kv in (r.take(), r.take())} == {"x": b"%d" % n, "y": chunk}
    for key in "yzx":
        w.respond(jobs[key])
        r.expect(key, FINAL)


def operator_cancels(a, b):
    w, r = Worker(b, "cancels"), Requester(a)
    r.submit("cancels", "one", ttl_ms=600000)
    job = w.job("one")
    listed, = b.ctl_json("job", "list", "cancels")["jobs"]
    assert (listed["key"], listed["consumer"]) == ("one", w.uuid) and 0 < listed["left_us"] <= 600_000_000, listed
    assert a.ctl("job", "cancel", "cancels", "one") == "1 job cancelled\n"
    r.failed("one", "CANCELLED")
    assert w.take(DELETE).key == job.key
    assert a.ctl("job", "cancel", "cancels", "one") == "0 jobs cancelled\n"


def deadline_in_the_queue(a):
    r = Requester(a)
    r.submit("nobody", "late", ttl_ms=1000)
    r.failed("late", "DEADLINE_EXCEEDED")


def another_worker(a, b, c):
    """A job passes to another worker after a reject, and an idempotent job after the loss of a worker without a chunk."""
    one, r = Worker(b, "team", ";cap=paint,sing"), Requester(a)
    b.wait_consumer("team", one.uuid)
    r.submit("team", "rejected", need=["sing"])
    job = one.job("rejected")
    two = Worker(c, "team", ";cap=sing")
    b.wait_consumer("team", two.uuid)
    one.client.put(job.key, "reject:hoarse")
    job = two.job("rejected")
    # The second worker is busy, so the first worker gets the next job.
    r.submit("team", "lost", need=["sing"], idempotent=True)
    one.job("lost")
    one.drop()
    two.respond(job)
    r.expect("rejected", FINAL)
    two.respond(two.job("lost"), "first")
    r.expect("lost", b"first")
    two.drop()
    r.failed("lost", "WORKER_LOST")


def test_rules(cluster):
    a, b, c = cluster.nodes
    concurrent_jobs(a, b, "remote")
    concurrent_jobs(a, a, "local")
    operator_cancels(a, b)
    deadline_in_the_queue(a)
    another_worker(a, b, c)


@pytest.mark.repetition(keep=["-crash", ";at_most_once=false-delete"])
@pytest.mark.parametrize("end", ["crash", "delete"])
@pytest.mark.parametrize("settings", ["", ";at_most_once=false"])
def test_a_job_runs_at_most_once_unless_either_side_allows_more(cluster, end, settings):
    a, b, c = cluster.nodes
    r, first = Requester(a), Worker(b, "cards", f";prefetch=2{settings}")
    r.submit("cards", "charge")
    r.submit("cards", "look-up", idempotent=True)
    assert [json.loads(first.job(key).value).get("idempotent") for key in ("charge", "look-up")] == [None, True]
    # A worker that has stopped may still be at work.
    first.client.put(first.key, ";prefetch=0")
    second = Worker(c, "cards")
    if end == "crash":
        first.drop()
    else:
        first.client.delete(first.key)
    if settings:
        again = [second.take(), None]
        second.respond(again[0])
        again[1] = second.take()
        assert {message_key(job) for job in again} == {"charge", "look-up"}
    else:
        r.failed("charge", "WORKER_LOST")
        second.respond(second.job("look-up"))
        r.expect("look-up", FINAL)

# ---- recovery ----


def worker_restarts(a, b):
    """Waiting jobs outlive the queue's only worker, and run when a new worker arrives."""
    old, r = Worker(b, "deployed"), Requester(a)
    for key in "123":
        r.submit("deployed", key)
    job = old.job("1")
    old.respond(job)
    r.expect("1", FINAL)
    old.job("2")
    old.drop()
    wait_forgotten(b, old)
    r.submit("deployed", "4")
    new = Worker(b, "deployed")
    r.failed("2", "WORKER_LOST")
    for key in "34":
        new.respond(new.job(key))
        r.expect(key, FINAL)


def reject_reason(a, b):
    w, r = Worker(b, "picky"), Requester(a)
    r.submit("picky", "long")
    w.client.put(w.job("long").key, "reject:the prompt exceeds the context window")
    assert "the prompt exceeds the context window" in r.failed("long", "REJECTED")


def reply_queue_crashes(a, b, c):
    """A worker that has put its final chunk gets the next job, although the reply queue has lost the job's state."""
    w, r = Worker(b, "llm"), Requester(a)
    r.submit("llm", "first")
    job = w.job("first")
    w.respond(job, "token")
    r.expect("first", b"token")
    a.kill()
    wait_until("the requester's watch has ended", lambda: not r.created.is_set())
    r.client = Client(c)
    r.start(c)
    wait_until("the final chunk has a result", lambda: status_of(w.respond, job) != "UNAVAILABLE")
    wait_until("the second job is accepted", lambda: status_of(r.submit, "llm", "second") != "UNAVAILABLE")
    # The node may have cancelled the first job before its final chunk arrived.
    event = w.events.get(timeout=WAIT_S)
    if event.type == DELETE and event.kv.key == job.key:
        w.job("second")
    else:
        assert event.type != DELETE and message_key(event.kv) == "second", event


def test_recovery(cluster):
    a, b, c = cluster.nodes
    worker_restarts(a, b)
    reject_reason(a, b)
    reply_queue_crashes(a, b, c)

# ---- backpressure ----


class Stuck:
    """A requester that reads only on demand, and a worker that sends `count` chunks to that requester."""

    def __init__(self, a, worker, count):
        name, self.requests, self.sent = f"unread-{uuid.uuid4()}", queue.Queue(), 0
        # Without the probe, gRPC does not enlarge its receive window.
        self.channel = grpc.insecure_channel(a.client, [("grpc.http2.bdp_probe", 0), ("grpc.enable_http_proxy", 0)])
        self.requests.put(pb.WatchRequest(create_request=pb.WatchCreateRequest(key=consumer_key(f"{name}").encode())))
        self.call = stubs.WatchStub(self.channel).Watch(iter(self.requests.get, None))
        assert next(self.call).created
        wait_known(a, name)
        self.client, self.key = Client(a), f"/q/{worker.name}/p/much"
        self.client.put(self.key, envelope(name))
        self.thread = threading.Thread(target=status_of, args=(self.send, worker, worker.job("much"), count), daemon=True)
        self.thread.start()
        wait_until("the worker's chunks stop", self.has_stopped)

    def send(self, worker, job, count):
        for _ in range(count):
            worker.respond(job, CHUNK)
            self.sent += 1
        worker.respond(job)

    def has_stopped(self):
        before = self.sent
        time.sleep(1)
        return 0 < before == self.sent

    def chunks(self):
        return (event.kv.value for response in self.call for event in response.events)

    def close(self):
        self.client.delete(self.key)
        self.thread.join()
        self.requests.put(None)
        self.channel.close()


def round_trip(r, w, key):
    """Runs one job, and returns its duration in seconds."""
    begin = time.monotonic()
    r.submit(w.name, key)
    w.respond(w.job(key))
    r.expect(key, FINAL)
    return time.monotonic() - begin


def rss(node):
    return psutil.Process(node.process.pid).memory_info().rss


@pytest.mark.parametrize("mib", [20, pytest.param(1024, marks=pytest.mark.long)])
@pytest.mark.unsanitized
def test_slow_requester(cluster, mib):
    """A requester that does not read stops its own job, without growing the nodes or stopping the worker's other jobs."""
    a, b, c = cluster.nodes
    count, w, r = 16 * mib, Worker(b, "much", ";prefetch=2"), Requester(a)
    before = {n: rss(n) for n in (a, b, c)}
    stuck = Stuck(a, w, count)
    for i in range(50):
        round_trip(r, w, str(i))
    assert stuck.thread.is_alive() and stuck.sent < 200, f"{stuck.sent} of {count} chunks were accepted, and nobody read"
    grown = {n.index: rss(n) - before[n] for n in (a, b, c)}
    assert all(g < 64 * MIB for g in grown.values()), grown
    chunks = stuck.chunks()
    assert all(next(chunks) == CHUNK for _ in range(count))
    assert next(chunks) == FINAL
    stuck.close()


@pytest.mark.timing
def test_latency_beside_slow_requester(cluster):
    """A stuck requester raises the p99 latency of other jobs by at most 20 %, as the median of five pairs of runs.

    This measurement needs an idle machine.
    """
    a, b, _ = cluster.nodes

    def p99(with_stuck):
        stuck = Stuck(a, flooder, 1 << 20) if with_stuck else None
        times, end = [], time.monotonic() + 10
        while time.monotonic() < end:
            times.append(round_trip(r, w, str(uuid.uuid4())))
        if stuck:
            stuck.close()
            flooder.take(DELETE)
        return statistics.quantiles(times, n=100)[98]

    flooder, w, r, ratios = Worker(b, "much"), Worker(b, "quick"), Requester(a), []
    for i in range(5):
        # Alternate the order within the pairs.
        times = {with_stuck: p99(with_stuck) for with_stuck in ((True, False) if i % 2 else (False, True))}
        ratios.append(times[True] / times[False])
    assert statistics.median(ratios) <= 1.2

# SPDX-License-Identifier: Apache-2.0
"""Tests the ringpostctl commands that observe queue traffic: `trace`, `top` and `queue show`."""
import json
import os
import re
import subprocess
import termios
import threading
import time
import uuid

import pytest

from harness import build, schemas
from harness.cluster import consumer_key
from harness.common import WAIT_S, wait_until
from harness.queue_client import Client
from harness.schemas import ask
from integration.ctl.terminal import open_terminal


def valid(name, text):
    value = schemas.validate(name, json.loads(text))
    assert (value["kind"], value["version"]) == (f"ringpost.{name}", schemas.VERSION)
    return value


def refused(node, status, text, *words):
    r = node.run_ctl(*words, status=status)
    assert text in r.stderr and not r.stdout


def words_of(trace):
    at = [s["at_ns"] for s in trace["steps"]]
    assert at == sorted(at) and at[0] == 0, trace
    return [s["step"] for s in trace["steps"]]


def held(a, b, client):
    """Traces a message that is put at A, dispatched by B and delivered to a consumer at A."""
    worker = str(uuid.uuid4())
    w = b.watch(consumer_key("far"))
    wait_until("B dispatches", lambda: ask(a, "queues", "queues", "far", "-x")["queues"][0]["dispatcher"] == b.hex_id)
    b.etcdctl("put", f"/q/far/consumer/{worker}", ";prefetch=9")
    v = a.watch(f"/q/far/consumer/{worker}")
    b.wait_consumer("far", worker)
    for i in range(2):
        client.put(f"/q/far/p/job-{i}", f"walk {i}")
    wait_until("both messages are in flight", lambda: ask(b, "queues", "queues", "far", "-x")["queues"][0]["in_flight"] == 2)
    wait_until("each consumer has a message", lambda: "PUT" in v.lines() and "PUT" in w.lines())
    rows = ask(b, "queue_peek", "queue", "peek", "far")["messages"]
    row, = [m for m in rows if m["consumer"] == worker]
    shown = ask(b, "trace", "trace", "far", row["id"])
    one, = shown["traces"]
    assert shown["queue"] == "far" and one["id"] == row["id"] and not one["ended"], shown
    assert words_of(one) == ["put", "delivered"], one
    step = one["steps"][1]
    assert (step["node"], step["consumer"], step["attempt"]) == (a.hex_id, worker, 1), one
    assert step["at_ns"] < one["age_ns"] < 600_000_000_000, one
    assert one["size"] == len("walk 0") and one["key"] == row["key"], one
    a.etcdctl("del", f"/q/far/consumer/{worker}/{row['id']}/{row['key']}")
    wait_until("the trace has ended", lambda: ask(b, "trace", "trace", "far", row["id"])["traces"][0]["ended"])
    one, = ask(b, "trace", "trace", "far", row["id"])["traces"]
    assert words_of(one)[-1] == "acknowledged" and one["age_ns"] == one["steps"][-1]["at_ns"], one
    text = b.ctl("trace", "far", row["id"])
    assert re.search(r"delivered +1 +n0 +" + worker, text) and "finished" in text.splitlines()[0], text
    assert "The clock starts at the queue's node" in text
    refused(a, 1, "send the request there", "--local", "trace", "far", row["id"])
    refused(b, 1, "no such message on this node", "trace", "far", "7")
    refused(b, 1, "does not exist", "trace", "nobody")
    refused(b, 1, "no message arrived", "trace", "far", "--seconds", "0.2")
    refused(b, 2, "is not a message id", "trace", "far", "first")
    refused(b, 2, "cannot be combined", "trace", "far", "7", "-n", "2")
    v.stop()
    wait_until("A's consumer is removed", lambda: len(
        ask(b, "consumers", "consumers", "far", "-x")["consumers"]) == 1)


def traces_answered(node):
    return sum(int(line.rsplit(" ", 1)[1]) for line in node.ctl("stats", "grpc_server_handled").splitlines()
               if 'grpc_method="Trace"' in line)


def next_ones(a, b, client):
    """`trace -n` follows the next messages to arrive, and reports them when they finish or the time is up."""
    before = traces_answered(b)
    p = subprocess.Popen(b.ctl_command("trace", "far", "-n", "2", "--seconds", "6", "-j"), stdout=subprocess.PIPE, text=True)
    wait_until("the trace request has arrived", lambda: traces_answered(b) > before)
    for i in range(3):
        client.put(f"/q/far/p/next-{i}", f"next {i}")
    wait_until("the messages are delivered", lambda: all(b.watches[0].key_of(f"next {i}") for i in range(3)))
    keys = [b.watches[0].key_of(f"next {i}") for i in range(3)]
    b.etcdctl("put", keys[0], "reject:not mine")
    for i in (1, 2):
        b.etcdctl("del", keys[i])
    out = p.communicate(timeout=WAIT_S)[0]
    assert p.returncode == 0, out
    got = valid("trace", out)
    assert [t["key"] for t in got["traces"]] == ["next-0", "next-1"], got
    # The only consumer rejected the first message, so that message is offered again after a backoff.
    assert words_of(got["traces"][0])[:4] == ["put", "enqueued", "delivered", "rejected"], got
    steps = got["traces"][0]["steps"]
    assert [s["node"] for s in steps[:2]] == [a.hex_id, b.hex_id] and steps[3]["why"] == "not mine", got
    kept, = [m for m in ask(b, "queue_peek", "queue", "peek", "far")["messages"] if m["key"] == "next-0"]
    assert kept["reason"] == "not mine" and "not mine" in b.ctl("queue", "peek", "far"), kept
    assert got["traces"][1]["ended"] and words_of(got["traces"][1])[-1] == "acknowledged", got


def tops(a, b, client):
    """Checks `top` under load, as JSON, as text and on a terminal."""
    stop = threading.Event()

    def load():
        i = 0
        while not stop.is_set():
            client.put(f"/q/busy/p/t-{i}")
            i += 1
            time.sleep(0.002)

    thread = threading.Thread(target=load)
    thread.start()
    try:
        wait_until("the queue exists", lambda: ask(a, "queues", "queues", "busy", "-x")["queues"])
        looks = [valid("top", line) for line in a.ctl("top", "-n", "3", "-d", "0.15", "-j").splitlines()]
        assert len(looks) == 3
        for look in looks:
            row, = [q for q in look["queues"] if q["name"] == "busy"]
            assert look["interval_s"] > 0 and look["puts_per_s"] >= row["puts_per_s"], look
            assert look["status"]["node"] == a.hex_id and not look["more"], look
        # The producer may stall for a whole interval, so use the maximum.
        assert max(q["puts_per_s"] for look in looks for q in look["queues"] if q["name"] == "busy") > 5, looks
        only, = [valid("top", line) for line in a.ctl("top", "fa", "-n", "1", "-d", "0.1", "-j").splitlines()]
        assert [q["name"] for q in only["queues"]] == ["far"], only
        text = a.ctl("top", "-n", "2", "-d", "0.1")
        assert text.count("PUTS/s") == 2 and re.search(r"^busy +\d", text, re.M), text
        one = ask(a, "queue_show", "queue", "show", "busy")
        assert one["rates"]["puts_per_s"] > 5 and 0.4 < one["rates"]["interval_s"] < WAIT_S, one
        screen(a)
    finally:
        stop.set()
        thread.join()
    assert "rates" not in ask(a, "queue_show", "queue", "show", "busy", "-d", "0")
    refused(a, 2, "at least 0.05 s", "top", "-d", "0")


def screen(node):
    """On a terminal, `top` responds to keys and restores the terminal's settings when it exits."""
    ours, its = open_terminal(12, 90)
    before = termios.tcgetattr(its)
    p = subprocess.Popen(node.ctl_command("top", "-d", "0.1"), stdin=its, stdout=its, stderr=its)
    text = b""

    def seen(what):
        nonlocal text
        while what not in text:
            text += os.read(ours, 65536)
        text = text[text.index(what) + len(what):]

    seen(b"\x1b[?1049h")
    seen(b"QUEUE")
    seen(b"busy")
    os.write(ours, b"c")
    seen(b"CONSUMER")
    os.write(ours, b"h")
    seen(b"puts/s")
    os.write(ours, b"cn")  # Return to the queue view and sort by name.
    seen(b"busy")
    os.write(ours, b" q")
    seen(b"\x1b[?1049l")
    assert p.wait(timeout=WAIT_S) == 0
    assert termios.tcgetattr(its) == before, "the terminal settings were not restored"
    # A signal also restores the terminal.
    p = subprocess.Popen(node.ctl_command("top", "-d", "0.1"), stdin=its, stdout=its, stderr=its)
    seen(b"QUEUE")
    p.terminate()
    seen(b"\x1b[?1049l")
    assert p.wait(timeout=WAIT_S) == 0 and termios.tcgetattr(its) == before


# The figures that an operator needs, as (node metrics, fields of `queue show`).
COUNTERS = {
    "streams open": ("stream_open", ""),
    "remote deliveries": ("stream_link_sent_bytes queue_deliveries_remote", "counters.deliveries_remote"),
    "gRPC fallback": ("stream_fallbacks stream_fallback_sent_bytes", ""),
    "rejects": ("queue_rejects queue_rejected_by_all", "counters.rejects"),
    "deadline expiries": ("queue_jobs_timed_out queue_expired", "counters.jobs_timed_out counters.expired"),
    "cancels": ("queue_jobs_cancelled", "counters.jobs_cancelled"),
    "redeliveries": ("queue_redeliveries", "redeliveries counters.redeliveries"),
    "dead letters": ("queue_dead_letters", "dead_letters counters.dead_letters"),
    "refused by limit": ("queue_refused_too_large queue_refused_depth queue_refused_bytes queue_refused_limit "
                         "queue_refused_memory", "refused counters.refused_depth counters.refused_bytes"),
    "acknowledges refused": ("queue_acks_refused", "counters.acks_refused"),
    "depth": ("queue_messages queue_depth", "messages"),
    "bytes": ("queue_bytes", "bytes"),
    "in flight": ("queue_in_flight queue_unacked", "in_flight"),
    "age of the oldest": ("queue_ready_oldest_seconds queue_in_flight_oldest_seconds", "ready_oldest_ns in_flight_oldest_ns"),
    "time in queue": ("queue_wait_seconds_count", "wait_mean_ns wait_max_ns wait_times"),
}


def counters(b):
    stats = b.stats()
    one = ask(b, "queue_show", "queue", "show", "far", "-d", "0.1")["queue"]
    for what, (node, queue) in COUNTERS.items():
        for name in node.split():
            assert name in stats, (what, name)
        for path in queue.split():
            value = one
            for part in path.split("."):
                value = value[part]
            assert isinstance(value, int) or sum(b["count"] for b in value) == one["wait_count"] > 0, (what, path)
    listed = re.findall(r'^X\((?:\w+, )?(\w+), "', "".join(
        (build.ROOT / "lib/queue" / name).read_text() for name in ("counters.def", "outcomes.def")), re.M)
    assert set(one["counters"]) == set(listed) and len(listed) > 30, one["counters"]
    assert one["counters"]["acks"] == one["acks"] == 3 and one["counters"]["rejects"] == 1, one
    rows = ask(b, "queue_show", "queue", "show", "far", "-d", "0.1")["consumers"]
    assert sum(x["deliveries"] for x in rows) >= 4 and sum(x["acks"] for x in rows) >= 2, rows
    assert any(x["oldest_ns"] > 0 for x in rows), rows
    text = b.ctl("queue", "show", "far", "-d", "0.1")
    assert "per second" in text and re.search(r"^  acks +3 ", text, re.M) and "DELIVERIES/s" in text, text


def long_peek(a, client):
    """A listing of several pages has each message once, oldest first."""
    for i in range(150):
        client.put(f"/q/deep/p/m-{i}")
    rows = ask(a, "queue_peek", "queue", "peek", "deep", "-n", "1000")["messages"]
    assert [m["key"] for m in rows] == [f"m-{i}" for i in range(150)], rows
    assert ask(a, "jobs", "job", "list", "deep")["jobs"] == []


def dead_letter(a, client):
    """A dead letter shows the reason that the consumer gave."""
    w = a.watch(consumer_key("picky"))
    client.put("/q/picky/p/odd", "odd one")
    a.etcdctl("put", w.wait("odd one"), "reject:unknown currency")
    wait_until("the dead letter arrives", lambda: "unknown currency" in a.ctl("dead-letters", "list", "dead"))
    row, = ask(a, "queue_peek", "dead-letters", "list", "dead")["messages"]
    assert (row["dead_letter"]["reason"], row["dead_letter"]["detail"]) == ("rejected", "unknown currency"), row


@pytest.mark.cluster(config={"queues": "{policies: [{match: picky, dead_letter: dead}]}"})
def test_trace_top_and_show(cluster):
    a, b = cluster.nodes
    client = Client(a)
    held(a, b, client)
    next_ones(a, b, client)
    counters(b)
    tops(a, b, client)
    long_peek(a, client)
    dead_letter(a, client)

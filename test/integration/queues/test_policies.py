# SPDX-License-Identifier: Apache-2.0
"""Tests each field of queues.policies, and the dead-letter commands, on two nodes."""
import base64
import json
import signal
import time

import pytest

from harness.cluster import consumer_key
from harness.common import wait_until
from harness.schemas import ask

POLICIES = """[
  {match: short, ttl_ms: 700, dead_letter: dead},
  {match: late, delay_ms: 1500},
  {match: once, dedup_s: 2},
  {match: newest, depth_max: 3, overflow: drop-oldest},
  {match: small, depth_max: 2},
  {match: nobody, fail_fast: true},
  {match: "raw*", ttl_ms: 100, dead_letter: dead-raw},
  {match: poison, deliveries_max: 2, dead_letter: dead}]"""


def put(node, queue, tail, value, check=True):
    return node.etcdctl("put", f"/q/{queue}/producer/{tail}", value, check=check)


def letters(w):
    """Returns (head, original value) for each dead letter that the watch has received."""
    lines = w.lines()
    return [(json.loads(line)["dead_letter"], lines[i + 1]) for i, line in enumerate(lines)
            if line.startswith('{"v":1,"dead_letter":')]


def life(a, b, dead):
    """An expired message is not delivered. It becomes a dead letter that records the reason and the age."""
    put_at = time.monotonic()
    put(a, "short", "job-1", "too late")
    wait_until("the dead letter arrives", lambda: len(letters(dead)) == 1)
    head, value = letters(dead)[0]
    assert value == "too late", value
    assert (head["queue"], head["key"], head["reason"], head["deliveries"]) == ("short", "job-1", "expired", 0), head
    assert 700 <= head["age_ms"] <= (time.monotonic() - put_at) * 1000 + 1
    w = b.watch(consumer_key("short"))
    a.wait_registered("short")
    put(a, "short", "job-2", "in time")
    key = w.wait("in time")
    assert "too late" not in w.lines()
    # A message does not expire while it is in flight.
    time.sleep(1)
    assert b.etcdctl("del", key).stdout.strip() == "1"
    w.stop()


def delay(a, b):
    w = a.watch(consumer_key("late"))
    b.wait_registered("late")
    b.wait_dispatcher("late")
    at = time.monotonic()
    put(b, "late", "job", "patience")
    w.wait("patience")
    assert time.monotonic() - at >= 1.4
    w.stop()


def dedup(a, b):
    w = a.watch(consumer_key("once"))
    b.wait_dispatcher("once")
    first_at = time.monotonic()
    put(a, "once", "order-1", "first")
    assert a.etcdctl("del", w.wait("first")).stdout.strip() == "1"
    put(b, "once", "order-1", "second")
    was_in_window = time.monotonic() - first_at < 2
    put(b, "once", "order-2", "other")
    w.wait("other")
    assert "second" not in w.lines() or not was_in_window
    time.sleep(2)
    put(b, "once", "order-1", "third")
    w.wait("third")
    w.stop()


def overflow(a, b):
    for i in range(6):
        put(a, "newest", "t", f"newest-{i}")
    b.wait_dispatcher("newest")
    w = b.watch(consumer_key("newest"))
    w.wait("newest-5")
    assert [x for x in w.lines() if x.startswith("newest-")] == [f"newest-{i}" for i in (3, 4, 5)], w.lines()
    w.stop()
    for i in range(2):
        put(a, "small", "t", f"small-{i}")
    b.wait_dispatcher("small")
    r = put(b, "small", "t", "small-2", check=False)
    assert r.returncode != 0 and "queue is full" in r.stderr, r.stderr


def fail_fast(a):
    r = put(a, "nobody", "t", "in vain", check=False)
    assert r.returncode != 0 and "no consumer" in r.stderr, r.stderr
    w = a.watch(consumer_key("nobody"))
    wait_until("the put is accepted", lambda: put(a, "nobody", "t", "welcome", check=False).returncode == 0)
    w.wait("welcome")
    w.stop()


def poison(a, b, dead):
    """After two consumers have exited without an ack, the message becomes a dead letter."""
    put(a, "poison", "job-9", "deadly")
    b.wait_dispatcher("poison")
    for n in (a, b):
        w = n.watch(consumer_key("poison"))
        w.wait("deadly")
        w.stop()
    wait_until("the dead letter arrives", lambda: len(letters(dead)) == 2)
    head, value = letters(dead)[1]
    assert (head["queue"], head["reason"], head["deliveries"], value) == ("poison", "deliveries", 2, "deadly"), head


def reload(a):
    """A reload applies a new policy at once, and an invalid policy changes nothing."""
    a.extra["queues"] = "{policies: [{match: small, depth_max: 4}]}"
    a.write_config()
    a.process.send_signal(signal.SIGHUP)
    wait_until("the higher depth_max applies", lambda: put(a, "small", "t", "more", check=False).returncode == 0)
    a.extra["queues"] = "{policies: [{match: a, dead_letter: b}, {match: b, dead_letter: a}]}"
    a.write_config()
    a.process.send_signal(signal.SIGHUP)
    wait_until("the reload is refused", lambda: "form a cycle" in a.log_text())
    put(a, "small", "t", "and more")
    assert put(a, "small", "t", "too much", check=False).returncode != 0


def refused(node, text, *words):
    assert text in node.run_ctl(*words, status=1).stderr


def operators(a, b):
    """Checks the commands that list, replay and drop dead letters."""
    for i in range(5):
        put(a, "short", f"back-{i}", f"again-{i}\n\x01")
    w = b.watch(consumer_key("dead-too"))
    # The sixth dead letter is from life(), when the queue may have had another dispatcher.
    wait_until("the messages have expired", lambda: sum(
        ask(n, "queue_show", "queue", "show", "short")["queue"]["dead_letters"] for n in (a, b)) == 6)
    w.stop()
    # The dead-letter queue has no consumer now. Find its dispatcher.
    home = a if ask(a, "queue_show", "queue", "show", "dead")["queue"]["here"] else b
    other = b if home is a else a
    wait_until("five dead letters", lambda: len(
        ask(home, "queue_peek", "dead-letters", "list", "dead")["messages"]) == 5)
    listed = ask(home, "queue_peek", "dead-letters", "list", "dead", "-n", "2")["messages"]
    assert [(m["dead_letter"]["queue"], m["dead_letter"]["reason"], m["key"], m["state"]) for m in listed] == \
        [("short", "expired", f"back-{i}", "ready") for i in range(2)], listed
    assert base64.b64decode(listed[0]["value"]).endswith(b"\nagain-0\n\x01"), listed
    refused(other, "send the request there", "--local", "queue", "peek", "dead")
    refused(other, "another node dispatches", "--local", "queue", "purge", "dead")
    # Replay three dead letters, now that their queue has a consumer.
    w = b.watch(consumer_key("short"))
    a.wait_registered("short")
    assert ask(home, "clear", "dead-letters", "replay", "dead", "-n", "3")["messages"] == 3
    wait_until("three messages are replayed", lambda: sum(x.startswith("again-") for x in w.lines()) == 3)
    assert ask(home, "clear", "dead-letters", "drop", "dead")["messages"] == 2
    assert ask(home, "queue_peek", "queue", "peek", "dead")["messages"] == []

    def are_held():
        """The queue may still be moving to its consumer's node, so look up the dispatcher each time."""
        held = ask(a if ask(a, "queue_show", "queue", "show", "short", "-d", "0")["queue"]["here"] else b,
                   "queue_peek", "queue", "peek", "short")["messages"]
        assert [m["state"] for m in held] == ["unacked"] * 3 and all(m["consumer"] in w.process.args[-1] for m in held), held
        return True
    wait_until("the replayed messages are in flight", are_held)
    w.stop()
    raw(a)


def raw(a):
    """A dead letter from a queue whose name is not UTF-8 is marked as raw and cannot be replayed."""
    put(a, "raw\udcff\u00e9", "t", "bytes")
    wait_until("the message has expired", lambda: len(
        ask(a, "queue_peek", "dead-letters", "list", "dead-raw")["messages"]) == 1)
    head = ask(a, "queue_peek", "dead-letters", "list", "dead-raw")["messages"][0]["dead_letter"]
    assert head["raw"] is True and head["queue"].startswith("raw\u00ff"), head
    refused(a, "1 message could not be replayed", "dead-letters", "replay", "dead-raw")
    wait_until("the dead letter remains in its queue", lambda: [m["state"] for m in ask(
        a, "queue_peek", "queue", "peek", "dead-raw")["messages"]] == ["ready"])


@pytest.mark.core
@pytest.mark.cluster(config={"queues": "{policies: " + POLICIES.replace("\n", " ") + "}",
                             "shards": {"idle": "adaptive", "cpus": "0,1"}})
def test_policies(cluster):
    a, b = cluster.nodes
    dead = b.watch(consumer_key("dead"))
    a.wait_registered("dead")
    life(a, b, dead)
    delay(a, b)
    dedup(a, b)
    overflow(a, b)
    fail_fast(a)
    poison(a, b, dead)
    for line, before in zip(dead.lines()[1:], dead.lines()):
        if line.startswith('{"v":1,"dead_letter":'):
            assert a.etcdctl("del", before).stdout.strip() == "1", before
    dead.stop()
    operators(a, b)
    reload(a)

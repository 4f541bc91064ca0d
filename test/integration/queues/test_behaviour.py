# SPDX-License-Identifier: Apache-2.0
"""Tests batches, retries, poison messages, the consumer policies and the memory limit of queues on real nodes."""
import json
import time

import psutil
import pytest

from harness import build
from harness.cluster import Cluster
from harness.common import wait_until
from harness.queue_client import DELETE, Client, Consumer, status_of

POLICIES = [
    {"match": "batches", "depth_max": 4},
    {"match": "reasons", "deliveries_max": 2, "dead_letter": "reasons-dead"},
    {"match": "poison", "deliveries_max": 2, "dead_letter": "poison-dead"},
    {"match": "fair", "prefetch": 1},
    {"match": "slow", "ack_timeout_ms": 200},
    {"match": "patient", "resume_ms": 600000},
    {"match": "always", "envelope": "always"},
    {"match": "never", "envelope": "never"},
]


def batch(queue, values):
    return [(f"/q/{queue}/p/{value}", value) for value in values]


def values(consumer, count):
    return [consumer.take().value.decode() for _ in range(count)]


def head_of(dead_letter):
    return json.loads(dead_letter.value.split(b"\n")[0])["dead_letter"]


def listings(node, consumer):
    """Returns what the nodes of the cluster know about a consumer."""
    return [x for n in node.cluster.nodes for x in n.ctl_json("consumers", consumer.name, "-x")["consumers"]
            if x["uuid"] in consumer.key.decode()]


def wait_record(client, consumer):
    """Waits until the client's node has a consumer's record. An earlier delete of the key would delete nothing."""
    wait_until("the consumer's record has replicated", lambda: client.get(consumer.key))


def batches(node, client):
    """A txn of puts or of acks takes effect entirely or not at all."""
    first = Consumer("batches", ";prefetch=2").start(node)
    client.put_batch(batch("batches", "abc"))
    assert status_of(client.put_batch, batch("batches", "de")) == "RESOURCE_EXHAUSTED"
    assert status_of(client.put_batch, batch("batches", "d") + batch("other", "e")) == "INVALID_ARGUMENT"
    a, b = first.take(), first.take()
    second = Consumer("batches").start(node)
    c = second.take()
    assert (a.value, b.value, c.value) == (b"a", b"b", b"c")
    assert status_of(client.delete_batch, [a.key, c.key.replace(second.key, first.key)]) == "FAILED_PRECONDITION"
    assert client.delete(b.key) == 1
    assert client.delete_batch([a.key, b.key]) == [1, 0]
    client.delete(first.key)
    # The dispatcher learns of the deletion from the consumer's node, and until then would give the consumer f and g.
    wait_until("the first consumer has left", lambda: not listings(node, first))
    client.put_batch(batch("batches", "fgh"))
    assert values(second, 3) == list("fgh")


def retries(node, client):
    """A retry comes back to the same consumer after its delay. A message that all consumers reject backs off."""
    consumer = Consumer("retries").start(node)
    client.put("/q/retries/p/a", "a")
    kv = consumer.take()
    for count, (text, delay_s) in enumerate((("retry", 1), ("retry:0", 0), ("retry:300", 0.3), ("reject:not now", 1)), 2):
        started = time.monotonic()
        # A shard reads its clock once for each loop iteration. After this round trip, that reading follows `started`.
        client.get(kv.key)
        client.put(kv.key, text)
        kv = consumer.take()
        assert kv.version == count and time.monotonic() - started >= delay_s, (text, kv)
    for text in ("retry:99999999999999999999", "retrying"):
        assert status_of(client.put, kv.key, text) == "INVALID_ARGUMENT", text
    assert client.delete(kv.key) == 1


def reasons(node, client):
    """The reason of the last reject or retry is in the dead letter."""
    consumer, dead = Consumer("reasons").start(node), Consumer("reasons-dead").start(node)
    client.put("/q/reasons/p/a", "a")
    client.put(consumer.take().key, "reject:no such user")
    assert head_of(dead.take())["detail"] == "no such user"
    client.put("/q/reasons/p/b", "b")
    client.put(consumer.take().key, "retry:1:first reason")
    client.put(consumer.take().key, "retry:1:second reason")
    head = head_of(dead.take())
    assert (head["reason"], head["detail"]) == ("deliveries", "second reason"), head


def poison(node, client):
    """A message that crashes its consumers uses up its own delivery limit, and not that of its neighbours."""
    good = [str(i) for i in range(20)]
    dead = Consumer("poison-dead").start(node)
    client.put_batch(batch("poison", ["poison", *good]))
    for received in (["poison", *good], ["poison", *good], ["poison"]):
        consumer = Consumer("poison").start(node)
        assert values(consumer, len(received)) == received
        consumer.disconnect()
        wait_until("the consumer is gone", lambda c=consumer: not any(x["unacked"] for x in listings(node, c)))
    assert dead.take().value.endswith(b"\npoison")
    consumer = Consumer("poison").start(node)
    for value in good:
        kv = consumer.take()
        assert (kv.value.decode(), kv.version) == (value, 3) and client.delete(kv.key) == 1


def prefetch(node, client):
    """The policy keeps the first consumer from taking the whole backlog. A consumer's own setting wins."""
    client.put_batch(batch("fair", "abcdef"))
    for settings, expected in (("", "a"), ("", "b"), (";prefetch=3", "cde"), ("", "f")):
        assert values(Consumer("fair", settings).start(node), len(expected)) == list(expected)


def ack_timeout(node, client):
    started = time.monotonic()
    consumer = Consumer("slow").start(node)
    client.put("/q/slow/p/a", "a")
    first = consumer.take()
    assert consumer.take(DELETE).key == first.key and time.monotonic() - started >= 0.2
    assert consumer.take().version == 2
    client.delete(consumer.key)


def resume_policy(node, client):
    """A consumer of `patient` keeps its message for longer than a consumer under the node's default does."""
    first = {name: Consumer(name).start(node) for name in ("patient", "hasty")}
    for name, consumer in first.items():
        client.put(f"/q/{name}/p/a", "a")
        consumer.take()
        if name == "patient":
            wait_record(client, consumer)
        consumer.disconnect()
    assert Consumer("hasty").start(node).take().version == 2
    other = Consumer("patient").start(node)
    client.put("/q/patient/p/b", "b")
    assert values(other, 1) == ["b"]
    # Deleting the key ends the wait, also if the deletion races with the end of the watch.
    client.delete(first["patient"].key)
    assert values(other, 1) == ["a"]
    for _ in range(20):
        leaving, other = other, Consumer("patient").start(node)
        wait_record(client, leaving)
        leaving.disconnect()
        client.delete(leaving.key)
        assert sorted(values(other, 2)) == ["a", "b"]


def envelopes(node, client):
    """The policy decides whether a value that looks like an envelope is a job."""
    broken, replying = '{"v":1,"ttl_ms":null}', '{"v":1,"ttl_ms":"soon","reply_to":"results"}'
    client.put("/q/default-reply", ";reply_to=results")
    for queue, value, expected in (("auto", broken, "OK"), ("auto", replying, "INVALID_ARGUMENT"),
                                   ("default-reply", broken, "INVALID_ARGUMENT"), ("always", broken, "INVALID_ARGUMENT"),
                                   ("never", broken, "OK"), ("never", replying, "OK")):
        assert status_of(client.put, f"/q/{queue}/p/a", value) == expected, (queue, value)
    for queue in ("auto", "never", "always"):
        client.put(f"/q/{queue}/p/a", '{"v":1,"ttl_ms":200}')
    time.sleep(0.3)
    client.put("/q/always/p/b", "plain")
    assert values(Consumer("always").start(node), 1) == ["plain"]
    assert values(Consumer("auto").start(node), 2) == [broken, '{"v":1,"ttl_ms":200}']
    assert values(Consumer("never").start(node), 3) == [broken, replying, '{"v":1,"ttl_ms":200}']


@pytest.mark.core
@pytest.mark.cluster(config={"queues": {"policies": POLICIES}}, resume_ms=200)
def test_delivery(cluster):
    """Checks each policy, with the producer and the consumers on different nodes."""
    node, other = cluster.nodes
    for check in (batches, retries, reasons, poison, prefetch, ack_timeout, resume_policy):
        check(node, Client(other))
    envelopes(node, Client(node))


@pytest.mark.core
@pytest.mark.cluster(config={
    "limits": {"queue_memory_bytes": "32 MiB"}, "health": {"grace_ms": 1000},
    "queues": {"policies": [{"match": "ring", "overflow": "drop-oldest"}, {"match": "work", "dead_letter": "hog1"}]}}, in_memory=True)
def test_fairness(node, kv):
    """A node that one producer has filled still serves small queues, waiting consumers, dead letters and drop-oldest."""
    large = bytes(200000)
    for _ in range(10):
        kv.put("/q/ring/p/a", large)
    assert any(status_of(kv.put, "/q/hog1/p/a", large) == "RESOURCE_EXHAUSTED" for _ in range(2000))
    assert any(status_of(kv.put, "/q/unread/p/a", large) == "RESOURCE_EXHAUSTED" for _ in range(5))
    kv.put("/q/small/p/a", bytes(5000))
    for _ in range(50):
        kv.put("/q/ring/p/a", large)
    consumer = Consumer("work").start(node)
    wait_until("a queue with a waiting consumer takes a large message",
               lambda: status_of(kv.put, "/q/work/p/a", large) == "OK")
    kv.put(consumer.take().key, "reject")
    wait_until("the dead letter is stored", lambda: node.stat("queue_dead_letters") == 1)
    assert node.stat("queue_refused_memory") >= 2
    wait_until("the node reports its memory", lambda: "messages use" in node.log_text())
    node.ctl("queue", "purge", "hog1")
    kv.put("/q/unread/p/a", large)


@pytest.mark.parametrize("count", [pytest.param(100000, marks=pytest.mark.core), pytest.param(1000000, marks=pytest.mark.long)])
def test_capacity(start, count):
    """A node with the default memory holds `count` messages of 100 bytes, with at most 48 bytes of overhead each."""
    (node,) = start(Cluster(nodes=1, config={"limits": {"queue_depth": count}})).nodes
    client, process = Client(node), psutil.Process(node.process.pid)
    pairs = [(f"/q/backlog/p/{i:02}", bytes(100)) for i in range(100)]
    # The first messages also touch buffers whose size does not depend on the backlog.
    first = 20000
    client.put_batch(pairs, times=first // len(pairs))
    before = process.memory_info().rss
    client.put_batch(pairs, times=(count - first) // len(pairs))
    overhead = (process.memory_info().rss - before) / (count - first) - 102
    print(f"{overhead:.1f} bytes of overhead")
    assert node.stat("queue_messages") == count
    assert status_of(client.put, *pairs[0]) == "RESOURCE_EXHAUSTED"
    assert overhead <= 48 or build.is_sanitized()

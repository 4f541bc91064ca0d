# SPDX-License-Identifier: Apache-2.0
"""Tests that queues move between nodes: at a stop, towards their consumers, and despite a pin."""
import time

import pytest

from harness.cluster import consumer_key
from harness.common import wait_until
from harness.queue_client import Client

READY, UNACKED = 200, 20


def put_many(node, queue, numbers):
    client = Client(node)
    for i in numbers:
        client.put(f"/q/{queue}/producer/n{i}", f"{queue}-{i}")


def consume(node, queue, settings):
    key = consumer_key(queue)
    node.etcdctl("put", key, settings)
    return node.watch(key)


def ack(node, keys):
    for key in keys:
        assert node.etcdctl("del", key).stdout.strip() == "1", key


def dispatcher(node, queue):
    """Returns the id of a queue's dispatcher, as this node knows it."""
    return int(node.value(f"/q/{queue}").split(";")[0])


def settings(node, queue):
    return dict(field.partition("=")[::2] for field in node.value(f"/q/{queue}").split(";")[1:])


@pytest.mark.cluster(port="vhost", in_memory=True)
def test_stop_and_takeover(cluster):
    a, b = cluster.nodes
    put_many(a, "waits", range(READY))
    # The first put makes A the dispatcher, so A tracks the messages in flight to B's consumer.
    put_many(a, "held", [0])
    b.wait_dispatcher("held")
    # An idle consumer at A prevents B, which has the only active consumer, from taking over the queue.
    idle = consume(a, "held", ";match=nothing")
    a.wait_consumer("held", idle.key.split("/")[-1])
    w = consume(b, "held", f";prefetch={UNACKED}")
    put_many(a, "held", range(1, UNACKED + 5))
    keys = [w.wait(f"held-{i}") for i in range(UNACKED)]
    assert a.stat("queue_messages") == READY + UNACKED + 5
    assert a.stop() == 0
    idle.stop()
    assert b.stat("queue_messages") == READY + UNACKED + 5

    # The unacked messages stay with their consumer and are not delivered again.
    ack(b, keys[:10])
    keys += [w.wait(f"held-{i}") for i in range(UNACKED, UNACKED + 5)]
    assert w.lines().count("PUT") == UNACKED + 5
    ack(b, keys[10:])

    # The ready messages keep their order.
    w = consume(b, "waits", ";prefetch=1000")
    w.wait(f"waits-{READY - 1}")
    assert [line for line in w.lines() if line.startswith("waits-")] == [f"waits-{i}" for i in range(READY)]

    # A queue moves to a consumer's node if the dispatcher has no consumer.
    a.start()
    cluster.join()
    put_many(b, "moves", range(20))
    a.wait_dispatcher("moves")
    w = a.watch(consumer_key("moves"))
    w.wait("moves-19")
    wait_until("A dispatches", lambda: dispatcher(a, "moves") == a.node_id)
    assert w.lines().count("PUT") == 20
    ack(a, [w.key_of(f"moves-{i}") for i in range(20)])


@pytest.mark.long
@pytest.mark.cluster(nodes=3, in_memory=True)
def test_pin(cluster):
    """A pinned queue moves once its only consumer has been at another node for 30 s, and no message is unacked.

    The move clears the pin and keeps the other settings. unit/queue/pin tests the same rule on a virtual clock.
    """
    a, b, other = cluster.nodes
    a.etcdctl("put", "/q/jobs/producer/one", "hello")
    wait_until("A dispatches", lambda: dispatcher(a, "jobs") == a.node_id)
    a.etcdctl("put", "/q/jobs", ";pinned;reply_to=answers")
    epoch = settings(a, "jobs")["epoch"]
    assert settings(a, "jobs") == {"pinned": "", "reply_to": "answers", "epoch": epoch}
    wait_until("B has the record", lambda: b.value("/q/jobs") == a.value("/q/jobs"))
    assert "pinned" in a.ctl("route", "explain", "jobs")

    w = b.watch(consumer_key("jobs"))
    key = w.wait("hello")
    # After 30 s, only the unacked message prevents the move.
    time.sleep(32)
    assert dispatcher(b, "jobs") == a.node_id
    ack(b, [key])
    # The deadlines of the moves are shorter than a pin's delay.
    wait_until("B dispatches after the ack", lambda: dispatcher(b, "jobs") == b.node_id, 20)
    wait_until("all nodes agree", lambda: a.value("/q/jobs") == b.value("/q/jobs") == other.value("/q/jobs"))
    now = settings(b, "jobs")
    assert int(now.pop("epoch")) > int(epoch) and now == {"reply_to": "answers"}
    assert a.stat("queue_pins") == 1

    # The pin is gone, so the queue now follows its consumer immediately.
    w.stop()
    w = other.watch(consumer_key("jobs"))
    wait_until("the third node dispatches", lambda: dispatcher(a, "jobs") == other.node_id, 20)
    a.etcdctl("put", "/q/jobs/producer/two", "again")
    w.wait("again")

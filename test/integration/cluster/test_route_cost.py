# SPDX-License-Identifier: Apache-2.0
"""Tests the number of network hops for each placement of two queues on three nodes.

A round trip takes 4 hops if the dispatchers are on a third node, 2 if they are at the ends, and 0 on a single node.
An ack takes 1 hop to a remote dispatcher. The stream counters and `route explain` must both agree with these figures.
"""
from harness.namespaces import NamespaceCluster
from harness.queue_client import Consumer
from integration.cluster.keys import delete, keep_at, put, wait_record

TRIPS = 8
# A value is so much larger than the framing that the traffic shows how often the value crosses.
VALUE = "x" * 20000


def total(nodes, name):
    return sum(n.stat(name) for n in nodes)


def place(queue, dispatcher, node):
    """Places the queue's dispatcher and one active consumer on the given nodes, and returns the consumer."""
    if dispatcher is not node:
        keep_at(queue, dispatcher)
    consumer = Consumer(queue).start(node)
    wait_record(node.cluster.nodes, f"/q/{queue}", dispatcher)
    wait_record(node.cluster.nodes, consumer.key, node)
    return consumer


def remote_acks(node, messages):
    """Acks messages, and returns how many acks have taken a hop. The dispatcher is the node that counts an ack."""
    before = node.stat("queue_acks")
    for message in messages:
        assert delete(node, message.key) == 1
    return len(messages) - (node.stat("queue_acks") - before)


def explained(node, queue, at):
    p, = [p for p in node.ctl_json("route", "explain", queue)["places"] if p["node"] == at.hex_id and p["consumers"] > 0]
    return p["cost_put"], p["cost_ack"]


def hops(name, requester, worker, request_at, reply_at):
    """Runs round trips between requester and worker, and returns the hops of a round trip and of an ack."""
    nodes = requester.cluster.nodes
    requests, replies = place(f"ask-{name}", request_at, worker), place(f"tell-{name}", reply_at, requester)
    before = total(nodes, "stream_link_sent_bytes")
    asked, told = [], []
    for i in range(TRIPS):
        put(requester, f"/q/{requests.name}/producer/r{i}", VALUE)
        asked.append(requests.take())
        put(worker, f"/q/{replies.name}/producer/r{i}", VALUE)
        told.append(replies.take())
    assert {message.value.decode() for message in asked + told} == {VALUE}
    trip = (total(nodes, "stream_link_sent_bytes") - before) // (TRIPS * len(VALUE))
    ack = (remote_acks(worker, asked) + remote_acks(requester, told)) / (2 * TRIPS)
    there, back = explained(requester, requests.name, worker), explained(worker, replies.name, requester)
    assert (there[0] + back[0], (there[1] + back[1]) / 2) == (trip, ack)
    return trip, ack


def test_hops(start):
    c = start(NamespaceCluster(nodes=3))
    c.enter_hub()
    a, b, d = c.nodes
    assert hops("at-neither-end", requester=a, worker=b, request_at=d, reply_at=d) == (4, 1)
    assert hops("at-each-end", requester=a, worker=b, request_at=b, reply_at=a) == (2, 0)
    assert hops("at-the-requester", requester=a, worker=b, request_at=a, reply_at=a) == (2, 0.5)
    assert hops("on-one-node", requester=a, worker=a, request_at=a, reply_at=a) == (0, 0)
    assert total(c.nodes, "stream_fallback_sent_bytes") == 0

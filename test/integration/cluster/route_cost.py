#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Tests the number of network hops for each placement of two queues on three nodes.

usage: route_cost.py BINARIES

A round trip takes 4 hops if the dispatchers are on a third node, 2 if they are at the ends, and 0 on a single node.
An ack takes 1 hop to a remote dispatcher. The stream counters and `route explain` must both agree with these
figures.
"""
import json
import os
import sys
import uuid

sys.path.insert(0, os.path.join(os.path.dirname(os.path.realpath(__file__)), "..", "harness"))
from cluster import need, wait_until
from namespaces import NamespaceCluster

TRIPS = 8
# A value is so much larger than the framing that the traffic shows how often the value crosses.
PADDING = "x" * 20000
BYTES = ("stream_link_sent_bytes",)


def node_id(node):
    bits = uuid.UUID(node.uuid).int
    return bits >> 64 ^ bits & (1 << 64) - 1


def total(nodes, names):
    return sum(n.stats("ringpost_stream").get(name, 0) for n in nodes for name in names)


def place(nodes, queue, dispatcher, consumer):
    """Places the queue's dispatcher and one active consumer on the given nodes. Returns the consumer's watch."""
    idle = uuid.uuid4()
    first = None
    if dispatcher is not consumer:
        # A consumer that matches no message keeps the queue on this node.
        dispatcher.etcdctl("put", f"/q/{queue}/consumer/{idle}", ";match=nothing")
        first = dispatcher.watch(f"/q/{queue}/consumer/{idle}")
        for n in nodes:
            wait_until(f"node {n.index} knows the dispatcher", 10, lambda n=n: n.etcdctl(
                "get", "--print-value-only", f"/q/{queue}").stdout.startswith(str(node_id(dispatcher))))
    who = uuid.uuid4()
    w = consumer.watch(f"/q/{queue}/consumer/{who}")
    for n in nodes:
        wait_until(f"node {n.index} knows dispatcher and consumer", 10, lambda n=n: n.etcdctl(
            "get", "--print-value-only", f"/q/{queue}").stdout.startswith(str(node_id(dispatcher)))
            and n.etcdctl("get", "--print-value-only", f"/q/{queue}/c/{who}").stdout.startswith(
                str(node_id(consumer))))
    assert first is None or "nothing" not in "\n".join(first.lines())
    return w


def explained(node, queue, at):
    r = json.loads(node.ctl("route", "explain", queue, "-j"))
    p, = [p for p in r["places"] if p["node"] == f"{node_id(at):x}" and p["consumers"] > 0]
    return p["cost_put"], p["cost_ack"]


def row(nodes, what, requester, worker, request_at, reply_at, trip, ack):
    """Runs round trips between requester and worker, and checks the hops of each round trip and each ack."""
    name = what.replace(" ", "-")
    work = place(nodes, f"ask-{name}", request_at, worker)
    answers = place(nodes, f"tell-{name}", reply_at, requester)
    before = total(nodes, BYTES)
    keys = []
    for i in range(TRIPS):
        requester.etcdctl("put", f"/q/ask-{name}/producer/r{i}", f"ask {i}{PADDING}")
        keys.append((worker, work.wait(f"ask {i}{PADDING}")))
        worker.etcdctl("put", f"/q/tell-{name}/producer/r{i}", f"tell {i}{PADDING}")
        keys.append((requester, answers.wait(f"tell {i}{PADDING}")))
    cost = (total(nodes, BYTES) - before) // (TRIPS * len(PADDING))
    remote = 0
    for node, key in keys:
        # The dispatcher counts the ack, so an ack that another node counts has taken a hop.
        acks = node.stats("ringpost_queue")["queue_acks"]
        assert node.etcdctl("del", key).stdout.strip() == "1"
        remote += node.stats("ringpost_queue")["queue_acks"] == acks
    acks = remote / len(keys)
    print(f"  {what}: {cost:g} hops per round trip, {acks:g} per ack")
    assert cost == trip, f"{cost}, expected {trip}"
    assert acks == ack, f"{acks}, expected {ack}"
    there, back = explained(requester, f"ask-{name}", worker), explained(worker, f"tell-{name}", requester)
    assert there[0] + back[0] == trip and (there[1] + back[1]) / 2 == ack, (there, back)
    work.stop()
    answers.stop()


def main():
    need("etcdctl", "ip")
    with NamespaceCluster(sys.argv[1], nodes=3) as c:
        c.join()
        a, b, d = c.nodes
        row(c.nodes, "dispatchers at neither end", a, b, d, d, 4, 1)
        row(c.nodes, "each dispatcher at an end", a, b, b, a, 2, 0)
        row(c.nodes, "both dispatchers at the requester", a, b, a, a, 2, 0.5)
        row(c.nodes, "all on one node", a, a, a, a, 0, 0)
        for n in c.nodes:
            assert n.stats()["stream_fallback_sent_bytes"] == 0, "the link was not used"
    print("all placements have the expected cost")


main()

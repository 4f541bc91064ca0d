#!/usr/bin/python3
# SPDX-License-Identifier: Apache-2.0
"""Tests that a node dispatches beside many consumers and deep backlogs without extra cost, and with correct results.

usage: queue_dispatch.py BINARIES [SCENARIO...]

Each scenario compares two amounts of the node's CPU time, so the machine's speed does not matter.
"""
import glob
import os
import sys
import uuid

sys.path.insert(0, os.path.join(os.path.dirname(os.path.realpath(__file__)), "..", "harness"))
import nats_wire
from cluster import Cluster, need, wait_until
from queue_client import PATIENCE_S, Client, pb, stubs

# A shard that sleeps at once uses CPU time only for work.
SLEEPING = {"shards": "{idle: adaptive, idle_spin_us: 0}"}


def cpu_ns(node):
    """Returns the CPU time of the node's threads other than the control thread."""
    total, pid = 0, node.process.pid
    for path in glob.glob(f"/proc/{pid}/task/*"):
        if path != f"/proc/{pid}/task/{pid}":
            with open(path + "/schedstat", encoding="ascii") as f:
                total += int(f.read().split()[0])
    return total


def cost_ns(node, action):
    before = cpu_ns(node)
    action()
    return cpu_ns(node) - before


def busy_workers(binaries):
    """A put does not visit the workers that have no credit."""
    with Cluster(binaries, nodes=1, config={**SLEEPING, "queues": "{policies: [{match: '*', prefetch: 1}]}"}) as c:
        c.join()
        node, client, calls = c.nodes[0], Client(c.nodes[0]), []
        for name, workers in (("few", 100), ("many", 8000)):
            client.put_batch([(f"/q/{name}/p/{i}", "") for i in range(100)], times=workers // 100)
            creates = [pb.WatchRequest(create_request=pb.WatchCreateRequest(key=f"/q/{name}/c/{uuid.uuid4()}".encode()))
                       for _ in range(workers)]
            calls.append(stubs.WatchStub(client.channel).Watch(iter(creates), timeout=10 * PATIENCE_S))
            while workers > 0:
                workers -= len(next(calls[-1]).events)
        costs = {name: min(cost_ns(node, lambda q=name: [client.put(f"/q/{q}/p/k") for _ in range(100)])
                           for _ in range(5)) for name in ("few", "many")}
        print("the CPU time of 100 puts in ns:", costs)
        assert costs["many"] < 3 * costs["few"], costs


def deep_backlog(binaries):
    """The connections of a filtered consumer share one pass, and no scan ends before the last message."""
    stem, depth = "deep." + "a." * 120, 16000
    with nats_wire.with_listeners(Cluster(binaries, nodes=1, config=SLEEPING)) as c:
        c.join()
        node, client = c.nodes[0], nats_wire.connect(c.nodes[0].nats)
        client.add_queue("deep", filter_subjects=[stem + last for last in "bcd"])

        def fill():
            client.send(nats_wire.frame(stem + "z") * (depth - 1))
            client.must(stem + "b", b"last")

        def fetch():
            messages = []
            for _ in range(10):
                pullers.append(nats_wire.connect(node.nats))
                messages += pullers[-1].fetch("deep", no_wait=True)
                assert len(messages) == 1 and messages[0].data == b"last"
            assert pullers[-1].ended == 404

        pullers = []
        costs = cost_ns(node, fill), cost_ns(node, fetch)
        print("the CPU time of the puts and of the fetches in ns:", costs)
        assert costs[1] < 5 * costs[0], costs
        info = client.must(nats_wire.API + "CONSUMER.INFO.deep.w")
        assert (info["num_pending"], info["num_ack_pending"]) == (0, 1), info
        assert client.must(nats_wire.API + "STREAM.PURGE.deep", {"filter": stem + "z"})["purged"] == depth - 1
        wait_until("only the unacked message is left", PATIENCE_S, lambda: client.depth("deep") == 1)


need("etcdctl")
for scenario in sys.argv[2:] or ("busy_workers", "deep_backlog"):
    globals()[scenario](sys.argv[1])

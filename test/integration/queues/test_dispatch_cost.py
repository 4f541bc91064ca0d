# SPDX-License-Identifier: Apache-2.0
"""Tests that a node dispatches beside many consumers and deep backlogs without extra cost, and with correct results.

Each test compares two amounts of the node's CPU time, so the machine's speed does not matter.
"""
import glob
import statistics
import uuid

import pytest

from harness import nats_wire, timing
from harness.cluster import Cluster
from harness.common import WAIT_S, wait_until
from harness.queue_client import pb, stubs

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


@pytest.mark.cluster(config={**SLEEPING, "queues": "{policies: [{match: '*', prefetch: 1}]}"})
@timing.has_bounds
def test_busy_workers(node, kv):
    """A put does not visit the workers that have no credit."""
    calls = []
    for name, workers in (("few", 100), ("many", 8000)):
        kv.put_batch([(f"/q/{name}/p/{i}", "") for i in range(100)], times=workers // 100)
        creates = [pb.WatchRequest(create_request=pb.WatchCreateRequest(key=f"/q/{name}/c/{uuid.uuid4()}".encode()))
                   for _ in range(workers)]
        calls.append(stubs.WatchStub(kv.channel).Watch(iter(creates), timeout=10 * WAIT_S))
        while workers > 0:
            workers -= len(next(calls[-1]).events)

    def cost_of_puts(name):
        return cost_ns(node, lambda: [kv.put(f"/q/{name}/p/k") for _ in range(20)])

    # The cost of waking a shard changes severalfold with the machine's load, so only adjacent measurements are comparable.
    excesses_ns = [cost_of_puts("many") - 3 * cost_of_puts("few") for _ in range(25)]
    if timing.is_checked():
        assert statistics.median(excesses_ns) < 0, excesses_ns


@timing.has_bounds
def test_deep_backlog(start):
    """The connections of a filtered consumer share one pass, and no scan ends before the last message."""
    stem, depth = "deep." + "a." * 120, 16000
    (node,) = start(nats_wire.with_listeners(Cluster(nodes=1, config=SLEEPING))).nodes
    client = nats_wire.connect(node.nats)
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
    if timing.is_checked():
        assert costs[1] < 5 * costs[0], costs
    info = client.must(nats_wire.API + "CONSUMER.INFO.deep.w")
    assert (info["num_pending"], info["num_ack_pending"]) == (0, 1), info
    assert client.must(nats_wire.API + "STREAM.PURGE.deep", {"filter": stem + "z"})["purged"] == depth - 1
    wait_until("only the unacked message is left", lambda: client.depth("deep") == 1)

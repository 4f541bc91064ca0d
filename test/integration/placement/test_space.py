# SPDX-License-Identifier: Apache-2.0
"""Tests that a drain and `safe-to-stop` go by the space that each queue needs and that each node has."""
import json

from harness import bulk, durable
from harness.common import KIB, MIB, wait_until

SIZE = 16 * KIB


def fill(node, name, mib):
    durable.fill(node, name, mib * MIB // SIZE, SIZE)


def dispatched(node):
    return {row["name"] for row in node.ctl_json("queues")["queues"] if row["here"]}


def obstacle(node):
    return json.loads(node.run_ctl("safe-to-stop", "-j", status=None).stdout)["obstacle"]


def test_queues_that_fit_nowhere_stay_and_the_others_move(enter):
    c = bulk.make_cluster(3, 12 * MIB)
    source, roomy, tight = c.nodes
    source.extra = {**source.extra, "limits": {**bulk.UNLIMITED, "queue_memory_bytes": 128 * MIB}}
    roomy.extra = {**roomy.extra, "limits": {**bulk.UNLIMITED, "queue_memory_bytes": 16 * MIB}}
    enter(c).wait_ready()
    source.put("/ringpost/quotas/tenant", json.dumps({"memory_bytes": 3 * MIB}))
    # The emptier node has no space within the tenant's quota.
    fill(roomy, "tenant-a", 2)
    fill(tight, "resident", 3)
    fill(source, "tenant-b", 2)
    fill(source, "small", 1)
    wait_until("the stop is safe", lambda: not obstacle(source))

    fill(source, "large", 17)
    assert 'the memory queue "large" fits on no other node' in obstacle(source)
    assert source.run_ctl("drain", "--seconds", "0", status=None).returncode == 0
    wait_until("only the large queue is left", lambda: dispatched(source) == {"large"})
    assert "tenant-b" in dispatched(tight)
    wait_until("the drain names the queue and the remedy", lambda: "raise limits.queue_memory_bytes" in
               source.run_ctl("drain", "--seconds", "0", status=None).stderr)
    assert source.stat("queue_messages") == 17 * MIB // SIZE

    source.ctl("queue", "purge", "large")
    source.ctl("drain")

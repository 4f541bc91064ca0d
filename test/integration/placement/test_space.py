# SPDX-License-Identifier: Apache-2.0
"""Tests that a drain and `safe-to-stop` go by the space that each queue needs and that each node has."""
import json
import re
import subprocess
import time

import pytest

from harness import bulk, durable, faults
from harness.common import KIB, MIB, WAIT_S, wait_until

SIZE = 16 * KIB


def fill(node, name, mib):
    durable.fill(node, name, mib * MIB // SIZE, SIZE)


def dispatched(node):
    return {row["name"] for row in node.ctl_json("queues")["queues"] if row["here"]}


def obstacle(node):
    return json.loads(node.run_ctl("safe-to-stop", "-j", status=None).stdout)["obstacle"]


def test_queues_that_fit_nowhere_stay_and_the_others_move(start):
    c = bulk.make_cluster(3, 12 * MIB)
    source, roomy, tight = c.nodes
    source.extra = {**source.extra, "limits": {**bulk.UNLIMITED, "queue_memory_bytes": 128 * MIB}}
    roomy.extra = {**roomy.extra, "limits": {**bulk.UNLIMITED, "queue_memory_bytes": 16 * MIB}}
    start(c)
    source.define("*", durability="memory")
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
    wait_until("the tenant's queue is on the node with space in the quota", lambda: "tenant-b" in dispatched(tight))
    wait_until("the drain names the queue and the remedy", lambda: "raise limits.queue_memory_bytes" in
               source.run_ctl("drain", "--seconds", "0", status=None).stderr)
    source.wait_stat("queue_messages", 17 * MIB // SIZE)

    source.ctl("queue", "purge", "large")
    source.ctl("drain")


def make_unequal_cluster(roomy_count):
    """Returns three members, of which only the first `roomy_count` have the memory for 10 MiB."""
    c = bulk.make_cluster(3, 8 * MIB)
    for roomy in c.nodes[:roomy_count]:
        roomy.extra = {**roomy.extra, "limits": {**bulk.UNLIMITED, "queue_memory_bytes": 64 * MIB}}
    return c


def check_drain_fails_until_a_purge(node, remedy):
    wait_until("the node knows of the shortage", lambda: remedy in node.run_ctl("safe-to-stop", status=None).stdout)
    error = node.run_ctl("drain", status=1).stderr
    assert re.search(f'queue "large".* needs .* {remedy}', error)
    assert "the drain cannot finish" in error

    wait_until("the dispatcher purges the queue", lambda: node.run_ctl("queue", "purge", "large", status=None).returncode == 0)
    node.ctl("drain", "--seconds", str(WAIT_S))


@pytest.mark.repetition
def test_drain_fails_if_a_memory_queue_fits_nowhere(start):
    source = start(make_unequal_cluster(1)).nodes[0]
    source.define("large", durability="memory")
    fill(source, "large", 10)
    check_drain_fails_until_a_purge(source, "raise limits.queue_memory_bytes")


@pytest.mark.repetition
def test_a_purge_waits_for_an_attempt_to_move_the_queue(start, freeze):
    source, *others = start(make_unequal_cluster(1)).nodes
    source.define("large", durability="memory")
    fill(source, "large", 10)
    source.run_ctl("drain", status=1)

    # The drain offers the queue four times per second, and a frozen node leaves the offer open.
    with freeze(*others):
        time.sleep(0.5)
        purge = subprocess.Popen(source.ctl_command("--local", "queue", "purge", "large"))
        time.sleep(0.2)

    assert purge.wait(WAIT_S) == 0
    source.wait_stat("queue_messages", 0)


@pytest.mark.repetition
def test_drain_fails_if_a_further_copy_fits_nowhere(start):
    c = start(make_unequal_cluster(2))
    source, _, tight = c.nodes
    source.define("large", durability="replicated", copies=3, min_copies=2)
    with c.crashed(tight):
        wait_until("the queue takes messages without the third node", lambda: not source.refusal("/q/large/p/first"))
        fill(source, "large", 10)
    check_drain_fails_until_a_purge(source, "raise limits.queue_memory_bytes")


def test_drain_fails_if_the_only_copy_fits_nowhere(start):
    c = bulk.make_cluster(3, 64 * MIB, queues={"disk_reserve_bytes": faults.RESERVE_BYTES, "rebalance_s": 0})
    source, *others = c.nodes
    for node in others:
        faults.limit_disk(node, 24 * MIB)
    start(c)
    source.define("large", durability="disk", copies=1)
    fill(source, "large", 20)
    check_drain_fails_until_a_purge(source, "free space on that disk")

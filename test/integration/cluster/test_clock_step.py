# SPDX-License-Identifier: Apache-2.0
"""Tests that a node whose wall clock was two hours wrong recovers when the clock is corrected."""
import pytest

from harness.cluster import Cluster, consumer_key
from harness.common import wait_until
from harness.faults import FalseClock
from integration.cluster.keys import delete, put, wait_record, wait_value


def conditions(node):
    return {c["name"] for c in node.ctl_json("status")["conditions"]}


def round_trip(producer, host, watch, queue, value):
    wait_record([producer], f"/q/{queue}", host)
    put(producer, f"/q/{queue}/p/{value}", value)
    assert delete(host, watch.wait(value)) == 1


@pytest.mark.repetition(keep=["ahead"])
@pytest.mark.parametrize("offset_s", [7200, -7200], ids=["ahead", "behind"])
def test_corrected_clock(start, offset_s):
    # The periodic sync is too rare to help, so the recovery has to start its own.
    c = Cluster(config={"health": "{grace_ms: 0}", "repl": "{sync_s: 3600}"}, in_memory=True)
    a, b = c.nodes
    clock = FalseClock(a)
    start(c)
    put(b, "deleted", "old")
    wait_value(a, "deleted", "old")

    clock.set(offset_s)
    for n in c.nodes:
        wait_until(f"node {n.index} reports the skew", lambda: "clock_skew" in conditions(n))
    put(a, "from-a", "during")
    put(b, "from-b", "during")
    delete(a, "deleted")
    during = a.watch(consumer_key("during"))
    wait_record([a], "/q/during", a)

    clock.set(0)
    wait_value(b, "from-a", "during")
    wait_value(a, "from-b", "during")
    wait_value(b, "deleted", "")
    put(b, "from-a", "after")
    wait_value(a, "from-a", "after")
    round_trip(b, a, during, "during", "one")
    round_trip(b, a, a.watch(consumer_key("after-a")), "after-a", "two")
    round_trip(a, b, b.watch(consumer_key("after-b")), "after-b", "three")
    for n in c.nodes:
        wait_until(f"node {n.index} is healthy", lambda: not conditions(n))

# SPDX-License-Identifier: Apache-2.0
"""Drains, and a rolling upgrade of three nodes under load."""
import time

import pytest

from harness.cluster import consumer_key
from harness.common import wait_until

QUEUES = 30


def drain_state(node):
    """Starts a drain, and returns its state without waiting."""
    return node.ctl_json("drain", "--seconds", "0")


def state_seen(node, peer):
    """Returns the state of `peer` and whether it is draining, as `node` sees them."""
    row = next(row for row in node.ctl_json("nodes")["nodes"] if row["name"] == f"n{peer.index}")
    return row["state"], row["draining"]


def wait_traffic(load, nodes):
    load.wait_growth("the nodes accept puts and deliver", received=20 * len(nodes), **{f"put{n.index}": 20 for n in nodes})


def upgrade(c, load, node):
    others = [n for n in c.nodes if n is not node]
    assert node.ctl_json("status")["dispatched"] > 0
    roamed = load.last["roamed"]
    drain = node.ctl_json("drain", "--exit", "--seconds", "60")
    assert drain["state"] == "drained"
    assert drain["dispatched"] == drain["messages"] == drain["consumers"] == 0
    assert drain["targets"] == 2
    wait_until("a peer sees the drain", lambda: state_seen(others[0], node) in (("online", True), ("down", True)))
    # With --exit, the process exits without a signal.
    assert node.process.wait(timeout=60) == 0
    node.stop()
    wait_traffic(load, others)
    assert load.last["roamed"] > roamed

    node.start()
    c.join()
    wait_until("the node is no longer draining", lambda: state_seen(others[0], node) == ("online", False))
    wait_traffic(load, c.nodes)


# A node that gets no CPU for dead_after_ms counts as dead, and its unacked messages are delivered twice.
@pytest.mark.cluster(nodes=3, config={"dpdk": "{hugepages: off, memory_mib: 320}", "links": {"dead_after_ms": 8000}}, in_memory=True)
def test_a_rolling_upgrade_loses_and_duplicates_nothing(cluster, start_load):
    load = start_load(cluster.nodes, roam=True, rate=300, queues=QUEUES, in_flight=100, hold_ms=300, drain_ms=30000)
    wait_traffic(load, cluster.nodes)
    for node in cluster.nodes:
        upgrade(cluster, load, node)
    load.wait("1,000 messages are put", lambda p: p["put0"] + p["put1"] + p["put2"] > 1000)
    result = load.end()
    assert result["faults"] == result["missing"] == result["again"] == 0
    assert result["put"] > 1000
    # A put whose connection closed before the response is not retried, so it may arrive once or not at all.
    assert result["unknown"] <= 3 * QUEUES
    wait_until("all queues are empty", lambda: all(n.stat("queue_messages") == 0 for n in cluster.nodes))


def test_a_drained_node_accepts_no_new_work_until_undrain(cluster):
    node, other = cluster.nodes
    node.ctl("drain", "--seconds", "60")
    r = node.etcdctl("put", "/q/new-work/producer/x", "y", check=False)
    assert r.returncode != 0
    assert "stopping or draining" in r.stderr
    watch = node.watch(consumer_key("new-work"))
    time.sleep(1)
    assert watch.process.poll() is None, "the client gave up instead of trying again"
    assert drain_state(node)["consumers"] == 0
    watch.stop()
    assert node.ctl_json("status")["state"] == "drained"

    # The drained node still forwards puts to other dispatchers.
    other.etcdctl("put", "/q/elsewhere/producer/x", "y")
    node.wait_dispatcher("elsewhere")
    node.etcdctl("put", "/q/elsewhere/producer/z", "y")

    node.ctl("undrain")
    assert node.ctl_json("status")["state"] == "ready"
    node.etcdctl("put", "/q/new-work/producer/x", "y")


def test_a_node_without_peers_keeps_serving_during_a_drain(node):
    watch = node.watch(consumer_key("mine"))
    node.etcdctl("put", "/q/mine/producer/a", "one")
    watch.wait("one")
    drain = drain_state(node)
    assert (drain["state"], drain["dispatched"], drain["targets"]) == ("draining", 1, 0)
    node.etcdctl("put", "/q/mine/producer/b", "two")
    watch.wait("two")
    time.sleep(1.5)
    drain = drain_state(node)
    assert (drain["state"], drain["consumers"]) == ("draining", 1)
    node.ctl("undrain")

#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Tests a rolling upgrade: three nodes under load are drained, stopped and restarted in turn.

usage: rolling.py BINARIES LOAD_CLIENT [--rounds N] [--rate N] [--queues N]

No message may be lost or duplicated.
"""
import argparse
import json
import os
import sys
import time

sys.path.insert(0, os.path.join(os.path.dirname(os.path.realpath(__file__)), "..", "harness"))
from load import Load
from cluster import Cluster, need, wait_until


def left(node):
    return json.loads(node.ctl("drain", "--seconds", "0", "-j"))


def state_seen(node, of):
    """Returns (state, draining) of the node `of`, as seen by `node`."""
    rows = json.loads(node.ctl("nodes", "-j"))["nodes"]
    return {n["name"]: (n["state"], n["draining"]) for n in rows}[f"n{of.index}"]


def traffic(load, nodes, count):
    """Waits until each node has accepted `count` more puts, and as many messages have been delivered."""
    at = load.fresh()
    load.wait("all nodes accept puts", 60, lambda p: all(
        p[f"put{n.index}"] > at[f"put{n.index}"] + count for n in nodes)
        and p["received"] > at["received"] + count * len(nodes))


def upgrade(load, node, others):
    begin = time.monotonic()
    dispatched = json.loads(node.ctl("status", "-j"))["dispatched"]
    assert dispatched > 0, "the node dispatches no queue to transfer"
    roamed = load.last["roamed"]
    said = json.loads(node.ctl("drain", "--exit", "--seconds", "60", "-j"))
    assert said["state"] == "drained" and said["dispatched"] == 0, said
    assert said["messages"] == said["consumers"] == 0 and said["targets"] == 2, said
    drained = time.monotonic() - begin
    wait_until("a peer sees the drain", 10, lambda: state_seen(others[0], node) in (
        ("online", True), ("down", True)))
    # With --exit, the process exits without a signal.
    assert node.process.wait(timeout=60) == 0, "the node exited with an error"
    node.process = None
    node.log.close()
    traffic(load, others, 20)
    assert load.last["roamed"] > roamed, "no consumer went to another node"
    node.start()
    wait_until(f"node {node.index} is ready again", 60, node.ready)
    for n in [node, *others]:
        wait_until("all nodes see each other online", 60, lambda n=n: n.stats(
            "ringpost_repl_peers_online")["repl_peers_online"] == 2 and n.stats(
            "ringpost_link_bundles_up")["link_bundles_up"] == 2)
    wait_until("the node is no longer draining", 10, lambda: state_seen(others[0], node) == ("online", False))
    traffic(load, [node, *others], 20)
    print(f"  node {node.index}: {dispatched} queues transferred after {drained:.2f} s, rejoined after "
          f"{time.monotonic() - begin:.1f} s {load.last}", flush=True)


def undrain(node, others):
    """A drained node accepts no new queues or consumers, and accepts them again after `undrain`."""
    node.ctl("drain", "--seconds", "30")
    r = node.etcdctl("put", "/q/new-work/producer/x", "y", check=False)
    assert r.returncode != 0 and "stopping or draining" in r.stderr, r
    w = node.watch("/q/new-work/consumer/00000000-0000-0000-0000-00000000000a")
    time.sleep(1)
    assert w.process.poll() is None, "the client gave up instead of trying again"
    assert left(node)["consumers"] == 0
    w.stop()
    assert json.loads(node.ctl("status", "-j"))["state"] == "drained"
    # The drained node still forwards puts to other dispatchers.
    others[0].etcdctl("put", "/q/elsewhere/producer/x", "y")
    wait_until("the drained node knows the dispatcher", 10, lambda: node.etcdctl(
        "get", "--print-value-only", "/q/elsewhere").stdout.strip())
    node.etcdctl("put", "/q/elsewhere/producer/z", "y")
    node.ctl("undrain")
    assert json.loads(node.ctl("status", "-j"))["state"] == "ready"
    node.etcdctl("put", "/q/new-work/producer/x", "y")


def alone():
    """A node without peers cannot finish a drain. It reports that and keeps serving."""
    with Cluster(o.binaries, nodes=1) as c:
        n = c.nodes[0]
        wait_until("the node is ready", 30, n.ready)
        w = n.watch("/q/mine/consumer/00000000-0000-0000-0000-00000000000b")
        n.etcdctl("put", "/q/mine/producer/a", "one")
        w.wait("one")
        said = left(n)
        assert said["state"] == "draining" and said["dispatched"] == 1 and said["targets"] == 0, said
        n.etcdctl("put", "/q/mine/producer/b", "two")
        w.wait("two")
        time.sleep(1.5)
        assert left(n)["state"] == "draining" and left(n)["consumers"] == 1
        n.ctl("undrain")
        w.stop()


def main():
    need("etcdctl")
    alone()
    config = {"dpdk": "{hugepages: off, memory_mib: 320}", "links": {"dead_after_ms": o.dead_after}}
    with Cluster(o.binaries, nodes=3, config=config) as c:
        c.join(90)
        print(f"{o.queues} queues, {o.rate} messages a second, seed {o.seed}", flush=True)
        load = Load(o.load_client, c.nodes, roam=True, seed=o.seed, rate=o.rate, queues=o.queues,
                    in_flight=o.in_flight, hold_ms=300, drain_ms=30000)
        try:
            traffic(load, c.nodes, 20)
            for _ in range(o.rounds):
                for node in c.nodes:
                    upgrade(load, node, [n for n in c.nodes if n is not node])
            result = load.end(60)
        finally:
            load.kill()
        assert result["faults"] == result["missing"] == result["again"] == 0, result
        # A put whose connection closed before the response is not retried, so it may arrive once or not at all.
        assert result["put"] > 1000 and result["unknown"] <= 3 * o.rounds * o.queues, result
        wait_until("all queues are empty", 30, lambda: sum(
            n.stats("ringpost_queue")["queue_messages"] for n in c.nodes) == 0)
        undrain(c.nodes[0], c.nodes[1:])
    print("passed")


p = argparse.ArgumentParser()
p.add_argument("binaries")
p.add_argument("load_client")
p.add_argument("--rounds", type=int, default=1)
p.add_argument("--rate", type=int, default=300)
p.add_argument("--queues", type=int, default=30)
p.add_argument("--in-flight", type=int, default=100)
# A node that gets no CPU for this long counts as dead, and its unacked messages are delivered twice.
p.add_argument("--dead-after", type=int, default=8000)
p.add_argument("--seed", type=int, default=int(os.environ.get("RP_SEED", 1)))
o = p.parse_args()
main()

#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Tests that a node can be stopped or killed and restarted repeatedly under full load.

usage: peer_loss.py BINARIES LOAD_CLIENT PORT [--times N] [--signals TERM,KILL] [--victims 0,1] [--hugepages on]

Each time, the survivor keeps serving, and the restarted node rejoins and receives deliveries. All messages that the
survivor dispatches must arrive intact and in order. Messages in a killed node's memory may be lost. No runtime
folder, socket or hugepage may be left at the end.
"""
import argparse
import os
import random
import signal
import sys
import time

sys.path.insert(0, os.path.join(os.path.dirname(os.path.realpath(__file__)), "..", "harness"))
from load import Load
from cluster import Cluster, need, wait_until


def runtime_dir(node):
    base = "/var/run" if os.geteuid() == 0 else os.environ.get("XDG_RUNTIME_DIR", "/tmp")
    return os.path.join(base, "dpdk", f"ringpost-{node.uuid}")


def hugepages_free():
    with open("/proc/meminfo", encoding="ascii") as f:
        return next(int(line.split()[1]) for line in f if line.startswith("HugePages_Free"))


def port_socket(c):
    return os.path.join(c.dir, "port.sock")


def check_gone(c, node, sig):
    """Checks that a cleanly stopped node left no files. A killed node's files are reused by its next start."""
    if sig == signal.SIGKILL:
        return
    left = [p for p in (runtime_dir(node), node.admin) if os.path.exists(p)]
    if c.socket_owner == node.index and os.path.exists(port_socket(c)):
        left.append(port_socket(c))
    assert not left, f"left behind by node {node.index}: {left}"


def once(c, load, victim, sig, pause):
    v, s = c.nodes[victim], c.nodes[1 - victim]
    start = load.fresh()
    load.wait("both nodes are under load", 60, lambda p: p[f"put{victim}"] > start[f"put{victim}"] + 200
              and p[f"crossed{victim}"] > start[f"crossed{victim}"] + 50
              and p[f"crossed{1 - victim}"] > start[f"crossed{1 - victim}"])
    status = v.stop(sig)
    expected = 0 if sig == signal.SIGTERM else -sig
    assert status == expected, f"node {victim} ended with status {status}"
    check_gone(c, v, sig)
    went = load.fresh()
    load.wait("the survivor takes puts and delivers", 60,
              lambda p: p[f"put{1 - victim}"] > went[f"put{1 - victim}"] + 50
              and p[f"received{1 - victim}"] > went[f"received{1 - victim}"] + 50)
    time.sleep(pause)
    assert s.process.poll() is None, f"the survivor ended with status {s.process.poll()}"
    v.start()
    back = load.fresh()
    load.wait("the restarted node accepts puts and receives deliveries", 60,
              lambda p: p[f"put{victim}"] > back[f"put{victim}"] + 20
              and p[f"crossed{victim}"] > back[f"crossed{victim}"] + 20)
    assert s.process.poll() is None, f"the survivor ended with status {s.process.poll()}"


def print_held(nodes):
    """Prints each node's counters, and the non-zero metrics of its queues."""
    for n in nodes:
        if not n.process or n.process.poll() is not None:
            continue
        print(f"--- counters of node {n.index}: ", {
            k: v for k, v in n.stats().items()
            if v and k.startswith(("queue", "stream", "control", "link", "shard"))})
        for line in n.ctl("stats", "ringpost_queue").splitlines():
            if "queue=" in line and not line.endswith(" 0"):
                print(f"  {line}")


def series(o, victim, sig, rand):
    print(f"port {o.port}, node {victim} is stopped with {signal.Signals(sig).name} {o.times} times",
          flush=True)
    config = {"dpdk": f"{{hugepages: {o.hugepages}, memory_mib: {o.memory}}}",
              "links": {"dead_after_ms": o.dead_after}, "stop": "{grace_ms: 1000}"}
    with Cluster(o.binaries, nodes=2, port=o.port, config=config) as c:
        # Node 0 creates the port's socket, with memif and with vhost.
        c.socket_owner = 0
        c.join(90)
        load = Load(o.load_client, c.nodes, victim=victim, seed=o.seed, rate=o.rate, queues=o.queues,
                    in_flight=o.in_flight, hold_ms=500, drain_ms=30000)
        try:
            for i in range(o.times):
                begin = time.monotonic()
                once(c, load, victim, sig, rand.choice([0, 0.3, 2]))
                print(f"  {i + 1}: {time.monotonic() - begin:.1f} s {load.last}", flush=True)
            load.end(60)
        except AssertionError:
            print_held(c.nodes)
            raise
        finally:
            load.kill()
        nodes = c.nodes
        for n in nodes:
            status = n.stop()
            assert status == 0, f"node {n.index} ended with status {status}"
        left = [p for n in nodes for p in (runtime_dir(n), n.admin) if os.path.exists(p)]
        left += [port_socket(c)] if os.path.exists(port_socket(c)) else []
        assert not left, f"left behind: {left}"


def main():
    p = argparse.ArgumentParser()
    p.add_argument("binaries")
    p.add_argument("load_client")
    p.add_argument("port", choices=["memif", "vhost"])
    p.add_argument("--times", type=int, default=2)
    p.add_argument("--signals", default="TERM,KILL")
    p.add_argument("--victims", default="0,1")
    p.add_argument("--queues", type=int, default=40)
    p.add_argument("--in-flight", type=int, default=200)
    p.add_argument("--rate", type=int, default=0)
    # A node that gets no CPU for this long counts as dead, and its unacked messages are delivered twice.
    p.add_argument("--dead-after", type=int, default=4000)
    p.add_argument("--memory", type=int, default=320)
    p.add_argument("--hugepages", choices=["on", "off"], default="off")
    p.add_argument("--seed", type=int, default=int(os.environ.get("RP_SEED", 1)))
    o = p.parse_args()
    need("etcdctl")
    print(f"seed {o.seed}")
    rand, pages = random.Random(o.seed), hugepages_free()
    for victim in map(int, o.victims.split(",")):
        for name in o.signals.split(","):
            series(o, victim, signal.Signals[f"SIG{name}"], rand)
    if o.hugepages == "on":
        wait_until(f"{pages} hugepages are free again", 10, lambda: hugepages_free() == pages)
    print("passed")


main()

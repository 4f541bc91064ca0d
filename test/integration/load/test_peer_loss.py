# SPDX-License-Identifier: Apache-2.0
"""A node is stopped or killed and restarted under full load.

The load client checks that all messages that the survivor dispatches arrive intact and in order. Messages in a killed
node's memory may be lost.
"""
import os
import pathlib
import random
import re
import signal
import time

import pytest

from harness.cluster import Cluster
from harness.common import wait_until
from harness.load import SEED, Load

each_victim = pytest.mark.parametrize("victim", [0, 1])


def make_cluster(port, hugepages):
    # A node that gets no CPU for dead_after_ms counts as dead, and its unacked messages are delivered twice.
    return Cluster(nodes=2, port=port, config={"dpdk": f"{{hugepages: {hugepages}, memory_mib: 320}}",
                                               "links": {"dead_after_ms": 4000}, "stop": "{grace_ms: 1000}"}, in_memory=True)


def files_of(node):
    """Returns the node's runtime folder and sockets, as far as they exist. Node 0 creates the port's socket."""
    base = "/var/run" if os.geteuid() == 0 else os.environ.get("XDG_RUNTIME_DIR", "/tmp")
    paths = [f"{base}/dpdk/ringpost-{node.uuid}", node.admin]
    if node.index == 0:
        paths.append(f"{node.cluster.dir}/port.sock")
    return [path for path in paths if os.path.exists(path)]


def restart_under_load(c, v, stop_signal, times):
    """Restarts node `v`, while node `s` survives."""
    s = 1 - v
    victim, survivor = c.nodes[v], c.nodes[s]
    pauses = random.Random(SEED)
    with Load(c.nodes, victim=v, rate=0, queues=40, in_flight=200, hold_ms=500, drain_ms=30000) as load:
        for _ in range(times):
            load.wait_growth("both nodes are under load", **{f"put{v}": 200, f"crossed{v}": 50, f"crossed{s}": 0})
            status = victim.stop(stop_signal)
            if stop_signal == signal.SIGKILL:
                assert status == -signal.SIGKILL
            else:
                assert status == 0
                assert files_of(victim) == []
            load.wait_growth("the survivor accepts puts and delivers", **{f"put{s}": 50, f"received{s}": 50})
            time.sleep(pauses.choice([0, 0.3, 2]))
            victim.start()
            load.wait_growth("the restarted node accepts puts and receives deliveries", **{f"put{v}": 20, f"crossed{v}": 20})
            assert survivor.process.poll() is None
        load.end()
    for n in c.nodes:
        assert n.stop() == 0
    assert [files_of(n) for n in c.nodes] == [[], []]


@pytest.mark.repetition(keep=["0"])
@each_victim
def test_a_killed_node_rejoins(start, victim):
    restart_under_load(start(make_cluster("vhost", hugepages="off")), victim, signal.SIGKILL, times=1)


def free_hugepages():
    return int(re.search(r"HugePages_Free: +(\d+)", pathlib.Path("/proc/meminfo").read_text())[1])


@pytest.mark.long
@pytest.mark.xdist_group("hugepages")
@each_victim
@pytest.mark.parametrize("port", ["vhost", "memif"])
@pytest.mark.parametrize("stop_signal", [signal.SIGTERM, signal.SIGKILL], ids=["TERM", "KILL"])
def test_repeated_restarts_leave_no_hugepage(start, port, victim, stop_signal):
    before = free_hugepages()
    restart_under_load(start(make_cluster(port, hugepages="on")), victim, stop_signal, times=3)
    wait_until("the hugepages are free again", lambda: free_hugepages() == before)

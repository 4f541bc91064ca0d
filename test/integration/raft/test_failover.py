# SPDX-License-Identifier: Apache-2.0
"""Checks linearizability, mutexes, elections, STM and watches with etcd's Go client while members fail.

Each member has its own network namespace, and the clients can always reach all members. Each round has a crash, a
graceful restart, a frozen leader, a transfer of the leadership, five kinds of partitions, and a crash of all members.
"""
import signal
import subprocess

import pytest

from harness import toolchains
from harness.common import need, wait_until
from harness.faults import dropping, frozen
from harness.members import ONE_SHARD_MEMORY
from harness.namespaces import PEER_PORT, PartitionedCluster

# The longest pause of a worker between two requests.
PAUSE_MS = 100


def progress(node):
    """Waits until the clients have made further writes."""
    goal = int(node.status()["header"]["revision"]) + 40
    wait_until(f"the clients make progress on {node.name}", lambda: int(node.status()["header"]["revision"]) > goal, 120)


def partitions(c):
    for outbound, inbound in (True, True), (True, False), (False, True):
        leader, others = c.leader(), c.followers()
        with dropping([(leader, n) for n in others if outbound] + [(n, leader) for n in others if inbound]):
            wait_until(f"{leader.name} has no leader", lambda: "leader" not in leader.status())
            progress(others[0])
            # A second wait keeps the partition up while the clients try the old leader.
            progress(others[1])
        progress(leader)
    # The leader and one follower reach each other only through the third member.
    leader, (isolated, bridge) = c.leader(), c.followers()
    with dropping([(leader, isolated), (isolated, leader)]):
        wait_until("one end has no leader", lambda: any("leader" not in n.status() for n in (leader, isolated)))
        progress(bridge)
    progress(isolated)
    # A firewall blocks the connections that the leader opens, but not those of the followers.
    leader, others = c.leader(), c.followers()
    with dropping([(leader, n) for n in others], f"tcp dport {PEER_PORT}"):
        leader.wait_stat("repl_peers_online", 0)
        progress(others[0])
    progress(leader)


def faults(c):
    for stop in signal.SIGKILL, signal.SIGTERM:
        leader = c.leader()
        leader.stop(stop)
        progress(c.leader())
        leader.start()
    leader, others = c.leader(), c.followers()
    with frozen(leader.process):
        progress(others[0])
    progress(leader)
    c.leader().etcdctl("move-leader", c.followers()[0].id(), check=False)
    progress(leader)
    partitions(c)
    c.restart()
    progress(c.leader())


@pytest.mark.downloads
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("rounds", [1, pytest.param(3, marks=pytest.mark.long)])
def test_failover(enter, rounds):
    need("nft")
    program = toolchains.go_build("test/integration/raft/client")
    c = enter(PartitionedCluster(3, {"snapshot_count": 100, **ONE_SHARD_MEMORY}))
    c.enter_hub()
    c.wait_ready()
    client = subprocess.Popen([program, "check", c.endpoints(), str(PAUSE_MS)], stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    assert client.stdout.readline() == b"running\n"
    for _ in range(rounds):
        faults(c)
        assert client.poll() is None
    output = client.communicate(timeout=300)[0]
    assert client.returncode == 0, output
    c.check_equal()

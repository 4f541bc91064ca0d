#!/usr/bin/python3
# SPDX-License-Identifier: Apache-2.0
"""Checks linearizability, mutexes, elections, STM and watches with etcd's Go client while members fail.

Usage: failover.py APP_DIR WORK_DIR ROUNDS. Each member has its own network namespace, and the clients can always reach
all members. Each round has a crash, a graceful restart, a frozen leader, a transfer of the leadership, five kinds of
partitions, and a crash of all members.
"""
import os
import signal
import subprocess
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.realpath(__file__)), "..", "harness"))
import go_client
from members import wait_until
from cluster import need, skip
from partitions import PEER_PORT, PartitionedCluster, dropping

# The longest pause of a worker between two requests.
PAUSE_MS = 40


def progress(node):
    """Waits until the clients have made further writes."""
    goal = int(node.status()["header"]["revision"]) + 60
    wait_until(f"the clients make progress on {node.name}", 120, lambda: int(node.status()["header"]["revision"]) > goal)


def loses_leader(node):
    wait_until(f"{node.name} has no leader", 60, lambda: "leader" not in node.status())


def partitions(c):
    for outbound, inbound in (True, True), (True, False), (False, True):
        leader, others = c.leader(), c.followers()
        with dropping([(leader, n) for n in others if outbound] + [(n, leader) for n in others if inbound]):
            loses_leader(leader)
            progress(others[0])
            # A second wait keeps the partition up while the clients try the old leader.
            progress(others[1])
        progress(leader)
    # The leader and one follower reach each other only through the third member.
    leader, (apart, bridge) = c.leader(), c.followers()
    with dropping([(leader, apart), (apart, leader)]):
        wait_until("one end has no leader", 60, lambda: any("leader" not in n.status() for n in (leader, apart)))
        progress(bridge)
    progress(apart)
    # A firewall blocks the connections that the leader opens, but not those of the followers.
    leader, others = c.leader(), c.followers()
    with dropping([(leader, n) for n in others], f"tcp dport {PEER_PORT}"):
        wait_until("the leader has lost its connections", 60, lambda: leader.stats()["repl_peers_online"] == 0)
        progress(others[0])
    progress(leader)


def faults(c):
    for stop in signal.SIGKILL, signal.SIGTERM:
        leader = c.leader()
        leader.stop(stop)
        progress(c.leader())
        leader.start()
    leader, others = c.leader(), c.followers()
    leader.process.send_signal(signal.SIGSTOP)
    try:
        progress(others[0])
    finally:
        leader.process.send_signal(signal.SIGCONT)
    progress(leader)
    c.leader().etcdctl("move-leader", c.followers()[0].id(), check=False)
    progress(leader)
    partitions(c)
    for n in c.nodes:
        n.kill()
    for n in c.nodes:
        n.start()
    progress(c.leader())


need("ip", "nft", "etcdctl")
program = go_client.build(sys.argv[2]) or skip("Go or the modules of the client are not available")
with PartitionedCluster(sys.argv[1], 3, {"snapshot_count": 100}) as cluster:
    cluster.enter_hub()
    cluster.wait_ready()
    client = subprocess.Popen([program, "check", cluster.endpoints(), str(PAUSE_MS)], stdin=subprocess.PIPE,
                              stdout=subprocess.PIPE, text=True)
    try:
        assert client.stdout.readline() == "running\n"
        for _ in range(int(sys.argv[3])):
            faults(cluster)
            assert client.poll() is None
        print(client.communicate(timeout=300)[0])
        assert client.returncode == 0
    finally:
        client.kill()
    cluster.check_equal()

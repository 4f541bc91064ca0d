#!/usr/bin/python3
# SPDX-License-Identifier: Apache-2.0
"""Checks linearizability, mutexes, elections, STM and watches with etcd's Go client while members fail.

Usage: failover.py APP_DIR WORK_DIR ROUNDS. Each round has a crash, a frozen leader, a transfer of the leadership, a
graceful restart and a crash of all members.
"""
import signal
import subprocess
import sys

import go_client
from members import RaftCluster, wait_until
from cluster import skip


def progress(node):
    """Waits until the clients have made further writes."""
    goal = int(node.status()["header"]["revision"]) + 150
    wait_until("the clients make progress", 120, lambda: int(node.status()["header"]["revision"]) > goal)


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
    for n in c.nodes:
        n.kill()
    for n in c.nodes:
        n.start()
    progress(c.leader())


program = go_client.build(sys.argv[2]) or skip("Go or the modules of the client are not available")
with RaftCluster(sys.argv[1], config={"snapshot_count": 100}) as cluster:
    cluster.wait_ready()
    client = subprocess.Popen([program, "check", cluster.endpoints()], stdin=subprocess.PIPE, stdout=subprocess.PIPE,
                              text=True)
    try:
        assert client.stdout.readline() == "running\n"
        for _ in range(int(sys.argv[3])):
            faults(cluster)
        print(client.communicate(timeout=300)[0])
        assert client.returncode == 0
    finally:
        client.kill()
    cluster.check_equal()

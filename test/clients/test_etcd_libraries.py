# SPDX-License-Identifier: Apache-2.0
"""Runs unmodified etcd client libraries against ringpostd and a real etcd. matrix.py describes the method."""
import concurrent.futures

import grpc
import pytest

from clients import matrix
from clients.programs import DOWNLOADS, Program
from harness.common import wait_until
from harness.members import SmallCluster
from harness.users import User, Watch

# The full tier has etcdctl, the current Go library and one other library. The other clients are in the long tier.
MARKS = {"etcdctl": [], "go-3.6": DOWNLOADS, "python-etcd3": [], "python-etcd3gw": [pytest.mark.long]}
LONG = [*DOWNLOADS, pytest.mark.long]


@pytest.mark.repetition(keep=["go-3.6", "python-etcd3"])
@pytest.mark.parametrize("client", [pytest.param(c, marks=MARKS.get(c, LONG)) for c in matrix.CLIENTS])
def test_results_agree_with_etcd_and_with_the_page(client):
    column = matrix.run_client(client)
    assert matrix.faults(column) == []
    assert matrix.compare_page(column, matrix.read_page(matrix.PAGE.read_text())[client]) == []


def compact_and_restart(node):
    """Returns the last revision before the restart, which is all that is left of the history."""
    for _ in range(3):
        node.put("other", "x")
    revision = node.status()["header"]["revision"]
    node.etcdctl("compact", revision)
    restart(node)
    return revision


def restart(node):
    assert node.stop() == 0
    node.cluster.start(node)


# What each library gives its caller. The libraries that do not resume a watch themselves can only pass the revision on.
AFTER_RESTART = {"go-3.5": "fresh", "go-3.6": "fresh", "node": "fresh", "rust": "0 events at {}",
                 "python-etcd3": "0 events at {}", "python-etcd3gw": "0 events"}


@pytest.mark.parametrize("client", [pytest.param(c, marks=MARKS.get(c, LONG)) for c in matrix.CLIENTS if c != "etcdctl"])
def test_an_idle_watch_gets_its_progress_before_a_restart(start, client):
    command = matrix.CLIENTS[client]()
    node, = start(SmallCluster(1)).nodes
    answers = concurrent.futures.ThreadPoolExecutor().submit(matrix.ask, command, node, client, ["watch_restart"])
    wait_until("the client watches", lambda: node.value("watching"))
    revision = compact_and_restart(node)
    node.put("watch_restart", "fresh")
    answer = answers.result()["watch_restart"]
    assert answer["ok"] and AFTER_RESTART[client].format(revision) in answer["detail"], answer


def test_an_idle_watch_gets_nothing_before_a_restart_without_a_compaction(start):
    node, = start(SmallCluster(1)).nodes
    watch = Watch(User(node), "config")
    for _ in range(3):
        node.put("other", "x")
    assert node.stop() == 0
    with pytest.raises(grpc.RpcError, match="server stopped"):
        next(watch.call)


def test_etcdctl_keeps_its_watch_and_its_place_for_a_lock(start, enter):
    node, = start(SmallCluster(1)).nodes
    etcdctl = ["etcdctl", "--endpoints", node.client, "--dial-timeout=60s"]
    lock = [*etcdctl, "lock", "--ttl=600", "leader"]
    holder = enter(Program(*lock))
    wait_until("the lock is taken", lambda: "leader/" in holder.output())
    standby, watch = enter(Program(*lock)), enter(Program(*etcdctl, "watch", "config"))
    wait_until("both clients watch", lambda: "watcher_total 2" in node.ctl("stats", "etcd_debugging_mvcc_watcher"))
    compact_and_restart(node)
    node.put("config", "first")
    wait_until("the watch has the value", lambda: "first" in watch.lines())

    # The watch's last event now has the present revision, and must not come again.
    restart(node)
    node.put("config", "second")
    wait_until("the watch has the value", lambda: "second" in watch.lines())
    assert watch.lines().count("first") == 1
    holder.stop()
    wait_until("the standby has the lock", lambda: "leader/" in standby.output())

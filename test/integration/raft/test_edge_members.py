# SPDX-License-Identifier: Apache-2.0
"""Tests how edge nodes join, leave and return."""
import shutil
import signal
import socket

import pytest

from harness.common import wait_until
from harness.members import EXIT_SERVE, EXIT_START, SmallCluster


@pytest.fixture
def c(enter):
    cluster = enter(SmallCluster(1))
    cluster.wait_ready()
    return cluster


def create_edge(c, **options):
    """Adds an edge node that lists only the first member, and has to find its own address."""
    first = c.nodes[0]
    edge = c.create(edge=True, initial_cluster=f"{first.name}={first.peer_url}", **options)
    edge.extra["listen_peer_urls"] = edge.peer_url.replace("127.0.0.1", "0.0.0.0")
    return edge


def members(c):
    return c.nodes[0].post("cluster/member/list", {})["members"]


def ids(c):
    return {f"{int(m['ID']):x}" for m in members(c)}


def test_life(c):
    """An edge node takes its host's name, returns from a crash as a new member, and leaves on SIGTERM."""
    first, edge = c.nodes[0], create_edge(c, name=None, snapshot_count=2)
    c.start()
    old, = [m for m in members(c) if m.get("isLearner")]
    assert (old["name"], old["peerURLs"]) == (socket.gethostname(), [edge.peer_url])
    assert "edge node cannot be promoted" in first.post("cluster/member/promote", {"ID": old["ID"]})["message"]
    wait_until("the role is shown", lambda: "online, edge" in first.ctl("nodes"))
    assert {m["role"] for m in first.ctl_json("status")["raft"]["members"]} == {"leader", "edge"}
    assert "needs no replacement" in first.run_ctl("member", "replace", edge.id(), status=1).stderr
    edge.put("k", "v")

    c.restart(edge)
    assert ids(c) == {first.id(), edge.id()} and int(edge.id(), 16) != int(old["ID"])
    assert edge.get("k") == "v"

    assert edge.stop() == 0
    wait_until("the node has left", lambda: ids(c) == {first.id()})
    wait_until("the node is forgotten", lambda: len(first.ctl_json("nodes")["nodes"]) == 1)


def test_log_stays_small(c):
    """The directory is usually in a small tmpfs, so an edge node takes snapshots long before a permanent member does."""
    first, edge = c.nodes[0], create_edge(c)
    c.start()
    for _ in range(24):
        first.put("k", "v" * 500_000)
    wait_until("the edge node has a snapshot", lambda: edge.stat("raft_snapshots_saved"))
    assert first.stat("raft_snapshots_saved") == 0


def test_names(c):
    """An edge node takes the name neither of a permanent member nor of a running edge node."""
    first, edge = c.nodes[0], create_edge(c)
    c.start()
    twin = create_edge(c, name=first.name)
    twin.extra["initial_cluster"] = f"seed={first.peer_url}"
    twin.start()
    twin.wait_log("the permanent member n0 has the name of this node")
    assert twin.stop() == 0

    twin.extra["name"] = edge.name
    twin.start()
    twin.wait_log("the edge node n1 has the name of this node")
    assert edge.stop() == 0
    c.wait_ready()


def test_removed_while_frozen(c):
    """A removed edge node fails, so that its supervisor starts the node again."""
    first, edge = c.nodes[0], create_edge(c)
    c.start()
    edge.process.send_signal(signal.SIGSTOP)
    first.ctl("member", "remove", edge.name)
    edge.process.send_signal(signal.SIGCONT)
    assert edge.exit_status() == EXIT_SERVE
    c.start()
    assert ids(c) == {first.id(), edge.id()}


def test_wrong_role(c):
    """An edge node stops without a leader. Neither role starts from the directory of the other role."""
    first, edge = c.nodes[0], create_edge(c)
    c.start()
    first.put("k", "v")
    first.kill()
    assert edge.stop() == 0

    edge.extra.update(edge=False, initial_cluster=c.initial_cluster())
    assert "belongs to an edge node" in edge.check_config()[1]
    edge.extra.update(edge=True, initial_cluster=f"{edge.name}={edge.peer_url}")
    assert "cannot found a cluster" in edge.check_config()[1]
    edge.extra["data_dir"] = ""
    assert "only a Raft cluster has edge nodes" in edge.check_config()[1]

    first.extra["edge"] = True
    first.start()
    assert first.exit_status() == EXIT_START and "belongs to a permanent member" in first.log_text()
    first.extra.update(edge=False, initial_cluster=f"{first.name}={first.peer_url}")
    c.start(first)
    assert first.get("k") == "v"


@pytest.mark.repetition(keep=["another"])
@pytest.mark.parametrize("token", ["etcd-cluster", "another"])
def test_cluster_founded_again(c, token):
    """An edge node notices that its cluster has been replaced, as after a restore, with the same ids or with others."""
    first, edge = c.nodes[0], create_edge(c)
    first.extra["initial_cluster"] = edge.extra["initial_cluster"]
    c.restart(first)
    c.start()
    first.kill()
    shutil.rmtree(first.data)
    first.extra["initial_cluster_token"] = edge.extra["initial_cluster_token"] = token
    first.start()
    assert edge.exit_status() == EXIT_SERVE
    c.start(edge)


def test_forced_cluster(enter):
    """A running edge node is no survivor of a lost majority, and joins the forced cluster anew."""
    c = enter(SmallCluster(2))
    first, lost = c.nodes
    edge = create_edge(c)
    c.start()
    lost.kill()
    wait_until("the leader is lost", lambda: not first.ready() and not edge.ready())
    assert "is an edge node" in first.run_ctl("force-new-cluster", "n0", "n2", "--accept-loss", status=1).stderr
    first.run_ctl("force-new-cluster", "n0", "--accept-loss")
    assert edge.exit_status() == EXIT_SERVE
    c.start(edge)

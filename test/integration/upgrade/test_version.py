# SPDX-License-Identifier: Apache-2.0
"""Tests `ringpostctl upgrade finish`, and the refusal of nodes and files that do not fit the cluster version."""
import json
import pathlib
import re
import signal

import pytest

from harness import build
from harness.cluster import Cluster
from harness.common import b64, wait_until
from harness.members import SmallCluster
from integration.upgrade import next_release

# The first test builds the next release.
pytestmark = pytest.mark.timeout(900)

OLD, NEW = f"0.{next_release.PRESENT}", f"0.{next_release.NEXT}"
TOO_OLD = f"too old for the cluster version {NEW}; install release {NEW}"
EXIT_VERSION = 17


def switch(node, is_next):
    node.kill()
    next_release.use(node, is_next)
    node.start()


def wait_version(node, version, unfinished=False):
    def is_shown():
        view = node.ctl_json("nodes")
        return (view["cluster_version"], view["upgrade_unfinished"]) == (version, unfinished)
    wait_until(f"node {node.index} shows the cluster version {version}", is_shown)


def store_version(c):
    """Ensures that one or two new members have their version on disk. The next release would refuse an older one."""
    for node in c.nodes:
        wait_version(node, OLD)
    # Each write of the log records the version. This write leaves the cluster empty.
    wait_until("a delete is stored", lambda: "header" in c.nodes[0].post("kv/deleterange", {"key": b64("absent")}))
    return c


def wait_finish(node, text, status):
    """Waits for an answer of the command, because a node learns of another node's start or stop with a delay."""
    def has_answer():
        r = node.run_ctl("upgrade", "finish", status=None)
        return r.returncode == status and text in r.stdout + r.stderr
    wait_until(f"the command says {text!r}", has_answer)


def checks(node):
    return {f["check"] for f in json.loads(node.run_ctl("doctor", "-j", status=None).stdout)["findings"]}


def files(node):
    return {path: path.read_bytes() for path in pathlib.Path(node.data).rglob("*") if path.is_file()}


@pytest.mark.long
def test_members(start):
    """Mixed founders start at the old version. An old or stopped member blocks the raise, and none goes back after it."""
    c = SmallCluster(snapshot_count=2)
    a, b, last = c.nodes
    next_release.use(a)
    next_release.use(b)
    start(c)
    wait_version(last, OLD, unfinished=True)
    with c.crashed(b):
        wait_until("the old member has stored its version with a write", lambda: c.leader().put("stored", "v"))
    assert "the upgrade is unfinished" in a.ctl("nodes")
    wait_until("doctor shows the upgrade", lambda: {"version_differs", "upgrade_unfinished"} <= checks(a))
    wait_until("the node is healthy", lambda: not a.conditions())
    wait_until("the node may stop", lambda: a.ctl("safe-to-stop"))
    for node in (a, last):
        wait_finish(node, f"node n2 runs release {build.VERSION}; upgrade", status=1)

    switch(last, is_next=True)
    c.wait_ready()
    # A member that installs a snapshot cannot tell the outcome of its own write, so the leader writes.
    c.leader().put("k", "v")
    with c.crashed(last):
        wait_until("the connection ends", lambda: not any(
            n["connected"] for n in a.ctl_json("nodes")["nodes"] if n["address"] == last.peer_url))
        wait_finish(a, "member n2 is down", status=1)
    wait_version(a, OLD, unfinished=True)
    wait_finish(a, NEW, status=0)
    assert a.ctl("upgrade", "finish") == f"the cluster version is already {NEW}\n"
    a.wait_log("asked to raise the cluster version")

    switch(last, is_next=False)
    assert last.exit_status() == EXIT_VERSION and TOO_OLD in last.log_text()
    switch(last, is_next=True)
    c.wait_ready()
    assert last.get("k") == "v"
    wait_version(last, NEW)


@pytest.mark.long
def test_edge_node(start):
    """An old edge node blocks the raise only while it runs, and can neither continue nor join afterwards."""
    c = store_version(start(SmallCluster(1)))
    member = c.nodes[0]
    switch(member, is_next=True)
    edge = c.create(edge=True, initial_cluster=f"{member.name}={member.peer_url}")
    edge.extra["initial_advertise_peer_urls"] = edge.peer_url
    c.start()
    wait_finish(member, "node n1 runs release", status=1)

    edge.process.send_signal(signal.SIGSTOP)
    wait_finish(member, NEW, status=0)
    edge.process.send_signal(signal.SIGCONT)
    assert edge.exit_status() == EXIT_VERSION and TOO_OLD in edge.log_text()
    edge.start()
    edge.wait_log(f"the new node is {TOO_OLD}")


@pytest.mark.long
def test_new_cluster(start, tmp_path):
    """A cluster of the next release has its version at once. The old release refuses that cluster and all its files."""
    c = SmallCluster(1)
    node = c.nodes[0]
    next_release.use(node)
    start(c)
    wait_version(node, NEW)
    node.put("k", "v")
    backup, snapshot = tmp_path / "backup", tmp_path / "snapshot"
    node.run_ctl("backup", backup)
    node.etcdctl("snapshot", "save", snapshot)

    joiner = c.create()
    joiner.start()
    joiner.wait_log(f"the new node is {TOO_OLD}")
    assert len(node.post("cluster/member/list", {})["members"]) == 1
    c.kill()
    c.nodes.remove(joiner)

    before = files(node)
    switch(node, is_next=False)
    assert node.exit_status() == EXIT_VERSION and TOO_OLD in node.log_text()
    assert node.check_config()[0] == EXIT_VERSION
    assert files(node) == before

    node.restore(snapshot)
    node.start()
    assert node.exit_status() == EXIT_VERSION
    switch(node, is_next=True)
    c.wait_ready()
    assert node.get("k") == "v"

    old = store_version(start(SmallCluster(1))).nodes[0]
    for file in (backup, snapshot):
        assert f"needs the cluster version {NEW}" in old.run_ctl("restore", file, status=1).stderr
    switch(old, is_next=True)
    wait_finish(old, f"the cluster version is now {NEW}", status=0)
    old.run_ctl("restore", backup)
    assert old.get("k") == "v"


def signed(data):
    """Appends the CRC-32C."""
    crc = 0xffffffff
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ 0x82f63b78 * (crc & 1)
    return data + (crc ^ 0xffffffff).to_bytes(4, "little")


def test_cluster_of_a_release_before_0_6(start):
    """A snapshot without a cluster version, or with a founder of 0.5, makes a node refuse the whole directory."""
    node, = start(SmallCluster(1, snapshot_count=2)).nodes
    path = pathlib.Path(node.data, "snapshot")
    wait_version(node, OLD)
    wait_until("a snapshot has the key", lambda: node.put("written", "v") and b"written" in path.read_bytes())
    node.kill()
    snapshot = path.read_bytes()[:-4]
    # The lowest version that any member has published follows the URLs of the last member.
    founding_at = re.search(re.escape(node.client.encode()) + b"\0?", snapshot).end()
    assert snapshot[founding_at] == next_release.PRESENT

    for at, value in ((0, 1), (founding_at, 5)):
        path.write_bytes(signed(snapshot[:at] + bytes([value]) + snapshot[at + 1:]))
        before = files(node)
        status, error = node.check_config()
        assert status == EXIT_VERSION and "a release before 0.6 has created this cluster" in error
        node.start()
        assert node.exit_status() == EXIT_VERSION
        assert files(node) == before


@pytest.mark.long
def test_broadcast_mode(start):
    c = Cluster(2, in_memory=True)
    new, old = c.nodes
    next_release.use(new)
    start(c)
    wait_version(new, OLD, unfinished=True)
    wait_finish(new, "some nodes run an older release", status=1)
    switch(old, is_next=True)
    c.join()
    wait_version(new, NEW)
    wait_finish(new, "needs no command", status=0)

# SPDX-License-Identifier: Apache-2.0
"""Tests data that is older than any peer of the release which opens it.

The next release stands for every later one. Its oldest peer is this build, so all recordings are too old to be its peers.
"""
import pathlib
import re
import shutil

import pytest

from harness import build
from harness.common import run
from harness.members import SmallCluster
from integration.security.test_init import Host, init
from integration.upgrade import content, next_release
from integration.upgrade.content import AS_ROOT
from integration.upgrade.test_recorded import VERSIONS, unpack
from integration.upgrade.test_version import EXIT_VERSION, NEW, OLD, files, switch, wait_version

# The first test builds the next release.
pytestmark = pytest.mark.timeout(900)

OLDEST_PEER = f"0.{next_release.PRESENT - 1}"


def cluster_version(node):
    return node.ctl_json("nodes")["cluster_version"]


@pytest.mark.long
@pytest.mark.parametrize("version", VERSIONS)
@pytest.mark.parametrize("is_restored", [False, True], ids=["directory", "backup"])
def test_later_releases_open_every_recording(start, tmp_path, version, is_restored):
    c = SmallCluster(1)
    node, = c.nodes
    next_release.use(node)
    unpack(version, node, tmp_path if is_restored else node.dir)
    start(c)
    if is_restored:
        node.run_ctl("restore", tmp_path / "backup")
    assert cluster_version(node) == (NEW if is_restored else OLD)
    content.check(c, version, is_restored)


@pytest.fixture
def old_cluster(start):
    """Three members of this build with the oldest recording, whose upgrade is unfinished."""
    c = SmallCluster(1)
    first, = c.nodes
    unpack(VERSIONS[0], first, first.dir)
    start(c)
    first.etcdctl(AS_ROOT, "auth", "disable")
    first.etcdctl("member", "update", first.id(), f"--peer-urls={first.peer_url}")
    for _ in range(2):
        node = c.create(initial_cluster_state="existing")
        node.launcher = first.launcher
        first.etcdctl("member", "add", node.name, f"--peer-urls={node.peer_url}")
        c.start(node)
    for node in c.nodes:
        wait_version(node, OLDEST_PEER, unfinished=True)
    first.put("k", "v")
    c.check_equal()
    return c


def test_rolling_upgrade_of_an_old_cluster_is_refused(old_cluster):
    node = old_cluster.nodes[-1]
    node.kill()
    before = files(node)
    switch(node, is_next=True)
    assert node.exit_status() == EXIT_VERSION
    assert re.search(f"at the cluster version {OLDEST_PEER}, .* `ringpostctl upgrade finish`", node.log_text())
    assert files(node) == before

    switch(node, is_next=False)
    old_cluster.wait_ready()
    assert node.get("k") == "v"


def test_old_cluster_is_upgraded_at_once(old_cluster):
    """A lone member changes nothing. A majority takes the version of its oldest peer, which can take the data back."""
    c = old_cluster
    first, second, third = c.nodes
    c.kill()
    before = files(first)
    switch(first, is_next=True)
    first.wait_log("waits for a majority of the members")
    assert files(first) == before

    switch(second, is_next=True)
    c.wait_ready()
    first.put("k", "upgraded")
    switch(third, is_next=True)
    c.wait_ready()
    for node in c.nodes:
        wait_version(node, OLD, unfinished=True)

    for node in c.nodes:
        switch(node, is_next=False)
        c.wait_ready()
    assert third.get("k") == "upgraded"
    assert third.ctl("upgrade", "finish") == f"the cluster version is already {OLD}\n"


@pytest.mark.parametrize("path", sorted(content.RECORDED.glob("init-*.yml")), ids=lambda path: path.stem)
def test_configuration_of_init(netns, tmp_path, path):
    init(tmp_path / "cluster", *content.INIT_HOSTS)
    folder = pathlib.Path(tmp_path, "cluster", "edge" if "edge" in path.stem else "hosts/a")
    shutil.copy(path, folder / "ringpost.yml")
    host = Host(tmp_path / "host")
    host.install(folder)
    assert "warning" not in run(build.program("ringpostd"), "--config", host.home / "ringpost.yml", "--dump-config").stderr

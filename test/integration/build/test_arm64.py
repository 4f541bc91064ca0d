# SPDX-License-Identifier: Apache-2.0
"""Runs the unit tests and real nodes as arm64 programs, under qemu-user."""
import json
import os

import pytest

from harness import namespaces
from harness.cluster import Cluster
from harness.common import need_root, run
from harness.members import RaftCluster
from harness.shell import Shell
from integration.build.arm64 import CrossBuild

pytestmark = [pytest.mark.downloads, pytest.mark.timeout(3600), pytest.mark.xdist_group("arm64")]

DAEMON, CTL = "app/ringpostd/ringpostd", "app/ringpostctl/ringpostctl"
# Emulation is slow, so the long tier takes the units with vector code, atomics, system calls or shared layouts.
MACHINE_UNITS = tuple(f"unit/{folder}/" for folder in (
    "base/util", "base/loop", "base/stats", "model", "client", "net/ip", "net/port", "dataplane/ring", "node"))
MACHINE_UNITS += ("modules/shm/", "modules/rmb/", "modules/sinks/")


@pytest.fixture
def arm64(sandbox):
    need_root()
    cross = CrossBuild()
    cross.make(DAEMON, CTL)
    namespaces.enter_new_network()
    return cross


def emulate(arm64, node):
    node.launcher, node.program = arm64.emulator, arm64.folder / DAEMON


@pytest.mark.parametrize("prefixes", [pytest.param(MACHINE_UNITS, id="machine", marks=pytest.mark.long),
                                      pytest.param("", id="all", marks=pytest.mark.release)])
def test_units(arm64, prefixes):
    tests = json.loads((arm64.folder / "meson-info/intro-tests.json").read_text())
    units = [test["name"] for test in tests if test["suite"] == ["ringpost:unit"]]
    run("meson", "test", "-C", arm64.folder, "--quiet", "--print-errorlogs", *(n for n in units if n.startswith(prefixes)),
        env=os.environ | {"MALLOC_PERTURB_": "0"}, timeout=None)


@pytest.mark.long
@pytest.mark.parametrize("emulated, port", [(2, "memif"), (1, "vhost")], ids=["arm64", "mixed"])
def test_job_across_a_dpdk_link(arm64, start, emulated, port):
    cluster = Cluster(port=port, resume_ms=None, in_memory=True)
    for node in cluster.nodes[:emulated]:
        emulate(arm64, node)
    a, b = start(cluster).nodes
    shell = Shell(cluster)
    shell.options = ["--endpoints", b.client]
    shell.work("echo", "--", "cat")
    a.wait_dispatcher("echo")

    data = os.urandom(300001)
    job = run(*arm64.emulator, arm64.folder / CTL, "--endpoints", a.client, "run", "echo", "-t", "5m", input=data, text=False)
    assert job.stdout == data
    assert min(a.stat("port_rx_bytes"), b.stat("port_rx_bytes")) > len(data)


@pytest.mark.long
def test_data_directory_moves_between_architectures(arm64, start):
    cluster = start(RaftCluster(1))
    node, = cluster.nodes
    node.put("key", "value")
    node.define("orders", durability="disk")
    node.run_ctl("publish", "orders", "from the host")
    node.stop()

    emulate(arm64, node)
    node.start()
    cluster.wait_ready()
    assert node.get("key") == "value"
    node.run_ctl("publish", "orders", "from arm64")
    assert "from the host" in node.run_ctl("consume", "orders", "-n", "1").stdout
    node.stop()

    node.launcher, node.program = [], None
    node.start()
    cluster.wait_ready()
    assert "from arm64" in node.run_ctl("consume", "orders", "-n", "1").stdout

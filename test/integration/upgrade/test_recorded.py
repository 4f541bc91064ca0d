# SPDX-License-Identifier: Apache-2.0
"""Compares this build with what tools/record-release has recorded of earlier releases."""
import pathlib
import time

import pytest

from harness.common import run
from harness.faults import faketime_preload
from harness.members import SmallCluster
from integration.upgrade import content, interfaces

# A data directory of a later version can still have the records of each of these.
VERSIONS = sorted((path.name.removeprefix("data-").removesuffix(".tar.xz") for path in content.RECORDED.glob("data-*")),
                  key=content.numbers)
# The fast tier opens the oldest and the newest recording.
RECORDINGS = [pytest.param(version, marks=[] if version in VERSIONS[1:-1] else [pytest.mark.core]) for version in VERSIONS]


@pytest.mark.core
def test_interfaces():
    recorded = interfaces.parse(interfaces.RECORDING.read_text())
    if faults := list(interfaces.incompatibilities(recorded, interfaces.current())):
        pytest.fail("\n".join([
            "These changes break the nodes, clients or users of the last release:", *faults,
            "Keep what exists, and add new fields and values at the end.",
            f"If you have only renamed something in C, rename it in {interfaces.RECORDING} too."]), pytrace=False)


@pytest.mark.core
def test_only_growth_is_compatible():
    recorded = {"cluster versions": "4–5", "struct a": "8 bytes or more", "struct a.x": "int32 at 0", "struct b": "8 bytes",
                "option c": "1–9 ms"}

    def is_compatible(line):
        return not list(interfaces.incompatibilities(recorded, recorded | interfaces.parse(line)))

    for line in ("cluster versions = 5–6", "struct a = 12 bytes or more", "struct a.y = int32 at 8", "option c = 0–10 ms",
                 "frame FRAME NEW = version 6, number 1", "metric d = gauge"):
        assert is_compatible(line)
    for line in ("cluster versions = 6–6", "struct a.x = int64 at 0", "struct a.y = int32 at 4", "struct b = 12 bytes",
                 "option c = 2–9 ms", "option c = 1–9 s", "frame FRAME NEW = version 5, number 9"):
        assert not is_compatible(line)
    assert len(list(interfaces.incompatibilities(recorded, {}))) == len(recorded)


def unpack(version, node, folder):
    """Unpacks a recording, and sets the node's clock to a minute after the recording, when nothing has expired."""
    run("tar", "--no-same-owner", "-xf", content.RECORDED / f"data-{version}.tar.xz", "-C", folder)
    offset_s = pathlib.Path(folder, "backup").stat().st_mtime + 60 - time.time()
    node.launcher = ["env", faketime_preload(), f"FAKETIME={offset_s:+.0f}", "FAKETIME_DONT_FAKE_MONOTONIC=1"]


@pytest.mark.parametrize("version", RECORDINGS)
def test_data_directory(start, version):
    c = SmallCluster(1)
    unpack(version, c.nodes[0], c.nodes[0].dir)
    content.check(start(c), version)


@pytest.mark.parametrize("version", RECORDINGS)
def test_backup(start, tmp_path, version):
    c = SmallCluster(1)
    unpack(version, c.nodes[0], tmp_path)
    start(c).nodes[0].run_ctl("restore", tmp_path / "backup")
    content.check(c, version, is_restored=True)

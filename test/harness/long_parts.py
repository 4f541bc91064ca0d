# SPDX-License-Identifier: Apache-2.0
"""Assigns each Python test with the marker `long` to one part of `tools/check --long`, by the test's path.

The longest matching path decides, and DEFAULT takes the tests that no path matches. The C tests of meson's suite `long`
are all in the part `guarantees`. tools/packages.txt has the packages of each part.
"""
import pathlib

DEFAULT = "operations"
# The paths are relative to test/.
PATHS = {
    "guarantees": [
        "model", "sim", "integration/backup", "integration/cluster", "integration/durable", "integration/jobs",
        "integration/placement", "integration/queues", "integration/raft", "integration/scheduling", "integration/tasks",
        "integration/tenants/test_mixed_features.py", "integration/tools/test_soak.py"],
    "nics": [
        "nic", "integration/appliance", "integration/host", "integration/kernel", "integration/links", "integration/load",
        "integration/port", "integration/ringperf"],
    "clients": ["clients", "integration/etcd", "integration/http", "modules/nats", "modules/rmb", "modules/shm", "modules/sinks"],
    "operations": [],
    "performance": ["integration/perf", "integration/tools/test_bench.py"],
    "release": [
        "integration/build", "integration/package", "integration/raft/test_kubernetes.py", "integration/tools/test_go.py",
        "integration/upgrade", "integration/docs/test_operator_path.py"],
}
# The markers `timing` and `release` select the last two parts, whatever the path.
NAMES = [*PATHS, "timing", "prerelease"]
PART_OF_PATH = {pathlib.PurePath(path): part for part, paths in PATHS.items() for path in paths}


def part_of(path):
    """Returns the part of the long tests in a file, whose path is relative to test/."""
    return next((PART_OF_PATH[place] for place in (path, *path.parents) if place in PART_OF_PATH), DEFAULT)

# SPDX-License-Identifier: Apache-2.0
"""Selects the tests that `tools/check --long=sanitizers` repeats against the builds with sanitizers.

The part takes only tests of the shorter tiers and their repetitions, and none with the marker `unsanitized`.
The paths are relative to test/.
"""
import pathlib

ASAN = ["integration", "modules"]
# These tests are about the build, the pages, the tools, the packages, other releases, or counts of instructions.
NOT_ASAN = ["integration/build", "integration/docs", "integration/host", "integration/package", "integration/perf",
            "integration/tools", "integration/upgrade"]
# These tests cover the ways in which threads share data: rings, mbufs, disks, handshakes, reloads and scrapes.
TSAN = [
    "integration/daemon/test_reload.py", "integration/durable/test_durable.py", "integration/jobs/test_keys.py",
    "integration/links/test_two_nodes.py", "integration/queues/test_consumers.py", "integration/queues/test_transfer.py",
    "modules/nats/test_cluster.py", "modules/nats/test_jobs.py"]
# These tests of those files expect the default of one shard.
NOT_TSAN = ["test_backlog", "test_checksums_and_ping_on_af_packet", "test_options"]


def markers_of(path, function):
    """Returns the markers `asan` and `tsan`, as far as they apply to a test, given its file and its function's name."""
    def is_below(places):
        return any(path.is_relative_to(pathlib.PurePath(place)) for place in places)

    applies = {"asan": is_below(ASAN) and not is_below(NOT_ASAN), "tsan": is_below(TSAN) and function not in NOT_TSAN}
    return [marker for marker in applies if applies[marker]]

# SPDX-License-Identifier: Apache-2.0
"""Selects the tests that `tools/check --long=sanitizers` repeats against the builds with sanitizers.

The part takes only tests of the shorter tiers, and none with the marker `unsanitized`. The paths are relative to test/.
"""
import pathlib

ASAN = ["integration", "modules"]
# These tests are about the build, the packages, the tools, other releases, or counts of instructions.
NOT_ASAN = ["integration/build", "integration/package", "integration/perf", "integration/tools", "integration/upgrade"]
# In these tests, several threads share work. A node has two shards here, unless its test chooses.
TSAN = ["integration/queues"]


def markers_of(path):
    """Returns the markers `asan` and `tsan`, as far as they apply to the tests of a file."""
    def is_below(places):
        return any(path.is_relative_to(pathlib.PurePath(place)) for place in places)

    return ["asan"] * (is_below(ASAN) and not is_below(NOT_ASAN)) + ["tsan"] * is_below(TSAN)

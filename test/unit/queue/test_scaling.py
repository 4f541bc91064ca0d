# SPDX-License-Identifier: Apache-2.0
"""Counts the instructions of the scenarios in scaling.c. One test runs many, because valgrind starts slowly."""
import pytest

from harness import build, instructions
from harness.common import need, skip

# Maps a scan to its count.
SCANS = {"filter": 20000, "stat": 4000, "purge": 4000, "cancel": 20000, "detach": 20000,
         "restart": 20000, "timeout": 20000, "streams": 2000, "move-jobs": 20000, "move-workers": 10000,
         "expiry": 20000}
# About three milliseconds.
ITERATION_MAX = 10000000


@pytest.fixture
def program():
    need("valgrind")
    if build.is_sanitized():
        skip("valgrind cannot run a program that has a sanitizer")
    return build.built("test/unit/queue/queue_scaling")


def test_cost_does_not_grow_with_other_messages_consumers_or_filters(program):
    ratios = instructions.growth(program, instructions.SCENARIOS)
    assert not {name: ratios[name] for name, (_, _, limit) in instructions.SCENARIOS.items() if ratios[name] > limit}


def test_no_scan_makes_a_loop_iteration_long(program):
    iterations = instructions.profiles(program, SCANS.items(), "--dump-after=rp_queues_poll", "--combine-dumps=yes")
    longest = {name: max(counts) for (name, _), counts in iterations.items()}
    assert not {name: count for name, count in longest.items() if count > ITERATION_MAX}

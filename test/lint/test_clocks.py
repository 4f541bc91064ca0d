# SPDX-License-Identifier: Apache-2.0
"""Checks that a node takes no time from the CPU's cycle counter, which can jump after a sleep or a migration."""
import re

from lint import tree

CYCLE_COUNTER = re.compile(r"rdtsc|rte_get_(tsc|timer)_cycles|cntvct")


def test_no_library_reads_the_cycle_counter():
    readers = [tree.name(path) for path in tree.LIB.rglob("*.[ch]") if CYCLE_COUNTER.search(path.read_text())]
    assert not readers, "use rp_clock_now()"

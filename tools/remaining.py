#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Lists the tests that `tools/check --long` still has to run: meson test --list | remaining.py BUILD [NAME=LOG...]

Tests that have passed according to meson's JSON logs are omitted. Each output line holds the names for one run of
meson. The tests that may run in parallel share the last line. Every other test has a line of its own, because meson
buffers its log, and a killed run would otherwise lose the results of hours.
"""
import json
import pathlib
import sys

import summary

build, *logs = sys.argv[1:]
listed = [summary.short_name(line) for line in sys.stdin.read().splitlines() if "No suitable tests" not in line]
passed = {summary.short_name(test["name"]) for _, test in summary.read(logs) if test["result"] in summary.PASSED}
definitions = json.loads((pathlib.Path(build) / "meson-info/intro-tests.json").read_text())
parallel = {test["name"] for test in definitions if test["is_parallel"]}
remaining = [name for name in listed if name not in passed]

if len(remaining) < len(listed):
    print(f"== skipping {len(listed) - len(remaining)} of {len(listed)} tests, which passed before the interruption",
          file=sys.stderr)
for batch in [*([name] for name in remaining if name not in parallel), [name for name in remaining if name in parallel]]:
    if batch:
        print(*batch)

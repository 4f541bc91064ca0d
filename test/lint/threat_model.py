#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Checks that each row of the threat model names at least one test, and that meson has every named test.

Usage: threat_model.py BUILD_DIR
"""
import json
import pathlib
import re
import sys

import tree

HEADER = ["Threat", "Defence", "Test"]

known = {t["name"] for t in json.loads((pathlib.Path(sys.argv[1]) / "meson-info" / "intro-tests.json").read_text())}
faults, checked, in_table = [], 0, False
for number, line in enumerate((tree.ROOT / "docs/reference/threat-model.md").read_text().splitlines(), 1):
    cells = [c.strip() for c in line.strip().strip("|").split("|")]
    where = f"docs/reference/threat-model.md:{number}"
    if not line.startswith("|") or cells == HEADER:
        in_table = cells == HEADER
    elif in_table and set(line) - set("|- "):
        checked += 1
        tests = re.findall(r"`([^`]+)`", cells[-1])
        if len(cells) != len(HEADER):
            faults.append(f"{where}: the row has {len(cells)} cells, expected {len(HEADER)}")
        elif not tests:
            faults.append(f"{where}: the row names no test; write the meson name of a test in backquotes")
        faults += [f"{where}: meson has no test named {t}" for t in tests if t not in known]
tree.verdict("threat_model", faults, checked=checked)

#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Checks that the build compiles every unit test, so that a merge cannot drop a test unnoticed.

Usage: unit_tests.py BUILD_DIR
"""
import json
import pathlib
import sys

import tree

commands = json.loads((pathlib.Path(sys.argv[1]) / "compile_commands.json").read_text())
compiled = {pathlib.Path(c["directory"], c["file"]).resolve() for c in commands}
sources = tree.files("*_test.c", under=["test"])
faults = [f"{tree.name(path)}: no meson.build compiles this test; register it or delete it"
          for path in sources if path not in compiled]
tree.verdict("unit_tests", faults, checked=len(sources))

#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Fails if a checked-in page differs from its generator's output: same.py PAGE PROGRAM ARGUMENT..."""
import difflib
import pathlib
import subprocess
import sys

page = pathlib.Path(sys.argv[1])
made = subprocess.run(sys.argv[2:], check=True, capture_output=True, text=True).stdout
kept = page.read_text()
if made != kept:
    sys.stdout.writelines(difflib.unified_diff(kept.splitlines(True), made.splitlines(True),
                                               str(page), "generated"))
    print(f"{page} is out of date; regenerate it: {' '.join(sys.argv[2:])} > {page}")
    sys.exit(1)

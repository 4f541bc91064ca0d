#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Checks that every .c and .h file is formatted by clang-format. Skipped unless version 14 is installed."""
import shutil
import subprocess
import sys

import tree

program = shutil.which("clang-format-14") or shutil.which("clang-format")
if not program or " version 14." not in subprocess.check_output([program, "--version"], text=True):
    print("skipped: clang-format 14 is not installed, and other versions lay out the code differently")
    sys.exit(77)
sources = tree.files("*.c", "*.h", under=["lib", "app", "test"])
got = subprocess.run([program, "--dry-run", "-Werror", "--ferror-limit=1", *map(str, sources)],
                     cwd=tree.ROOT, capture_output=True, text=True)
bad = sorted({line.split(":")[0] for line in got.stderr.splitlines() if ": error:" in line})
faults = [f"{b.removeprefix(str(tree.ROOT) + '/')}: is not formatted; run clang-format -i" for b in bad]
if got.returncode and not faults:
    faults = [got.stderr]
tree.verdict("format", faults, checked=len(sources))

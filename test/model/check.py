#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Checks a Promela model with spin: check.py MODEL VARIANTS [-DNAME=VALUE...]

The model must have no error with BUG=0, and must have an error with each BUG from 1 to VARIANTS.
"""
import pathlib
import re
import shutil
import subprocess
import sys
import tempfile


def count_errors(model, defines):
    """Searches the model's whole state space, and returns the number of errors (0 or 1)."""
    with tempfile.TemporaryDirectory() as folder:
        for command in (["spin", *defines, "-a", model], ["cc", "-O1", "-w", "-DSAFETY", "pan.c", "-o", "pan"]):
            subprocess.run(command, cwd=folder, check=True, stdout=subprocess.DEVNULL)
        report = subprocess.run(["./pan", "-m100000"], cwd=folder, capture_output=True, text=True, check=False).stdout
    errors = int(re.search(r"errors: (\d+)", report)[1])
    assert errors or not re.search("Search not completed|max search depth too small", report), report
    print(*defines, re.search(r"\d+ states, stored", report)[0], *re.findall(r"pan:1: (.*)", report))
    return errors


def main():
    if not shutil.which("spin"):
        print("SKIP: spin is not installed")
        sys.exit(77)
    model, variants, defines = pathlib.Path(sys.argv[1]).resolve(), int(sys.argv[2]), sys.argv[3:]
    assert count_errors(model, ["-DBUG=0", *defines]) == 0, "the design has an error"
    for bug in range(1, variants + 1):
        assert count_errors(model, [f"-DBUG={bug}", *defines]) > 0, f"the model does not detect variant {bug}"


main()

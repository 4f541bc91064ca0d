#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Checks that each module of the status page imports the functions of other modules that it calls.

A browser reports a missing import only when the call runs, and the tests with a browser are in the long tier.
"""
import re
import sys
from pathlib import Path

MODULES = {path: path.read_text(encoding="utf-8")
           for path in (Path(__file__).resolve().parents[2] / "lib/node/admin/status_page").glob("*.js")}
EXPORTED = {name for text in MODULES.values() for name in re.findall(r"^export (?:async )?(?:function|const|class) (\w+)", text, re.M)}

problems = []
for path, text in MODULES.items():
    known = set(re.findall(r"\w+", " ".join(re.findall(r"^import \{(.*?)\}", text, re.M | re.S))))
    known |= set(re.findall(r"\b(?:function|const|let|class) (\w+)", text))
    problems += [f"{path}: {name}() is called, but not imported" for name in sorted(EXPORTED - known)
                 if re.search(rf"(?<![\w.]){name}\(", text)]
sys.exit("\n".join(problems) or 0)

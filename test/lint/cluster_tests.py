#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Checks the tables in test/rules: every row names a test, meson has each named test, and each named case runs."""
import fnmatch
import re
import sys

import tree

PAGES = ("cluster.md", "queues.md", "rmb.md", "sinks.md")
ROOTS = ("unit/", "sim/", "integration/", "docs/", "lint/", "fuzz/", "jobs/", "queues/")


def names():
    """Returns the test names in the meson files. A name that a loop builds ends in the wildcard *."""
    found = set()
    for path in tree.files("meson.build", under=["test", "tools"]):
        text = path.read_text()
        for a, b in re.findall(r"\b(?:test|benchmark)\('([^']+)'((?:\s*\+\s*[\w\[\]']+)*)", text):
            found.add(a + ("*" if b else ""))
    return found


def cases_of(test):
    """Returns the cmocka cases of a unit test, or None. If no source has the test's name, searches the whole folder."""
    here = next(p for p in (tree.ROOT / "test" / test).parents if p.is_dir())
    folder, stem = here.name, (tree.ROOT / "test" / test).relative_to(here).parts[0]
    paths = [p for p in (here / f"{stem}_test.c", here / f"{folder}_{stem}_test.c") if p.exists()]
    found = set()
    for path in paths or sorted(here.glob("*_test.c")):
        lists = re.findall(r"struct CMUnitTest \w+\[\] = \{(.*?)\n\t\};", path.read_text(), re.S)
        found |= set(re.findall(r"\b\w+\(\s*(\w+)", "".join(lists)))
    return found or None


def functions_of(test):
    """Returns the functions that an integration test's script defines or imports."""
    script = test.removeprefix("integration/").replace("/", "_") + ".py"
    text = "".join(path.read_text() for path in sorted((tree.ROOT / "test/integration").glob(f"*/{script}")))
    return set(re.findall(r"^def (\w+)", text, re.M)) | set(
        re.findall(r"\w+", " ".join(re.findall(r"^from \w+ import (.*)$", text, re.M))))


def rows():
    """Yields the location and the list of tests of each row."""
    for page in PAGES:
        lines = (tree.ROOT / "test/rules" / page).read_text().splitlines()
        for number, line in enumerate(lines, 1):
            cells = [c.strip() for c in line.strip().strip("|").split("|")]
            if line.startswith("|") and len(cells) == 2 and cells[1] not in ("tests", "---", ""):
                yield f"test/rules/{page}:{number}", cells[1]


faults, checked, known = [], 0, names()
for where, shown in rows():
    found, test = int("`tools/" in shown), None
    for word in re.findall(r"[\w/*-]+:?", re.sub(r"\[[^\]]*\]\([^)]*\)|\([^)]*\)", "", shown)):
        if word.startswith(ROOTS):
            test, found = word.rstrip(":"), found + 1
            if not any(fnmatch.fnmatchcase(test, k) or fnmatch.fnmatchcase(k, test) for k in known):
                faults.append(f"{where}: no test {test}")
        elif "/" in word and test:
            # A further test of the same family must omit the prefix, as in "sim/queues/links, links4".
            faults.append(f"{where}: {word} is not a test name")
        elif test and test.startswith("unit/") and word:
            checked += 1
            if word not in (cases_of(test) or set()):
                faults.append(f"{where}: {test} has no case {word}")
        elif test:
            family = test.rsplit("/", 1)[0] + "/" + word
            script = functions_of(test)
            if word not in script and not any(
                    k == family or (not script and fnmatch.fnmatchcase(family, k)) for k in known):
                faults.append(f"{where}: no test {family}")
    checked += found
    if found == 0:
        faults.append(f"{where}: names no test")
tree.verdict("cluster_tests", faults, checked=checked)

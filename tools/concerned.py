#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Names the tests that changed files concern, each as an argument of tools/test.

A C test is concerned if its program is built from a changed file, or if its arguments name the file. A Python test is
concerned if the test, or a module that it imports, names a changed file or a program that is built from one. The result
is an estimate, because a test can also reach a file by a name that it computes.
"""
import argparse
import ast
import collections
import json
import os
import pathlib
import re
import subprocess
import sys
from collections.abc import Iterable, Iterator

ROOT = pathlib.Path(__file__).resolve().parents[1]
TESTS = ROOT / "test"
# The lint reads all files.
LINT = "test/lint"

# Maps each file to the files that use it.
Users = dict[pathlib.Path, set[pathlib.Path]]


def with_users(paths: Iterable[pathlib.Path], users: Users) -> set[pathlib.Path]:
    """Returns the files together with all their direct and indirect users."""
    found, pending = set(), list(paths)
    while pending:
        path = pending.pop()
        if path not in found:
            found.add(path)
            pending += users.get(path, ())
    return found


def ninja_users(folder: pathlib.Path) -> Users:
    """Returns the outputs that a build makes from each file. ninja knows the headers of an object once it is built."""
    rules = re.findall(r"^build (.*?): \S+ (.*?)(?: \|\| .*)?$", (folder / "build.ninja").read_text(), re.M)
    headers = subprocess.run(["ninja", "-C", folder, "-t", "deps"], capture_output=True, text=True, check=True).stdout
    rules += re.findall(r"^(\S+): #deps .*\n((?: +.*\n)*)", headers, re.M)
    outputs_of = collections.defaultdict(set)
    for outputs, inputs in rules:
        for name in inputs.split():
            outputs_of[name].update(outputs.split())
    paths = {name: pathlib.Path(os.path.normpath(folder / name)) for name in set(outputs_of).union(*outputs_of.values())}
    users: Users = collections.defaultdict(set)
    for name, outputs in outputs_of.items():
        users[paths[name]].update(paths[output] for output in outputs)
    return users


def c_tests(folder: pathlib.Path, affected: set[pathlib.Path]) -> Iterator[str]:
    places = affected | {path.parent for path in affected}
    for test in json.loads((folder / "meson-info/intro-tests.json").read_text()):
        is_python = any(suite.endswith(":python") for suite in test["suite"])
        if not is_python and any(pathlib.Path(os.path.normpath(folder / word)) in places for word in test["cmd"]):
            yield test["name"]


def imports_and_words(path: pathlib.Path) -> tuple[set[str], set[str]]:
    """Returns the names that a module may import, and the words of its strings apart from the docstrings."""
    nodes = list(ast.walk(ast.parse(path.read_text())))
    docstrings = {node.value for node in nodes if isinstance(node, ast.Expr)}
    imports, words = set(), set()
    for node in nodes:
        if isinstance(node, ast.Import):
            imports.update(alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom) and node.module:
            imports.update([node.module, *(f"{node.module}.{alias.name}" for alias in node.names)])
        elif isinstance(node, ast.Constant) and isinstance(node.value, str) and node not in docstrings:
            words.update(re.findall(r"[\w./-]+", node.value))
    return imports, words


def names_of(path: pathlib.Path) -> set[str]:
    """Returns the words by which a test may name a file: the ends of its path, and its folders outside test/."""
    names = {"/".join(path.parts[start:]) for start in range(1, len(path.parts))}
    if path.is_relative_to(ROOT) and not path.is_relative_to(TESTS):
        names |= {str(folder) for folder in path.relative_to(ROOT).parents if len(folder.parts) > 1}
    return names


def python_tests(changed: set[pathlib.Path], programs: set[pathlib.Path]) -> Iterator[str]:
    modules = {path: imports_and_words(path) for path in TESTS.rglob("*.py")}
    tests = {path for path in modules if path.name.startswith("test_")}
    users: Users = collections.defaultdict(set)
    namers = collections.defaultdict(set)
    for path, (imports, words) in modules.items():
        # pytest imports its plugins by the names in strings.
        for name in imports | {word for word in words if word.startswith("harness.")}:
            for folder in (TESTS, path.parent):
                users[folder / f"{name.replace('.', '/')}.py"].add(path)
        for word in words:
            namers[word].add(path)
        if path.name == "conftest.py":
            users[path].update(test for test in tests if test.is_relative_to(path.parent))
    # The harness names some test files only to sort them into tiers.
    for path in {*modules, *changed, *programs} - tests:
        users[path].update(*(namers[name] for name in names_of(path)))
    # A client in another language, or a file of data, belongs to the nearest tests.
    for path in changed - set(modules):
        nearest = next((found for folder in path.parents if (found := {t for t in tests if t.parent == folder})), ())
        users[path].update(nearest)
    return (str(path.relative_to(ROOT)) for path in with_users(changed | programs, users) & tests)


def concerned(folder: pathlib.Path, files: Iterable[pathlib.Path]) -> set[str]:
    """Returns the names of the C tests and the paths of the Python tests that absolute paths concern."""
    changed = set(files)
    affected = with_users(changed, ninja_users(folder))
    programs = {path for path in affected - changed if path.is_file() and os.access(path, os.X_OK)}
    found = {*c_tests(folder, affected), *python_tests(changed, programs)}
    return {LINT} | {name for name in found if not name.startswith(f"{LINT}/")}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("build", type=pathlib.Path, help="the build folder")
    parser.add_argument("files", type=pathlib.Path, nargs="*", help="the changed files")
    args = parser.parse_args()
    folder, files = args.build.resolve(), [path.resolve() for path in args.files]
    if not (folder / "build.ninja").exists():
        sys.exit(f"{folder} is not a build folder; run tools/check, or name a folder in RP_BUILD")
    print("\n".join(sorted(concerned(folder, files))))


if __name__ == "__main__":
    main()

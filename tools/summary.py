#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Summarises test logs in meson's JSON format.

usage: summary.py [--failed-builds N] [--page FILE] [--times FILE] [--costs FILE] [--runs FILE] [--built DIR]...
                  NAME=LOG...

Failed tests are printed with the end of their output, skipped ones with their reason. The last line is
"N passed, N failed, N skipped"; the line before it names the failed tests.
--page writes a Markdown page with every test, and --costs a table with the times of every test file.
The costliest test files and tests come first, with the steps of the file --times and the slowest targets of each folder
--built. If the file --runs lists earlier runs, the summary says which of their results the latest run has not repeated.
"""
import argparse
import collections
import datetime
import os
import pathlib
import platform
import subprocess
import sys

import concerned
import results
from results import PASSED, SKIPPED

SLOWEST = 8
COSTLIEST_FILES = 25


def read(arguments, file_of=lambda log: log):
    """Returns (NAME, result) for each test in the logs. The latest result of a repeated test replaces the others."""
    found = []
    for argument in arguments:
        name, path = argument.split("=", 1)
        found += [(name, result) for result in results.read(file_of(pathlib.Path(path)))]
    found.sort(key=lambda result: result[1]["starttime"])
    return list({(name, test["name"]): (name, test) for name, test in found}.values())


def short_name(name):
    """Removes the suites that meson prints before a test's name."""
    return name.split(" / ")[-1]


def tail(test, lines):
    text = (test.get("stdout") or "") + "\n" + (test.get("stderr") or "")
    return [line for line in text.splitlines() if line.strip()][-lines:]


def page(path, tests):
    commit = subprocess.run(["git", "describe", "--always", "--dirty"], cwd=pathlib.Path(__file__).parent,
                            capture_output=True, text=True).stdout.strip()
    out = ["# tools/check --long", "",
           f"{datetime.date.today()}, commit {commit or 'unknown'}, {os.cpu_count()} CPUs, "
           f"{platform.system()} {platform.release()}.", "",
           "| build and suite | test | result | seconds | last line |", "|---|---|---|---|---|"]
    for name, test in tests:
        last = (tail(test, 1) or [""])[0].replace("|", "\\|")[:160]
        out.append(f"| {name} | {test['name']} | {test['result']} | {test['duration']:.1f} | {last} |")
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text("\n".join(out) + "\n")


def print_steps(path: pathlib.Path) -> None:
    """Prints the times of the steps in a file of tools/check. The parts of a resumed step add up."""
    wall_s, cpu_s = collections.Counter(), collections.Counter()
    for line in path.read_text().splitlines() if path.exists() else []:
        step, wall, cpu = line.split("\t")
        wall_s[step] += int(wall)
        cpu_s[step] += int(cpu)
    print(f"steps, with {cpu_s.total()} s of CPU time in {wall_s.total()} s:")
    for step in wall_s:
        print(f"    {cpu_s[step]:5} s of CPU in {wall_s[step]:5} s  {step}")


def print_costliest_files(tests: list[tuple[str, results.Result]], table: pathlib.Path | None) -> None:
    """Prints the times of the test files, with their child processes. A C test only computes, so its duration counts.

    `table` gets the times of all files.
    """
    wall_s, cpu_s, counts = collections.Counter(), collections.Counter(), collections.Counter()
    for name, test in tests:
        file = f"{name}: {results.source_of(test)}"
        wall_s[file] += test["duration"]
        cpu_s[file] += test.get("cpu_s", test["duration"])
        counts[file] += 1
    print(f"costliest test files, of {cpu_s.total():.0f} s of CPU time in all:")
    for file, seconds in cpu_s.most_common(COSTLIEST_FILES):
        print(f"    {seconds:7.1f} s of CPU in {wall_s[file]:7.1f} s  {file} ({counts[file]})")
    if table:
        rows = [f"{seconds:.1f}\t{wall_s[file]:.1f}\t{counts[file]}\t{file}\n" for file, seconds in cpu_s.most_common()]
        table.write_text("cpu_s\twall_s\ttests\tfile\n" + "".join(rows))
        print(f"    {table} has all {len(rows)} files")


def changed_since(commit: str) -> list[pathlib.Path]:
    def git(*words: str) -> list[str]:
        return subprocess.run(["git", *words], cwd=concerned.ROOT, stdout=subprocess.PIPE, text=True).stdout.splitlines()

    names = git("diff", "--name-only", "--no-renames", commit, "--") + git("ls-files", "--others", "--exclude-standard")
    return [concerned.ROOT / name for name in names]


def print_not_repeated(runs_file: pathlib.Path, passed: list[results.Result], folders: list[pathlib.Path]) -> None:
    """Prints which tests have passed only in earlier runs. A plus sign after a commit stands for uncommitted changes."""
    runs = [line.split()[:2] for line in runs_file.read_text().splitlines()]
    kept = collections.defaultdict(list)
    for (start, commit), (end, _) in zip(runs, runs[1:]):
        kept[commit] += [test for test in passed if float(start) <= test["starttime"] < float(end)]
    for commit, tests in kept.items():
        base = commit.removesuffix("+")
        if not tests:
            continue
        if base == runs[-1][1] == commit:
            print(f"not repeated: {len(tests)} of the passed tests, which an earlier run of this commit has passed")
            continue
        print(f"not repeated: {len(tests)} of the passed tests, which have passed only with other sources, at commit {base[:9]}"
              + ("" if base == commit else " with uncommitted changes"))
        if folders:
            changed = changed_since(base)
            places = concerned.concerned(folders[0], changed)
            print(f"    the {len(changed)} files that differ from that commit concern "
                  f"{sum(results.is_among(test, places) for test in tests)} of those tests; "
                  f"see tools/check --concerned $(git diff --name-only {base[:9]})")


def target_seconds(folder):
    """Returns the time that the latest build of each target has taken, from ninja's log."""
    seconds = {}
    for line in (folder / ".ninja_log").read_text().splitlines():
        if not line.startswith("#"):
            start_ms, end_ms, _, target, _ = line.split("\t")
            seconds[target] = (int(end_ms) - int(start_ms)) / 1000
    return seconds


def print_slowest(title, seconds):
    if not seconds:
        return
    print(f"slowest {title}, of {sum(seconds.values()):.0f} s in all:")
    for name, time in collections.Counter(seconds).most_common(SLOWEST):
        print(f"    {time:7.1f} s  {name}")


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("--failed-builds", type=int, default=0)
    parser.add_argument("--page", type=pathlib.Path)
    parser.add_argument("--times", type=pathlib.Path)
    parser.add_argument("--costs", type=pathlib.Path)
    parser.add_argument("--runs", type=pathlib.Path)
    parser.add_argument("--built", type=pathlib.Path, action="append", default=[])
    parser.add_argument("logs", nargs="*")
    args = parser.parse_args()
    tests = read(args.logs)
    if args.times:
        print_steps(args.times)
    for folder in args.built:
        print_slowest(f"targets in {folder.name}", target_seconds(folder))
    print_costliest_files(tests, args.costs)
    print_slowest("tests", {f"{name}: {short_name(test['name'])}": test["duration"] for name, test in tests})
    passed = [t for t in tests if t[1]["result"] in PASSED]
    skipped = [t for t in tests if t[1]["result"] in SKIPPED]
    failed = [t for t in tests if t[1]["result"] not in PASSED | SKIPPED]
    for name, test in skipped:
        print(f"skipped: {name}: {test['name']}: {(tail(test, 1) or ['no reason given'])[0]}")
    for name, test in failed:
        print(f"failed: {name}: {test['name']} ({test['result']}, {test['duration']:.1f} s)")
        for line in tail(test, 60):
            print(f"    {line}")
    if args.failed_builds:
        print(f"failed: {args.failed_builds} builds or runs; the reason is above")
    if args.page:
        page(args.page, tests)
        print(f"wrote {args.page}")
    passed_names = {(name, test["name"]) for name, test in passed}
    for name, test in read(args.logs, results.failures_log):
        if (name, test["name"]) in passed_names:
            print(f"failed before it passed: {name}: {test['name']}")
    if args.runs:
        print_not_repeated(args.runs, [test for _, test in passed], args.built)
    if failed:
        print("failed: " + ", ".join(short_name(test["name"]) for _, test in failed))
    bad = len(failed) + args.failed_builds
    print(f"{len(passed)} passed, {bad} failed, {len(skipped)} skipped")
    sys.exit(1 if bad or not passed else 0)


if __name__ == "__main__":
    main()

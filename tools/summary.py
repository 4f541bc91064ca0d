#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Summarises test logs in meson's JSON format.

usage: summary.py [--failed-builds N] [--page FILE] [--times FILE] [--built DIR]... NAME=LOG...

Failed tests are printed with the end of their output, skipped ones with their reason. The last line is
"N passed, N failed, N skipped"; the line before it names the failed tests.
--page writes a Markdown page with every test.
The slowest tests come first, with the slowest steps of the file --times and the slowest targets of each folder --built.
"""
import argparse
import collections
import datetime
import json
import os
import pathlib
import platform
import subprocess
import sys

PASSED = {"OK", "EXPECTEDFAIL"}
SKIPPED = {"SKIP"}
SLOWEST = 8


def read(arguments):
    """Returns (NAME, result) for each test in the logs. The latest result of a repeated test replaces the others."""
    results = []
    for argument in arguments:
        name, path = argument.split("=", 1)
        if os.path.exists(path):
            # The last line is incomplete if the runner was killed.
            results += [(name, json.loads(line)) for line in pathlib.Path(path).read_text().split("\n")[:-1]]
    results.sort(key=lambda result: result[1]["starttime"])
    return list({(name, test["name"]): (name, test) for name, test in results}.values())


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


def step_seconds(path):
    """Returns the time of each step in a file of tools/check. The parts of an interrupted step add up."""
    seconds = collections.Counter()
    for line in path.read_text().splitlines() if path.exists() else []:
        step, time = line.split("\t")
        seconds[step] += int(time)
    return seconds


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
    parser.add_argument("--built", type=pathlib.Path, action="append", default=[])
    parser.add_argument("logs", nargs="*")
    args = parser.parse_args()
    tests = read(args.logs)
    if args.times:
        print_slowest("steps", step_seconds(args.times))
    for folder in args.built:
        print_slowest(f"targets in {folder.name}", target_seconds(folder))
    print_slowest("tests", {f"{name}: {short_name(test['name'])}": test["duration"] for name, test in tests})
    passed = [t for t in tests if t[1]["result"] in PASSED]
    skipped = [t for t in tests if t[1]["result"] in SKIPPED]
    failed = [t for t in tests if t not in passed and t not in skipped]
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
    if failed:
        print("failed: " + ", ".join(short_name(test["name"]) for _, test in failed))
    bad = len(failed) + args.failed_builds
    print(f"{len(passed)} passed, {bad} failed, {len(skipped)} skipped")
    sys.exit(1 if bad or not passed else 0)


if __name__ == "__main__":
    main()

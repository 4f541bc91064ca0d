#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Reads the logs of tools/check, which have meson's JSON format, and prepares them for a run that resumes.

The command leaves only the passed tests in each log, so that the next run repeats the others. The failures move to a
file beside the log, from which the summary reports them.
"""
import argparse
import json
import pathlib
from typing import Any

PASSED = {"OK", "EXPECTEDFAIL"}
SKIPPED = {"SKIP"}
# A test has this result if the run was stopped, which says nothing about the test.
INTERRUPTED = {"INTERRUPT"}

Result = dict[str, Any]


def read(log: pathlib.Path) -> list[Result]:
    # The last line is incomplete if the runner was killed.
    return [json.loads(line) for line in log.read_text().split("\n")[:-1]] if log.exists() else []


def write(log: pathlib.Path, results: list[Result]) -> None:
    log.write_text("".join(json.dumps(result) + "\n" for result in results))


def failures_log(log: pathlib.Path) -> pathlib.Path:
    """Returns the file with the failures of the earlier runs."""
    return log.with_suffix(".failures")


def source_of(result: Result) -> str:
    """Returns the file of a Python test, or the name of a C test without the suites that meson puts before it."""
    return result["name"].partition("::")[0].split(" / ")[-1]


def is_among(result: Result, places: set[str]) -> bool:
    """Returns True if the source of a test, or one of its folders, is among the places."""
    source = pathlib.PurePath(source_of(result))
    return any(str(place) in places for place in (source, *source.parents))


def keep_passed(log: pathlib.Path, repeated: set[str]) -> None:
    if not log.exists():
        return
    results = read(log)
    failures = [result for result in results if result["result"] not in PASSED | SKIPPED | INTERRUPTED]
    write(failures_log(log), read(failures_log(log)) + failures)
    write(log, [result for result in results if result["result"] in PASSED and not is_among(result, repeated)])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("logs", type=pathlib.Path, nargs="+", help="the logs to prepare")
    parser.add_argument("--repeat", nargs="*", default=[], metavar="PATH",
                        help="also remove the passed Python tests of these files and folders")
    args = parser.parse_args()
    for log in args.logs:
        keep_passed(log, set(args.repeat))


if __name__ == "__main__":
    main()

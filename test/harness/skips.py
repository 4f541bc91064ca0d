# SPDX-License-Identifier: Apache-2.0
"""A pytest plugin that keeps a test from passing, or from being skipped unnoticed, if the test has not run whole.

A test that has called leave_out() counts as skipped. In continuous integration, a skip fails unless the list allows it.
"""
import re

import pytest

from harness import build, common
from harness.reporting import plain_name

LIST = "test/allowed_skips.txt"


def is_allowed(line):
    """Returns True if the list has a pattern for a line of the form "TEST: REASON"."""
    patterns = [text for text in (build.ROOT / LIST).read_text().splitlines() if text and not text.startswith("#")]
    return any(re.fullmatch(re.escape(pattern).replace(r"\*", ".*"), line) for pattern in patterns)


def judge(report, reasons):
    """Turns the report of a skip into a failure, if continuous integration does not allow one of the reasons."""
    if not common.is_ci():
        return
    lines = [f"{plain_name(report.nodeid)}: {' '.join(reason.split())}" for reason in reasons]
    missing = [line for line in lines if not is_allowed(line)]
    if missing:
        report.outcome = "failed"
        report.longrepr = "\n".join([
            "The test was skipped, which fails while the variable CI is set. Give the host what the test needs.",
            f"If the skip is intended, add this to {LIST}, below a comment that says why:", *missing])


def reason_of(report):
    return report.longrepr[-1].removeprefix("Skipped: ")


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport(item):
    report = (yield).get_result()
    if report.skipped and not hasattr(report, "wasxfail"):
        judge(report, [*common.left_out, reason_of(report)])
    elif report.passed and report.when == "call" and common.left_out:
        report.outcome = "skipped"
        report.longrepr = (str(item.path), item.location[1] + 1, "; ".join(common.left_out))
        judge(report, common.left_out)


@pytest.hookimpl(hookwrapper=True)
def pytest_make_collect_report():
    report = (yield).get_result()
    if report.skipped:
        judge(report, [reason_of(report)])

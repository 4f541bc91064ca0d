# SPDX-License-Identifier: Apache-2.0
"""Tests the size of every --help, and that a shortened help leads to the complete one."""
import os
import re

import pytest

from harness import build, http_proxy
from harness.common import run

COLUMNS = 100
LINES = 60
TOOLS = build.ROOT / "tools"
# tools/go passes --help on to Go.
SCRIPTS = [path for path in [*sorted(TOOLS.iterdir()), TOOLS / "grafana/make.py"]
           if path.is_file() and os.access(path, os.X_OK) and path.name != "go"]


def printed(*words):
    text = run("env", "-u", "COLUMNS", *words).stdout
    assert text, words
    assert [line for line in text.splitlines() if len(line) > COLUMNS] == [], words
    return text


def flags_in(text):
    return set(re.findall(r"(?<![\w-])--[a-z][a-z0-9-]*", text))


def checked_help(*words):
    """Checks the --help of a program or a command, and returns that help."""
    text = printed(*words, "--help")
    assert len(text.splitlines()) <= LINES, words
    if len(re.findall(r"^ +-", text, re.M)) > 16:
        assert len(re.findall(r"^\S.*:$", text, re.M)) > 1, f"the options of {words} are not grouped"
    if "--help-all" in text:
        assert flags_in(text) <= flags_in(printed(*words, "--help-all")) | {"--help-all"}, words
    return text


def names_in(text):
    """Returns the commands or modes that a help lists."""
    names = re.findall(r"^  ([a-z][a-z-]*(?: [a-z][a-z-]*)?)(?: |$)", text, re.M)
    assert len(names) > 1, text
    return names


@pytest.mark.core
def test_ringpostd():
    assert "--help-all" in checked_help(build.program("ringpostd"))
    for_operators, for_tuning = printed(build.program("ringpostd"), "--help-all").split("Options for tuning")
    assert "--queues-policies-durability" in for_operators and "--links-heartbeat-ms" in for_tuning


@pytest.mark.core
def test_ringpostctl():
    ctl = build.program("ringpostctl")
    overview = checked_help(ctl)
    for name in names_in(printed(ctl, "--help-all")):
        assert name in overview
        checked_help(ctl, *name.split())


@pytest.mark.core
def test_ringperf():
    for mode in names_in(checked_help(build.program("ringperf"))):
        checked_help(build.program("ringperf"), mode)


@pytest.mark.downloads
@pytest.mark.timeout(1800)
def test_ringpost_http():
    for command in ([], ["serve"], ["work"]):
        checked_help(http_proxy.program(), *command)


def test_scripts():
    for script in SCRIPTS:
        checked_help(script)
    for command in re.findall(r"^  ([a-z]+) ", checked_help(TOOLS / "bench"), re.M):
        checked_help(TOOLS / "bench", command)

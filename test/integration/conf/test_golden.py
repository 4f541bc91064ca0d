# SPDX-License-Identifier: Apache-2.0
"""Tests configuration parsing by comparing the output for each file of good/ and bad/ with FILE.expected.

FILE.expected holds the exit status, the report and, for good/, the lines of --dump-config that are not defaults.
A first line of "# flags: ..." in a file adds command-line flags. RP_UPDATE=1 rewrites the expected files.
"""
import os
import pathlib
import re
import shlex

import pytest

from harness import build
from harness.common import run

pytestmark = [pytest.mark.core, pytest.mark.sanitizer]

HERE = pathlib.Path(__file__).parent


def load(path, request):
    """Runs conf_tool, which takes ringpostd's command line, for a file."""
    first = path.read_text(errors="replace").split("\n", 1)[0]
    flags = shlex.split(first.removeprefix("# flags:")) if first.startswith("# flags:") else []
    return run(build.built("test/integration/conf/conf_tool"), "--config", path.name, request, *flags,
               cwd=path.parent, status=None, errors="backslashreplace")


def values(dump):
    """Returns the lines of a dump without the comments that give each value's origin."""
    return [re.sub(r" # (default|flag|[^\"]*:\d+)(, was auto)?$", "", line) for line in dump.splitlines()]


def without_defaults(dump):
    """Returns the lines of a dump that are not defaults, with the headings of their sections."""
    kept = re.sub(r"^.*# default\n", "", dump, flags=re.M)
    return re.sub(r"^(?! ).*:\n(?! )", "", kept, flags=re.M)


def compare(path, result, dump=""):
    expected = path.with_name(path.name + ".expected")
    output = f"status {result.returncode}\n{result.stderr}{dump}"
    if os.environ.get("RP_UPDATE"):
        expected.write_text(output)
    assert output.splitlines() == expected.read_text().splitlines(), path


def test_good_files_load_and_their_dumps_load_to_the_same_values(tmp_path):
    paths = sorted(HERE.glob("good/*.yml"))
    assert paths
    for path in paths:
        result = load(path, "--dump-config")
        assert result.returncode == 0
        compare(path, result, without_defaults(result.stdout))
        (tmp_path / path.name).write_text(result.stdout)
        again = load(tmp_path / path.name, "--dump-config")
        assert again.returncode == 0
        assert values(again.stdout) == values(result.stdout)


def test_bad_files_are_refused():
    paths = sorted(HERE.glob("bad/*.yml"))
    assert paths
    for path in paths:
        result = load(path, "--check-config")
        assert result.returncode != 0
        compare(path, result)


def test_the_variables_of_etcd_only_cause_warnings(tmp_path):
    variables = ["ETCD_NAME", "ETCD_DATA_DIR", "ETCD_LISTEN_CLIENT_URLS"]
    result = run("env", *(f"{name}=true" for name in variables), build.program("ringpostd"), "--dump-config", cwd=tmp_path)
    assert re.findall(r"warning: (ETCD_\w+): ignored", result.stderr) == variables

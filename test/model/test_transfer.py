# SPDX-License-Identifier: Apache-2.0
"""Checks the Promela model of the transfer and the merge with spin."""
import pathlib
import re

import pytest

from harness.common import need, run

pytestmark = [pytest.mark.long, pytest.mark.timeout(1200)]

MODEL = pathlib.Path(__file__).with_name("transfer.pml")


def search(folder, bug):
    """Searches the model's state space up to the first error. Returns the number of errors, and spin's report."""
    need("spin", "cc")
    run("spin", f"-DBUG={bug}", "-DPUTS=1", "-a", MODEL, cwd=folder)
    run("cc", "-O1", "-w", "-DSAFETY", "pan.c", "-o", "pan", cwd=folder, timeout=None)
    report = run("./pan", "-m100000", cwd=folder, status=None, timeout=None).stdout
    return int(re.search(r"errors: (\d+)", report)[1]), report


def test_the_design_has_no_error(tmp_path):
    errors, report = search(tmp_path, bug=0)
    assert errors == 0, report
    assert "Search not completed" not in report and "max search depth too small" not in report


@pytest.mark.parametrize("bug", range(1, 7))
def test_the_model_detects_a_deliberate_error(tmp_path, bug):
    errors, report = search(tmp_path, bug)
    assert errors > 0, report

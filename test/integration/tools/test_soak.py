# SPDX-License-Identifier: Apache-2.0
"""Runs tools/soak, which test/README.md describes, and checks its verdict."""
import runpy

import pytest

from harness import build
from harness.common import MIB
from integration.tools.commands import run_tool


def verdict(live_mib):
    """Returns the verdict on the live bytes of some rounds."""
    growth = runpy.run_path(str(build.ROOT / "tools/benchlib/growth.py"))
    samples = [{**dict.fromkeys(growth["FIGURES"], 0), "live": mib * MIB} for mib in live_mib]
    return next(passed for check, _, passed in growth["judge"](samples) if check.startswith("live bytes"))


def test_steady_growth_fails():
    assert verdict([80 + 0.7 * number for number in range(9)]) is False


def test_a_warm_up_and_one_peak_pass():
    assert verdict([60, 70, 80, 90, 90, 90, 91, 91, 120]) is True


def test_a_short_run_has_no_verdict():
    assert verdict([80]) is None


@pytest.mark.long
@pytest.mark.downloads
@pytest.mark.timeout(3600)
def test_ten_minutes_of_faults():
    run_tool("soak", "--minutes", 10, "--verdict")

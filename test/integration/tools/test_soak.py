# SPDX-License-Identifier: Apache-2.0
"""Runs tools/soak, which docs/internals/testing.md describes."""
import pytest

from integration.tools.commands import run_tool


@pytest.mark.long
@pytest.mark.downloads
@pytest.mark.timeout(2400)
def test_ten_minutes_of_faults():
    run_tool("soak", "--minutes", 10)

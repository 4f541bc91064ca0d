# SPDX-License-Identifier: Apache-2.0
"""Checks the GitHub workflow with actionlint."""
import pytest

from harness.common import need, run
from lint import tree


@pytest.mark.style
def test_workflow():
    need("actionlint")
    run("actionlint", tree.ROOT / ".github/workflows/ci.yml")

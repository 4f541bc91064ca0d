# SPDX-License-Identifier: Apache-2.0
"""Checks the Python code with flake8 and isort, whose settings are in python.cfg."""
import sys

import pytest

from harness.common import run
from lint import layout, tree


@pytest.mark.style
@pytest.mark.parametrize("tool, options", [("flake8", ["--config"]), ("isort", ["--check-only", "--settings-file"])],
                         ids=["flake8", "isort"])
def test_python(tool, options):
    pytest.importorskip(tool)
    run(sys.executable, "-m", tool, *options, layout.PYTHON_SETTINGS, *layout.python_files(), cwd=tree.ROOT, timeout=None)

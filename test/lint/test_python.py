# SPDX-License-Identifier: Apache-2.0
"""Checks the Python code with flake8 and isort, whose settings are in setup.cfg. autopep8 repairs the layout."""
import sys

import pytest

from harness.common import run
from lint import tree


@pytest.mark.style
@pytest.mark.parametrize("tool, options", [("flake8", []), ("isort", ["--check-only"])], ids=["flake8", "isort"])
def test_python(tool, options):
    pytest.importorskip(tool)
    scripts = [path for path in (tree.ROOT / "tools").iterdir()
               if path.is_file() and not path.suffix and "python" in path.read_text().splitlines()[0]]
    # The examples in docs/ keep the short layout of the pages that quote them.
    modules = tree.files("*.py", under=["lib", "app", "test", "tools", "proto"])
    run(sys.executable, "-m", tool, *options, *modules, *scripts, cwd=tree.ROOT, timeout=None)

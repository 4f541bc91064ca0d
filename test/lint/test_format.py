# SPDX-License-Identifier: Apache-2.0
"""Checks that clang-format would change no C file, and that the Grafana dashboard is up to date."""
import pytest

from harness.common import run, skip
from lint import layout, tree


@pytest.mark.style
@pytest.mark.parametrize("folders", [["lib"], ["app", "test"]], ids=["lib", "others"])
def test_clang_format(folders):
    program = layout.clang_format()
    if not program:
        skip("clang-format 14 is not installed, and other versions lay out the code differently")
    sources = layout.c_files(folders)
    assert sources
    run(program, "--dry-run", "-Werror", "--ferror-limit=1", *sources, timeout=None)


def test_dashboard():
    run(tree.ROOT / "tools/grafana/make.py", "--check")

# SPDX-License-Identifier: Apache-2.0
"""Checks that the build compiles every unit test, so that a merge cannot drop a test unnoticed."""
import json
import pathlib

from harness import build
from harness.common import need_library
from lint import tree


def test_every_unit_test_is_compiled():
    # Without a connector, the build omits some tests on purpose.
    for library in ("libcurl", "libpq", "hiredis"):
        need_library(library)
    commands = json.loads((build.folder() / "compile_commands.json").read_text())
    compiled = {pathlib.Path(c["directory"], c["file"]).resolve() for c in commands}
    missing = set(tree.files("*_test.c", under=["test"])) - compiled
    assert not missing, "no meson.build compiles these tests; register or delete them"

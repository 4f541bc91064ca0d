# SPDX-License-Identifier: Apache-2.0
"""Checks that each header of lib/ compiles on its own and can be included twice."""
import re

import pytest

from harness import build
from harness.common import run
from lint import tree


@pytest.mark.style
def test_headers_compile_alone(tmp_path):
    flags = ["-std=gnu11", "-D_GNU_SOURCE", "-DALLOW_EXPERIMENTAL_API", f"-I{tree.LIB}", f"-I{build.folder()}/proto",
             "-Wall", "-Wextra", "-Wno-unused-parameter", "-Wno-missing-field-initializers", "-Werror",
             *run("pkg-config", "--cflags", "libdpdk").stdout.split()]
    if run("pkg-config", "--max-version=22.99", "libdpdk", status=None).returncode == 0:
        flags.append(f"-I{tree.ROOT}/lib/compat")
    sources = []
    for header in tree.files("*.h", under=["lib"]):
        sources.append(tmp_path / (re.sub(r"\W", "_", tree.name(header)) + ".c"))
        sources[-1].write_text(f'#include "{header}"\n' * 2)
    run(build.compiler(), *flags, "-fsyntax-only", *sources, timeout=None)

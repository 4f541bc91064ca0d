# SPDX-License-Identifier: Apache-2.0
"""Checks that the files of lib/ include what they need, and that a header can be included twice."""
import re

import pytest

from harness import build
from harness.common import run
from lint import tree


def check_syntax(sources):
    flags = ["-std=gnu11", "-D_GNU_SOURCE", "-DALLOW_EXPERIMENTAL_API", f"-I{tree.LIB}", f"-I{build.folder()}/proto",
             "-Wall", "-Wextra", "-Wno-unused-parameter", "-Wno-missing-field-initializers", "-Werror",
             *run("pkg-config", "--cflags", "libdpdk").stdout.split()]
    if run("pkg-config", "--max-version=22.99", "libdpdk", status=None).returncode == 0:
        flags.append(f"-I{tree.ROOT}/lib/x86intrin_shim")
    run(build.compiler(), *flags, "-fsyntax-only", *sources, timeout=None)


@pytest.mark.style
def test_headers_compile_alone(tmp_path):
    sources = []
    for header in tree.files("*.h", under=["lib"]):
        sources.append(tmp_path / (re.sub(r"\W", "_", tree.name(header)) + ".c"))
        sources[-1].write_text(f'#include "{header}"\n' * 2)
    check_syntax(sources)


@pytest.mark.style
def test_the_sources_of_the_queues_compile_alone():
    """The unity build hides a missing include, but the mutation tests compile each source by itself."""
    check_syntax(tree.files("*.c", under=["lib/queue"]))

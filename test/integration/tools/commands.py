# SPDX-License-Identifier: Apache-2.0
"""Runs the programs in tools/ against the build under test."""
from harness import build
from harness.common import run, skip

EXIT_SKIPPED = 77


def run_tool(name, *words):
    """Returns the output of a tool that must succeed. Skips the test if the tool finds that the host lacks something."""
    r = run(build.ROOT / "tools" / name, *words, "--build", build.folder(), status=None, timeout=None)
    print(r.stdout, r.stderr)
    if r.returncode == EXIT_SKIPPED:
        skip(r.stderr.strip())
    assert r.returncode == 0
    return r.stdout

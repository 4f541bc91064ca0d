# SPDX-License-Identifier: Apache-2.0
"""Fails if a hot path needs more instructions than instructions.json records for the compiler."""
import json
import pathlib

import pytest

from harness import build, instructions
from harness.common import run, skip

RECORDED = pathlib.Path(__file__).with_name("instructions.json")
TOLERANCE = 1.03
PROGRAMS = {"tcp": "tcp_cost", "messages": "message_cost"}


@pytest.mark.core
@pytest.mark.few_drivers
@pytest.mark.parametrize("program, what, mode, n", [
    pytest.param(program, what, mode, n, id=f"{layer}-{mode}")
    for layer, program in PROGRAMS.items() for what, (mode, n) in instructions.MODES[layer].items()])
def test_instructions(program, what, mode, n):
    banner = run(build.compiler(), "--version").stdout.splitlines()[0]
    compiler = f"{'clang' if 'clang' in banner else 'gcc'} {banner.split()[-1]}"
    recorded = json.loads(RECORDED.read_text()).get(compiler, {}).get(what)
    if build.option("optimization") not in ("2", "3") or build.is_sanitized():
        skip("the counts are those of a release build")
    if "avx2" not in pathlib.Path("/proc/cpuinfo").read_text().split():
        skip("the counts are those of a CPU with AVX2")
    measured = instructions.cost(build.built(f"tools/load/{program}"), mode, n)
    print(f"{what}: {measured}")
    if not recorded:
        skip(f"instructions.json has no count for {compiler}; this run has measured {measured}")
    assert measured <= recorded * TOLERANCE

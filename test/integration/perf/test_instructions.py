# SPDX-License-Identifier: Apache-2.0
"""Fails if a hot path needs more instructions than instructions.json records for the compiler."""
import json
import pathlib

import pytest

from harness import build, instructions
from harness.common import need, need_root, run, skip
from integration.tools.commands import run_tool

RECORDED = pathlib.Path(__file__).with_name("instructions.json")
TOLERANCE = 1.03
PROGRAMS = {"tcp": "tcp_cost", "messages": "message_cost"}


def need_comparable_counts():
    if build.option("optimization") not in ("2", "3") or build.is_sanitized():
        skip("the counts are those of a release build")
    if "avx2" not in pathlib.Path("/proc/cpuinfo").read_text().split():
        skip("the counts are those of a CPU with AVX2")


def check(what, measured):
    banner = run(build.compiler(), "--version").stdout.splitlines()[0]
    compiler = f"{'clang' if 'clang' in banner else 'gcc'} {banner.split()[-1]}"
    recorded = json.loads(RECORDED.read_text()).get(compiler, {}).get(what)
    print(f"{what}: {measured}")
    if not recorded:
        skip(f"instructions.json has no count for {compiler}; this run has measured {measured}")
    assert measured <= recorded * TOLERANCE


@pytest.mark.few_drivers
@pytest.mark.parametrize("program, what, mode, n", [
    pytest.param(program, what, mode, n, id=f"{layer}-{mode}", marks=[pytest.mark.core] if mode == "deliver" else [])
    for layer, program in PROGRAMS.items() for what, (mode, n) in instructions.MODES[layer].items()])
def test_instructions(program, what, mode, n):
    need_comparable_counts()
    check(what, instructions.cost(build.built(f"test/load/{program}"), mode, n))


@pytest.mark.long
def test_job_across_a_link(tmp_path):
    need_comparable_counts()
    need_root()
    need("valgrind")
    run_tool("bench", "counts", "--only", "job,tokens", "--profile", "--json", tmp_path / "counts.json")
    counts = json.loads((tmp_path / "counts.json").read_text())["results"]
    assert counts["job"]["packets"][0] <= 3
    assert counts["job"]["frames"][0] <= 4
    assert counts["tokens"]["packets"][0] <= 1.3
    check("a job across a DPDK link, both ends", counts["job"]["instructions"][0])
    check("an empty loop iteration", counts["job"]["empty"][0])

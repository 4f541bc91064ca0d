# SPDX-License-Identifier: Apache-2.0
"""One ringpostd serves many etcd clients, which test/load/etcd_load.c simulates."""
import json
import os
import pathlib
import re
import statistics

import psutil
import pytest

from harness import build, timing
from harness.common import run
from harness.stalls import Stalls
from harness.standalone import Etcd, Ringpostd


@pytest.fixture
def node(enter):
    return enter(Ringpostd())


def load(node, mode, **options):
    words = [word for option in options.items() for word in option]
    return json.loads(run(build.built("test/load/etcd_load"), node.client, mode, *words, timeout=900).stdout)


def memory_mib(node, field):
    status = pathlib.Path(f"/proc/{node.process.pid}/status").read_text()
    return int(re.search(rf"^{field}:\s+(\d+)", status, re.M)[1]) / 1024


@pytest.mark.parametrize("options", [
    {"connections": 200, "watches": 2000, "leases": 10000, "rate": 200, "seconds": 4},
    pytest.param({"connections": 1000, "watches": 10000, "leases": 50000, "rate": 500, "seconds": 30}, marks=pytest.mark.long),
], ids=["short", "full"])
def test_many_connections_watches_and_leases(node, options):
    assert load(node, "scale", **options)["leases_lost"] == 0
    assert memory_mib(node, "VmHWM") < 1024


def fan_out(node, **options):
    """Sends each put to many watches. The result also has the node's CPU time for a put, and the machine's longest stall."""
    process = psutil.Process(node.process.pid)
    before_s = sum(process.cpu_times()[:2])
    with Stalls() as stalls:
        result = load(node, "fanout", **options)
    used_s = sum(process.cpu_times()[:2]) - before_s
    return {**result, "cpu_ms": 1000 * used_s / result["puts"], "stall_ms": 1000 * stalls.longest_s}


def is_overloaded():
    """Returns whether other programs load the machine so much that latencies are meaningless."""
    return os.getloadavg()[0] > 2 * os.cpu_count()


@timing.has_bounds
def test_a_client_that_never_reads_does_not_delay_the_others(node):
    without, stuck = (fan_out(node, connections=200, rate=20, seconds=3, stuck=count) for count in (0, 1))
    if timing.is_checked():
        assert stuck["cpu_ms"] <= 3 * without["cpu_ms"]
        # In a short run, a single stall decides the p99.
        assert is_overloaded() or stuck["event_p50_ms"] <= 3 * without["event_p50_ms"] + stuck["stall_ms"]


@pytest.mark.timing
@pytest.mark.timeout(2400)
def test_a_client_that_never_reads_does_not_delay_a_thousand_others(node):
    pairs = [[fan_out(node, connections=1000, rate=10, seconds=10, stuck=count) for count in (0, 1)] for _ in range(5)]
    # Only an idle machine can show the latency.
    is_idle = max(result["stall_ms"] for pair in pairs for result in pair) < 10 and not is_overloaded()
    figure = "event_p99_ms" if is_idle else "cpu_ms"
    assert statistics.median(stuck[figure] / without[figure] for without, stuck in pairs) <= 1.2


@pytest.mark.parametrize("first, then", [(8000, 8000), pytest.param(20000, 100000, marks=pytest.mark.long)])
def test_memory_stays_flat_while_connections_open_and_close(node, first, then):
    load(node, "churn", connections=64, total=first)
    before = memory_mib(node, "VmRSS")
    load(node, "churn", connections=64, total=then)
    assert memory_mib(node, "VmRSS") <= 1.02 * before


@pytest.mark.timing
@pytest.mark.parametrize("size", ["s", "m"])
def test_etcdctl_check_perf_passes_wherever_etcd_passes(node, enter, size):
    def passes(endpoint):
        r = run("etcdctl", "--endpoints", endpoint, "check", "perf", "--load", size, status=None, timeout=300)
        # A progress bar may precede the first result on its line.
        return re.findall(r"PASS|FAIL", r.stdout + r.stderr)[-1:] == ["PASS"]

    assert passes(node.client) or not passes(enter(Etcd()).client)


@pytest.mark.timing
def test_a_node_carries_the_large_load_of_check_perf_wherever_etcd_does(node, enter):
    """etcdctl often sends too slowly to pass its own load `l` (etcd's issue 13455), so this test offers the next load."""
    writes_per_s_of_l = 0.9 * 8000

    def carries(endpoint):
        r = run("etcdctl", "--endpoints", endpoint, "check", "perf", "--load", "xl", status=None, timeout=300)
        report = r.stdout + r.stderr
        is_prompt = "PASS: Slowest" in report and "PASS: Stddev" in report and "too many errors" not in report
        return is_prompt and int(re.search(r"(\d+) writes/s", report)[1]) > writes_per_s_of_l

    assert carries(node.client) or not carries(enter(Etcd()).client)

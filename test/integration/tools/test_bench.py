# SPDX-License-Identifier: Apache-2.0
"""Checks that the commands of tools/bench work. The tests do not judge the results."""
import json
import shutil
import sys

import pytest

from clients.programs import nats_tool
from harness import build
from harness.common import need, need_root, run, skip
from integration.tools.commands import run_tool

# The benchmarks take hugepages if the host has some, and load/test_peer_loss.py counts the free pages.
pytestmark = pytest.mark.xdist_group("hugepages")
RESULTS = build.ROOT / "docs/results"


def bench(*words):
    return run_tool("bench", *words, "--smoke")


def contents(folder):
    return {path.name: path.read_text() for path in folder.iterdir()}


@pytest.mark.long
@pytest.mark.downloads
@pytest.mark.parametrize("step, programs, page, row", [pytest.param(*case, id=case[0]) for case in [
    ("http", ["haproxy"], "pool.md", "most requests at one server | 1"),
    ("pool", ["haproxy", "nats-server"], "pool.md", "workers killed"),
    ("jobs", ["nats-server"], "jobs.md", "a busy pool, p99, µs"),
    ("failover", ["nats-server"], "jobs.md", "silent loss: longest pause of a stream, s"),
    ("tasks", ["redis-server"], "tasks.md", "tasks a second, asyncio"),
    ("messages", ["nats-server", "redis-server"], "tasks.md", "messages a second"),
    ("interfaces", ["etcd", "haproxy", "nats-server", "redis-server"], "interfaces.md", "etcd API, watch"),
    ("fleet", ["nats-server", "ip"], "appliance.md", "4,096 clients, jobs a second"),
    ("latency", [], "appliance.md", "sleeping, median latency, µs"),
    ("queueing", [], "appliance.md", "jobs of 200 µs, median latency, µs"),
    ("throughput", [], "appliance.md", "64 KiB, Gbit/s for each core"),
    ("tcp", ["ip", "iperf3"], "appliance.md", "bulk transfer, Gbit/s"),
    ("aeron", ["javac", "mvn"], "appliance.md", "one way, messages of 64 KiB, Gbit/s"),
    ("sizing", [], "cluster.md", "a queue on three disks"),
    ("keys", ["etcd"], "cluster.md", "bytes written for a lone put, with a large store"),
]])
def test_renew(tmp_path, step, programs, page, row):
    need_root()
    need(*programs)
    bench("renew", step, "--folder", tmp_path)
    assert f"| {row} |" in (tmp_path / page).read_text()


@pytest.mark.long
@pytest.mark.downloads
def test_durable():
    """Debian's nats-server is too old for the part `disk-always`."""
    need("nats-server")
    assert "| one copy on disk" in bench("durable", "--only", "disk-ringpost,disk-jetstream,failover-ringpost")


@pytest.mark.long
@pytest.mark.downloads
def test_syncs(tmp_path):
    need("redis-server")
    figures = tmp_path / "figures.json"
    bench("syncs", "--nats-server", nats_tool("nats-server"), "--baseline", build.folder(), "--json", figures)
    found = json.loads(figures.read_text())["results"]
    for column in ("go", "python", "redis", "jetstream", "baseline"):
        assert found[f"slow-{column}"]["put_ms"][0] >= 5, f"a put of {column} has bypassed the slow disk"
        assert found[f"local-{column}"]["rate"][0] > 0
    assert found["slow-three-jetstream"]["rate"][0] > 0


@pytest.mark.parametrize("call", ["os.fsync(fd)", "os.fdatasync(fd)", "assert ctypes.CDLL(None).syncfs(fd) == 0"])
def test_the_slow_disk_delays_each_kind_of_sync(monkeypatch, tmp_path, call):
    monkeypatch.syspath_prepend(build.ROOT / "tools")
    from benchlib import syncs
    script = ("import ctypes, os, time; fd = os.memfd_create('file'); began = time.monotonic()\n"
              f"{call}; print(time.monotonic() - began)")
    assert float(run(syncs.build_slow_disk(tmp_path), 200000, sys.executable, "-c", script).stdout) >= 0.2


@pytest.mark.long
@pytest.mark.downloads
def test_a_node_copies_a_body_once():
    need_root()
    need("ethtool", "valgrind")
    if build.option("optimization") not in ("2", "3") or build.is_sanitized():
        skip("only a release build has meaningful instruction counts")
    assert "| copies of a body in the node | 1 |" in bench("bodies")


@pytest.mark.long
def test_compare():
    assert "| jobs a second across" in bench("compare", "--baseline", build.folder(), "--only", "closed")


@pytest.mark.long
@pytest.mark.downloads
def test_noise():
    assert "| trial 10 |" in bench("noise")


def test_the_pages_and_the_chart_have_the_recorded_figures(tmp_path):
    shutil.copy(RESULTS / "samples.json", tmp_path)
    run(build.ROOT / "tools/bench", "pages", "--folder", tmp_path)
    assert contents(tmp_path) == contents(RESULTS), "run tools/bench pages"


def test_the_readme_has_the_recorded_figures(monkeypatch):
    monkeypatch.syspath_prepend(build.ROOT / "tools")
    from benchlib import pages
    readme = pages.README.read_text()
    assert pages.with_table(readme, pages.load(RESULTS)) == readme, "run tools/bench pages"
    assert "n/a" not in pages.finding(pages.README_TABLE, pages.load(RESULTS))


@pytest.mark.parametrize("page", sorted(RESULTS.glob("*.md")), ids=lambda page: page.stem)
def test_a_page_opens_with_at_most_ten_lines_and_its_losses(page):
    opening, first_section, *_ = page.read_text().split("\n## ")
    _title, *lines = filter(None, opening.splitlines())
    assert len(lines) <= 10
    assert "n/a" not in opening, "a finding in tools/benchlib/pages.py names a figure that samples.json lacks"
    assert first_section.startswith("Losses\n")


def test_the_findings_and_the_losses_follow_the_samples(tmp_path):
    facts = dict.fromkeys(("command", "date", "version", "processor", "memory", "system", "DPDK", "peers", "busy_runs"), "")
    # The ranges of the CPU time overlap, but Ringpost is behind in each run. Its p99 is behind in only two runs.
    figures = {"pool-ringpost": {"p50": [20, 21, 22], "p99": [90, 150, 160], "cpu": [1111, 1234, 1345]},
               "pool-leastconn": {"p50": [34, 35, 36], "p99": [150, 160, 170], "cpu": [170, 180, 1200]},
               "pool-random": {"cpu": [500, 600, 700]},
               "pool-divided": {"p50": [26, 27, 28], "p99": [120, 140, 150], "cpu": [2000, 2100, 2200]},
               "pool-haproxy": {"p50": [17, 18, 19]}}
    (tmp_path / "samples.json").write_text(json.dumps({"http": {"conditions": facts, "results": figures}}))

    run(build.ROOT / "tools/bench", "pages", "--folder", tmp_path)

    page = (tmp_path / "pool.md").read_text()
    opening, losses, *_ = page.split("\n## ")
    assert "takes 21 ms with Ringpost, and 27 ms with four HAProxies" in opening
    assert [line for line in losses.splitlines() if line.startswith(("* ", "  * "))] == [
        "* [Four front ends](#four-front-ends), against the best set-up of four HAProxies",
        "  * CPU time for a request, µs: 1,200 against 180 (ratio 6.54)",
        "* [Four front ends](#four-front-ends), against one HAProxy",
        "  * median latency, ms: 21 against 18 (ratio 1.17)"]
    assert "| 1,200 | 180 | 600 | 2,100 | - | 6.54 (1.12–6.86)† |" in page


def test_a_failed_step_keeps_the_results_and_the_next_step_runs(tmp_path):
    folder = shutil.copytree(RESULTS, tmp_path / "results")

    r = run(build.ROOT / "tools/bench", "renew", "jobs", "durable", "--folder", folder, "--build", build.folder(),
            "--nats-server", "missing", status=1)

    assert "repeat these failed steps: jobs durable" in r.stderr
    assert contents(folder) == contents(RESULTS)

# SPDX-License-Identifier: Apache-2.0
"""Checks that the commands of tools/bench work. The tests do not judge the results."""
import json
import re
import shutil
import sys

import pytest

from clients.programs import nats_tool
from harness import build
from harness.common import need, need_root, run, skip
from integration.tools.commands import run_tool

sys.path.append(str(build.ROOT / "tools"))
from benchlib import pages, published, syncs  # noqa: E402

# The benchmarks take hugepages if the host has some, and load/test_peer_loss.py counts the free pages.
pytestmark = pytest.mark.xdist_group("hugepages")
DOCS = build.ROOT / "docs"


def bench(*words):
    return run_tool("bench", *words, "--smoke")


def contents(folder):
    return {path.name: path.read_text() for path in folder.iterdir()}


@pytest.mark.long
@pytest.mark.downloads
@pytest.mark.parametrize("name, programs, row", [pytest.param(*case, id=case[0]) for case in [
    ("http", ["haproxy"], "most requests at one server | 1"),
    ("pool", ["haproxy"], "workers killed"),
    ("jobs", [], "a busy pool, p99, µs"),
    ("failover", [], "silent loss: longest pause of a stream, s"),
    ("tasks", ["redis-server"], "tasks a second, asyncio"),
    ("durable", [], "three copies on disk, messages a second"),
    ("messages", ["redis-server"], "messages a second"),
    ("interfaces", ["etcd", "haproxy", "redis-server"], "etcd API, watch"),
    ("fleet", ["ip"], "4,096 clients, jobs a second"),
    ("latency", [], "sleeping, median latency, µs"),
    ("queueing", [], "jobs of 200 µs, median latency, µs"),
    ("throughput", [], "the default queue with three copies on disk, Gbit/s"),
    ("tcp", ["ip", "iperf3"], "bulk transfer, Gbit/s"),
    ("aeron", ["javac", "mvn"], "one way, messages of 64 KiB, Gbit/s"),
    ("sizing", [], "a queue on three disks"),
    ("keys", ["etcd"], "bytes written for a lone put, with a large store"),
]])
def test_benchmark(name, programs, row):
    need_root()
    need(*programs)
    assert f"| {row} |" in bench(name, "--nats-server", nats_tool("nats-server"))


@pytest.mark.long
@pytest.mark.downloads
@pytest.mark.timeout(3600)
def test_a_renewal_measures_every_row(tmp_path):
    need_root()
    need("etcd", "haproxy", "redis-server", "ip", "iperf3", "javac", "mvn")
    bench("renew", "--folder", tmp_path, "--nats-server", nats_tool("nats-server"))
    page = (tmp_path / "results.md").read_text()
    for entry in published.ENTRIES:
        row = re.search(rf"^\| {re.escape(entry.text)} \| \d.*", page, re.M)
        assert row and (not entry.peers or any(f"| {peer}: " in row[0] for peer in entry.peers.values())), entry.text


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
def test_the_slow_disk_delays_each_kind_of_sync(tmp_path, call):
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


def test_the_page_has_the_recorded_figures_in_3000_words():
    page = (DOCS / "results.md").read_text()
    assert pages.render(pages.load(DOCS)) == page, "run tools/bench pages"
    assert len(page.replace("|", " ").split()) <= 3000


def test_the_readme_has_the_recorded_figures():
    readme = pages.README.read_text()
    assert pages.HEADLINES_START + pages.headlines(pages.load(DOCS)) + "\n" in readme, "run tools/bench pages"


def test_the_losses_and_the_rows_follow_the_samples(tmp_path):
    facts = dict.fromkeys(("date", "version", "processor", "memory", "system", "DPDK", "peers", "busy_runs"), 0) | {"peers": []}
    figures = {"pool-ringpost": {"p50": [20, 21, 22]}, "pool-leastconn": {"p50": [34, 35, 36]},
               "pool-divided": {"p50": [26, 27, 28]}, "pool-haproxy": {"p50": [17, 18, 19]}}
    (tmp_path / "results.json").write_text(json.dumps({"http": {"conditions": facts, "results": figures}}))

    run(build.ROOT / "tools/bench", "pages", "--folder", tmp_path)

    page = (tmp_path / "results.md").read_text()
    assert page.split("\n## ")[1] == "Losses\n\n* **HAProxy:** median latency if one front end is enough.\n"
    assert "| 21 | four HAProxies: 27 | **0.78** (0.77–0.79)† |" in page


def test_a_failed_step_keeps_the_results_and_the_next_step_runs(tmp_path):
    for name in ("results.md", "results.json"):
        shutil.copy(DOCS / name, tmp_path)
    before = contents(tmp_path)

    r = run(build.ROOT / "tools/bench", "renew", "messages", "durable", "--folder", tmp_path, "--build", build.folder(),
            "--nats-server", "missing", status=1)

    assert "repeat these failed steps: messages durable" in r.stderr
    assert contents(tmp_path) == before

# SPDX-License-Identifier: Apache-2.0
"""Checks that the commands of tools/bench work. The tests do not judge the results."""
import pytest

from harness import build, http_proxy
from harness.common import need, need_root, skip
from integration.tools.commands import run_tool

# The benchmarks take hugepages if the host has some, and load/test_peer_loss.py counts the free pages.
pytestmark = pytest.mark.xdist_group("hugepages")


def bench(*words):
    return run_tool("bench", *words, "--smoke")


def need_instruction_counts():
    need("valgrind")
    if build.option("optimization") != "3" or build.is_sanitized():
        skip("only a release build has meaningful instruction counts")


@pytest.mark.long
@pytest.mark.parametrize("command, parts", [
    ("keys", "put,range,watch"),
    ("engine", "rates,memory,transfer"),
    ("clients", "shm,nats-ringperf,redelivery,jetstream-ringperf"),
    ("durable", "few-subjects,unique-keys,memory-queue,replicated-queue,interleaved,idle-backlog"),
    ("tcp", "tcp-memif,raw-vhost,ktcp-veth"),
    ("appliance", "latency,queueing,segments"),
], ids=["keys", "engine", "clients", "durable", "tcp", "appliance"])
def test_parts(command, parts):
    bench(command, "--only", parts)


@pytest.mark.long
def test_links():
    bench("links")


@pytest.mark.long
def test_placement():
    bench("placement")


@pytest.mark.long
def test_jobs():
    need_instruction_counts()
    bench("jobs", "--only", "instructions")


@pytest.mark.long
@pytest.mark.downloads
def test_tasks():
    need("redis-server")
    pytest.importorskip("celery")
    assert "not measured" not in bench("tasks", "--only", "ringpost,celery,outcomes")


@pytest.mark.long
def test_scheduling(tmp_path):
    need_instruction_counts()
    bench("scheduling", "--chart", tmp_path / "scheduling.svg")


@pytest.mark.long
@pytest.mark.downloads
def test_pool(tmp_path):
    need("haproxy")
    need("nats-server")
    assert "not measured" not in bench("pool", "--chart", tmp_path / "pool.svg")


@pytest.mark.long
@pytest.mark.downloads
def test_http():
    need("haproxy", "go")
    page = bench("http", "--only", "pool,lone-streams", "--program", http_proxy.program())
    assert "| most requests at one server, through four front ends | 1 | ≤ 1 | reached |" in page


@pytest.mark.long
def test_goodput_on_the_virtual_clock():
    bench("goodput", "--only", "cubic")


def test_goodput_beside_the_kernel():
    need_root()
    need("ip")
    assert "| 10 ms | 100 | 0.1 % | 0 % |" in bench("goodput", "--only", "kernel", "--cells", "rtt=10ms loss=0.1%")


@pytest.mark.long
@pytest.mark.downloads
def test_appliance_tokens():
    need("nats-server")
    assert "100 tokens each" in bench("appliance", "--only", "tokens")


@pytest.mark.long
@pytest.mark.downloads
def test_appliance_restart():
    need_root()
    need("nats-server", "ethtool")
    assert "not measured" not in bench("appliance", "--only", "restart")


@pytest.mark.long
def test_appliance_keeps_the_recorded_groups(tmp_path):
    page = tmp_path / "appliance.md"
    bench("appliance", "--only", "regression", "--baseline", build.folder(), "--output", page)
    recorded = page.read_text()
    assert "## Throughput against an earlier version" in recorded
    bench("appliance", "--page-only", "--output", page)
    assert page.read_text() == recorded


@pytest.mark.long
def test_appliance_counts_instructions():
    need_root()
    need("valgrind", "ethtool")
    assert "instructions for a token, on the port" in bench("appliance", "--only", "instructions")


@pytest.mark.long
@pytest.mark.downloads
def test_appliance_copies_a_body_once():
    need_root()
    need("nats-server", "ethtool")
    need_instruction_counts()
    assert "between two clients on the port | ≤ 1 | 1 | reached |" in bench("appliance", "--only", "bodies")

# SPDX-License-Identifier: Apache-2.0
"""The mode line-rate between two nodes."""
import signal
import subprocess

import pytest

from harness.cluster import Cluster
from harness.common import WAIT_S, wait_until
from harness.libringpost import with_sockets
from harness.namespaces import sh
from harness.wiring import cable, wired_cluster
from integration.ringperf.programs import PATIENT, command, report, ringperf, server, sharded

BRIEF = ["--seconds", 0.5, "--warmup-ms", 100, *PATIENT]
TWO_SHARDS = {**sharded(2), "links": {"per_peer": 2, "dead_after_ms": 30000}}


def linked(start, cluster):
    nodes = start(with_sockets(cluster)).nodes
    for node in nodes:
        node.wait_stat("link_bundles_up", len(nodes) - 1)
    return nodes


def between(a, b):
    return ["line-rate", "--socket", a.socket, "--consumer-socket", b.socket]


def assert_clean(*nodes):
    for node in nodes:
        wait_until("the definitions are gone", lambda: not node.keys("/ringpost/queues/"))
        node.wait_stat("queue_messages", 0)
        wait_until("the durable queues are gone", lambda: not node.ctl_json("copies")["queues"])


def test_one_command_loads_all_shards_and_links_and_cleans_up(start):
    a, b = linked(start, Cluster(nodes=2, port="vhost", config=TWO_SHARDS))
    before = b.stat("port_rx_bytes")
    value = report(*between(a, b), *BRIEF)
    line = value["line_rate"]
    assert value["good"] and value["setting"]["size"] == 65536
    assert (value["queue"]["durability"], value["queue"]["copies"]) == ("memory", 1)
    assert 0 < value["throughput"]["gbit_s"] * 1e9 / 8 * 0.5 < b.stat("port_rx_bytes") - before
    assert [node["name"] for node in line["nodes"]] == [a.name, b.name]
    assert [[shard["share"] > 0 < shard["busy_ratio"] for shard in node["shards"]] for node in line["nodes"]] == [[True] * 2] * 2
    assert [share > 0.05 for share in line["link_shares"]] == [True] * 2
    assert_clean(a, b)

    with server("line-rate", "--serve", "--socket", b.socket):
        text = ringperf("line-rate", "--socket", a.socket, "--durability", "disk", "--size", "4k", "--window", 8, *BRIEF).stdout
        assert "durability disk, 2 copies" in text and "\n  line rate: " in text and "\n  limit: " in text
        assert_clean(a, b)

        with subprocess.Popen(command("line-rate", "--socket", a.socket, "--seconds", 3600, *PATIENT)) as interrupted:
            acks = b.stat("queue_acks")
            wait_until("messages flow", lambda: b.stat("queue_acks") > acks + 100)
            interrupted.send_signal(signal.SIGINT)
            assert interrupted.wait(2 * WAIT_S) == 1
        assert_clean(a, b)

    assert "no link would be measured" in ringperf(*between(a, a), *BRIEF, status=1).stderr
    down = ringperf("line-rate", "--socket", a.socket, "--consumer-socket", f"{b.socket}.x", "--connect-s", 3, status=1).stderr
    assert "cannot connect" in down and f"{b.socket}.x" in down
    assert "line-rate --serve" in ringperf("line-rate", "--socket", a.socket, "--connect-s", 3, status=1).stderr
    assert_clean(a, b)


def test_a_narrow_cable_is_the_limit(netns, start):
    cable("nic0", "nic1")
    ports = [{"device": f"net_pcap0,iface=nic{i}", "ipv4": f"10.9.0.{i + 1}/24"} for i in range(2)]
    a, b = linked(start, wired_cluster(ports, links={"dead_after_ms": 30000}))
    sh("tc qdisc add dev nic0 root tbf rate 20mbit burst 32kb latency 100ms")
    value = report(*between(a, b), *BRIEF, "--seconds", 1, "--size", "16k", "--window", 64)
    assert 0 < value["throughput"]["gbit_s"] < 0.03
    # On a crowded machine, the CPUs may be the limit instead.
    assert value["line_rate"]["limit"] == "link" or "waited for a CPU" in value["line_rate"]["reason"]
    assert not value["line_rate"].get("reached")


def test_the_window_is_the_limit_on_a_long_cable(start):
    config = {"deliver": "{window_kib: 64}", "links": {"dead_after_ms": 30000}}
    a, b = linked(start, Cluster(nodes=2, port="vhost", impair="delay_us=40000", config=config, in_memory=True))
    value = report(*between(a, b), *BRIEF, "--seconds", 1, "--warmup-ms", 500, "--size", "4k", "--window", 64)
    assert value["line_rate"]["idle_round_trip_us"] >= 80000
    assert value["throughput"]["gbit_s"] < 1.2 * 65536 * 8e-9 / 0.08
    assert (value["line_rate"]["limit"], value["line_rate"]["reason"].split()[0]) == ("window", "deliver.window_kib")


@pytest.mark.long
def test_the_grpc_fallback_is_no_answer(start):
    a, b = linked(start, Cluster(nodes=2, port="vhost", in_memory=True))
    a.ctl("impair", "0", "cut=1")
    a.wait_stat("link_bundles_up", 0)
    r = ringperf(*between(a, b), *BRIEF, status=1)
    assert "the gRPC fallback was measured" in r.stderr and "line rate:" not in r.stdout

# SPDX-License-Identifier: Apache-2.0
"""Compares each mode's report with a known truth: a cable with a known rate, delay or loss, or a queue with a known delay.

A busy machine can only add delay and lower a rate, so the tests check the other bounds, and exact counts.
"""
import json
import re

import pytest

from harness import schemas
from harness.cluster import Cluster
from harness.common import wait_until
from harness.libringpost import with_sockets
from harness.namespaces import sh
from harness.nats_wire import with_listeners
from harness.ports import free_port
from harness.wiring import cable
from integration.ringperf.programs import (ADAPTIVE, PATIENT, SHARED, Shell, delaying_relay, echo_server, report,
                                           result, ringperf, server)

CLIENT = [*PATIENT, *ADAPTIVE]
DELAY_MS = 200
# Ten operations are in flight at a time.
PACED = ["--rate", 50, "--seconds", 0.4, "--warmup-ms", 0, "--cool-ms", 0]
RING = ["--device", "net_ring0", *SHARED]


def assert_open_loop(value, completions=20):
    """No operation has waited for ringperf's window, and each has taken the known delay."""
    latency = value["latency_us"]["raw"]
    assert value["rate"]["done"] == completions
    assert value["generator"]["postponed"] == 0
    assert DELAY_MS * 1000 <= latency["min"] <= latency["mean"] <= latency["max"]


def at(port):
    return ["--peer", "127.0.0.1", "--port", port, *PATIENT]


def test_the_queue_modes_against_a_delayed_queue(start):
    node, = start(with_sockets(Cluster(nodes=1, in_memory=True))).nodes
    for queue in "job", "rr", "deliver":
        node.ctl("queue", "set", queue, f"delay_ms={DELAY_MS + 1}")
    job, rr, deliver = ([mode, "--socket", node.socket, "--queue", mode, *CLIENT] for mode in ("job", "rr", "deliver"))
    with server(*job, "--serve"), server(*rr, "--serve", "--size", "1k"):
        for words in job, rr, deliver:
            value = result(*words, *PACED, "--size", "1k")
            assert_open_loop(value)
            assert value["throughput"]["gbit_s"] == pytest.approx(value["rate"]["achieved"] * 1024 * 8e-9)
        assert_open_loop(report(*job, "--search", 50, "--search-steps", 1, *PACED[2:]))

        narrow = ringperf(*job, "--rate", 50, "--count", 3, "--window", 1, status=1).stdout
        closed = ringperf(*job, "--count", 2).stdout
    assert "open loop, window 1\n" in narrow and "LIMIT: operations waited for space in the window" in narrow
    assert "incomplete" not in narrow and "corrected" in narrow
    assert "closed loop, window 1\n" in closed and "corrected" not in closed
    assert re.search(r"\n  min +\d{6}.*\n  mean +\d{6}", closed, re.S)


def test_the_network_modes_against_a_long_cable(start, enter):
    node, = start(with_listeners(Cluster(nodes=1, in_memory=True))).nodes
    grpc_port = free_port()
    enter(server("grpc", "--serve", "--ipv4", "127.0.0.1", "--port", grpc_port))
    grpc, etcd, nats, echo = (at(enter(delaying_relay(port, DELAY_MS / 1000)))
                              for port in (grpc_port, node.port, int(node.nats.split(":")[1]), enter(echo_server())))
    assert_open_loop(result("grpc", *grpc, *PACED))
    assert_open_loop(result("etcd-put", *etcd, *PACED))
    assert_open_loop(result("etcd-range", *etcd, *PACED, "--keys", 5))
    assert_open_loop(result("etcd-watch", *etcd, *PACED, "--watchers", 2), completions=40)
    for words in ["tcp-rr", *echo, "--connections", 20], ["tcp-crr", *echo, "--connections", 20], ["nats", *nats]:
        assert_open_loop(result(*words, *SHARED, *PACED))
    assert_open_loop(result("fleet", *nats, "--requesters", 20, *SHARED, *PACED))
    stream = result("jetstream", *nats, *SHARED, *PACED)
    assert_open_loop(stream)
    assert (stream["queue"]["durability"], stream["queue"]["copies"]) == ("memory", 1)

    assert "raise --connections" in report("tcp-crr", *echo, *SHARED, "--rate", 50, "--seconds", 0.5)["generator"]["limit"]
    watch = report("etcd-watch", *etcd, "--watchers", 1, "--window", 1, *PACED)
    assert "raise --window" in watch["generator"]["limit"]
    assert watch["latency_us"]["raw"]["mean"] < watch["latency_us"]["corrected"]["mean"]


def test_an_overloaded_run_ends_and_counts_the_rest_as_unsent(start, enter):
    """Each backlog would take more than half an hour."""
    node, = start(with_sockets(Cluster(nodes=1, in_memory=True))).nodes
    for queue in "job", "deliver":
        node.ctl("queue", "set", queue, f"delay_ms={DELAY_MS}")
    job, deliver = ([mode, "--socket", node.socket, "--queue", mode, *CLIENT] for mode in ("job", "deliver"))
    etcd = ["etcd-put", *at(enter(delaying_relay(node.port, DELAY_MS / 1000)))]
    enter(server(*job, "--serve"))
    for words in [*job, "--rate"], [*deliver, "--search-steps", 1, "--search"], [*etcd, "--rate"]:
        run = ringperf(*words, "100k", "--window", 1, "--seconds", 0.1, *PACED[4:], "--json", status=1)
        value = schemas.validate("ringperf", json.loads(run.stdout))
        assert value["unsent"]["count"] == value["rate"]["open"] == 10000 - value["rate"]["done"] > 9900
        assert "filled the window" in value["unsent"]["reason"]


@pytest.mark.parametrize("path", ["kernel", "port"])
def test_a_stream_reports_no_more_than_its_cable_carries(netns, path):
    if path == "kernel":
        sh("ip link set lo mtu 1500")
        interface, listener, dialer = "lo", ["--ipv4", "127.0.0.1"], ["--peer", "127.0.0.1"]
    else:
        cable("near", "far")
        interface, listener = "near", ["--device", "net_pcap0,iface=far", "--ipv4", "10.9.0.1/24"]
        dialer = ["--device", "net_pcap0,iface=near", "--ipv4", "10.9.0.2/24", "--peer", "10.9.0.1"]
    sh(f"tc qdisc add dev {interface} root tbf rate 10mbit burst 32kb latency 100ms")
    with server("tcp-stream", "--serve", *listener, *SHARED):
        value = report("tcp-stream", *dialer, "--connections", 8, "--size", 1000, "--rate", 5000, *SHARED, *PATIENT)
    assert not value["good"]
    # The cable's queue and its burst can add a little to one second.
    assert 0 < value["throughput"]["gbit_s"] < 0.015
    assert value["rate"]["achieved"] == pytest.approx(value["throughput"]["gbit_s"] * 1e9 / 8000, abs=1)


def test_frames_have_their_share_of_the_line_rate():
    value = report("udp", *RING, "--rate", 10000, "--count", 2000, "--txpkts", 1226, "--impair", "delay_us=5000")
    throughput = value["throughput"]
    assert value["latency_us"]["raw"]["min"] >= 5000
    assert throughput["gbit_s"] == pytest.approx(value["rate"]["achieved"] * 1226 * 8e-9)
    # With its framing, each frame takes 1 us of a cable of 10 Gbit/s.
    assert throughput["line_gbit_s"] == 10
    assert 0 < throughput["line_share"] <= 0.0101


@pytest.mark.parametrize("mode", ["io", "macswap", "rxonly"])
def test_the_forwarding_modes_report_the_bytes_that_they_have_counted(mode):
    value = report(mode, *RING, "--tx-first", "--txpkts", 1000, "--seconds", 0.1)
    assert 0 < value["throughput"]["gbit_s"] <= value["forward"][0]["tx_bytes"] * 8e-9 / 0.1


def test_the_shell_fails_and_writes_its_file_after_a_loss(tmp_path):
    file = tmp_path / "result.json"
    words = ["udp", "-a", *RING, "--rate", 5000, "--count", 500, "--loss-timeout-ms", 50, "--json-file", file]
    ringperf(*words, "--impair", "drop=0.2", input="", status=1)
    value = schemas.validate("ringperf", json.loads(file.read_text()))
    assert not value["good"] and 10 < value["frames"]["loss_percent"] < 30


def test_a_search_accepts_only_the_tolerated_loss():
    words = ["udp", *RING, "--impair", "drop=0.1", "--search", 2000, "--search-steps", 1, "--seconds", 0.2, "--loss-timeout-ms", 200]
    strict = ringperf(*words, "--loss-tolerance", 2, "--json", status=1)
    assert json.loads(strict.stdout)["search"][0]["good"] is False
    wait_until("a run keeps its schedule", lambda: '"good": true' in ringperf(*words, "--loss-tolerance", 20, "--json", status=None).stdout)


def test_a_stats_period_starts_the_mode_unless_the_shell_is_asked_for(enter):
    words = ["--vdev", "net_ring0", "--", "--forward-mode=txonly", "--stats-period", 1, "--rate", 1000]
    enter(Shell(*words)).wait_for(r"TX-packets: [1-9]\d* +TX-errors")
    waiting = enter(Shell(*words, "-i"))
    waiting.wait_for("TX-errors")
    assert "forwarding started" not in waiting.quit()


def test_a_report_names_the_storage_that_the_queue_really_has(start):
    a, _ = start(with_sockets(Cluster(nodes=2))).nodes
    a.ctl("queue", "set", "fast", "durability=memory")
    words = ["deliver", "--count", 5, *CLIENT]
    assert "durability disk, 2 copies; clients not embedded" in ringperf(*words, "--socket", a.socket).stdout
    assert "durability memory, 1 copy" in ringperf(*words, "--socket", a.socket, "--queue", "fast").stdout


def test_the_consumer_reads_every_byte_unless_told_not_to(start, tmp_path):
    node, = start(with_sockets(Cluster(nodes=1, in_memory=True))).nodes
    (tmp_path / "alone.sock").symlink_to(node.socket)
    words = ["consume", "--socket", tmp_path / "alone.sock", "--warmup-ms", 0, "--cool-ms", 0, "--seconds", 0.1, *CLIENT]

    def consume(body, *more):
        node.run_ctl("publish", "ringperf-messages", input=body)
        value = result(*words, *more)
        assert value["throughput"]["gbit_s"] == pytest.approx(len(body) * 8e-9 / 0.1)
        return value["queue"]

    assert consume("a" * 99_999 + "b")["checksum"] != consume("a" * 100_000)["checksum"]
    # Without an admin socket beside the node's socket, the report does not guess the durability.
    assert consume("a", "--no-read") == {"embedded": False, "reads_bytes": False}


def test_sizes_reach_the_largest_message(start):
    node, = start(with_sockets(Cluster(nodes=1, in_memory=True))).nodes
    words = ["--socket", node.socket, "--size", "8320k", *CLIENT]
    with server("job", "--serve", "--socket", node.socket, "--queue", "job", *CLIENT), server("rr", "--serve", "--queue", "rr", *words):
        for mode in "deliver", "job", "rr":
            assert result(mode, "--queue", mode, "--count", 3, "--window", 3, *words)["rate"]["done"] == 3
    assert "limits.message_bytes" in ringperf("publish", *words, "--size", "9M", status=1).stderr

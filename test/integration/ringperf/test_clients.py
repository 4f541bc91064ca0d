# SPDX-License-Identifier: Apache-2.0
"""The modes that are clients of a node, or of another server."""
import re
import socket
import subprocess

import pytest

from harness.build import ROOT
from harness.cluster import Cluster
from harness.common import need, wait_until
from harness.libringpost import with_sockets
from harness.ports import free_port
from integration.ringperf.programs import (ADAPTIVE, PATIENT, SHARED, command, plot_sweep, report, result, ringperf,
                                           server, sharded)

CLIENT = [*PATIENT, *ADAPTIVE]


def at(port):
    return ["--peer", "127.0.0.1", "--port", port, "--seconds", 0.5, *PATIENT]


@pytest.fixture
def pair(start):
    """Two nodes whose `socket` serves libringpost."""
    c = Cluster(nodes=2, config={"queues": "{policies: [{match: full, depth_max: 65536}]}"}, in_memory=True)
    return start(with_sockets(c)).nodes


def test_the_etcd_modes(node):
    assert result("etcd-put", *at(node.port), "--connections", 2, "--window", 8)["rate"]["done"] > 20
    assert result("etcd-range", *at(node.port), "--keys", 100, "--window", 4)["rate"]["done"] > 20
    value = result("etcd-watch", *at(node.port), "--watchers", 20, "--rate", 50)
    assert value["rate"]["done"] == 25 * 20
    assert value["units"]["of"] == "events"
    assert value["units"]["per_s"] == pytest.approx(20 * value["rate"]["achieved"], abs=1)


def test_grpc():
    port = free_port()
    with server("grpc", "--serve", "--ipv4", "127.0.0.1", "--port", port):
        value = result("grpc", *at(port), "--window", 4)
    assert value["rate"]["done"] > 10
    assert value["latency_us"]["of"]
    assert 0 < value["latency_us"]["raw"]["p50"] <= value["latency_us"]["raw"]["max"]


def test_the_queue_modes(pair):
    def total(metric):
        return sum(node.stat(metric) for node in pair)

    a, b = (node.socket for node in pair)
    value = result("deliver", "--socket", a, "--consumer-socket", b, "--queues", 300, "--count", 3000, *CLIENT)
    assert value["rate"]["done"] == value["latency_us"]["samples"] == 3000
    assert value["setting"]["transport"] == "shm"
    assert total("queue_messages") == 0
    assert total("stream_link_sent_bytes") > 0

    assert result("publish", "--socket", a, "--count", 500, "--size", 3000, *CLIENT)["rate"]["done"] == 500
    assert total("queue_messages") == 500
    # On a slow machine, a short run can end before the queue's first message has crossed the link.
    for seconds in (0.3, 3, 30):
        value = report("consume", "--socket", b, "--warmup-ms", 0, "--seconds", seconds, *CLIENT)
        if value["rate"]["done"] > 0:
            break
    assert value["good"]
    assert value["rate"]["done"] > 0
    assert total("queue_messages") < 500
    pair[0].ctl("publish", "sized", "x")
    heading = ringperf("consume", "--socket", b, "--queue", "sized", "--seconds", 0.1, *CLIENT, status=None).stdout.splitlines()[0]
    assert heading.startswith("consume") and "64 B" not in heading

    with server("rr", "--serve", "--socket", b, "--queue", "requests", *CLIENT):
        assert result("rr", "--socket", a, "--queue", "requests", "--count", 100, *CLIENT)["rate"]["done"] == 100
    assert result("redeliver", "--socket", a, "--queue", "killed", "--count", 3, *PATIENT)["latency_us"]["samples"] == 3
    refused = ringperf("publish", "--socket", a, "--queue", "full", "--count", 100000, *CLIENT, status=1)
    assert "refused a message with FULL" in refused.stderr


def test_deliver_on_the_shard_of_an_embedded_node(tmp_path):
    config = tmp_path / "node.yml"
    config.write_text(f"listen_client_urls: http://127.0.0.1:{free_port()}\nlog_level: error\ndpdk: {{hugepages: off}}\n")
    value = result("deliver", "--node-config", config, "--count", 5000, *PATIENT)
    assert value["rate"]["done"] == 5000
    assert value["queue"] == {"embedded": True, "reads_bytes": True, "durability": "memory", "copies": 1}


def test_jobs_cross_two_nodes(pair):
    a, b = (node.socket for node in pair)
    with server("job", "--serve", "--socket", b, *CLIENT):
        for count, chunks, more in ((500, 1, ["--window", 64]), (20, 100, ["--window", 8, "--size", 16]),
                                    (20, 100, ["--window", 8, "--interleave"]), (4, 3, ["--window", 4, "--size", 500000])):
            value = result("job", "--socket", a, "--count", count, "--chunks", chunks, *more, *CLIENT)
            assert value["rate"]["done"] == value["latency_us"]["samples"] == count
            assert value["units"]["of"] == "chunks"
            assert round(value["units"]["per_s"] / value["rate"]["achieved"]) == chunks


def node_with_shards(start, count):
    return start(with_sockets(Cluster(nodes=1, config=sharded(count)))).nodes[0]


def shard_messages(value):
    return [shard["messages"] for shard in value["node"]["shards"]]


@pytest.mark.parametrize("shards, queues", [(8, 8), (3, 6)])
def test_several_queues_cover_the_shards(start, shards, queues):
    node = node_with_shards(start, shards)
    words = ["--socket", node.socket, "--queues", queues, *CLIENT]
    measured = [*words, "--count", 2400, "--size", 100, "--endpoint", f"unix:{node.admin}"]
    messages = result("deliver", *measured)
    with server("job", "--serve", "--queue", "jobs", *words):
        jobs = result("job", "--queue", "jobs", "--window", 16, "--chunks", 3, *measured)
        wait_until("the worker has a connection for each queue", lambda: node.stat("shm_connections") == queues)
        assert "cycles of the shards for each job" in ringperf("job", "--queue", "jobs", *measured, "--window", 64).stdout
    for value, size in ((messages, 100), (jobs, 400)):
        assert value["rate"]["done"] == value["latency_us"]["samples"] == 2400
        assert shard_messages(value) == [2400 // shards] * shards
        assert value["node"]["message_cycles"] > 0
        assert value["node"]["byte_cycles"] == pytest.approx(value["node"]["message_cycles"] / size)


def test_publish_and_consume_have_a_connection_on_each_shard(start):
    node = node_with_shards(start, 4)
    words = ["--socket", node.socket, "--queues", 4, "--endpoint", f"unix:{node.admin}", *CLIENT]
    subprocess.Popen(command("consume", *words, "--seconds", 3600))
    node.wait_stat("shm_connections", 4)
    value = result("publish", *words, "--count", 4000, "--size", "16k")
    node.wait_stat("shm_delivered", 4000)
    assert shard_messages(value) == [1000] * 4
    assert node.stat("shm_accepted") == 8
    assert sum(shard["work_share"] for shard in value["node"]["shards"]) == pytest.approx(1)


def test_the_sizing_guides_endings_cover_four_shards(start):
    node = node_with_shards(start, 4)
    guide = (ROOT / "docs/how-to/sizing.md").read_text()
    used = set()
    for queue in ("render-0", "render-1", "render-8", "render-9"):
        assert f"`{queue}`" in guide
        value = result("publish", "--socket", node.socket, "--queue", queue, "--count", 1, "--endpoint", f"unix:{node.admin}",
                       *CLIENT)
        used.add(shard_messages(value).index(1))
    assert used == {0, 1, 2, 3}


def test_the_queues_share_one_schedule_and_one_failure(pair):
    words = ["--socket", pair[0].socket, "--queues", 8]
    assert result("deliver", *words, "--rate", 100, "--warmup-ms", 205, "--seconds", 0.5, *CLIENT)["rate"]["done"] == 50
    assert result("deliver", *words, "--count", 3, *CLIENT)["rate"]["done"] == 3
    assert "cannot read the metrics" in ringperf("deliver", *words, "--endpoint", "unix:/absent", *CLIENT, status=1).stderr
    with server("job", "--serve", *words, "--queues", 2, *CLIENT):
        assert "the same --queues" in ringperf("job", *words, "--connect-s", 3, *ADAPTIVE, status=1).stderr


def test_a_sweep_compares_each_load_with_the_ideal_queue(pair, tmp_path):
    a, b = (node.socket for node in pair)
    result_file = tmp_path / "sweep.json"
    words = ["job", "--socket", a, "--workers", 8, "--service-us", 10000, "--seconds", 0.5, *CLIENT]
    with server("job", "--serve", "--socket", b, "--workers", 8, *CLIENT):
        value = report(*words, "--load", "50,60", "--json-file", result_file)
        assert re.search(r"^ +10 % +\d+ +\d+ +\d+ +- +- ", ringperf(*words, "--load", 10).stdout, re.M)
    assert value["good"]
    first = value["sweep"]["points"][0]
    assert first["load_percent"] == 50
    assert 120 < first["samples"] == round(0.5 * first["offered"]) < 280
    assert first["latency_us"]["p50"] >= first["ideal_latency_us"]["p50"] > 3000
    assert first["slowdown"]["p50"] >= first["ideal_slowdown"]["p50"] >= 1
    assert "p99 slowdown" in plot_sweep(result_file)


def test_a_sweep_counts_the_wait_before_a_submission_and_ends_at_saturation(pair):
    """The requester expects eight workers, but only one exists. A window of 1 keeps the whole backlog in the requester."""
    a = pair[0].socket
    with server("job", "--serve", "--socket", a, "--workers", 1, *CLIENT):
        value = report("job", "--socket", a, "--workers", 8, "--service-us", 5000, "--distribution", "fixed", "--load", "50,90",
                       "--window", 1, "--seconds", 0.25, "--warmup-ms", 0, "--cool-ms", 0, *CLIENT)
    point, = value["sweep"]["points"]
    assert point["saturated"]
    assert point["ideal_latency_us"]["p50"] < 6000
    assert point["latency_us"]["p50"] > 200000


def test_jobs_that_find_an_idle_worker_have_a_wait_time(pair):
    node = pair[0]
    node.ctl("publish", "unserved", "x")
    assert re.search(r"wait time, max +-", node.ctl("queue", "show", "unserved", "-d", "0"))
    with server("job", "--serve", "--socket", node.socket, "--queue", "prompt", *CLIENT):
        wait_until("the worker is ready", lambda: node.ctl_json("consumers", "prompt")["consumers"])
        ringperf("job", "--socket", node.socket, "--queue", "prompt", "--count", 10, *CLIENT)
        assert re.search(r"wait time, mean +\d", node.ctl("queue", "show", "prompt", "-d", "0"))


def test_job_reports_a_failure_and_a_wrong_response(pair):
    a = pair[0].socket
    r = ringperf("job", "--socket", a, "--queue", "unserved", "--connect-s", 3, *ADAPTIVE, status=1)
    assert "a job failed with DEADLINE_EXCEEDED" in r.stderr and "--serve" in r.stderr
    pair[0].ctl("queue", "set", "tiny", "bytes_max=1")
    r = ringperf("job", "--socket", a, "--queue", "tiny", "--connect-s", 3, *ADAPTIVE, status=1)
    assert "queue is full" in r.stderr and "--serve" not in r.stderr
    # The mode consume acks a job, which ends that job without a response.
    subprocess.Popen(command("consume", "--socket", a, "--queue", "acked", "--seconds", 60, *CLIENT))
    r = ringperf("job", "--socket", a, "--queue", "acked", "--count", 1, *CLIENT, status=1)
    assert "chunk 1 of a job is wrong" in r.stderr


@pytest.mark.parametrize("mode", ["jetstream", "nats"])
def test_the_nats_modes(tmp_path, mode):
    need("nats-server")
    port = free_port()
    subprocess.Popen(["nats-server", "-a", "127.0.0.1", "-p", str(port), "-js", "-sd", tmp_path])
    wait_until("nats-server listens", lambda: socket.create_connection(("127.0.0.1", port))).close()
    assert result(mode, *at(port), *SHARED, "--warmup-ms", 0, "--window", 16)["rate"]["done"] >= 16


@pytest.mark.long
def test_a_run_that_cannot_keep_its_schedule_gives_the_reason(pair):
    """A window of one job cannot keep the schedule on any machine."""
    a, b = (node.socket for node in pair)
    with server("job", "--serve", "--socket", a, *CLIENT):
        pair[1].wait_dispatcher("ringperf-messages")
        stalled = ringperf("job", "--socket", b, "--rate", 50_000_000, "--window", 1, *ADAPTIVE, status=1)
    assert " unsent, " in stalled.stdout and "filled the window" in stalled.stdout and not stalled.stderr

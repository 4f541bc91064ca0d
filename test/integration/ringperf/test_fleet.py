# SPDX-License-Identifier: Apache-2.0
"""Tests the mode fleet against ringpostd and nats-server."""
import os
import socket
import subprocess

import pytest

from harness.cluster import Cluster
from harness.common import MIB, need, wait_until, write_private
from harness.nats_wire import with_listeners
from harness.ports import free_port
from integration.ringperf.programs import PATIENT, SHARED, plot_sweep, report, result, ringperf

SHORT = ["--seconds", 0.5, "--warmup-ms", 0, "--cool-ms", 0]


def fleet_at(address):
    host, port = address.split(":")
    return ["fleet", "--peer", host, "--port", port, *SHARED, *PATIENT]


@pytest.fixture
def node(start):
    return start(with_listeners(Cluster(nodes=1))).nodes[0]


@pytest.mark.parametrize("protocol, counter, per_job", [("session", "jobs", 1), ("request", "jobs", 1), ("core", "core_publishes", 2)])
def test_each_client_has_a_connection(node, protocol, counter, per_job):
    value = result(*fleet_at(node.nats), "--protocol", protocol, "--requesters", 30, "--workers", 20, "--queues", 3, "--count", 500)
    assert value["rate"]["done"] == 500
    assert (node.stat("nats_accepts"), node.stat(f"nats_{counter}")) == (50, per_job * 500)


@pytest.mark.parametrize("size, response_size", [(100_000, 64), (64, 100_000)])
def test_workers_at_another_node_with_a_response_size(start, size, response_size):
    cluster, port = Cluster(nodes=2, in_memory=True), free_port()
    for n in cluster.nodes:
        n.extra["nats"] = {"listen": f"127.0.0.{n.index + 1}:{port}"}
    near, far = start(cluster).nodes
    words = [*fleet_at(f"127.0.0.1:{port}"), "--requesters", 3, "--workers", 2, "--size", size, "--response-size", response_size]

    assert result(*words, "--worker-peer", "127.0.0.2", "--count", 20)["rate"]["done"] == 20

    assert (near.stat("nats_accepts"), far.stat("nats_accepts")) == (3, 2)
    assert 0 <= near.stat("nats_received_bytes") - 20 * size < 50_000
    assert 0 <= far.stat("nats_received_bytes") - 20 * response_size < 50_000
    assert "check --worker-peer" in ringperf(*words, "--worker-peer", "127.0.0.3", status=1).stderr


def test_a_port_with_tls_and_a_login(start, ca, tmp_path):
    auth = {"required": True, "root_password_file": write_private(f"{tmp_path}/password", 'se"cret-pw'), "bcrypt_cost": 4}
    cluster = Cluster(nodes=1, port="vhost", config={"nats": {"listen": "10.77.0.1:4222", "tls": True}, "auth": auth,
                                                     "tls": ca.server_options()})
    os.environ.update(ETCDCTL_USER='root:se"cret-pw', RINGPOST_PASSWORD='se"cret-pw')
    node, = start(cluster).nodes
    plain = [*fleet_at("10.77.0.1:4222"), "--device", cluster.device(1), "--ipv4", "10.77.0.2", "--user", "root"]
    secure = [*plain, "--cacert", ca.cert]

    assert result(*secure, "--requesters", 100, "--count", 1000)["fleet"]["tls"]
    assert result(*secure, "--requesters", 4, "--count", 8, "--size", MIB, "--server-name", "localhost")["rate"]["done"] == 8
    assert (node.stat("nats_handshakes"), node.stat("nats_jobs")) == (208, 1008)

    assert "give its CA with --cacert" in ringperf(*plain, status=1).stderr
    assert "the certificate was rejected" in ringperf(*secure, "--server-name", "other", status=1).stderr
    assert "Authorization Violation" in ringperf(*secure, "--user", "nobody", status=1).stderr


def test_nats_server(ca):
    need("nats-server")
    port = free_port()
    subprocess.Popen(["nats-server", "-a", "127.0.0.1", "-p", str(port)])
    wait_until("nats-server listens", lambda: socket.create_connection(("127.0.0.1", port))).close()
    words = [*fleet_at(f"127.0.0.1:{port}"), "--requesters", 8, "--count", 100]
    assert result(*words, "--protocol", "core")["rate"]["done"] == 100
    assert "give --protocol core" in ringperf(*words, "--connect-s", 1, status=1).stderr
    assert "offers no TLS" in ringperf(*words, "--cacert", ca.cert, status=1).stderr


def test_too_few_requesters_are_named_as_the_limit(node):
    value = report(*fleet_at(node.nats), "--requesters", 1, "--service-us", 20000, "--distribution", "fixed", "--rate", 100, *SHORT)
    assert not value["good"] and value["fleet"]["postponed"] > 0 and value["fleet"]["generator_limit"]
    assert value["latency_us"]["corrected"]["p50"] > value["latency_us"]["raw"]["p50"] >= 20000


def test_a_sweep(node, tmp_path):
    result_file = tmp_path / "sweep.json"
    value = report(*fleet_at(node.nats), "--requesters", 64, "--workers", 8, "--service-us", 10000, "--load", "50,60", *SHORT,
                   "--json-file", result_file)
    first = value["sweep"]["points"][0]
    assert value["good"] and 120 < first["samples"] == round(0.5 * first["offered"]) < 280
    assert first["latency_us"]["p50"] >= first["ideal_latency_us"]["p50"] > 3000
    assert "p99 slowdown" in plot_sweep(result_file)

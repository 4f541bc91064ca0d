# SPDX-License-Identifier: Apache-2.0
"""Tests that health conditions appear in the log, the status, the health checks and the metrics, and end with their
cause.
"""
import json
import re
import signal
import urllib.error
import urllib.request
import uuid

import pytest

from harness import build
from harness.cluster import Cluster
from harness.common import wait_until, write_private

ALERTS = build.ROOT / "tools/grafana/alerts.yml"
CONFIG = {"health": "{grace_ms: 1000}"}


def http(node, path):
    try:
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(
                f"http://{node.client}{path}", timeout=30) as r:
            return r.status, r.read().decode()
    except urllib.error.HTTPError as e:
        return e.code, e.read().decode()


def expect(node, state, *names):
    """Waits until every report of the node shows exactly these conditions. Returns their messages."""
    messages = []

    def reported():
        status = node.ctl_json("status")
        messages[:] = [c["message"] for c in status["conditions"]]
        assert (status["state"], {c["name"] for c in status["conditions"]}) == (state, set(names)), status
        code = 503 if state == "unhealthy" else 200
        health, ready, text = http(node, "/health"), http(node, "/readyz?verbose"), node.ctl("status")
        assert health[0] == ready[0] == code, (health, ready)
        assert set(json.loads(health[1]).get("degraded", {})) == set(names), health
        samples = re.findall(r'^ringpost_health_condition{condition="(\w+)"} (\d+)', http(node, "/metrics")[1], re.M)
        assert {name for name, value in samples if value != "0"} == set(names)
        for name, _ in samples:
            assert f'condition="{name}"' in ALERTS.read_text(), f"{name} has no alert"
        for name in names:
            assert name in ready[1] and name in text and f"health: {name}: " in node.log_text(), name
        return True

    wait_until(f"node {node.index} is {state} with {names}", reported)
    assert http(node, "/livez")[0] == 200
    return " ".join(messages)


def unconfirmed_after_put(node, key):
    before = node.stat("repl_writes_unconfirmed")
    node.etcdctl("put", key, "v")
    return node.stat("repl_writes_unconfirmed") - before


def test_no_link(enter):
    """Two memif ports that are not connected to each other: the peers are online by gRPC only."""
    class Unplugged(Cluster):
        plugged = False

        def device(self, index):
            device = super().device(index)
            return device if self.plugged or index == 0 else device.replace("port.sock", "other.sock")

    c = enter(Unplugged(port="memif", config=CONFIG, in_memory=True))
    for n in c.nodes:
        assert "port 0 (net_memif0" in expect(n, "degraded", "port_down", "peer_without_link")
    c.plugged = True
    c.nodes[1].stop()
    c.nodes[1].start()
    for n in c.nodes:
        expect(n, "ready")
    assert "health: port_down ended" in c.nodes[0].log_text()


@pytest.mark.cluster(config={**CONFIG, "local_prefix": "/local/"}, in_memory=True)
def test_cut_off(cluster, freeze):
    """The only peer stops responding. Afterwards a drain fails the readiness check."""
    a, b = cluster.nodes
    with freeze(b):
        assert b.client in expect(a, "unhealthy", "isolated", "peer_unreachable")
        assert http(a, "/readyz?exclude=isolated")[0] == http(a, "/health?serializable=true")[0] == 200
        assert unconfirmed_after_put(a, "key") == 1
        assert unconfirmed_after_put(a, "/local/key") == 0
    expect(a, "ready")
    wait_until("a write is confirmed", lambda: unconfirmed_after_put(a, "key") == 0)
    a.ctl("drain")
    assert http(a, "/readyz")[0] == 503


def test_wrong_secret(enter):
    """One of three nodes has another secret. Only that node fails the readiness check."""
    c = Cluster(nodes=3, config=CONFIG, in_memory=True)
    odd = c.nodes[2]
    odd.extra["links"] = {"secret_file": write_private(f"{c.dir}/other-secret", "x" * 48)}
    enter(c)
    assert "secret is wrong" in expect(odd, "unhealthy", "isolated", "peer_rejected")
    assert odd.client in expect(c.nodes[0], "degraded", "peer_rejected")
    assert unconfirmed_after_put(odd, "key") == 1


def test_duplicate_id(enter):
    """Two of three nodes share an id. A second address of one node is not mistaken for a duplicate."""
    c = Cluster(nodes=3, config=CONFIG, in_memory=True)
    a, b, twin = c.nodes
    twin.uuid = b.uuid
    # The two processes must not share the runtime directory that DPDK derives from the UUID.
    twin.extra["dpdk"] = f"{{hugepages: off, extra_args: [--file-prefix=twin-{b.uuid}]}}"
    b.extra["listen_client_urls"] = f"http://0.0.0.0:{b.port}"
    for n in c.nodes:
        n.extra["initial_advertise_peer_urls"] = ",".join([m.client for m in c.nodes] + [f"127.0.0.2:{b.port}"])
    enter(c)
    for n in (b, twin):
        wait_until("both nodes report the duplicate", lambda: (
            "health: duplicate_node_id: " in n.log_text() and "[-]duplicate_node_id" in http(n, "/readyz")[1]))
    wait_until("the third node reports it", lambda: "the same node id as" in a.ctl("status"))
    twin.stop()
    twin.uuid = str(uuid.uuid4())
    twin.start()
    for n in c.nodes:
        expect(n, "ready")


@pytest.mark.cluster(config={**CONFIG, "limits": "{queue_memory_bytes: 8 MiB}"}, in_memory=True)
def test_memory_low(node):
    """A queue without consumers fills the message memory, until an operator purges the queue."""
    for i in range(100):
        if node.etcdctl("put", f"/q/hog/producer/{i}", data=b"x" * (1 << 18), check=False).returncode != 0:
            break
    assert "limits.queue_memory_bytes" in expect(node, "degraded", "memory_low")
    assert re.search(r"refusals\n  refused_memory +1 ", node.ctl("show", "drops")), node.ctl("show", "drops")
    node.ctl("queue", "purge", "hog")
    expect(node, "ready")


@pytest.mark.cluster(config=CONFIG, in_memory=True)
def test_dispatcher_lost(cluster):
    """A survivor counts the queues of a node that crashes, but not those of a node that stops in order."""
    a, b = cluster.nodes
    for sig, queues, expected in (signal.SIGTERM, ["kept"], 0), (signal.SIGKILL, ["one", "two"], 2):
        cluster.join()
        for queue in queues:
            b.etcdctl("put", f"/q/{queue}/producer/key", "value")
            a.wait_dispatcher(queue)
        b.stop(sig)
        expect(a, "unhealthy", "isolated", "peer_unreachable")
        wait_until(f"{expected} queues count as lost", lambda: a.stat("queue_dispatchers_lost") == expected)
        b.start()
    cluster.join()
    assert a.stat("queue_dispatchers_lost") == 2 and "was the dispatcher of 2 queues" in a.log_text()

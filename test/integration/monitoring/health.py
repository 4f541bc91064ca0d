#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Tests that health conditions appear in the log, the status, the health checks and the metrics, and end with their
cause.

usage: health.py BINARIES SCENARIO
"""
import json
import os
import pathlib
import re
import signal
import sys
import urllib.error
import urllib.request
import uuid

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "harness"))
from cluster import Cluster, need, wait_until

ALERTS = pathlib.Path(__file__).resolve().parents[3] / "tools/grafana/alerts.yml"
CONFIG = {"health": "{grace_ms: 1000}"}
DEADLINE_S = 60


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
        status = json.loads(node.ctl("status", "-j"))
        messages[:] = [c["message"] for c in status["conditions"]]
        assert (status["state"], {c["name"] for c in status["conditions"]}) == (state, set(names)), status
        code = 503 if state == "unhealthy" else 200
        health, ready, text = http(node, "/health"), http(node, "/readyz?verbose"), node.ctl("status")
        assert health[0] == ready[0] == code, (health, ready)
        assert set(json.loads(health[1]).get("degraded", {})) == set(names), health
        samples = re.findall(r'^ringpost_health_condition{condition="(\w+)"} (\d+)', http(node, "/metrics")[1], re.M)
        assert {name for name, value in samples if value != "0"} == set(names), samples
        for name, _ in samples:
            assert f'condition="{name}"' in ALERTS.read_text(), f"{name} has no alert"
        for name in names:
            assert name in ready[1] and name in text and f"health: {name}: " in node.log_text(), name
        return True

    wait_until(f"node {node.index} is {state} with {names}", DEADLINE_S, reported)
    assert http(node, "/livez")[0] == 200
    return " ".join(messages)


def unconfirmed_after_put(node, key):
    before = node.stats("ringpost_repl")["repl_writes_unconfirmed"]
    node.etcdctl("put", key, "v")
    return node.stats("ringpost_repl")["repl_writes_unconfirmed"] - before


def no_link(binaries):
    """Two memif ports that are not connected to each other: the peers are online by gRPC only."""
    class Unplugged(Cluster):
        plugged = False

        def device(self, index):
            device = super().device(index)
            return device if self.plugged or index == 0 else device.replace("port.sock", "other.sock")

    with Unplugged(binaries, port="memif", config=CONFIG) as c:
        for n in c.nodes:
            assert "port 0 (net_memif0" in expect(n, "degraded", "port_down", "peer_without_link")
        c.plugged = True
        c.nodes[1].stop()
        c.nodes[1].start()
        for n in c.nodes:
            expect(n, "ready")
        assert "health: port_down ended" in c.nodes[0].log_text()


def cut_off(binaries):
    """The only peer stops responding. Afterwards a drain fails the readiness check."""
    with Cluster(binaries, config={**CONFIG, "local_prefix": "/local/"}) as c:
        a, b = c.nodes
        c.join()
        b.process.send_signal(signal.SIGSTOP)
        try:
            assert b.client in expect(a, "unhealthy", "isolated", "peer_unreachable")
            assert http(a, "/readyz?exclude=isolated")[0] == http(a, "/health?serializable=true")[0] == 200
            assert unconfirmed_after_put(a, "key") == 1
            assert unconfirmed_after_put(a, "/local/key") == 0
        finally:
            b.process.send_signal(signal.SIGCONT)
        expect(a, "ready")
        wait_until("a write is confirmed", DEADLINE_S, lambda: unconfirmed_after_put(a, "key") == 0)
        a.ctl("drain")
        assert http(a, "/readyz")[0] == 503


def wrong_secret(binaries):
    """One of three nodes has another secret. Only that node fails the readiness check."""
    c = Cluster(binaries, nodes=3, config=CONFIG)
    odd, secret = c.nodes[2], os.path.join(c.dir, "other-secret")
    with open(os.open(secret, os.O_CREAT | os.O_WRONLY, 0o600), "w", encoding="ascii") as f:
        f.write("x" * 48)
    odd.extra["links"] = {"secret_file": secret}
    with c:
        assert "secret is wrong" in expect(odd, "unhealthy", "isolated", "peer_rejected")
        assert odd.client in expect(c.nodes[0], "degraded", "peer_rejected")
        assert unconfirmed_after_put(odd, "key") == 1


def duplicate_id(binaries):
    """Two of three nodes share an id. A second address of one node is not mistaken for a duplicate."""
    c = Cluster(binaries, nodes=3, config=CONFIG)
    a, b, twin = c.nodes
    twin.uuid = b.uuid
    # The two processes must not share the runtime directory that DPDK derives from the UUID.
    twin.extra["dpdk"] = f"{{hugepages: off, memory_mib: 224, extra_args: [--file-prefix=twin-{b.uuid}]}}"
    b.extra["listen_client_urls"] = f"http://0.0.0.0:{b.port}"
    for n in c.nodes:
        n.extra["initial_advertise_peer_urls"] = ",".join([m.client for m in c.nodes] + [f"127.0.0.2:{b.port}"])
    with c:
        for n in (b, twin):
            wait_until("both nodes report the duplicate", DEADLINE_S, lambda n=n: (
                "health: duplicate_node_id: " in n.log_text() and "[-]duplicate_node_id" in http(n, "/readyz")[1]))
        wait_until("the third node reports it", DEADLINE_S, lambda: "the same node id as" in a.ctl("status"))
        twin.stop()
        twin.uuid = str(uuid.uuid4())
        twin.start()
        for n in c.nodes:
            expect(n, "ready")


def memory_low(binaries):
    """A queue without consumers fills the message memory, until an operator purges the queue."""
    with Cluster(binaries, nodes=1, config={**CONFIG, "limits": "{queue_memory_bytes: 8 MiB}"}) as c:
        c.join()
        node, = c.nodes
        for i in range(100):
            if node.etcdctl("put", f"/q/hog/producer/{i}", data=b"x" * (1 << 18), check=False).returncode != 0:
                break
        assert "limits.queue_memory_bytes" in expect(node, "degraded", "memory_low")
        assert re.search(r"refusals\n  refused_memory +1 ", node.ctl("show", "drops")), node.ctl("show", "drops")
        node.ctl("queue", "purge", "hog")
        expect(node, "ready")


def dispatcher_lost(binaries):
    """A survivor counts the queues of a node that crashes, but not those of a node that stops in order."""
    def lost():
        return a.stats("ringpost_queue_dispatchers_lost")["queue_dispatchers_lost"]

    with Cluster(binaries, config=CONFIG) as c:
        a, b = c.nodes
        for sig, queues, expected in (signal.SIGTERM, ["kept"], 0), (signal.SIGKILL, ["one", "two"], 2):
            c.join()
            for queue in queues:
                b.etcdctl("put", f"/q/{queue}/producer/key", "value")
                a.wait_dispatcher(queue)
            b.stop(sig)
            expect(a, "unhealthy", "isolated", "peer_unreachable")
            wait_until(f"{expected} queues count as lost", DEADLINE_S, lambda n=expected: lost() == n)
            b.start()
        c.join()
        assert lost() == 2 and "was the dispatcher of 2 queues" in a.log_text()


need("etcdctl")
SCENARIOS = (no_link, cut_off, wrong_secret, duplicate_id, memory_low, dispatcher_lost)
{f.__name__: f for f in SCENARIOS}[sys.argv[2]](sys.argv[1])

# SPDX-License-Identifier: Apache-2.0
"""Tests the monitoring interfaces of two nodes under load.

- `show drops` accounts for every message at every check.
- /metrics passes prometheus_client's OpenMetrics parser and promtool, and matches docs/reference/metrics.md.
- /metrics?all adds the other metrics.
- Every metric that the dashboard and the alerts of tools/grafana use exists, and the rules pass alerts_test.yml.
- A real Prometheus scrapes both nodes and evaluates every expression of the dashboard and the alerts.
- DPDK's telemetry socket serves the /ringpost/ commands, including the TCP connections.
"""
import http.client
import json
import os
import re
import socket
import subprocess
import urllib.parse
import urllib.request

import pytest
import yaml

from harness import build, metric_names, schemas
from harness.cluster import Cluster
from harness.common import need, run, wait_until
from harness.load import Load
from harness.ports import free_port

GRAFANA = build.ROOT / "tools/grafana"
MESSAGES = 1500
# promtool objects to some of etcd's names, and reads "for_us" as microseconds.
NOT_OURS = re.compile(r"^(etcd_|grpc_|process_|ringpost_net_drop_not_for_us)")


def ask(node, accept=None, port=None, path="/metrics"):
    c = http.client.HTTPConnection("127.0.0.1", port or node.port, timeout=60)
    c.request("GET", path, headers={"Accept": accept} if accept else {})
    r = c.getresponse()
    text = r.read().decode()
    c.close()
    assert r.status == 200, (r.status, text[:200])
    return r.getheader("Content-Type"), text


def drops(node):
    m = schemas.validate("show_drops", node.ctl_json("show", "drops"))["messages"]
    out = m["delivered"] + m["passed_on"] + m["stored"] + sum(r["count"] for r in m["reasons"])
    assert m["lost"] == 0 and m["in"] == out, m
    return m


def look_during(nodes, load):
    """Check the balance until the load ends. Return the number of checks, and how many saw new figures."""
    looks, moved, last = 0, 0, None
    while not load.ended:
        now = [drops(n) for n in nodes]
        looks += 1
        moved += last is not None and now != last
        last = now
    load.end()
    return looks, moved


def balance(nodes):
    """The message counters balance while messages flow. A slow machine needs a longer load for enough checks."""
    for rate in (1000, 250, 60, 15):
        looks, moved = look_during(nodes, Load(nodes, messages=MESSAGES, rate=rate, prefix=f"at{rate}"))
        if looks >= 3 and moved >= 2:
            break
    assert looks >= 3 and moved >= 2, f"{looks} looks, {moved} of them saw other figures"
    end = [drops(n) for n in nodes]
    assert sum(m["delivered"] for m in end) >= MESSAGES, end
    text = nodes[0].ctl("show", "drops")
    assert re.search(r"^  lost +0$", text, re.M)


def exported_balance(node):
    """The stable metrics alone account for every message, as the alert RingpostMessagesUnaccounted expects."""
    text = ask(node)[1]
    entered, left, stored = (sum(map(int, re.findall(rf"^ringpost_queue_{name}{{.*}} (\d+)$", text, re.M)))
                             for name in ("enqueued_total", "outcomes_total", "messages"))
    assert entered == left + stored
    return entered


def openmetrics(node, names):
    parser = pytest.importorskip("prometheus_client.openmetrics.parser")
    accept = "application/openmetrics-text;version=1.0.0,text/plain;version=0.0.4;q=0.5"
    kind, text = ask(node, accept)
    assert kind.startswith("application/openmetrics-text; version=1.0.0")
    families = list(parser.text_string_to_metric_families(text))
    everything = {f.name for f in parser.text_string_to_metric_families(ask(node, accept, path="/metrics?all=true")[1])}
    assert len(everything) > 250 and everything <= metric_names.every()
    for f in families:
        assert f.name in names, f"{f.name} is not in docs/reference/metrics.md"
        kind, labels = names[f.name]
        assert f.type == kind, (f.name, f.type, kind)
        assert f.documentation, f.name
        for s in f.samples:
            assert set(s.labels) - {"le"} <= labels, (f.name, s.labels, labels)
    return {s.name for f in families for s in f.samples}


def promtool(node):
    r = run("promtool", "check", "metrics", input=ask(node, path="/metrics?all")[1], status=None)
    said = [line for line in (r.stdout + r.stderr).splitlines() if line.strip() and not NOT_OURS.match(line)]
    assert not said and r.returncode in (0, 3)
    run("promtool", "check", "rules", GRAFANA / "alerts.yml")
    run("promtool", "test", "rules", build.ROOT / "test/modules/metrics/alerts_test.yml")


def expressions():
    """Returns the PromQL expressions of the dashboard and the alerts."""
    board = json.loads((GRAFANA / "ringpost.json").read_text())
    found = [t["expr"] for p in board["panels"] for t in p.get("targets", [])]
    for group in yaml.safe_load((GRAFANA / "alerts.yml").read_text())["groups"]:
        found += [r["expr"] for r in group["rules"]]
    assert len(found) > 60, len(found)
    return found


def names_exist(samples):
    """The node exports the metrics that the expressions use. A few appear only when they have a value."""
    some = re.compile(r"\b((?:ringpost|etcd|grpc_server|process)_\w+)")
    used = {n for e in expressions() for n in some.findall(re.sub(r'"[^"]*"', '""', e))}
    assert len(used) > 40
    # These nodes have no data_dir. raft/test_members.py looks for the dashboard's metrics of Raft mode.
    # The nodes also run no jobs. test_pools.py looks for the metrics of jobs.
    # The nodes have no TLS either. security/test_restart_check.py looks for the metric of certificates.
    # lint/test_metrics.py checks the metrics of ringpost-http, and modules/sinks those of the sinks.
    elsewhere = ("ringpost_raft_", "ringpost_durable_", "etcd_disk_", "ringpost_by_queue_", "ringpost_certificate_",
                 "ringpost_http_", "ringpost_clickhouse_", "ringpost_postgres_")
    missing = sorted(n for n in used - set(samples) if not n.startswith(elsewhere))
    assert len(missing) < 6, f"not in the output: {missing}"


def query(port, expression):
    with urllib.request.urlopen(f"http://127.0.0.1:{port}/api/v1/query?" + urllib.parse.urlencode(
            {"query": expression}), timeout=60) as r:
        value = json.loads(r.read())
    assert value["status"] == "success", (expression, value)
    return value["data"]["result"]


def prometheus(cluster, folder):
    port = free_port()
    config = folder / "prometheus.yml"
    config.write_text(f"""global: {{scrape_interval: 1s, evaluation_interval: 1s}}
rule_files: [{GRAFANA / 'alerts.yml'}]
scrape_configs:
  - job_name: ringpost
    static_configs: [{{targets: [{', '.join(f'"{n.client}"' for n in cluster.nodes)}]}}]
""")
    with open(folder / "prometheus.log", "wb") as log:
        subprocess.Popen(["prometheus", f"--config.file={config}", f"--storage.tsdb.path={folder / 'tsdb'}",
                          f"--web.listen-address=127.0.0.1:{port}"], stdout=log, stderr=log)
    wait_until("both nodes have been scraped twice",
               lambda: len(query(port, 'count_over_time(ringpost_shard_busy_ratio{shard="0"}[1m]) >= 2')) == 2, 120)
    # A scrape that takes longer than the interval fails, and the next one corrects the result.
    wait_until("both nodes are up", lambda: [r["value"][1] for r in query(port, 'up{job="ringpost"}')] == ["1", "1"], 120)
    for e in expressions():
        query(port, e.replace("$__rate_interval", "1m").replace("$instance", ".*").replace("$queue", ".*"))
    assert not query(port, 'ALERTS{alertname=~"RingpostMessagesUnaccounted|RingpostNotAcceptingWrites"}')
    wait_until("no node is reported down", lambda: not query(port, 'ALERTS{alertname="RingpostDown"}'))


def telemetry_of(node):
    base = "/var/run" if os.geteuid() == 0 else os.environ.get("XDG_RUNTIME_DIR", "/tmp")
    s = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    s.settimeout(60)
    s.connect(f"{base}/dpdk/ringpost-{node.uuid}/dpdk_telemetry.v2")
    s.recv(1024)

    def command(text):
        s.send(text.encode())
        return json.loads(s.recv(1 << 16).decode())[text.split(",")[0]]
    return command


def connections(node, command):
    """Checks that DPDK telemetry reports the same TCP connections as `show tcp`."""
    shown = node.ctl_json("show", "tcp")["connections"]
    assert shown, "no connection"
    listed_, lines = command("/ringpost/tcp"), ["%(local)s %(peer)s %(state)s" % c for c in shown]
    assert listed_ == lines, (listed_, lines)
    moving = {"unsent_bytes", "unacked_bytes", "pipe_bytes", "unconsumed_bytes", "cwnd_bytes", "srtt_ns", "rttvar_ns",
              "rtt_min_ns", "rto_ns", "reo_window_ns", "age_ns", "sent_bytes", "received_bytes", "receive_window_bytes"}
    for c in shown:
        told = command(f"/ringpost/tcp,{c['peer']}")
        if told["connections"] > 1:
            told = next(t for t in (command(f"/ringpost/tcp,{c['peer']},{i}") for i in range(told["connections"]))
                        if t["local"] == c["local"])
        del told["connections"]
        for name, value in c.items():
            if name in ("timer", "keepalive"):
                continue
            if value is None:
                assert name not in told, (name, told)
            elif name not in moving:
                assert told.pop(name) == value, (name, value, told)
            else:
                assert isinstance(told.pop(name), int)
        assert told.pop("timer", "none") and told.pop("timer_in_ns", 0) >= 0
        assert not [n for n in told if not n.startswith("keepalive_")], told
    assert command("/ringpost/tcp,192.0.2.1") == {"connections": 0}
    assert command("/ringpost/tcp,nonsense") is None
    return True


def dpdk(node):
    command = telemetry_of(node)
    assert "/ringpost/metrics" in command("/")
    port, = command("/ethdev/list")
    assert command(f"/ethdev/info,{port}")["name"] == "net_memif0"
    assert command(f"/ethdev/stats,{port}")["ipackets"] > 0
    assert command("/ringpost/info")["shards"] == 1, command("/ringpost/info")
    names = []
    while page := command(f"/ringpost/names,{len(names)}"):
        names += page
        assert len(names) == len(set(names))
    assert set(names) == metric_names.every()
    puts = command("/ringpost/metrics,ringpost_queue_puts")["ringpost_queue_puts"]
    assert puts == node.stat("queue_puts") > 0
    shard = command("/ringpost/shard,0")
    assert shard["ringpost_shard_busy_ns"] > 0 and shard["ringpost_shard_items"] > 0, shard
    assert command("/ringpost/shard,7") in ({}, None)
    seen, skip_ = {}, 0
    while True:
        page = command(f"/ringpost/metrics,,{skip_}")
        skip_ = page.pop("next", 0)
        assert not seen.keys() & page.keys(), seen.keys() & page.keys()
        seen.update(page)
        if not skip_:
            break
    assert len(seen) > 250 and "process_cpu_us" in seen, sorted(seen)
    m = command("/ringpost/drops")
    assert m["lost"] == 0 and m["in"] > 0, m
    # A retransmission between the two views changes a connection, so the comparison may need another try.
    wait_until("telemetry and `show tcp` agree", lambda: connections(node, command))


def figures(node):
    """After a load, the metrics of the shard's loop exist and have plausible values."""
    s = node.stats("ringpost_shard_")
    assert 0 < s["shard_busy_ratio"] <= 1, s
    assert s["shard_item_cycles"] > 0 and s["shard_message_cycles"] > 0 and s["shard_items"] > 0, s
    assert s["shard_rx_burst_frames_count"] > 0 and s["shard_ring_burst_messages_count"] > 0, s
    assert node.stat("ring_size") > 1000


def test_monitoring(tmp_path):
    need("prometheus", "promtool")
    names, own = metric_names.stable(), free_port()
    cluster = Cluster(nodes=2, port="memif", config={
        "dpdk": "{hugepages: off, telemetry: true}"}, in_memory=True)
    cluster.nodes[0].extra["metrics"] = f'{{listen: "127.0.0.1:{own}"}}'
    with cluster:
        cluster.join()
        balance(cluster.nodes)
        assert sum(exported_balance(n) for n in cluster.nodes) >= MESSAGES
        figures(cluster.nodes[0])
        assert "ringpost_queue_puts_total" in ask(cluster.nodes[0], port=own)[1]
        samples = openmetrics(cluster.nodes[0], names)
        promtool(cluster.nodes[0])
        names_exist(samples)
        dpdk(cluster.nodes[1])
        prometheus(cluster, tmp_path)
        runtime = [f"/var/run/dpdk/ringpost-{n.uuid}" for n in cluster.nodes]
    assert not [d for d in runtime if os.path.exists(d)], runtime

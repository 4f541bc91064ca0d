# SPDX-License-Identifier: Apache-2.0
"""Tests that a failing pool of HTTP servers shows in doctor, on the status page and in the shipped alerts."""
import collections
import re
import signal
import subprocess
import time

import pytest

from clients.programs import DOWNLOADS
from harness import build, http_proxy
from harness.browser import Browser
from harness.cluster import Cluster
from harness.common import need, wait_until
from harness.nats_wire import with_listeners
from harness.ports import free_port
from integration.http.rig import DEAF, GATE, OK, Call, Rig, Script, fetch, whole
from integration.jobs.test_ejection import findings
from modules.metrics.test_telemetry import query

pytestmark = DOWNLOADS

AS_TASK = {"Prefer": "respond-async"}
# A minute of the alert rules lasts this long in the test.
MINUTE_S = 6


@pytest.fixture
def rig(enter, start):
    """A Rig with two nodes. The relays use the first node, and start_door() uses the second."""
    return Rig(enter, http_proxy.program(), start(with_listeners(Cluster(nodes=2, resume_ms=None, in_memory=True))))


def start_door(rig, *queues):
    return rig.door(*(f"--queue={queue}" for queue in queues), node=rig.cluster.nodes[1])


def start_server(rig, queue, *options):
    return rig.server("--health=/health", "--slots=2", *options, queue=queue)


def start_unhealthy_server(rig, queue):
    server = start_server(rig, queue)
    (server.dir / "sick").touch()
    rig.wait_state(server, "not ready")
    return server


def start_failures(rig):
    """Starts pools that fail in different ways. Returns the unhealthy server, and the waiting calls by queue."""
    door = start_door(rig, "errors", "task-errors", "unhealthy", "no-relay", "hung")
    for queue in ("errors", "task-errors"):
        start_server(rig, queue)
    for status in (404, 500, 500, 503):
        fields = Script(whole(status)).fields
        assert fetch(door, "/q/errors/", fields).status == status
        assert fetch(door, "/q/task-errors/", {**fields, **AS_TASK}, b"x").status == 202
    hung = rig.server("--slots=1", queue="hung")
    leaving = Call(door, "/q/hung/", Script(DEAF).fields)
    hung.wait_request("/")
    leaving.close()
    unhealthy = start_unhealthy_server(rig, "unhealthy")
    return unhealthy, {queue: Call(door, f"/q/{queue}/") for queue in ("unhealthy", "no-relay", "hung")}


def test_doctor_and_top(rig):
    def messages(check):
        return {finding["queue"]: finding["message"] for finding in findings(rig.node, check)}

    unhealthy, waiting = start_failures(rig)
    wait_until("the faults count", lambda: re.match("3 of the 4 jobs .* marked as a fault", messages("jobs_failing")["errors"]))
    wait_until("the attempts count", lambda: "3 of the 4 attempts" in messages("tasks_failing")["task-errors"])
    wait_until("no worker is ready", lambda: messages("no_worker_ready").keys() == waiting.keys())
    assert not messages("pool_saturated")
    assert rig.ask("queue", "show", "errors", "-d", "0")["queue"]["job_codes"] == [{"name": "OK", "count": 4}]
    top = rig.node.run_ctl("top", "-n", "1", "-d", "0.1", endpoints=rig.node.client).stdout
    for row in ("errors +failing .* 75%", "task-errors +failing .* 75%", "unhealthy +no worker"):
        assert re.search(f"^{row}", top, re.M)

    (unhealthy.dir / "sick").unlink()
    assert waiting["unhealthy"].reply().result == OK
    wait_until("the finding has ended", lambda: "unhealthy" not in messages("no_worker_ready"))


def test_doctor_notices_a_pool_whose_clients_give_up(rig):
    door, server = start_door(rig, "hung"), rig.server("--abort-on-close", queue="hung")
    for path in ("/a", "/b", "/c"):
        leaving = Call(door, f"/q/hung{path}", Script(GATE).fields)
        server.wait_request(path)
        leaving.close()
    finding, = wait_until("doctor reports the pool", lambda: findings(rig.node, "jobs_unanswered"))
    assert "3 jobs were cancelled" in finding["message"]
    assert fetch(door, "/q/hung/").result == OK
    wait_until("the finding has ended", lambda: not findings(rig.node, "jobs_unanswered"))


@pytest.mark.long
def test_status_page(enter, rig):
    def visit(name, fragment, *texts):
        browser.open(f"http://{rig.node.client}/ui#/{fragment}")
        browser.wait_text(*texts)
        browser.screenshot(f"failing-{name}")

    def texts_of(selector):
        return set(browser.evaluate(f"[...document.querySelectorAll('{selector}')].map(e => e.textContent)"))

    browser = enter(Browser(height=1400))
    _, waiting = start_failures(rig)
    visit("jobs", "queue?name=errors", "Failed in 5 min 75 % of 4 jobs", "marked as a fault 3 75 %", "Ready workers 1 of 1")
    assert texts_of(".pill.red") == {"failing"}
    visit("tasks", "queue?name=task-errors", "Failed in 5 min 75 % of 4 attempts", "Tasks per second")
    assert texts_of(".pill.red") == {"failing"}
    visit("unhealthy", "queue?name=unhealthy", "waiting no worker is ready", "Ready workers 0 of 1")
    assert texts_of(".pill.red") == {"no worker is ready"}
    visit("overview", "", "no worker ready")
    wait_until("the banner names the pools", lambda: texts_of(".banner.red a") == {"errors", "task-errors", *waiting})
    assert not browser.problems


def start_prometheus(cluster, folder):
    """Starts Prometheus with the shipped rules, whose times are shortened, and returns the port."""
    unit_ms = {"m": MINUTE_S * 1000, "s": MINUTE_S * 1000 // 60}
    rules = (build.ROOT / "tools/grafana/alerts.yml").read_text()
    rules = re.sub(r"(for: |\[)(\d+)([ms])\b", lambda m: f"{m[1]}{int(m[2]) * unit_ms[m[3]]}ms", rules)
    rules = re.sub(r"(_seconds\) > )(\d+)", lambda m: f"{m[1]}{int(m[2]) * MINUTE_S / 60}", rules)
    (folder / "alerts.yml").write_text(rules)
    (folder / "prometheus.yml").write_text(f"""
global: {{scrape_interval: {15 * unit_ms['s']}ms, evaluation_interval: {15 * unit_ms['s']}ms}}
rule_files: [alerts.yml]
scrape_configs: [{{job_name: ringpost, static_configs: [{{targets: {[node.client for node in cluster.nodes]}}}]}}]
""")
    port = free_port()
    with open(folder / "prometheus.log", "wb") as log:
        subprocess.Popen(["prometheus", "--config.file=prometheus.yml", "--storage.tsdb.path=tsdb",
                          f"--web.listen-address=127.0.0.1:{port}"], cwd=folder, stdout=log, stderr=log)
    wait_until("the nodes have been scraped", lambda: len(query(port, "up == 1")) == len(cluster.nodes), 120)
    return port


def alerts_so_far(port, state):
    """Returns the (queue, alert) that have ever had a state."""
    series = query(port, f'max_over_time(ALERTS{{alertstate="{state}",queue!=""}}[1d])')
    return {(s["metric"]["queue"], s["metric"]["alertname"]) for s in series}


class Clients:
    """Sends each pool a request every 20 s of the rules' time. A client gives up after a minute."""

    def __init__(self, door, queues):
        self.door, self.queues, self.rounds = door, queues, collections.deque()

    def run(self, minutes):
        for _ in range(3 * minutes):
            self.rounds.append([Call(self.door, f"/q/{q}/", AS_TASK if q.startswith("task-") else {}, b"x") for q in self.queues])
            time.sleep(MINUTE_S / 3)
            if len(self.rounds) == 3:
                for call in self.rounds.popleft():
                    call.close()


@pytest.mark.long
def test_alerts(rig, tmp_path):
    need("prometheus")
    wanted = {"errors": "RingpostJobsFailing", "task-errors": "RingpostTaskAttemptsFailing", "no-relay": "RingpostNoWorkerReady",
              "unhealthy": "RingpostNoWorkerReady", "frozen": "RingpostNoWorkerReady", "frozen-relay": "RingpostNoWorkerReady",
              "hung": "RingpostJobsUnanswered"}
    port = start_prometheus(rig.cluster, tmp_path)
    door = start_door(rig, *wanted, "healthy", "idle", "cold")
    for queue in ("errors", "task-errors"):
        start_server(rig, queue).answer_all(Script(whole(500)))
    start_unhealthy_server(rig, "unhealthy")
    start_server(rig, "frozen").process.send_signal(signal.SIGSTOP)
    start_server(rig, "frozen-relay").relay.process.send_signal(signal.SIGSTOP)
    # This server passes its health checks, and gets each slot back when the client leaves.
    start_server(rig, "hung", "--abort-on-close").answer_all(Script(GATE))
    start_server(rig, "healthy")
    idle = start_server(rig, "idle")
    assert fetch(door, "/q/idle/").result == OK
    idle.relay.stop()
    cold = start_unhealthy_server(rig, "cold")

    clients = Clients(door, [*wanted, "healthy", "cold"])
    clients.run(minutes=5)
    (cold.dir / "sick").unlink()
    clients.run(minutes=12)
    for _ in range(40):
        clients.run(minutes=1)
        fired = alerts_so_far(port, "firing")
        if fired >= wanted.items():
            break
    assert fired >= wanted.items()
    assert {queue for queue, _ in fired} == wanted.keys()
    assert ("unhealthy", "RingpostPoolSaturated") not in fired
    assert ("cold", "RingpostNoWorkerReady") in alerts_so_far(port, "pending")
    assert fetch(door, "/q/cold/").result == OK

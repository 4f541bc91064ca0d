# SPDX-License-Identifier: Apache-2.0
"""Tests what an operator sees of worker pools: in doctor, top, queue show, /metrics and the status page."""
import json
import re
import subprocess
import urllib.request

import pytest

from harness import build, schemas
from harness.browser import Browser
from harness.cluster import Cluster, consumer_key
from harness.common import WAIT_S, wait_until
from harness.queue_client import Client

# The value of doctor's --seconds.
STUCK_S = 3


class Site:
    """A cluster whose workers, on the first node, run the data of each job as a shell script. The requesters and the
    operator use the last node."""

    def __init__(self, start, nodes=2):
        self.cluster = start(Cluster(nodes=nodes, config={"stop": "{grace_ms: 100}"}, in_memory=nodes > 1))
        self.first, self.last = self.cluster.nodes[0], self.cluster.nodes[-1]
        self.client = Client(self.first)

    def start(self, node, *words):
        return subprocess.Popen(node.ctl_command(*words, endpoints=node.client), stdin=subprocess.DEVNULL,
                                stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)

    def ctl(self, *words):
        return self.last.run_ctl(*words, endpoints=self.last.client, status=None).stdout

    def ask(self, schema, *words):
        return schemas.validate(schema, json.loads(self.ctl(*words, "-j")))

    def show(self, queue):
        return self.ask("queue_show", "queue", "show", queue, "-d", "0")["queue"]

    def wait_queue(self, queue, **wanted):
        def matches():
            q = self.show(queue)
            assert wanted.items() <= q.items()
            return True
        wait_until(f"{queue} has {wanted}", matches)

    def work(self, queue, *options, slots=1):
        self.start(self.first, "work", queue, "--slots", str(slots), *options, "--", "sh")
        self.wait_queue(queue, slots_free=slots)

    def submit(self, queue, script, *options):
        return self.start(self.last, "run", queue, "-t", "10m", *options, script)

    def hold(self, queue, *options, step=":"):
        """Submits a job that repeats `step` for as long as its worker lives."""
        return self.submit(queue, f"while kill -0 $PPID; do {step}; sleep 0.2; done", *options)

    def put(self, queue, settings=""):
        self.client.put(f"/q/{queue}/p/k{settings}", "x")

    def consume(self, queue, prefetch):
        """Starts a consumer that never acks."""
        key = consumer_key(f"{queue}")
        self.first.etcdctl("put", key, f";prefetch={prefetch}")
        self.first.watch(key)
        self.wait_queue(queue, consumers_local=1)

    def findings(self):
        return {(f["check"], f["queue"]): f for f in self.ask("doctor", "doctor", "--seconds", str(STUCK_S))["findings"]}

    def metrics(self):
        """Returns the samples of all nodes that have the label `queue`, by (name, queue, other label values)."""
        parser = pytest.importorskip("prometheus_client.parser")
        found = {}
        for node in self.cluster.nodes:
            with urllib.request.urlopen(f"http://{node.client}/metrics?all", timeout=WAIT_S) as r:
                samples = [s for family in parser.text_string_to_metric_families(r.read().decode())
                           for s in family.samples]
            assert len({(s.name, *s.labels.items()) for s in samples}) == len(samples), "a series appears twice"
            for s in samples:
                if "queue" in s.labels:
                    key = (s.name, s.labels["queue"], *(v for k, v in s.labels.items() if k not in ("queue", "shard")))
                    found[key] = found.get(key, 0) + s.value
        return found


def start_pools(site):
    """Starts pools that stream, hang, fail and lack slots."""
    for queue in ("healthy", "hung", "broken", "busy"):
        site.work(queue, slots=2 if queue == "healthy" else 1)
    site.hold("healthy", step="echo token")
    site.hold("hung")
    for _ in range(3):
        site.hold("busy", step="echo token")
    assert site.submit("healthy", "echo done").wait(WAIT_S) == 0
    assert [site.submit("broken", script).wait(WAIT_S) for script in ["exit 69"] * 5 + ["echo done"]] == [1] * 5 + [0]
    site.wait_queue("broken", recent_jobs=6, recent_failures=5, failing=True)
    site.wait_queue("busy", ready=2, saturated=True)


def check_doctor(site):
    wait_until("the streaming job is older than the limit",
               lambda: site.show("healthy")["in_flight_oldest_ns"] > 2e9 * STUCK_S)
    wanted = {("jobs_failing", "broken"), ("pool_saturated", "busy")}

    def right():
        found = site.findings()
        assert found.keys() == wanted
        return found
    found = wait_until("doctor names the two pools with problems, and no long job", right)
    failing = found["jobs_failing", "broken"]
    assert failing["severity"] == "error" and re.match(r"5 of the 6 jobs .* WORKER_ERROR", failing["message"]), failing


def check_reply_queue_worker(site):
    """The failure of a worker that answers on the reply queue counts too, with the worker's code."""
    watch = site.first.watch(consumer_key("legacy"))
    site.wait_queue("legacy", consumers_local=1)
    job = site.submit("legacy", "data")
    wait_until("the worker has the job", lambda: len(watch.lines()) > 3)
    key, envelope = watch.lines()[1:3]
    site.first.etcdctl("put", f"/q/{json.loads(envelope)['reply_to']}/p/{key.rsplit('/', 1)[1]}",
                       '{"v":1,"final":true,"error":{"code":"NO \\"GPU\\""}}')
    assert job.wait(WAIT_S) == 1
    site.wait_queue("legacy", job_codes=[{"name": 'NO "GPU"', "count": 1}])


def check_metrics(site):
    m = site.metrics()
    for key, value in {("jobs_total", "broken", "WORKER_ERROR"): 5, ("jobs_total", "broken", "OK"): 1,
                       ("jobs_total", "broken", "WORKER_LOST"): 0, ("jobs_total", "legacy", 'NO "GPU"'): 1,
                       ("outcomes_total", "broken", "jobs_failed"): 5, ("enqueued_total", "busy"): 3,
                       ("deliveries_total", "busy"): 1, ("wait_seconds_count", "broken"): 6,
                       ("run_seconds_count", "broken"): 6, ("first_chunk_seconds_count", "broken"): 1,
                       ("consumers", "healthy"): 1, ("slots_free", "healthy"): 1, ("slots_free", "busy"): 0,
                       ("saturated", "busy"): 1, ("saturated", "hung"): 0}.items():
        assert m[(f"ringpost_by_queue_{key[0]}", *key[1:])] == value, key
    assert m["ringpost_queue_silent_seconds", "hung"] == 0
    assert {key[1] for key in m if key[0] == "ringpost_by_queue_consumers"} == {"healthy", "hung", "broken", "busy", "legacy"}


def test_jobs(start):
    site = Site(start)
    start_pools(site)
    check_doctor(site)
    check_reply_queue_worker(site)
    check_metrics(site)
    top = site.ctl("top", "-n", "1", "-d", "0.1")
    assert re.search(r"^POOL .*\nbroken +failing +1 +0 +83%.*\nbusy +saturated +0 ", top, re.M)
    assert [q["name"] for q in site.ask("top", "top", "-n", "1", "-d", "0.1")["queues"] if q["failing"]] == ["broken"]
    text = site.ctl("queue", "show", "broken", "-d", "0")
    assert re.search(r"^run time +p50 <= ", text, re.M) and "WORKER_ERROR: 5" in text, text


def start_waiting(site):
    """Starts a queue for each reason to wait, and returns the reasons by queue."""
    site.first.ctl("queue", "set", "stopped", "paused=true")
    site.first.ctl("queue", "set", "slow", "rate_limit=1")
    site.first.ctl("queue", "set", "ordered", "group_limit=1")
    for queue in ("stopped", "slow", "ordered", "later"):
        site.consume(queue, 1000)
    site.consume("tenants", 4)
    site.work("models", "--capabilities", "cpu")
    site.put("stopped")
    site.put("later", "/;delay_ms=3600000")
    for group in ["acme"] * 12 + ["globex"] * 3 + ["initech"]:
        site.put("tenants", f"/;group={group};affinity=chat")
    for _ in range(2):
        site.put("ordered", "/;group=acme")
        site.submit("models", "true", "--need", "cpu,h100", "--wait")
    for _ in range(240):
        site.put("slow")
    site.wait_queue("models", missing_capabilities=[{"name": "h100", "count": 2}])
    site.wait_queue("tenants", saturated=True, groups=3, affinity_hits=3, affinity_misses=1, largest_groups=[
        {"name": "acme", "count": 8}, {"name": "globex", "count": 3}, {"name": "initech", "count": 1}])
    return {"stopped": "paused", "slow": "rate limit", "ordered": "group limit", "later": "delay",
            "models": "no capable consumer", "tenants": "free slot"}


def check_reason(site, queue, reason):
    def shown():
        last = site.ask("queue_peek", "queue", "peek", queue, "-n", "1000")["messages"][-1]
        assert last["waits_for"] == reason, last
        assert site.ask("trace", "trace", queue, last["id"])["traces"][0]["waits_for"] == reason
        assert f"why waiting: {reason}" in site.ctl("trace", queue, last["id"])
        return re.search(rf"^{last['id']} +\S+ +\S+ +{reason}", site.ctl("queue", "peek", queue, "-n", "1000"), re.M)
    wait_until(f"peek and trace give the reason '{reason}'", shown)


def test_waiting(start):
    site = Site(start, nodes=1)
    for queue, reason in start_waiting(site).items():
        check_reason(site, queue, reason)
    assert "group limit: acme" in site.ctl("queue", "peek", "ordered")
    assert len(site.ask("jobs", "job", "list", "models")["jobs"]) == 2
    wanted = {("pool_saturated", "tenants"), ("no_capable_consumer", "models")}

    def right():
        found = {key: f["message"] for key, f in site.findings().items() if key[0] != "consumer_stuck"}
        assert found.keys() == wanted
        return found
    found = wait_until("doctor blames the consumers only where more consumers would help", right)
    assert found["pool_saturated", "tenants"].endswith('the largest group has 8; the affinity hit rate is 75 %'), found
    assert '2 jobs with the need "h100"' in found["no_capable_consumer", "models"], found
    top = site.ctl("top", "-n", "1", "-d", "0.1")
    for row in ("models +no worker ", "tenants +saturated .* 75% 8 acme$", "stopped +paused "):
        assert re.search(f"^{row}", top, re.M)
    site.first.ctl("task", "submit", "stopped", "x")
    m = site.metrics()
    for key, value in {("jobs_without_worker", "models", "h100"): 2, ("groups", "tenants"): 3,
                       ("group_ready", "tenants", "1"): 8, ("group_ready", "tenants", "3"): 1,
                       ("affinity_hits_total", "tenants"): 3, ("affinity_misses_total", "tenants"): 1,
                       ("paused", "stopped"): 1, ("saturated", "stopped"): 0, ("saturated", "ordered"): 0}.items():
        assert m[(f"ringpost_by_queue_{key[0]}", *key[1:])] == value, key
    assert not any("acme" in key for key in m), "the name of a group is public"
    grafana = "".join((build.ROOT / "tools/grafana" / name).read_text() for name in ("ringpost.json", "alerts.yml"))
    unknown = set(re.findall(r"ringpost_by_queue_\w+", grafana)) - {key[0] for key in m}
    assert not unknown, f"the dashboard or the alerts use metrics that no queue has: {unknown}"


def test_bound(start):
    """Only 256 queues of a shard have details. Queues with jobs come first, and then the busiest queues."""
    site = Site(start, nodes=1)
    site.work("rare-jobs")
    assert site.submit("rare-jobs", "true").wait(WAIT_S) == 0
    for queue in ["busiest"] * 8 + [f"q{i}" for i in range(300)]:
        site.put(queue)
    m = site.metrics()
    detailed = {key[1] for key in m if key[0].startswith("ringpost_by_queue_")}
    assert len(detailed) == 256 and {"rare-jobs", "busiest"} <= detailed, detailed
    assert sum(key[0] == "ringpost_queue_depth" for key in m) >= 302
    assert site.first.stat("queue_details_omitted") >= 302 - 256


def test_a_quiet_queue_with_failed_tasks_keeps_the_metric_of_its_alert(start):
    site = Site(start, nodes=1)
    site.work("quiet")
    site.ctl("task", "submit", "quiet", "exit 1", "--id", "a", "--attempts", "1")
    site.ctl("task", "result", "quiet", "a")
    for i in range(300):
        for task_id in "ab":
            site.client.put(f"/q/q{i}/t/{task_id}", "x")
    assert site.metrics()["ringpost_by_queue_tasks", "quiet", "failed"] == 1


def visit(b, site, name, fragment, *texts):
    """Opens a view at the width of a desktop and of a phone. Nothing may be clipped or need a sideways scroll."""
    b.open(f"http://{site.first.client}/ui#/{fragment}")
    for width in (1280, 360):
        b.resize(width, 900)
        b.wait_text(*texts)
        b.resize(width, min(b.evaluate("document.documentElement.scrollHeight"), 2400))
        b.screenshot(f"pools-{name}-{width}")
        wide = b.evaluate("[...document.querySelectorAll('html, nav, .scroll, .card, td')]"
                          ".filter(e => e.scrollWidth > e.clientWidth + 1).map(e => e.textContent)")
        assert not wide, (name, width, wide)


@pytest.mark.long
def test_browser(enter, start):
    b = enter(Browser())
    site = Site(start)
    start_pools(site)
    start_waiting(site)
    long_name = "inference.llama-3-70b-instruct.eu-west-production"
    site.work(long_name, "--name", "inference-worker-7d9f8b6c5d-x2k4q.gpu.example.com:4711")
    site.hold(long_name)
    visit(b, site, "long-name", f"queue?name={long_name}", "running", "Ready workers 1 of 1")
    visit(b, site, "overview", "", "jobs failing", "pool saturated", "no capable consumer")
    visit(b, site, "queues", "queues", "broken failing", "busy saturated", "healthy active", "stopped paused", "83 %")
    b.click("Failed")
    wait_until("the failing queue is first", lambda: b.evaluate("document.querySelector('td').textContent") == "broken")
    visit(b, site, "failing", "queue?name=broken", "5 of 6 failed", "WORKER_ERROR 5 83 %", "To the first chunk")
    visit(b, site, "groups", "queue?name=tenants", "Largest groups", "acme 8 67 %", "Affinity hits 75 %", "free slot")
    visit(b, site, "needs", "queue?name=models", "Jobs without a capable worker", "h100 2 100 %")
    message = site.ask("queue_peek", "queue", "peek", "ordered")["messages"][-1]["id"]
    visit(b, site, "trace", f"trace?queue=ordered&id={message}", "waiting: group limit")
    visit(b, site, "consumers", "consumers", "Silent for", "hung")
    visit(b, site, "nodes", "nodes", "Members")
    visit(b, site, "dead-letters", "dead-letters", "There are no dead letters")
    visit(b, site, "replicas", "replicas", "There are no durable queues")
    assert not b.problems, b.problems

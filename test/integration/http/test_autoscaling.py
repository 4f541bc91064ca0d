# SPDX-License-Identifier: Apache-2.0
"""Asks a real Prometheus the query with which KEDA scales the pool of docs/examples/kubernetes/pool.yaml."""
import pytest

from harness.cluster import Cluster
from harness.common import wait_until
from harness.members import SmallCluster
from harness.nats_wire import with_listeners
from integration.http.rig import DEAF, OK, Call, Rig, Script, fetch, whole
from integration.package.pool import QUERY, Prometheus

pytestmark = [pytest.mark.downloads, pytest.mark.long]
# The query remembers a request for two minutes.
FORGET_S = 240


def scrape(rig, *servers):
    targets = {"ringpost": [node.client for node in rig.cluster.nodes], "ringpost-relay": [s.relay.monitor for s in servers]}
    return rig.enter(Prometheus([
        {"job_name": job, "scrape_interval": "2s", "static_configs": [{"targets": addresses, "labels": {"namespace": "queues"}}]}
        for job, addresses in targets.items()]))


def wait_demand(prometheus, slots, *seconds):
    wait_until(f"the query asks for {slots} slots", lambda: prometheus.values(QUERY) == [slots], *seconds)


def test_from_zero_and_after_an_idle_time(enter, program, start):
    rig = Rig(enter, program, start(with_listeners(Cluster(nodes=1, config={"queues": {"idle_s": 1}}))))
    door, prometheus = rig.door("--queue=chat"), scrape(rig)
    for _ in range(2):
        wait_until("the queue does not exist", lambda: not prometheus.values('ringpost_queue_ready{queue="chat"}'))
        wait_demand(prometheus, 0, FORGET_S)
        calls = [Call(door, "/q/chat/") for _ in range(3)]
        wait_demand(prometheus, 3)
        server = rig.server(queue="chat")
        assert [call.reply().result for call in calls] == [OK] * 3
        assert server.relay.stop() == 0


def test_each_slot_counts_once(enter, program, start):
    """The front door and the relay use different nodes, and each node has a copy of the queue's tasks."""
    rig = Rig(enter, program, start(SmallCluster()))
    rig.node.run_ctl("queue", "set", "chat", "durability=disk")
    door, server = rig.door("--queue=chat"), rig.server("--slots=3", queue="chat", node=rig.cluster.nodes[1])
    script = Script(DEAF, whole())
    calls = [Call(door, "/q/chat/", script.fields) for _ in range(3)]
    server.relay.wait_metric("relay_jobs_active", 3)
    for call in calls[:2]:
        call.close()
    server.relay.wait_metric("relay_jobs_abandoned", 2)
    calls += [Call(door, "/q/chat/"), Call(door, "/q/q/")]
    assert fetch(door, "/q/chat/", {"Prefer": "respond-async"}).status == 202
    door.wait_metric("requests_active", 2, queue="chat")

    prometheus = scrape(rig, server)
    wait_until("all targets are scraped", lambda: prometheus.values("sum(up)") == [4])
    # One request runs, two are abandoned, and a request and a task wait.
    wait_demand(prometheus, 5)


def test_short_requests_keep_one_slot(rig):
    door, server = rig.door("--queue=chat"), rig.server(queue="chat")
    prometheus = scrape(rig, server)
    wait_until("the queue is scraped", lambda: prometheus.values('ringpost_by_queue_enqueued_total{queue="chat"}') == [0])
    wait_demand(prometheus, 0)
    assert fetch(door, "/q/chat/").result == OK
    wait_until("the request has ended", lambda: prometheus.values('ringpost_by_queue_jobs_total{code="OK"}') == [1])
    wait_demand(prometheus, 1)


def test_no_result_without_the_nodes(rig, freeze):
    prometheus = scrape(rig)
    wait_demand(prometheus, 0)
    with freeze(rig.node):
        wait_until("the query has no result", lambda: prometheus.values(QUERY) == [])


def test_no_result_without_the_queues_node(enter, program, start, freeze):
    cluster = Cluster(nodes=2, config={"links": {"dead_after_ms": 600000}}, in_memory=True)
    rig = Rig(enter, program, start(with_listeners(cluster)))
    door, prometheus = rig.door("--queue=chat"), scrape(rig)
    waiting = Call(door, "/q/chat/")
    wait_demand(prometheus, 1)
    with freeze(rig.node):
        wait_until("the query has no result", lambda: prometheus.values(QUERY) == [], FORGET_S)
    waiting.close()

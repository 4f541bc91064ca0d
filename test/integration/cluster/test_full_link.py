# SPDX-License-Identifier: Apache-2.0
"""Tests a full link: the queues share it, an excess of jobs is refused, and a slow upload outlasts a command's timeout."""
import contextlib
import os
import sys
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from harness import build, durable
from harness.common import need, run, skip, wait_until
from harness.namespaces import PartitionedCluster, PortCluster
from harness.nats_wire import Client
from modules.nats.job_clients import Worker, call

NATS = "127.0.0.1:4222"
THREE_SHARDS = {"idle": "adaptive", "cpus": "0,1,0"}
QUEUES = {"rebalance_s": 0, "policies": [{"match": "disk*", "durability": "disk"}, {"match": "memory*", "durability": "memory"}]}


class ClusterWithPorts(PortCluster, PartitionedCluster):
    """A Raft cluster whose links use DPDK ports."""


@pytest.fixture
def form(enter):
    def form_cluster(kind=PartitionedCluster, **config):
        need("tc")
        c = enter(kind(3, {"queues": QUEUES, "nats": {"listen": NATS}, **config}))
        c.enter_hub()
        c.join()
        return c
    return form_cluster


def limit(place, mbit, interface="eth"):
    command = f"tc qdisc add dev {interface} root tbf rate {mbit}mbit burst 64k latency 50ms"
    if run(*place.prefix, *command.split(), status=None).returncode:
        skip("the kernel has no token bucket filter")


def connect(c, node, kind=Client, *args):
    """Connects through the node's loopback interface, which has no limit."""
    with c.spaces[node.index].inside():
        return kind(NATS, *args, wait_s=90)


def create(c, node, queue):
    """Makes `node` the dispatcher of a new queue."""
    client = connect(c, node)
    wait_until(f"{queue} takes a message", lambda: "id" in client.request(f"$RP.PUB.{queue}", b"first"))
    if queue.startswith("disk"):
        assert durable.dispatcher(c, queue) is node


@contextlib.contextmanager
def uploads(c, node, queue, size):
    """Keeps 8 MB on their way to a queue, and tolerates backpressure."""
    is_over = threading.Event()

    def produce(client):
        for _ in range(1000):
            for sid in [client.start(f"$RP.PUB.{queue}", bytes(size)) for _ in range(1_000_000 // size)]:
                client.take(sid)
                if is_over.is_set():
                    return

    with ThreadPoolExecutor(8) as pool:
        sent = node.stat("stream_link_sent_bytes")
        producers = [pool.submit(produce, connect(c, node)) for _ in range(8)]
        try:
            wait_until("the uploads fill the link", lambda: node.stat("stream_link_sent_bytes") > sent + 4_000_000)
            yield
            assert not any(producer.done() for producer in producers)
        finally:
            is_over.set()


def run_jobs(c, caller_node, worker_node):
    worker, caller = connect(c, worker_node, Worker, "jobs"), connect(c, caller_node)

    def echo():
        delivery = worker.job()
        worker.reply(delivery, delivery.data)

    for _ in range(3):
        answer = threading.Thread(target=echo, daemon=True)
        answer.start()
        data = os.urandom(20_000)
        assert call(caller, "$RP.JOB.jobs", data) == data
        answer.join()
    worker.close()


@pytest.mark.parametrize("queue, size, config", [
    pytest.param("disk", 1_000_000, {}, id="copies"),
    pytest.param("disk", 4000, {}, id="copies of small messages", marks=pytest.mark.long),
    pytest.param("disk", 1_000_000, {"shards": THREE_SHARDS}, id="shards", marks=pytest.mark.long),
    pytest.param("memory", 1_000_000, {}, id="memory", marks=pytest.mark.long)])
def test_requests_and_responses_pass_the_uploads(form, queue, size, config):
    c = form(**config)
    busy, other, _ = c.nodes
    create(c, busy if queue == "disk" else other, queue)
    limit(busy, 100)
    with uploads(c, busy, queue, size):
        run_jobs(c, busy, other)
        run_jobs(c, other, busy)


@pytest.mark.long
@pytest.mark.parametrize("queue", ["disk", "memory"])
def test_jobs_pass_the_uploads_on_ports(form, queue):
    c = form(ClusterWithPorts, deliver={"grpc_fallback": False})
    busy, other, _ = c.nodes
    create(c, busy if queue == "disk" else other, queue)
    # A port's frames bypass the queueing discipline of its own interface, so the switch has the limit.
    for node in c.nodes:
        limit(c.hub, 50, f"d{node.index}")
    with uploads(c, busy, queue, 1_000_000):
        run_jobs(c, busy, other)
        run_jobs(c, other, busy)
    assert busy.stat("port_tx_bytes") > 4_000_000


@pytest.mark.long
def test_jobs_pass_a_refill(form):
    c = form()
    home, restarted, _ = c.nodes
    queues = [f"disk{i}" for i in range(4)]
    for queue in queues:
        create(c, home, queue)
    restarted.stop()
    producer = connect(c, home)
    for queue in queues * 30:
        producer.must(f"$RP.PUB.{queue}", bytes(1_000_000))
    limit(home, 20)
    restarted.start()
    wait_until("the refill has begun", lambda: restarted.run_ctl("stats", status=None).returncode == 0
               and restarted.stat("stream_link_received_bytes") > 2_000_000)
    run_jobs(c, home, restarted)
    assert restarted.stat("stream_link_received_bytes") < 100_000_000


@pytest.mark.long
@pytest.mark.parametrize("queue, dispatcher", [("memory", 1), ("disk", 0), ("disk", 1)])
def test_a_slow_upload_is_confirmed(form, queue, dispatcher):
    """The message needs 8 s for each hop."""
    c = form()
    create(c, c.nodes[dispatcher], queue)
    for node in c.nodes:
        limit(node, 4)
    assert call(connect(c, c.nodes[0]), f"$RP.PUB.{queue}", bytes(4_000_000)).startswith(b'{"id":')


def test_an_overloaded_link_refuses_the_excess(form):
    """sim/overload has the other kinds of traffic. Here the backlog begins in the socket of a single SDK client."""
    c = form()
    near, far, _ = c.nodes
    workers = [connect(c, far, Worker, "memory") for _ in range(16)]
    wait_until("the workers' node dispatches", lambda: "16 on the dispatcher" in far.run_ctl("queue", "show", "memory", status=None).stdout)
    peer = far.id()
    limit(near, 6)

    def answer(worker):
        with contextlib.suppress(OSError, AssertionError):
            for _ in range(10_000):
                worker.reply(worker.job())

    for worker in workers:
        threading.Thread(target=answer, args=(worker,), daemon=True).start()
    callers = run(*near.prefix, sys.executable, build.ROOT / "test/integration/cluster/greedy_callers.py", f"nats://{NATS}", "memory", 30,
                  env={**os.environ, "PYTHONPATH": str(build.ROOT / "lib/sdk/python")}, timeout=120)
    assert "the link to the queue's dispatcher is overloaded" in callers.stdout
    assert 'reason="link"' in near.ctl("stats", "ringpost_queue_refus")
    wait_until("an alert can name the peer", lambda: f'condition="link_full",peer="{peer}"' in near.ctl("stats", "ringpost_health_condition"))
    report = near.run_ctl("doctor", status=None).stdout
    assert "link_full" in report and peer in report and "add workers" not in report, report

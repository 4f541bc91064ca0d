# SPDX-License-Identifier: Apache-2.0
"""Loses the dispatcher of a default queue while a sole SDK worker with one slot is far ahead of its committed acks."""
import time

import pytest

from clients.programs import DOWNLOADS
from clients.sdk.drivers import DRIVERS, Gate, Worker
from harness import durable, faults
from harness.common import WAIT_S, wait_until
from harness.members import SmallCluster
from harness.namespaces import PartitionedCluster
from harness.nats_wire import connect
from harness.queue_client import Client
from integration.tasks.test_nats import ask, error_of, submit

pytestmark = DOWNLOADS

COUNT = 600
# The handlers of these items wait for a gate, so that a fault begins at a known place.
GATED = 100, 350
SLOTS = 1
# Longer than the time for which deliveries pass uncommitted acks.
AHEAD_S = 0.3
CASES = [("go", "tasks"), ("python", "messages"),
         *(pytest.param(*case, marks=pytest.mark.long) for case in (("go", "messages"), ("python", "tasks")))]


def fill(node, kind):
    """Puts the backlog, and returns the gates."""
    gates = {number: Gate() for number in GATED}
    scripts = [f"{i} {gates[i].step if i in gates else ''} echo".encode() for i in range(COUNT)]
    if kind == "messages":
        Client(node).put("/q/q/p/0", scripts[0])
        for i in range(1, COUNT, 100):
            Client(node).put_batch([(f"/q/q/p/{i + k}", script) for k, script in enumerate(scripts[i:i + 100])])
    else:
        client = connect(node.nats)
        assert not any(error_of(submit(client, str(i), script)) for i, script in enumerate(scripts))
    return gates


def run_ahead(gate):
    gate.open()
    time.sleep(AHEAD_S)


def check_end(cluster, worker, kind, faults_count):
    worker.wait_until("every item", lambda: all(worker.runs(str(i)) for i in range(COUNT)), 2 * WAIT_S)
    if kind == "messages":
        wait_until("the queue is empty", lambda: durable.view(cluster, "q").get("messages") == 0)
    else:
        client = connect(cluster.running()[0].nats)
        assert all(ask(client, "RESULT", str(i)).data.split()[0] == b"%d" % i for i in range(COUNT))
    assert sum(worker.runs(str(i)) for i in range(COUNT)) <= COUNT + faults_count * SLOTS


@pytest.mark.repetition(keep=["go-tasks"])
@pytest.mark.parametrize("sdk, kind", CASES)
def test_one_dispatcher_is_killed_and_the_next_is_cut_off(enter, monkeypatch, sdk, kind):
    command = DRIVERS[sdk]()  # The namespaces allow no download.
    for name in "no_proxy", "NO_PROXY":
        monkeypatch.setenv(name, "*")
    cluster = PartitionedCluster()
    cluster.resume_ms = None
    for node in cluster.nodes:
        node.nats = f"{node.host}:4222"
        node.extra["nats"] = {"listen": node.nats}
    enter(cluster).enter_hub()
    cluster.join()
    gates = fill(cluster.nodes[0], kind)
    killed = durable.dispatcher(cluster, "q")
    worker = enter(Worker(command, f"nats://{killed.nats}", "q", SLOTS))

    # The other copies never learn of the acks that follow the gate.
    worker.wait("start", str(GATED[0]))
    cluster.isolate(killed.index)
    run_ahead(gates[GATED[0]])
    cluster.kill(killed)
    cluster.isolate(killed.index, on=False)
    cluster.start(killed)

    worker.wait("start", str(GATED[1]))
    cut_off = durable.dispatcher(cluster, "q")
    cluster.isolate(cut_off.index)
    run_ahead(gates[GATED[1]])
    worker.wait_until("the last item", lambda: worker.runs(str(COUNT - 1)), 2 * WAIT_S)
    cluster.isolate(cut_off.index, on=False)
    check_end(cluster, worker, kind, faults_count=2)


@pytest.mark.repetition(keep=["python-messages"])
@pytest.mark.parametrize("sdk, kind", CASES)
def test_a_lone_node_is_killed(enter, start, sdk, kind):
    cluster = SmallCluster(1)
    node, = cluster.nodes
    faults.allow_slow_disk(node)
    start(cluster)
    gates = fill(node, kind)
    worker = enter(Worker(DRIVERS[sdk](), f"nats://{node.nats}", "q", SLOTS))
    for number, gate in gates.items():
        worker.wait("start", str(number))
        with faults.hung_disks(node):
            run_ahead(gate)
            cluster.kill(node)
        cluster.start(node)
    check_end(cluster, worker, kind, faults_count=len(gates))

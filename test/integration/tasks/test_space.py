# SPDX-License-Identifier: Apache-2.0
"""The space that the outcomes of tasks may take from a quota and from a node."""
import json

import pytest

from harness import faults
from harness.common import MIB, wait_until
from harness.nats_wire import connect, make_cluster
from integration.tasks.test_nats import ask, error_of, status, submit
from modules.nats.job_clients import headers_of, worker
from modules.nats.test_raft import make_raft_cluster

LIMIT = 8 * MIB
# Eight results take just over half of the limit, and twelve just over three quarters.
RESULT = bytes(LIMIT // 16)


@pytest.fixture(params=["memory", "disk"])
def node(request, start):
    """A node with a quota on the memory or the disk space of the queue q."""
    node, = start(make_raft_cluster(1)).nodes
    node.put("/ringpost/quotas/q", json.dumps({f"{request.param}_bytes": LIMIT}))
    node.define("q", durability=request.param)
    return node


def task_worker(node, slots, queue="q"):
    return worker(node.nats, queue, slots=slots, abilities=["tasks"])


def next_delivery(session, expected="task"):
    (verb, delivery, *_), _ = session.event(skip=("mark", "confirmed"))
    assert verb == expected
    return delivery


def run_until_refused(node, queue):
    """Returns the number of tasks that the queue has accepted."""
    client, session = connect(node.nats), task_worker(node, 1, queue)
    for number in range(100):
        reply = submit(client, str(number), queue=queue)
        if error_of(reply):
            assert "kept outcomes" in headers_of(reply)["Nats-Service-Error"]
            return number
        session.command(f"result.{next_delivery(session)}", RESULT)
        assert ask(client, "RESULT", str(number), queue=queue).data == RESULT
    pytest.fail("the queue has accepted every task")


@pytest.mark.repetition(keep=["disk"])
def test_outcomes_stop_first_the_tasks_and_then_the_results(node):
    client, session, stock = connect(node.nats), task_worker(node, 13), connect(node.nats)
    for id_ in [*map(str, range(13)), "stock"]:
        submit(client, id_)
    deliveries = [next_delivery(session) for _ in range(13)]
    stock.send(b"SUB $RP.JOB.q workers w\r\n")
    request = stock.take("w")
    for number in range(12):
        session.command(f"result.{deliveries[number]}", RESULT)
        assert ask(client, "RESULT", str(number)).data == RESULT

    assert error_of(submit(client, "more")) == "OVERLOADED"
    assert "space for outcome" in node.ctl("queue", "show", "q")
    stock.send(b"PUB %s 4\r\ndone\r\n" % request.reply.encode())
    wait_until("the stock worker has lost its attempt", lambda: status(client, "stock")["state"] == "waiting")
    assert status(client, "stock")["error"]["code"] == "OVERLOADED"
    stock.send(b"UNSUB w\r\n")
    stock.flush()

    client.must("$RP.PUB.q")
    next_delivery(session, "message")
    session.command(f"result.{deliveries[12]}", RESULT)
    assert next_delivery(session, "resend") == deliveries[12]
    assert status(client, "12") == {"id": "12", "state": "running", "attempt": 1}

    node.ctl("queue", "purge", "q", "--outcomes")
    next_delivery(session)
    session.command(f"result.{deliveries[12]}", RESULT)
    assert ask(client, "RESULT", "12").data == RESULT


def run_tasks(client, session, ids):
    for id_ in ids:
        assert not error_of(submit(client, id_))
        session.command(f"result.{next_delivery(session)}", RESULT)
        assert ask(client, "RESULT", id_).data == RESULT


def test_a_warning_precedes_the_stop(node):
    client, session = connect(node.nats), task_worker(node, 1)
    run_tasks(client, session, "abcde")
    assert "outcomes" not in node.run_ctl("doctor", status=None).stdout
    run_tasks(client, session, "f")
    findings = node.run_ctl("doctor", status=None).stdout
    assert "warning: outcomes_nearly_full" in findings and "keep_success_ms" in findings
    node.wait_stat("by_queue_task_space_low", 1)
    run_tasks(client, session, "g")
    node.ctl("queue", "purge", "q", "--outcomes")
    node.wait_stat("by_queue_task_space_low", 0)


def test_a_full_disk_is_not_blamed_on_outcomes(start):
    cluster = make_raft_cluster(1)
    node, = cluster.nodes
    node.extra["queues"] = {"disk_reserve_bytes": faults.RESERVE_BYTES}
    faults.limit_disk(node, 8 * LIMIT)
    start(cluster)
    node.define("q", durability="disk")
    client = connect(node.nats)
    run_tasks(client, task_worker(node, 1), "abcd")
    # The node keeps its ballast at this level, and a checkpoint frees too little to end the shortage.
    faults.fill_disk(node, faults.RESERVE_BYTES * 3 // 8)
    node.wait_condition("disk_full")
    error = headers_of(submit(client, "more"))["Nats-Service-Error"]
    assert "the disk of data_dir is full" in error
    assert "outcomes" not in node.run_ctl("doctor", status=None).stdout


def test_every_task_ends_in_a_quota_that_waiting_tasks_have_filled(node):
    client = connect(node.nats)
    count = next(number for number in range(100) if error_of(submit(client, str(number), RESULT)))
    session = task_worker(node, 1)
    for number in range(count):
        # The first results are larger than their tasks, and so overdraw the quota.
        result = 2 * RESULT if number < 2 else b"short"
        session.command(f"result.{next_delivery(session)}", result)
        assert ask(client, "RESULT", str(number)).data == result


def test_half_of_a_node_stops_only_the_tenant_with_the_most_outcomes(start):
    node, = start(make_cluster(limits={"queue_memory_bytes": 2 * LIMIT}, in_memory=True)).nodes
    assert run_until_refused(node, "large") == 16
    client, session = connect(node.nats), task_worker(node, 1)
    for id_ in "ab":
        submit(client, id_)
        session.command(f"result.{next_delivery(session)}", b"short")
        assert ask(client, "RESULT", id_).data == b"short"
    assert "outcomes_full" in node.run_ctl("doctor", status=None).stdout


def test_the_outcomes_in_a_copy_count_on_its_node(start):
    nodes = start(make_raft_cluster(3)).nodes
    nodes[0].put("/ringpost/quotas/q", json.dumps({"memory_bytes": LIMIT - 4096}))
    nodes[0].define("q", durability="replicated", min_copies=3)
    assert run_until_refused(nodes[0], "q") == 8
    for number, node in enumerate(nodes):
        assert run_until_refused(node, f"q{number}") == 0

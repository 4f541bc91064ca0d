# SPDX-License-Identifier: Apache-2.0
"""Long tasks at workers that use a stock NATS client: slots, late replies, retries and drains."""
import json
import time

import pytest

from harness import durable
from harness.common import MIB, wait_until
from harness.faults import frozen
from harness.members import SmallCluster
from harness.nats_wire import connect, frame, make_cluster
from integration.tasks.test_nats import ask, start_wait, status, submit
from modules.nats.job_clients import Worker, headers_of, outcome
from modules.nats.test_raft import make_raft_cluster


@pytest.fixture
def node(start):
    return start(make_cluster()).nodes[0]


def define(node, **fields):
    node.etcdctl("put", "/ringpost/queues/q", json.dumps(fields))


def result(client, id_):
    return client.take(start_wait(client, id_)).data


@pytest.mark.parametrize("fields, slots", [({}, 1), ({"prefetch": 3}, 3)])
def test_a_slot_has_one_task_even_after_a_cancellation(node, fields, slots):
    define(node, **fields)
    client, w = connect(node.nats), Worker(node.nats, "q")
    for id_ in [*map(str, range(slots)), "next", "last"]:
        submit(client, id_, id_)
    first, *_ = [w.job() for _ in range(slots)]
    assert headers_of(first) == {"Ringpost-Task-Id": "0", "Ringpost-Task-Attempt": "1"}
    ask(client, "CANCEL", "0")
    rival = Worker(node.nats, "q")
    assert rival.job().data == b"next"

    for number in range(slots):
        submit(client, f"more-{number}")
    w.reply(first)
    assert w.job()


def test_an_id_cannot_add_a_header(node):
    node.etcdctl("put", "/q/q/t/a b\r\nAdmin: yes", "data")
    assert headers_of(Worker(node.nats, "q").job())["Ringpost-Task-Id"] == "a b%0D%0AAdmin: yes"


def test_a_late_result_counts(node):
    define(node, ack_timeout_ms=2000)
    client, w = connect(node.nats), Worker(node.nats, "q")
    submit(client, "slow")
    submit(client, "next", b"next")
    task = w.job()
    wait_until("the attempt has timed out", lambda: "error" in status(client, "slow"))
    assert status(client, "next")["state"] == "waiting"
    w.reply(task, b"late")
    assert result(client, "slow") == b"late"
    assert w.job().data == b"next"


@pytest.mark.parametrize("headers", [None, {"Ringpost-Retry": "never"}])
def test_a_reply_to_an_earlier_attempt_is_ignored(node, headers):
    client, w = connect(node.nats), Worker(node.nats, "q")
    submit(client, "a")
    first = w.job()
    w.reply(first, headers={"Ringpost-Retry": 0})
    second = w.job()
    w.reply(second, headers={"Ringpost-Retry": 3600000})
    wait_until("the task is delayed", lambda: status(client, "a")["state"] == "delayed")
    w.reply(first, b"stale", headers)
    w.reply(second, b"fresh")
    assert result(client, "a") == b"fresh"


def failover_nodes(start, slots):
    """Returns the dispatcher and another node of a durable queue with the task "first"."""
    cluster = start(make_raft_cluster(3))
    cluster.nodes[0].define("q", durability="disk", ack_timeout_ms=3600000, prefetch=slots)
    submit(connect(cluster.nodes[0].nats), "first")
    dispatcher = durable.dispatcher(cluster, "q")
    return dispatcher, cluster.others(dispatcher)[0]


def test_replies_and_running_tasks_survive_a_failover(start):
    dispatcher, survivor = failover_nodes(start, slots=4)
    client, w = connect(survivor.nats), Worker(survivor.nats, "q")
    for id_ in ("large", "bad", "slow"):
        submit(client, id_)
    first, large, bad, slow = [w.job() for _ in range(4)]
    submit(client, "next", b"next")
    # A status makes the dispatcher record the delivery.
    assert {status(client, id_)["state"] for id_ in ("first", "large", "bad", "slow")} == {"running"}
    with frozen(dispatcher.process):
        w.reply(first, b"small")
        w.reply(large, b"x" * MIB)
        w.reply(bad, headers={"Ringpost-Retry": "never", "Nats-Service-Error-Code": 400, "Nats-Service-Error": "why"})
        w.flush()
        dispatcher.kill()
    assert w.job().data == b"next"
    w.reply(slow, b"slow")
    assert [result(client, id_) for id_ in ("first", "large", "slow")] == [b"small", b"x" * MIB, b"slow"]
    assert outcome(client, start_wait(client, "bad")) == "400: why"
    w.flush()
    assert not w.mail["w"]


def test_deliveries_that_a_failover_loses_come_again(start):
    dispatcher, survivor = failover_nodes(start, slots=9)
    client, w = connect(dispatcher.nats), Worker(survivor.nats, "q")
    w.job()
    missing = set("abcdefgh")
    with frozen(survivor.process):
        # These deliveries exceed the buffers of the link.
        for id_ in missing:
            submit(client, id_, bytes(MIB))
        for id_ in ("first", *missing):
            status(client, id_)
        dispatcher.kill()
    for _ in range(len(missing)):
        task = w.job()
        missing.discard(headers_of(task)["Ringpost-Task-Id"])
        w.reply(task)
    assert not missing


def test_a_reply_decides_about_the_retry(node):
    client, w = connect(node.nats), Worker(node.nats, "q")
    submit(client, "later")
    w.reply(w.job(), headers={"Ringpost-Retry": 3600000})
    ask(client, "SUBMIT", b"", {"Ringpost-Task-Id": "a", "Ringpost-Attempts": 9})
    w.reply(w.job(), headers={"Ringpost-Retry": 0})
    w.reply(w.job(), headers={"Ringpost-Retry": "soon"})
    task = w.job()
    assert headers_of(task) == {"Ringpost-Task-Id": "a", "Ringpost-Task-Attempt": "3"}
    assert "Ringpost-Retry must be" in status(client, "a")["error"]["reason"]
    w.reply(task, headers={"Ringpost-Retry": "never", "Nats-Service-Error-Code": 400, "Nats-Service-Error": "no video"})
    assert outcome(client, start_wait(client, "a")) == "400: no video"
    assert status(client, "later")["state"] == "delayed"


@pytest.mark.repetition(keep=["True"])
@pytest.mark.parametrize("replies_elsewhere", [False, True])
def test_a_drain_waits_for_a_task(start, replies_elsewhere):
    here, there = start(make_cluster(2, in_memory=True)).nodes
    client, w = connect(there.nats), Worker(here.nats, "q")
    submit(client, "a")
    task = w.job()
    here.run_ctl("drain", "--seconds", "4", status=1)
    w.flush()
    (client if replies_elsewhere else w).send(frame(task.reply, b"once"))
    here.ctl("drain")
    assert result(client, "a") == b"once"
    assert status(client, "a")["attempt"] == 1


def test_replies_during_a_failover_count(start):
    """A lost reply would leave its task with the worker for the whole ack timeout."""
    cluster = start(SmallCluster())
    cluster.nodes[0].define("q", durability="disk", ack_timeout_ms=1800000)
    submit(connect(cluster.nodes[0].nats), "a")
    old = durable.dispatcher(cluster, "q")
    other = cluster.others(old)[0]
    client, moved = connect(other.nats), Worker(old.nats, "q")
    first = moved.job()
    submit(client, "b")
    staying = Worker(other.nats, "q")
    second = staying.job()
    # The dispatcher records a delivery within a second, and a later confirmation shows that the copies have the record.
    time.sleep(1.5)
    submit(client, "later")

    cluster.kill(old)
    client.send(frame(first.reply, b"moved"))
    staying.reply(second, b"stayed")
    durable.wait_state(cluster, "q", "degraded")
    assert [result(client, "a"), result(client, "b")] == [b"moved", b"stayed"]

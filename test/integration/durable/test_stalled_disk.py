# SPDX-License-Identifier: Apache-2.0
"""Runs the jobs of a default queue while disks return from no sync, as during a snapshot."""
import contextlib

import pytest

from harness import durable, faults
from harness.common import wait_until
from harness.members import SmallCluster
from harness.nats_wire import connect
from integration.tasks.test_nats import error_of, status, submit
from modules.nats.job_clients import Worker, outcome, requester, worker

LONG_DEADLINE = {"Ringpost-Timeout-Ms": 600_000}


@pytest.fixture
def node(start):
    """A lone node whose queue is on disk, and whose commands time out after two seconds."""
    cluster = SmallCluster(1, links={"dead_after_ms": 1000})
    faults.allow_slow_disk(cluster.nodes[0])
    start(cluster)
    client = connect(cluster.nodes[0].nats)
    assert not error_of(submit(client, "first"))
    assert not error_of(client.take(client.start("$RP.TASK.CANCEL.q", "first")))
    return cluster.nodes[0]


def start_task(client, **headers):
    return client.start("$RP.TASK.SUBMIT.q", b"task", {"Ringpost-Task-Id": "stalled", **headers})


def test_a_job_passes_an_uncommitted_task(node):
    client, pool = connect(node.nats), Worker(node.nats, "q")
    sid = client.start("$RP.JOB.q", b"ready")
    pool.reply(pool.job(), b"ready")
    assert outcome(client, sid) == b"ready"
    with faults.hung_disks(node):
        start_task(client, **{"Ringpost-Delay-Ms": 600_000})
        for number in b"1", b"2", b"3":
            sid = client.start("$RP.JOB.q", number)
            pool.reply(pool.job(), number)
            assert outcome(client, sid) == number


def test_a_job_passes_the_cancellation_of_another_job(node):
    client, pool, leaver = connect(node.nats), worker(node.nats, "q", slots=2), requester(node.nats)
    leaver.command("submit.1.600000.q", b"unwanted")
    unwanted, _ = pool.job()
    with faults.hung_disks(node):
        start_task(client, **{"Ringpost-Delay-Ms": 600_000})
        client.flush()
        leaver.command("cancel.1")
        assert pool.event()[0][:2] == ["revoked", unwanted]
        client.start("$RP.JOB.q", b"wanted")
        assert pool.job()[1] == b"wanted"


def test_a_job_behind_an_uncommitted_task_outlasts_the_timeout_of_commands(node):
    client, pool = connect(node.nats), worker(node.nats, "q", slots=2)
    wait_until("the worker is attached", lambda: node.ctl_json("queues", "q", "-x")["queues"][0]["consumers_local"])
    with faults.hung_disks(node):
        submission = start_task(client)
        job = client.start("$RP.JOB.q", b"job", LONG_DEADLINE)
        assert error_of(client.take(submission)) == "OUTCOME_UNKNOWN"
    assert pool.event()[1] == b"task"
    id_, data = pool.job()
    pool.command(f"final.{id_}.0.1", data)
    assert outcome(client, job) == b"job"
    assert status(client, "stalled")["state"] == "running"


@pytest.mark.parametrize("dispatcher_hangs", [False, True])
def test_no_job_fails_while_the_disks_of_three_copies_stall(start, dispatcher_hangs):
    """The dispatcher's disk is the last to stall, by one sync, and the last to recover."""
    cluster = SmallCluster(3)
    for n in cluster.nodes:
        faults.allow_slow_disk(n)
    start(cluster)
    assert not error_of(submit(connect(cluster.nodes[0].nats), "first"))
    cluster.nodes[0].ctl("task", "cancel", "q", "first")
    wait_until("the queue has three copies", lambda: cluster.nodes[0].ctl("copies").count("in sync") == 2)
    home = durable.dispatcher(cluster, "q")
    followers = [n for n in cluster.nodes if n is not home]
    client, pool = connect(followers[0].nats), Worker(home.nats, "q")
    delayed = {"Ringpost-Delay-Ms": 600_000}

    def run_job(data):
        sid = client.start("$RP.JOB.q", data, LONG_DEADLINE)
        pool.reply(pool.job(), data)
        assert outcome(client, sid) == data

    run_job(b"before")
    with contextlib.ExitStack() as own_stall:
        with faults.hung_disks(*followers):
            submission = start_task(client, **delayed)
            run_job(b"after the followers have stalled")
            if dispatcher_hangs:
                own_stall.enter_context(faults.hung_disks(home))
                client.start("$RP.TASK.SUBMIT.q", b"second", delayed)
            assert error_of(client.take(submission)) == "OUTCOME_UNKNOWN"
            run_job(b"after the timeout")
            sid = client.start("$RP.JOB.q", b"running", LONG_DEADLINE)
            running = pool.job()
        wait_until("a follower has recovered", lambda: "in sync" in home.ctl("copies"))
    pool.reply(running, b"running")
    assert outcome(client, sid) == b"running"
    assert status(client, "stalled")["state"] == "delayed"

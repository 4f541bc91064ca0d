# SPDX-License-Identifier: Apache-2.0
"""Runs the jobs of a default queue while the disk of a lone node returns from no sync, as during a snapshot."""
import pytest

from harness import faults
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

# SPDX-License-Identifier: Apache-2.0
"""Tests what becomes of a delivery whose worker crashes, restarts or rejects it, and the cause that the node reports."""
import re

import pytest

from harness import libringpost
from harness.common import wait_until
from harness.members import SmallCluster
from harness.nats_wire import connect
from harness.queue_client import Client, Consumer
from integration.monitoring.test_remedies import follow, remedy, wait_resolved
from integration.tasks.test_nats import ask, error_of, status
from integration.tasks.test_sick_workers import next_task, task_worker
from modules.nats.job_clients import outcome


@pytest.fixture
def members(start):
    return start(SmallCluster(1, queues={"resume_ms": 200}))


@pytest.fixture
def member(members):
    return members.nodes[0]


def submit_once(client, id_):
    assert not error_of(ask(client, "SUBMIT", b"", {"Ringpost-Task-Id": id_, "Ringpost-Attempts": 1}))


def restart_from_first_revision(node, worker):
    """Replaces a worker with one that has the same UUID, as `etcdctl watch --rev=1` does."""
    worker.disconnect()
    return node.watch(worker.key.decode(), "--rev=1")


def test_a_restarted_worker_does_not_get_its_predecessors_job(start):
    node, = start(SmallCluster(1)).nodes
    client, worker = connect(node.nats), Consumer("q").start(node)
    sid = client.start("$RP.JOB.q", b"charge the card")
    worker.take()
    successor = restart_from_first_revision(node, worker)
    assert outcome(client, sid).startswith("WORKER_LOST")

    client.start("$RP.JOB.q", b"next")
    wait_until("the successor gets a job", lambda: any('"next"' in line for line in successor.lines()))
    assert not any("charge the card" in line for line in successor.lines())


def test_a_restarted_worker_does_not_get_the_last_attempt_of_a_task(start):
    node, = start(SmallCluster(1)).nodes
    client, worker = connect(node.nats), Consumer("q").start(node)
    submit_once(client, "mail")
    worker.take()
    successor = restart_from_first_revision(node, worker)
    assert error_of(ask(client, "RESULT", "mail")) == "WORKER_LOST"
    assert "PUT" not in successor.lines()


def test_a_message_that_crashes_its_consumers_is_reported_and_never_parked(member):
    client = Client(member)
    client.put("/q/q/p/image", "corrupt")
    for number in range(5):
        consumer = Consumer("q", ";prefetch=1;name=resizer").start(member)
        assert consumer.take().value == b"corrupt"
        consumer.disconnect()
        wait_until("the crash has counted", lambda: member.stat("queue_redeliveries_worker_crashed") == number + 1)
        # Other messages succeed meanwhile, as they do beside a broken host.
        if number > 0:
            client.put("/q/q/p/good", "good")
            sound = Consumer("q", ";match=good").start(member)
            client.delete(sound.take().key)
            client.delete(sound.key)
    id_ = str(member.ctl_json("queue", "peek", "q")["messages"][0]["id"])
    assert member.stat("queue_parked") == 0
    assert f"queue remove q {id_}" in remedy(member, "poison_message")
    assert re.search(rf'ringpost_queue_poison_deliveries{{queue="q",.*id="{id_}"}} 5', member.ctl("stats"))
    member.wait_log(f'message {id_} with the key "image" is paused after delivery 5 to resizer: the consumer disconnected')

    # The pause does not run without a consumer, so only the command can end it.
    follow(member, "poison_message", "parked requeue")
    assert member.ctl_json("queue", "peek", "q")["messages"][0]["state"] == "ready"
    client.delete(Consumer("q").start(member).take().key)
    wait_resolved(member, "poison_message")


def test_a_rejection_uses_no_attempt_while_another_worker_has_yet_to_see_the_task(member):
    client, old = connect(member.nats), task_worker(member)
    submit_once(client, "known")
    delivery, _ = next_task(old)
    new = task_worker(member)
    member.wait_stat("queue_consumers", 2)
    old.command(f"reject.{delivery}", b"unknown function")
    new.command(f"ack.{next_task(new)[0]}")
    assert not error_of(ask(client, "RESULT", "known"))
    assert status(client, "known")["attempt"] == 1
    assert member.stat("queue_task_attempts_failed") == 0

    new.command("close")
    member.wait_stat("queue_consumers", 1)
    submit_once(client, "unknown")
    old.command(f"reject.{next_task(old)[0]}", b"unknown function")
    assert error_of(ask(client, "RESULT", "unknown")) == "REJECTED"


def test_the_crash_of_a_node_is_no_ack_timeout(members, member):
    worker = libringpost.Client(member.socket)
    worker.subscribe("q", prefetch=1)
    submit_once(connect(member.nats), "clip")
    worker.take("MESSAGE")
    members.restart()

    def has_failed():
        worker.poll()
        return status(client, "clip")["state"] == "failed"
    client = connect(member.nats)
    wait_until("the task has failed", has_failed)
    assert status(client, "clip")["error"]["code"] == "WORKER_LOST"
    assert member.stat("queue_ack_timeouts") == 0
    member.wait_log("the consumer did not return after the loss of a node")

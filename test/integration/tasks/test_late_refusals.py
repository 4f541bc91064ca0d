# SPDX-License-Identifier: Apache-2.0
"""Lets a task's new delivery overtake the refusal of a worker's earlier command, as can happen after a failover."""
import pytest

from harness import faults
from harness.members import SmallCluster
from harness.nats_wire import connect
from integration.tasks.test_nats import error_of, submit
from modules.nats.job_clients import worker

ABILITIES = ["tasks", "exact_slots"]


@pytest.fixture
def node(start):
    cluster = SmallCluster(1, links={"dead_after_ms": 600000})
    faults.allow_slow_disk(cluster.nodes[0])
    return start(cluster).nodes[0]


def take_task(session):
    (verb, id_, event, *_), _ = session.event()
    assert verb == "task"
    return id_, event


def give_back(session, id_, event):
    session.command(f"slots.0.0.{event}")
    session.command(f"return.{id_}.{event}")


@pytest.mark.parametrize("command", ["retry.{}.0.1", "reject.{}", "result.{}", "ack.{}", "limit.{}.1"])
def test_a_refusal_does_not_revoke_a_later_delivery(node, command):
    client = connect(node.nats)
    assert not error_of(submit(client, "t"))
    late = worker(node.nats, "q", slots=1, abilities=ABILITIES)
    id_, first_event = take_task(late)
    give_back(late, id_, first_event)
    other = worker(node.nats, "q", slots=1, abilities=ABILITIES)
    _, other_event = take_task(other)

    with faults.hung_disks(node):
        # The refusal waits behind the commit of this task.
        client.start("$RP.TASK.SUBMIT.q", b"", {"Ringpost-Task-Id": "uncommitted", "Ringpost-Delay-Ms": 600_000})
        client.flush()
        late.command(command.format(id_))
        late.command(f"slots.1.0.{first_event}")
        late.flush()
        give_back(other, id_, other_event)
        first = late.event()[0][:2]
    # The delivery ends the question about a limit, for whose answer the worker would otherwise wait for good.
    verbs = ["resend", "task"] if command.startswith("limit") else ["task", "resend"]
    assert [first, late.event()[0][:2]] == [[verb, id_] for verb in verbs]


def test_a_refusal_revokes_the_task_of_another_worker(node):
    assert not error_of(submit(connect(node.nats), "t"))
    holder = worker(node.nats, "q", slots=1, abilities=ABILITIES)
    id_, _ = take_task(holder)
    stranger = worker(node.nats, "q", slots=1, abilities=ABILITIES)
    stranger.command(f"result.{id_}")
    assert stranger.event()[0] == ["revoked", id_, "0"]

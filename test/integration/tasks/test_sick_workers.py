# SPDX-License-Identifier: Apache-2.0
"""Workers that are broken, crash, hang or overreach must not cost the tasks of others."""
from harness.common import MIB, wait_until
from harness.nats_wire import connect, make_cluster
from integration.nats.job_clients import worker
from integration.tasks.test_nats import ask, error_of, status, submit


def task_worker(node, slots=1, queue="q"):
    return worker(node.nats, queue, slots=slots, abilities=["tasks", "exact_slots"])


def next_task(session):
    """Returns the delivery's id and the task's id."""
    (verb, delivery, *_, id_), _ = session.event(skip=("mark", "confirmed", "revoked"))
    assert verb == "task"
    return delivery, id_


def fail_arrived_tasks(session):
    session.flush()
    while session.mail["e"]:
        verb, *arguments = session.take("e").subject.split(".")[3:]
        if verb == "task":
            session.command(f"fault.{arguments[0]}")
            session.command(f"retry.{arguments[0]}.0.{arguments[2]}")


def test_broken_workers_leave_a_task_to_the_healthy_one(start):
    """The dispatcher may eject only one of the two broken workers."""
    def has_settled(id_):
        for session in broken:
            fail_arrived_tasks(session)
        task = status(client, id_)
        return task["attempt"] > 0 and task["state"] != "running"

    node, = start(make_cluster()).nodes
    client, healthy = connect(node.nats), task_worker(node)
    submit(client, "long")
    delivery, _ = next_task(healthy)
    broken = [task_worker(node), task_worker(node)]
    # These tasks show the dispatcher that both workers are failing.
    for id_ in map(str, range(20)):
        ask(client, "SUBMIT", b"", {"Ringpost-Task-Id": id_, "Ringpost-Attempts": 1})
        wait_until("the task has failed", lambda: has_settled(id_))

    submit(client, "a")
    for _ in range(10):
        wait_until("no broken worker has the task", lambda: has_settled("a"))
    assert status(client, "a")["state"] != "failed"
    for session in broken:
        session.command("close")
    healthy.command(f"ack.{delivery}")
    assert next_task(healthy)[1] == "a"


def test_a_worker_that_always_crashes_gets_no_trial(start):
    node, = start(make_cluster()).nodes
    client, healthy = connect(node.nats), task_worker(node)
    submit(client, "short")
    healthy.command(f"ack.{next_task(healthy)[0]}")
    submit(client, "long")
    delivery, _ = next_task(healthy)
    for id_ in "ab":
        submit(client, id_)
    for _ in range(2):
        crashing = task_worker(node, slots=2)
        assert {next_task(crashing)[1] for _ in "ab"} == {"a", "b"}
        crashing.close()
        wait_until("both tasks wait again", lambda: all(status(client, id_)["state"] == "waiting" for id_ in "ab"))

    restarted = task_worker(node, slots=2)
    submit(client, "new")
    assert next_task(restarted)[1] == "new"
    healthy.command(f"ack.{delivery}")
    assert next_task(healthy)[1] == "a"


def test_the_reservations_of_hung_workers_leave_memory_for_other_queues(start):
    node, = start(make_cluster(limits={"queue_memory_bytes": 128 * MIB})).nodes
    client, hung = connect(node.nats), []
    for queue in ("q0", "q1", "q2", "q3", "q4"):
        hung.append(task_worker(node, slots=130, queue=queue))
        for number in range(130):
            assert not error_of(submit(client, str(number), queue=queue))
        for _ in range(16):
            next_task(hung[-1])

    for number in range(20):
        assert not error_of(submit(client, str(number), bytes(MIB)))


def test_a_task_that_no_worker_has_had_cannot_be_completed(start):
    node, = start(make_cluster()).nodes
    client = connect(node.nats)
    submit(client, "a")
    next_id = int(client.must("$RP.PUB.q")["id"])
    short_key = f"/q/q/{next_id - 1}/a"
    assert node.etcdctl("del", short_key).stdout == "0\n"
    for value in ("result:forged", "fail:FORGED"):
        assert node.etcdctl("put", short_key, value, check=False).returncode != 0
    assert status(client, "a")["state"] == "waiting"

    holder = task_worker(node)
    next_task(holder)
    node.etcdctl("put", short_key, "result:real")
    assert ask(client, "RESULT", "a").data == b"real"

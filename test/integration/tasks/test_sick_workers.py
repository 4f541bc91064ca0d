# SPDX-License-Identifier: Apache-2.0
"""Workers that are broken, crash, hang or overreach must not cost the tasks of others."""
import json

from harness.common import wait_until
from harness.nats_wire import connect, make_cluster
from integration.jobs.test_ejection import findings
from integration.tasks.test_nats import ask, error_of, status, submit
from modules.nats.job_clients import worker


def task_worker(node, slots=1, queue="q"):
    return worker(node.nats, queue, slots=slots, abilities=["tasks", "exact_slots"])


def next_task(session):
    """Returns the delivery's id and the task's id."""
    (verb, delivery, *_, id_), _ = session.event(skip=("mark", "confirmed", "revoked"))
    assert verb == "task"
    return delivery, id_


def attempts(node):
    return node.stat("queue_task_attempts_ok"), node.stat("queue_task_attempts_failed")


def test_only_the_last_attempt_after_a_crash_runs_alone(start):
    node, = start(make_cluster()).nodes
    client = connect(node.nats)
    for id_ in ("poison", "innocent"):
        ask(client, "SUBMIT", b"", {"Ringpost-Task-Id": id_, "Ringpost-Attempts": 4})
    for _ in range(3):
        crashing = task_worker(node, slots=2)
        assert {next_task(crashing)[1] for _ in range(2)} == {"poison", "innocent"}
        crashing.close()
    wait_until("both backoffs are over", lambda: all(status(client, id_)["state"] == "waiting" for id_ in ("poison", "innocent")))

    crashing = task_worker(node, slots=2)
    assert next_task(crashing)[1] == "poison"
    assert status(client, "innocent")["state"] == "waiting"
    wait_until("the doctor names the trials", lambda: findings(node, "awaiting_trials"))
    assert not findings(node, "pool_saturated")
    crashing.close()
    healthy = task_worker(node)
    healthy.command(f"ack.{next_task(healthy)[0]}")
    assert not error_of(ask(client, "RESULT", "innocent"))
    assert error_of(ask(client, "RESULT", "poison")) == "WORKER_LOST"
    assert attempts(node) == (1, 7)


def test_failing_attempts_are_reported_before_any_task_has_failed(start):
    node, = start(make_cluster()).nodes
    client, w = connect(node.nats), task_worker(node)
    for id_ in "abc":
        submit(client, id_)
        w.command(f"retry.{next_task(w)[0]}.3600000", "the database is down")
    finding, = wait_until("the doctor names the queue", lambda: findings(node, "tasks_failing"))
    assert finding["severity"] == "error" and finding["message"].startswith("3 of the 3 attempts")
    assert "the database is down" in node.run_ctl("task", "list", "q").stdout

    for id_ in "defg":
        submit(client, id_)
        w.command(f"result.{next_task(w)[0]}", "done")
    wait_until("most attempts have succeeded", lambda: not findings(node, "tasks_failing"))
    assert attempts(node) == (4, 3)


def test_bad_input_counts_only_if_nearly_all_attempts_fail(start):
    node, = start(make_cluster()).nodes
    client, w = connect(node.nats), task_worker(node)
    for id_ in "abcdefghij":
        submit(client, id_)
        w.command(f"fail.{next_task(w)[0]}", "BAD_INPUT\nthe order is empty")
    wait_until("the doctor names the queue", lambda: findings(node, "tasks_failing"))
    for id_ in "kl":
        submit(client, id_)
        w.command(f"result.{next_task(w)[0]}", "done")
    wait_until("a sixth of the attempts have succeeded", lambda: not findings(node, "tasks_failing"))
    assert attempts(node) == (2, 10) and node.stat("queue_task_attempts_declined") == 10


def test_a_long_task_is_no_reason_to_restart_its_worker(start):
    def checks():
        return [f["check"] for f in json.loads(node.run_ctl("doctor", "-j", "--seconds", "0.01", status=None).stdout)["findings"]]

    node, = start(make_cluster()).nodes
    w = task_worker(node, slots=2)
    submit(connect(node.nats), "a")
    next_task(w)
    wait_until("the task is older than the limit", lambda: node.ctl_json("queues")["queues"][0]["silent_ns"] > 2e7)
    assert "consumer_stuck" not in checks()
    node.ctl("publish", "q", "x")
    wait_until("a plain message behind the task counts", lambda: "consumer_stuck" in checks())


def test_a_graceful_stop_uses_no_attempt(start):
    node, = start(make_cluster()).nodes
    client = connect(node.nats)
    ask(client, "SUBMIT", b"", {"Ringpost-Task-Id": "a", "Ringpost-Attempts": 1})
    for _ in range(3):
        leaving = task_worker(node)
        assert next_task(leaving)[1] == "a"
        leaving.command("close")
    assert attempts(node) == (0, 0)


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

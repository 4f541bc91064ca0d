# SPDX-License-Identifier: Apache-2.0
"""A failed task stays for 30 days, and gets in nobody's way after its first day."""
import json

import pytest

from harness import schemas
from harness.common import MIB, wait_until
from harness.faults import FalseClock
from harness.nats_wire import connect
from harness.users import User
from integration.tasks.test_nats import error_of, submit
from modules.nats.job_clients import Worker
from modules.nats.test_raft import make_raft_cluster

DAY_S = 86400


@pytest.fixture
def node(start):
    cluster = make_raft_cluster(1)
    node, = cluster.nodes
    node.clock = FalseClock(node)
    start(cluster)
    return node


def restart_on_day(node, day):
    assert node.stop() == 0
    node.clock.set(int(day * DAY_S))
    node.start()
    wait_until("the node is ready", node.ready)


def fail(node, queue, ids, data=b"input", headers=None):
    """Submits tasks that fail, and reads none of them."""
    before = node.stat("queue_tasks_failed")
    client, worker = connect(node.nats), Worker(node.nats, queue)
    for id_ in ids:
        client.must(f"$RP.TASK.SUBMIT.{queue}", data, {"Ringpost-Task-Id": id_, "Ringpost-Attempts": "1", **(headers or {})})
        worker.reply(worker.job(), headers={"Nats-Service-Error-Code": "WORKER_ERROR"})
    node.wait_stat("queue_tasks_failed", before + len(ids))
    worker.close()


def failed_ids(node, queue="q"):
    return [t["id"] for t in node.ctl_json("task", "list", queue, "--state", "failed")["tasks"]]


def findings(node):
    return {f["check"]: f["message"] for f in json.loads(node.run_ctl("doctor", "-j", status=None).stdout)["findings"]}


def test_a_failure_of_friday_is_there_on_monday(node):
    fail(node, "q", ["read", "replaced", "unread"])
    node.ctl("task", "submit", "q", "x", "--id", "cancelled", "--delay", "1h")
    node.ctl("task", "cancel", "q", "cancelled")
    restart_on_day(node, 2.6)

    assert node.ctl("task", "input", "q", "read") == "input"
    node.run_ctl("task", "status", "q", "cancelled", status=1)
    assert "failed_tasks" not in findings(node)
    counts = schemas.validate("queue_show", node.ctl_json("queue", "show", "q", "-d", "0"))["queue"]["tasks"]
    assert (counts["failed"], counts["old_failures"]) == (3, 3)
    node.wait_stat("by_queue_tasks", 3)
    metrics = User(node).http("GET", "/metrics").body.decode()
    assert 'tasks{state="failed",queue="q"} 0\n' in metrics and 'tasks{state="old_failure",queue="q"} 3\n' in metrics

    assert node.ctl_json("task", "submit", "q", "other input", "--id", "replaced")["created"]
    assert node.ctl("task", "input", "q", "replaced") == "other input"
    assert node.stat("queue_failures_dropped_unread") == 1

    restart_on_day(node, 29.9)
    assert failed_ids(node) == ["read", "unread"]
    restart_on_day(node, 30.1)
    wait_until("the failures have expired", lambda: failed_ids(node) == [])
    wait_until("the log names the task", lambda: '"unread" with the code WORKER_ERROR has expired' in node.log_text())


def test_a_failure_becomes_old_and_expires_while_its_node_runs(node):
    node.define("q", keep_failure_ms=(DAY_S + 2) * 1000)
    fail(node, "q", ["read", "unread"])
    restart_on_day(node, (DAY_S - 3) / DAY_S)
    node.run_ctl("task", "status", "q", "read", status=None)
    wait_until("the failures have expired", lambda: failed_ids(node) == [])
    assert '"unread" with the code WORKER_ERROR has expired' in node.log_text()
    assert "failed_tasks" not in findings(node)


def test_a_task_with_its_own_keep_never_gives_way(node):
    fail(node, "q", ["own"], headers={"Ringpost-Keep-Ms": str(7 * DAY_S * 1000)})
    restart_on_day(node, 2)
    assert not node.ctl_json("task", "submit", "q", "input", "--id", "own")["created"]
    assert "failed_tasks" in findings(node)


def test_a_retry_of_many_takes_the_last_day(node):
    fail(node, "q", ["a", "b"])
    restart_on_day(node, 2)
    fail(node, "q", ["c"])

    assert node.ctl("task", "retry", "q", "--all") == "1 failed task retried\n2 older failures left; `--since 366d` takes all\n"
    reply = schemas.validate("task", node.ctl_json("task", "retry", "q", "--code", "WORKER_ERROR"))
    assert (reply["retried"], reply["older"]) == (0, 2)
    assert node.ctl("task", "retry", "q", "--all", "--since", "3d") == "2 failed tasks retried\n"


@pytest.mark.parametrize("queue", ["team-q", "team-other"])
def test_old_failures_give_up_their_space(node, queue):
    """The failures take a fifth of a quota, all of which the team's new tasks may need."""
    data = bytes(MIB // 4)
    node.put("/ringpost/quotas/team-", json.dumps({"disk_bytes": 8 * MIB}))
    fail(node, "team-q", list("abcdef"), data)
    fail(node, "bystander", ["kept"], data)
    restart_on_day(node, 2)
    assert len(failed_ids(node, "team-q")) == 6

    client = connect(node.nats)
    for number in range(28):
        wait_until("the task fits", lambda: not error_of(submit(client, str(number), data, queue=queue)))
    wait_until("the failures have left", lambda: failed_ids(node, "team-q") == [])
    assert node.stat("queue_failures_dropped_unread") == 6
    assert "has given up its space" in node.log_text()
    assert failed_ids(node, "bystander") == ["kept"]

# SPDX-License-Identifier: Apache-2.0
"""Tests that failed tasks can be listed, run again and forgotten."""
import contextlib
import json
import os
import subprocess
import time

import pytest

from harness import durable, faults, nats_wire, schemas
from harness.common import wait_until
from harness.members import SmallCluster
from harness.shell import Shell
from integration.tasks.test_nats import ask, error_of
from modules.nats.job_clients import Worker

# The worker fails each task for good until the file `fixed` exists.
HANDLER = ("--", "sh", "-c", "[ -e fixed ] && exec cat; echo no database >&2; exit 65")


def listed(sh, *options):
    return schemas.validate("task_list", json.loads(sh.ctl("task", "list", "q", "-j", *options)))["tasks"]


def fail_task(sh, task_id, data):
    sh.ctl("task", "submit", "q", "--id", task_id, data=data)
    assert "no database" in sh.ctl("task", "result", "q", task_id, status=1)


@pytest.mark.core
def test_an_operator_repairs_failures(node):
    sh = Shell(node.cluster)
    sh.work("q", *HANDLER)
    for task_id in "abcd":
        fail_task(sh, task_id, task_id.upper().encode())
    sh.ctl("task", "submit", "q", "soon", "--id", "later", "--delay", "1h")
    assert [t["id"] for t in listed(sh, "--state", "failed")] == list("abcd")
    assert [t["state"] for t in listed(sh)] == 4 * ["failed"] + ["delayed"]
    assert b"no database" in sh.ctl("task", "list", "q")
    assert [sh.ctl("task", "input", "q", task_id) for task_id in ("a", "later")] == [b"A", b"soon"]
    again = sh.start("task", "submit", "q", "A", "--id", "a", stderr=subprocess.PIPE)
    assert b"already exists, and is unchanged; use `task retry` or `task forget`" in again.stderr.read()

    (sh.folder / "fixed").touch()
    assert schemas.validate("task", json.loads(sh.ctl("task", "retry", "q", "a", "-j")))["attempt"] == 0
    assert sh.ctl("task", "result", "q", "a") == b"A"
    assert "only a failed or delayed task" in sh.ctl("task", "retry", "q", "a", status=1)
    assert "cancel the task" in sh.ctl("task", "forget", "q", "later", status=1)
    assert sh.ctl("task", "forget", "q", "b") == b'task "b" forgotten\n'
    assert "has no task" in sh.ctl("task", "retry", "q", "b", status=1)
    assert "--all" in sh.ctl("task", "retry", "q", status=2)
    assert sh.ctl("task", "retry", "q", "--all") == b"2 failed tasks retried\n"
    assert sh.ctl("task", "result", "q", "d") == b"D"


def test_forgetting_all_failures_keeps_the_other_tasks(node):
    sh = Shell(node.cluster)
    sh.work("q", *HANDLER)
    for task_id in "ab":
        fail_task(sh, task_id, b"broken")
    (sh.folder / "fixed").touch()
    sh.ctl("task", "submit", "q", "fine", "--id", "good")
    assert sh.ctl("task", "result", "q", "good") == b"fine"
    for task_id in ("cancelled", "later"):
        sh.ctl("task", "submit", "q", "soon", "--id", task_id, "--delay", "1h")
    sh.ctl("task", "cancel", "q", "cancelled")

    assert "--all" in sh.ctl("task", "forget", "q", status=2)
    assert sh.ctl("task", "forget", "q", "--all") == b"2 failed tasks forgotten\n"
    assert {t["id"] for t in listed(sh)} == {"good", "cancelled", "later"}
    assert sh.ctl("task", "result", "q", "good") == b"fine"
    assert schemas.validate("task", json.loads(sh.ctl("task", "forget", "q", "--all", "-j")))["forgotten"] == 0


@pytest.mark.parametrize("in_memory", [False, True])
def test_an_unknown_queue_has_no_failures(start, in_memory):
    node, = start(nats_wire.make_cluster(in_memory=in_memory)).nodes
    assert node.ctl("task", "retry", "taks", "--all") == "0 failed tasks retried\n"
    assert node.ctl("task", "forget", "taks", "--all") == "0 failed tasks forgotten\n"


@pytest.mark.parametrize("command, options", [
    ("list", ["--state", "failed"]), ("retry", ["--all"]), ("forget", ["--function", "ingest"])])
def test_a_misspelt_queue_differs_from_one_without_failures(start, command, options):
    node, = start(nats_wire.make_cluster()).nodes
    node.ctl("task", "submit", "tasks", "data")
    assert node.run_ctl("task", command, "tasks", *options).stderr == ""
    assert 'queue "taks" has no tasks in any state' in node.run_ctl("task", command, "taks", *options).stderr


def test_a_retry_by_id_runs_a_delayed_task_now(start):
    node, = start(nats_wire.make_cluster()).nodes
    sh = Shell(node.cluster)
    before_ms = time.time() * 1000
    sh.ctl("task", "submit", "q", "data", "--id", "mail:later", "--delay", "1h", "--attempts", "5")
    history = schemas.validate("task", json.loads(sh.ctl("task", "status", "q", "mail:later", "-j")))["history"]
    assert history["attempts_max"] == 5
    assert before_ms - 1000 < history["next_attempt_at_ms"] - 3600_000 < time.time() * 1000 + 1000
    assert b"limit      5 failed attempts\nnext run   20" in sh.ctl("task", "status", "q", "mail:later")

    for selection in (["--all"], ["--function", "mail"]):
        assert sh.ctl("task", "retry", "q", *selection) == b"0 failed tasks retried\n"
    assert [t["state"] for t in listed(sh)] == ["delayed"]
    assert sh.ctl("task", "retry", "q", "mail:later").startswith(b"state    waiting")

    worker = Worker(node.nats, "q")
    worker.reply(worker.job(), headers={"Nats-Service-Error-Code": "BUSY", "Ringpost-Retry": "3600000"})
    wait_until("the task awaits its next attempt", lambda: [t["state"] for t in listed(sh)] == ["delayed"])
    sh.ctl("task", "retry", "q", "mail:later")
    worker.reply(worker.job(), b"done")
    assert sh.ctl("task", "result", "q", "mail:later") == b"done"


def test_a_known_id_with_other_data_is_refused(node):
    def submit(data, task_id, *options, status=0):
        return node.run_ctl("task", "submit", "q", data, "--id", task_id, *options, status=status)

    submit("alice", "a")
    refusal = submit("bob", "a", status=1)
    assert "already exists with other data" in refusal.stderr and refusal.stdout == ""
    node.ctl("task", "cancel", "q", "a")
    assert submit("alice", "a").stderr.endswith("is unchanged; use `task forget` to run it again\n")

    as_json = ("--header", "Content-Type: application/json; function=bill")
    submit('{"name": "alice", "cents": 1}', "b", *as_json)
    submit('{"cents":1,"name":"alice"}', "b", *as_json)
    submit('{"cents":2,"name":"alice"}', "b", *as_json, status=1)

    node.etcdctl("put", "/q/q/t/without-fingerprint", "alice")
    submit("bob", "without-fingerprint")


def test_a_function_is_also_found_by_the_content_type(start):
    node, = start(nats_wire.make_cluster()).nodes
    sh = Shell(node.cluster)
    types = {"a": "application/json; function=mail", "b": 'application/json;Function="mail"; exact=1',
             "c": "application/json; function=mailer", "d": "function=mail"}
    for task_id, content_type in types.items():
        sh.ctl("task", "submit", "q", "exit 65", "--id", task_id, "--header", f"content-TYPE: {content_type}")
    assert [t["id"] for t in listed(sh, "--function", "mail")] == ["a", "b"]

    worker = sh.work("q", "--", "sh")
    sh.ctl("task", "result", "q", "d", status=1)
    worker.terminate()
    worker.wait()
    # After a restart, the headers are only on disk.
    node.stop()
    node.start()
    wait_until("the node is ready", node.ready)
    assert sh.ctl("task", "retry", "q", "--function", "mail") == b"2 failed tasks retried\n"
    assert [t["id"] for t in listed(sh, "--state", "failed")] == ["c", "d"]


def test_a_full_queue_retries_and_forgets(start):
    node, = start(nats_wire.make_cluster()).nodes
    sh = Shell(node.cluster)
    client = nats_wire.Client(node.nats)
    sh.ctl("queue", "set", "q", "ttl_ms=1")
    for i in range(300):
        client.must("$RP.TASK.SUBMIT.q", b"data", {"Ringpost-Task-Id": f"t{i}"})
    wait_until("all tasks have failed", lambda: len(listed(sh, "--state", "failed")) == 300)
    sh.ctl("queue", "set", "q", "ttl_ms=3600000", "depth_max=1")

    for task_id in ("t0", "t1", "t1"):
        assert client.request("$RP.TASK.RETRY.q", task_id.encode()) == {"id": task_id, "state": "waiting", "attempt": 0}
    assert client.request("$RP.TASK.FORGET.q", b"t0")["state"] == "waiting"
    assert client.request("$RP.TASK.FORGET.q", b"t2")["error"]["code"] == "DEADLINE_EXCEEDED"
    sh.ctl("task", "retry", "q", "--all")
    assert [t["state"] for t in listed(sh)] == 299 * ["waiting"]


@pytest.mark.repetition(keep=["True"])
@pytest.mark.parametrize("on_disk", [False, True])
def test_the_input_moves_with_the_queue(raft_cluster, on_disk):
    c = raft_cluster
    data = os.urandom(1 << 20)
    if on_disk:
        c.nodes[0].define("q", **durable.DISK)
    c.nodes[0].ctl("task", "submit", "q", "x", "--delay", "1h")
    old = durable.dispatcher(c, "q") if on_disk else c.nodes[0]
    sh = Shell(c)
    sh.options = ["--endpoints", c.others(old)[0].client]
    sh.work("q", *HANDLER)
    fail_task(sh, "a", data)
    if not on_disk:
        old.ctl("drain")
    old.kill()

    assert sh.ctl("task", "input", "q", "a") == data
    (sh.folder / "fixed").touch()
    sh.ctl("task", "retry", "q", "a")
    assert sh.ctl("task", "result", "q", "a") == data


def test_filters(node):
    sh = Shell(node.cluster)
    worker = sh.work("q", "--", "sh")
    for task_id, exit_status in (("mail:1", 65), ("mail:2", 1), ("mailer:1", 1), ("mail", 1)):
        sh.ctl("task", "submit", "q", f"exit {exit_status}", "--id", task_id, "--attempts", "1")
        sh.ctl("task", "result", "q", task_id, status=1)
    worker.terminate()
    worker.wait()

    def ids(*options):
        return [t["id"] for t in listed(sh, *options)]

    assert ids("--function", "mail") == ["mail:1", "mail:2"]
    assert ids("--code", "WORKER_ERROR") == ["mail:2", "mailer:1", "mail"]
    assert ids("--code", "WORKER_ERROR", "--count", "1") == ["mail:2"]
    assert "either the id" in sh.ctl("task", "retry", "q", "mail", "--code", "WORKER_ERROR", status=2)
    assert sh.ctl("task", "retry", "q", "--code", "WORKER_ERROR", "--function", "mail") == b"1 failed task retried\n"
    assert ids("--state", "waiting") == ["mail:2"]
    assert sh.ctl("task", "retry", "q", "--all", "--code", "WORKER_ERROR") == b"2 failed tasks retried\n"
    assert ids("--state", "failed") == ["mail:1"]


def test_forgetting_with_a_filter_keeps_the_other_tasks(node):
    sh = Shell(node.cluster)
    sh.work("q", "--", "sh")
    for task_id, exit_status in (("mail:1", 65), ("mail:2", 1), ("mail:3", 0), ("bill:1", 65), ("bill:2", 1)):
        sh.ctl("task", "submit", "q", f"exit {exit_status}", "--id", task_id, "--attempts", "1")
        sh.ctl("task", "result", "q", task_id, status=min(exit_status, 1))

    assert "either the id" in sh.ctl("task", "forget", "q", "mail:1", "--code", "WORKER_ERROR", status=2)
    assert sh.ctl("task", "forget", "q", "--code", "WORKER_ERROR") == b"2 failed tasks forgotten\n"
    assert schemas.validate("task", json.loads(sh.ctl("task", "forget", "q", "--function", "mail", "-j")))["forgotten"] == 1
    assert {t["id"] for t in listed(sh)} == {"mail:3", "bill:1"}


@pytest.mark.parametrize("selection, exit_status", [(("--function", "mail"), 0), (("--code", "WORKER_ERROR"), 65)])
def test_forgetting_with_a_filter_keeps_a_task_that_has_ended_differently_since_the_listing(start, selection, exit_status):
    c = SmallCluster(1)
    node, = c.nodes
    faults.allow_slow_disk(node)
    sh = Shell(start(c))
    sh.work("q", "--", "sh")
    for task_id in "mail:1", "mail:2":
        sh.ctl("task", "submit", "q", f"[ -e fixed ] && exit {exit_status}; exit 1", "--id", task_id, "--attempts", "1")
        sh.ctl("task", "result", "q", task_id, status=1)

    with contextlib.ExitStack() as pause:
        with faults.hung_disks(node):
            forget = sh.start("task", "forget", "q", *selection)
            wait_until("the first removal waits for the disk", lambda: durable.view(c, "q")["messages"] == 1)
            pause.enter_context(faults.frozen(forget))
        (sh.folder / "fixed").touch()
        sh.ctl("task", "retry", "q", "mail:2")
        sh.ctl("task", "result", "q", "mail:2", status=min(exit_status, 1))
    assert forget.stdout.read() == b"1 failed task forgotten\n"
    assert [t["id"] for t in listed(sh)] == ["mail:2"]


def test_a_bad_filter_is_a_usage_error(node):
    sh = Shell(node.cluster)
    assert "--state: expected waiting" in sh.ctl("task", "list", "q", "--state", "faild", status=2)
    for command in ("list", "retry", "forget"):
        for option in ("--code", "--function"):
            assert f"{option}: the value is empty" in sh.ctl("task", command, "q", option, "", status=2)


def test_a_nats_client_lists_in_pages(start):
    node, = start(nats_wire.make_cluster()).nodes
    client = nats_wire.Client(node.nats)
    assert client.request("$RP.TASK.LIST.q", b"") == {"tasks": []}
    ids = [f't"{i}' for i in range(250)]
    for task_id in ids:
        client.must("$RP.TASK.SUBMIT.q", b"", {"Ringpost-Task-Id": task_id})
    client.request("$RP.TASK.CANCEL.q", ids.pop(7).encode())

    pages = [client.request("$RP.TASK.LIST.q", json.dumps({"state": "waiting"}))]
    while "cursor" in pages[-1] and len(pages) < 5:
        pages.append(client.request("$RP.TASK.LIST.q", json.dumps({"state": "waiting", "cursor": pages[-1]["cursor"]})))
    assert [[task["id"] for task in page["tasks"]] for page in pages] == [ids[:100], ids[100:200], ids[200:]]
    task, = client.request("$RP.TASK.LIST.q", json.dumps({"state": "cancelled", "limit": 1}))["tasks"]
    assert (task["error"]["code"], task["age_ms"] >= 0) == ("CANCELLED", True)
    for payload in ("x", "[]", '{"state":"broken"}', '{"state":1}', '{"limit":0}', '{"limit":1001}', '{"cursor":5}', '{"cursor":"1.2"}'):
        assert error_of(ask(client, "LIST", payload)) == "INVALID_ARGUMENT", payload

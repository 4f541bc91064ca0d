# SPDX-License-Identifier: Apache-2.0
"""Tests `ringpostctl task` and `work`, and what an operator sees of tasks."""
import contextlib
import json
import os
import re
import subprocess

import pytest

from harness import durable, nats_wire, schemas
from harness.browser import Browser
from harness.common import WAIT_S, wait_until
from harness.shell import Shell, wait_for_exit
from harness.users import User
from modules.nats.job_clients import Worker


def task(sh, *words):
    return schemas.validate("task", json.loads(sh.ctl("task", *words, "-j")))


def submit(sh, script, *options):
    return sh.ctl("task", "submit", "sh", script, *options).decode().strip()


def wait_file(path):
    return wait_until(f"{path.name} is written", lambda: path.exists() and path.read_text())


@pytest.mark.core
def test_results(node):
    sh = Shell(node.cluster)
    assert task(sh, "submit", "cat", "early", "--id", "a")["created"]
    assert not task(sh, "submit", "cat", "early", "--id", "a")["created"]
    assert sh.ctl("task", "status", "cat", "a").startswith(b"state    waiting\nattempt  0\n\nsubmitted ")
    assert "still waiting" in sh.ctl("task", "result", "cat", "a", "-t", "50ms", status=4)

    waiting = sh.start("task", "result", "cat", "a")
    sh.work("cat", "--", "cat")
    assert (waiting.stdout.read(), waiting.wait(WAIT_S)) == (b"early", 0)
    assert task(sh, "result", "cat", "a")["result"] == "early"
    worker, = schemas.ask(node, "consumers", "consumers", "cat")["consumers"]
    assert worker["run_longest_ns"] == worker["run_mean_ns"] > 0
    assert "already finished" in sh.ctl("task", "cancel", "cat", "a", status=1)
    for data in (b"", b"a\0b\n", os.urandom(1 << 20), b'{"v":1,"ttl_ms":1,"data":"' + b"x" * 300000 + b'"}'):
        name = sh.ctl("task", "submit", "cat", "--keep", "7d", data=data).strip()
        assert sh.ctl("task", "result", "cat", name) == data

    for command in ("status", "result", "cancel"):
        assert "has no task" in sh.ctl("task", command, "cat", "unknown", status=1)
    for options, text in ((["--id", "a/b"], "no slash"), (["--keep", "10ms"], "--keep"), (["--attempts", "0"], "1 to 65535")):
        assert text in sh.ctl("task", "submit", "cat", "x", *options, status=2)


def test_failures(node):
    """The command's exit status decides about retries, and the end of a task stops its command."""
    sh = Shell(node.cluster)
    sh.work("sh", "--", "sh")

    fatal = submit(sh, "seq 1000 >&2; echo no frames >&2; exit 65")
    errors = sh.ctl("task", "result", "sh", fatal, status=1)
    assert "COMMAND_FAILED: the command exited with status 65" in errors and "no frames" in errors
    assert task(sh, "status", "sh", fatal)["attempt"] == 1

    second = submit(sh, "echo $RINGPOST_MESSAGE_KEY $RINGPOST_ATTEMPT; [ $RINGPOST_ATTEMPT = 2 ]", "--id", "again")
    assert sh.ctl("task", "result", "sh", second) == b"again 2\n"

    exhausted = submit(sh, "echo retry_after=0 >&2; exit 75", "--attempts", "20")
    assert "WORKER_ERROR" in sh.ctl("task", "result", "sh", exhausted, status=1)
    assert task(sh, "status", "sh", exhausted)["attempt"] == 20

    for script in ("yes", "head -c 1572864 /dev/zero"):
        assert "TOO_LARGE" in sh.ctl("task", "result", "sh", submit(sh, script), status=1)

    running = submit(sh, "echo $$ >pid; exec sleep 600")
    pid = wait_file(sh.folder / "pid")
    assert task(sh, "cancel", "sh", running)["state"] == "cancelled"
    wait_for_exit(pid)
    assert "CANCELLED" in sh.ctl("task", "result", "sh", running, status=1)

    sh.ctl("publish", "sh", "exit 65")
    wait_until("the plain message is parked", lambda: node.stat("queue_parked") == 1)


def test_a_key_with_a_zero_byte_frees_its_slot(start, enter):
    sh = Shell(start(nats_wire.make_cluster()))
    client = enter(contextlib.closing(nats_wire.connect(sh.cluster.nodes[0].nats)))
    sh.work("sh", "--", "sh")
    client.request("$RP.PUB.sh", b"touch message", {"Ringpost-Key": "\0a"})
    client.request("$RP.TASK.SUBMIT.sh", b"echo first", {"Ringpost-Task-Id": "\0b"})

    assert sh.ctl("task", "result", "sh", submit(sh, "ls message")) == b"message\n"
    assert sh.cluster.nodes[0].ctl_json("queues", "sh")["queues"][0]["tasks"]["succeeded"] == 2


def fill_every_state(sh):
    """Leaves the queue sh with a task in each state, and with a second task that has succeeded."""
    sh.work("sh", "--", "sh")
    for script, status in (("echo done", 0), ("true", 0), ("exit 65", 1)):
        sh.ctl("task", "result", "sh", submit(sh, script), status=status)
    submit(sh, "echo $$ >pid; exec sleep 600", "--id", "long")
    wait_file(sh.folder / "pid")
    submit(sh, "true", "--delay", "1h")
    submit(sh, "true")
    sh.ctl("task", "cancel", "sh", submit(sh, "true"))


def test_counts(node):
    sh = Shell(node.cluster)
    sh.ctl("publish", "plain", "x")
    fill_every_state(sh)

    assert "tasks" not in schemas.ask(node, "queue_show", "queue", "show", "plain", "-d", "0")["queue"]
    queue = schemas.ask(node, "queue_show", "queue", "show", "sh", "-d", "0")["queue"]
    counts = {"waiting": 1, "delayed": 1, "running": 1, "succeeded": 2, "failed": 1, "cancelled": 1, "old_failures": 0}
    assert queue["tasks"].pop("kept_bytes") > 0
    assert (queue["tasks"], queue["messages"]) == (counts, 3)
    assert ["succeeded", "2"] in [line.split() for line in node.ctl("queue", "show", "sh", "-d", "0").splitlines()]
    assert [m["task"] for m in schemas.ask(node, "queue_peek", "queue", "peek", "sh")["messages"]] == [True] * 3
    assert "unacked task" in node.ctl("queue", "peek", "sh")
    node.wait_stat("by_queue_tasks", 7)

    assert schemas.ask(node, "clear", "queue", "purge", "sh", "--outcomes")["messages"] == 4
    assert node.ctl("queue", "purge", "sh") == "2 messages removed\n"
    tasks = schemas.ask(node, "queues", "queues", "sh")["queues"][0]["tasks"]
    assert (tasks["running"], tasks["succeeded"], tasks["cancelled"]) == (1, 0, 2)


@pytest.mark.long
def test_status_page(node, enter):
    fill_every_state(Shell(node.cluster))
    browser = enter(Browser())
    browser.open(f"http://{node.client}/ui#/queue?name=sh")
    browser.wait_text("Tasks", "the kept outcomes take", "task long")
    sh = Shell(node.cluster)
    sh.work("broken", "--", "sh")
    sh.ctl("task", "submit", "broken", "echo '<b>no frames' >&2; exit 65", "--id", "film-7")
    browser.open(f"http://{node.client}/ui#/queue?name=broken")
    browser.wait_text("Failed tasks", "film-7", "<b>no frames")
    assert not browser.problems


@pytest.mark.long
def test_status_page_of_a_worker_that_fails_every_task(node, enter):
    sh = Shell(node.cluster)
    sh.work("broken", "--", "sh")
    for number in range(30):
        sh.ctl("task", "submit", "broken", "exit 69", "--id", f"film-{number}", "--attempts", "1")
    node.wait_stat("queue_tasks_failed", 30)
    browser = enter(Browser())
    browser.open(f"http://{node.client}/ui#/queue?name=broken")
    browser.wait_text("25 newest failures")
    assert re.findall(r"film-(\d+)", browser.text()) == [str(number) for number in range(29, 4, -1)]
    # Only the queue's copy is shown as healthy.
    assert browser.evaluate("[...document.querySelectorAll('td .pill.green')].map(p => p.textContent)") == ["dispatcher"]
    assert not browser.problems


def test_the_doctor_reports_failed_tasks(node):
    def findings():
        reply = json.loads(node.run_ctl("doctor", "-j", status=None).stdout)
        return [f["message"] for f in reply["findings"] if f["check"] == "failed_tasks"]

    sh = Shell(node.cluster)
    sh.work("sh", "--", "sh")
    failed = submit(sh, "exit 1", "--attempts", "1")
    sh.ctl("task", "result", "sh", failed, status=1)
    assert findings() == ['queue "sh" has 1 failed task']
    sh.ctl("task", "forget", "sh", failed)
    assert findings() == []


def test_the_doctor_ignores_declined_tasks_unless_nearly_all_are(start):
    node, = start(nats_wire.make_cluster()).nodes
    client, w = nats_wire.Client(node.nats), Worker(node.nats, "q")

    def fail(task_id, code):
        client.must("$RP.TASK.SUBMIT.q", b"", {"Ringpost-Task-Id": task_id})
        w.reply(w.job(), headers={"Nats-Service-Error-Code": code, "Ringpost-Retry": "never"})
        node.run_ctl("task", "result", "q", task_id, status=1)

    def findings():
        return {f["check"]: f for f in json.loads(node.run_ctl("doctor", "-j", status=None).stdout)["findings"]}

    for number in range(8):
        fail(f"card-{number}", "DECLINED")
    assert not {"failed_tasks", "tasks_failing"} & set(findings())

    fail("call", "INVALID_ARGUMENT")
    finding = findings()["failed_tasks"]
    assert finding["message"] == 'queue "q" has 1 failed task'
    assert "read permission on /q/q/t/" in finding["remedy"] and "retry --code CODE q" in finding["remedy"]
    assert "forget --code CODE q" in finding["remedy"]
    metrics = User(node).http("GET", "/metrics").body.decode()
    assert 'tasks{state="failed",queue="q"} 1\n' in metrics and 'tasks{declined="true",state="failed",queue="q"} 8\n' in metrics

    fail("card-8", "DECLINED")
    assert findings()["failed_tasks"]["message"] == 'queue "q" has 10 failed tasks'
    assert "tasks_failing" in findings()


def test_outcomes_are_no_backlog(cluster):
    """A queue that has only outcomes raises no finding, and moves away with its outcomes in a drain."""
    a, b = cluster.nodes
    a.ctl("task", "submit", "sh", "x", "--id", "kept")
    a.ctl("task", "cancel", "sh", "kept")

    assert [a.stat(name) for name in ("queue_depth", "queue_ready", "queue_ready_oldest_seconds")] == [0, 0, 0]
    assert '"sh"' not in a.run_ctl("doctor", "--seconds", "0", status=None).stdout
    a.ctl("drain")
    assert a.stop() == 0
    assert b.ctl_json("task", "status", "sh", "kept")["state"] == "cancelled"


@pytest.mark.cluster(config={"queues": {"resume_ms": 60000}})
def test_failover(raft_cluster):
    """The worker, a reader and a submitter all lose the queue's dispatcher, and the task still runs only once."""
    c = raft_cluster
    c.nodes[0].define("sh", **durable.DISK)
    c.nodes[0].ctl("task", "submit", "sh", "true")
    lost = durable.dispatcher(c, "sh")
    sh = Shell(c)
    sh.options = ["--endpoints", ",".join(n.client for n in sorted(c.nodes, key=lambda n: n is not lost))]
    sh.work("sh", "--", "sh")
    schemas.validate("top", lost.ctl_json("top", "-n", "1", "-d", "0.1"))
    # The last permitted delivery is recorded before the worker gets it.
    name = submit(sh, "echo start >>runs; until [ -e go ]; do sleep 0.05; done; echo done", "--attempts", "1")
    wait_file(sh.folder / "runs")
    reader = sh.start("task", "result", "sh", name)
    submitter = sh.start("task", "submit", "sh", "--id", "late", "-t", "5m", stdin=subprocess.PIPE)

    lost.kill()
    assert submitter.communicate(b"echo late", timeout=WAIT_S)[0] == b"late\n"
    wait_until("the worker has resumed", lambda: [x for n in c.running() for x in n.ctl_json("consumers", "sh")["consumers"]
                                                  if x["dispatched"] and x["unacked"] and x["node"] != lost.hex_id])
    (sh.folder / "go").touch()
    assert (reader.stdout.read(), reader.wait(WAIT_S)) == (b"done\n", 0)
    assert (sh.folder / "runs").read_text() == "start\n"
    assert sh.ctl("task", "result", "sh", "late") == b"late\n"


@pytest.mark.cluster(in_memory=True)
def test_a_stop_reports_the_lost_outcomes(node):
    sh = Shell(node.cluster)
    sh.ctl("task", "submit", "reports", "x", "--id", "a")
    sh.ctl("task", "cancel", "reports", "a")
    node.stop()
    assert "1 outcomes of tasks are lost, including those of queue reports" in node.log_text()

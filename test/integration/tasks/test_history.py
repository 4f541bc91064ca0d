# SPDX-License-Identifier: Apache-2.0
"""Tests what the status of a task tells about its attempts, and how long that history lasts."""
import json
import time

import pytest

from harness import durable, nats_wire, schemas
from harness.browser import Browser
from harness.common import wait_until
from harness.members import RaftCluster
from harness.shell import Shell
from harness.users import PASSWORD, AuthCluster, User
from modules.nats.job_clients import requester, worker

FRAME = "shop.py:12 in charge: assert total"
TRACEBACK = "Traceback (most recent call last):\n  File \"shop.py\", line 12, in charge\nAssertionError"


def status(sh, task_id, *options):
    return schemas.validate("task", json.loads(sh.ctl(*options, "task", "status", "q", task_id, "-j")))


def attempts(task):
    return [(a["attempt"], a.get("worker"), a.get("cause")) for a in task["history"]["attempts"]]


def wait_attempts(sh, task_id, *wanted):
    wait_until(f"task {task_id} has the attempts {wanted}", lambda: attempts(status(sh, task_id)) == list(wanted))
    return status(sh, task_id)


def session(node, name="w", **options):
    return worker(node.nats, "q", name=name, abilities=["tasks", "exact_slots", "history"], **options)


def take(w):
    """Returns the id of the next task's delivery, and the milliseconds that the task has waited."""
    words, _ = w.event()
    assert words[0] == "task"
    return words[1], int(words[5])


def with_origin(reason, frame=FRAME, traceback=TRACEBACK):
    return f"{reason}\0{frame}\0{traceback}".encode()


def run_twice(sh, task_id):
    """The worker "first" is killed under a task, which then succeeds on the worker "second"."""
    first = sh.start("work", "q", "--name", "first", "--", "sleep", "600")
    sh.ctl("task", "submit", "q", "data", "--id", task_id)
    wait_attempts(sh, task_id, (1, "first", None))
    first.kill()
    first.wait()
    second = sh.start("work", "q", "--name", "second", "--", "cat")
    assert sh.ctl("task", "result", "q", task_id) == b"data"
    second.terminate()
    second.wait()


@pytest.fixture
def node(start):
    return start(nats_wire.make_cluster()).nodes[0]


@pytest.fixture
def sh(node):
    return Shell(node.cluster)


@pytest.mark.core
def test_the_owner_learns_after_a_restart_why_a_task_ran_twice(start):
    c = start(AuthCluster())
    User(c.nodes[0], "root").add_user("eve", readwrite=["/q/q/"])
    sh = Shell(c)
    sh.options += ["--user", f"eve:{PASSWORD}"]
    began_ms = time.time() * 1000
    run_twice(sh, "a")
    c.nodes[0].kill()
    c.nodes[0].start()
    c.join()

    task = status(sh, "a")
    history = task["history"]
    first, second = history["attempts"]
    assert attempts(task) == [(1, "first", "worker_crashed"), (2, "second", "succeeded")]
    assert (first["error"]["code"], "error" in second, history["incomplete"]) == ("WORKER_LOST", False, False)
    times = [history["submitted_at_ms"], *(a[f"{end}_at_ms"] for a in (first, second) for end in ("started", "ended"))]
    assert times == sorted(times) and began_ms - 1000 < times[0] and times[-1] < time.time() * 1000 + 1000
    assert abs(history["waited_ms"] - (times[1] - times[0])) <= 2
    lines = [line.split() for line in sh.ctl("task", "status", "q", "a").decode().splitlines()]
    assert [line[1] for line in lines if line[:1] in (["worker"], ["cause"])] == ["first", "worker_crashed", "second", "succeeded"]


def test_a_failover_and_a_backup_keep_the_history(raft_cluster, start, tmp_path):
    sh = Shell(raft_cluster)
    run_twice(sh, "a")
    before = status(sh, "a")["history"]
    old = durable.dispatcher(raft_cluster, "q")
    old.kill()
    assert status(sh, "a")["history"] == before

    raft_cluster.start(old)
    raft_cluster.join()
    old.run_ctl("backup", tmp_path / "backup")
    restored = start(RaftCluster(nodes=1))
    restored.nodes[0].run_ctl("restore", tmp_path / "backup")
    assert status(Shell(restored), "a")["history"] == before


@pytest.mark.repetition(keep=["True"])
@pytest.mark.parametrize("in_memory", [False, True])
def test_the_history_of_a_running_task_moves_with_its_queue(start, in_memory):
    c = start(nats_wire.make_cluster(2, in_memory=True) if in_memory else RaftCluster())
    c.nodes[0].ctl("task", "submit", "q", "x", "--id", "a")
    old = c.nodes[0] if in_memory else durable.dispatcher(c, "q")
    sh = Shell(c)
    sh.options = ["--endpoints", next(n for n in c.nodes if n is not old).client]
    sh.start("work", "q", "--name", "w", "--", "sh", "-c", '[ "$RINGPOST_ATTEMPT" = 1 ] && exit 1; exec sleep 600')
    before = wait_attempts(sh, "a", (1, "w", "error"), (2, "w", None))
    old.ctl("drain")
    after = status(sh, "a")
    assert (after["history"]["attempts"], after["history"]["incomplete"]) == (before["history"]["attempts"], False)


@pytest.mark.repetition(keep=["kill"])
@pytest.mark.parametrize("ending", ["kill", "stop"])
def test_a_restart_makes_the_history_of_an_unfinished_task_incomplete(node, sh, ending):
    sh.start("work", "q", "--name", "w", "--", "sh", "-c", "[ -e fixed ]")
    sh.ctl("task", "submit", "q", "x", "--id", "a")
    wait_until("the task has failed twice", lambda: status(sh, "a")["attempt"] >= 2)
    getattr(node, ending)()
    (sh.folder / "fixed").touch()
    node.start()
    node.cluster.join()
    sh.ctl("task", "result", "q", "a")
    history = status(sh, "a")["history"]
    assert history["incomplete"] and "waited_ms" not in history
    assert history["attempts"][-1]["cause"] == "succeeded"
    assert b"incomplete, as after a restart" in sh.ctl("task", "status", "q", "a")


def test_causes(node, sh):
    sh.ctl("queue", "set", "q", "ack_timeout_ms=300")
    sh.ctl("task", "submit", "q", "x", "--id", "slow", "--attempts", "1", "--delay", "200ms")
    w = session(node)
    assert take(w)[1] >= 200
    assert wait_attempts(sh, "slow", (1, "w", "ack_timeout"))["history"]["waited_ms"] >= 200
    w.command("close")
    sh.ctl("queue", "unset", "q", "ack_timeout_ms")

    sh.ctl("task", "submit", "q", "x", "--id", "a")
    assert attempts(status(sh, "a")) == []
    for name, verb, wanted in (("leaving", "close", [(1, "leaving", "worker_left")]),
                               ("old", "reject.{}", [(1, "leaving", "worker_left"), (2, "old", "rejected")])):
        w = session(node, name)
        w.command(verb.format(take(w)[0]))
        wait_attempts(sh, "a", *wanted)
        w.command("close")
    w = session(node, "last")
    take(w)
    sh.ctl("task", "cancel", "q", "a")
    assert attempts(status(sh, "a")) == [(2, "old", "rejected"), (3, "last", "cancelled")]


def test_a_returned_delivery_is_no_attempt(node, sh):
    sh.ctl("task", "submit", "q", "x", "--id", "a")
    w = session(node)
    words, _ = w.event()
    w.command("slots.0.0.0")
    w.command(f"return.{words[1]}.{words[2]}")
    assert not wait_attempts(sh, "a")["history"]["incomplete"]


@pytest.mark.parametrize("in_memory", [False, True])
def test_only_a_final_failure_keeps_its_traceback(start, in_memory):
    node, = start(nats_wire.make_cluster(in_memory=in_memory)).nodes
    sh, w = Shell(node.cluster), session(node)
    sh.ctl("task", "submit", "q", "x", "--id", "a", "--attempts", "2")
    w.command(f"retry.{take(w)[0]}.0.1", with_origin("first"))
    second, _ = take(w)
    assert status(sh, "a")["error"] == {"code": "WORKER_ERROR", "reason": "first", "frame": FRAME}

    long_traceback = "é" * 3000 + "\n\x1b[2J" + TRACEBACK
    w.command(f"retry.{second}.0.2", with_origin("r" * 300, traceback=long_traceback))
    sh.ctl("task", "result", "q", "a", status=1)
    task = status(sh, "a")
    traceback = task["error"].pop("traceback")
    assert long_traceback.endswith(traceback) and 4090 < len(traceback.encode()) <= 4096
    assert task["error"] == {"code": "WORKER_ERROR", "reason": "r" * 256, "frame": FRAME}
    assert [a["error"]["reason"] for a in task["history"]["attempts"]] == ["first", "r" * 256]
    assert nats_wire.Client(node.nats).request("$RP.TASK.STATUS.q", b"a")["history"] == task["history"]
    text = sh.ctl("task", "status", "q", "a").decode()
    assert f"({FRAME})" in text and '\n    File "shop.py", line 12' in text and "\x1b" not in text
    assert FRAME in sh.ctl("task", "list", "q").decode()
    assert sh.ctl("task", "input", "q", "a") == b"x"


def test_a_command_leaves_the_end_of_its_standard_error(sh):
    sh.work("q", "--", "sh")
    for task_id, code in (("final", 65), ("exhausted", 1)):
        sh.ctl("task", "submit", "q", f"seq 2000 >&2; exit {code}", "--id", task_id, "--attempts", "1")
        sh.ctl("task", "result", "q", task_id, status=1)
        error = status(sh, task_id)["error"]
        assert error["traceback"] == "".join(f"{number}\n" for number in range(1, 2001))[-4096:]
        assert error["reason"].endswith("1999\n2000") and "frame" not in error


def test_only_a_requester_that_asks_gets_the_traceback_of_a_job(node, sh):
    w = session(node)
    failure = b"WORKER_ERROR\n" + with_origin("r" * 4096)

    def fail_next_job():
        words, _ = w.event()
        w.command(f"error.{words[1]}.0", failure)

    for abilities, wanted in ((["history"], failure), ([], b"WORKER_ERROR\n" + b"r" * 4096)):
        r = requester(node.nats, abilities=abilities)
        r.command("submit.1.30000.q")
        fail_next_job()
        assert r.event()[1] == wanted
    stock = nats_wire.connect(node.nats)
    failure = b"WORKER_ERROR\n" + with_origin("broken")
    sid = stock.start("$RP.JOB.q", b"")
    fail_next_job()
    assert b"broken\r\n" in stock.take(sid).headers
    run = sh.start("run", "q", "x", stderr=-1)
    fail_next_job()
    assert run.stderr.read().endswith(b"broken\n")


def test_the_histograms_count_tasks(node, sh):
    sh.work("q", "--", "cat")
    sh.ctl("task", "submit", "q", "x", "--id", "a")
    sh.ctl("task", "result", "q", "a")
    queue = schemas.ask(node, "queue_show", "queue", "show", "q", "-d", "0")["queue"]
    assert [sum(bucket["count"] for bucket in queue[times]) for times in ("wait_times", "run_times")] == [1, 1]
    assert "run time" in node.ctl("queue", "show", "q", "-d", "0")
    assert b'ringpost_by_queue_run_seconds_count{queue="q"} 1' in User(node).http("GET", "/metrics").body


@pytest.mark.long
def test_status_page(start, enter):
    node, = start(nats_wire.with_listeners(AuthCluster())).nodes
    root = User(node, "root")
    root.add_user("eve", readwrite=["/q/q/"])
    root.add_user("bob", readwrite=["/q/other/"])
    sh = Shell(node.cluster)
    sh.options += ["--user", f"eve:{PASSWORD}"]
    markup = "<img src=x onerror=hacked=1>"
    w = session(node, "<b>w", login={"user": "eve", "pass": PASSWORD})
    sh.ctl("task", "submit", "q", f"input {markup}" + "x" * 2000, "--id", f"id&{markup}")
    w.command(f"retry.{take(w)[0]}.0.1", b"no database")
    second, _ = take(w)
    w.command(f"progress.{second}", f"page {markup}".encode())

    b = enter(Browser())
    b.open(f"http://{node.client}/ui")
    b.log_in("eve", PASSWORD)
    b.wait_text("Find a task")
    b.type("[name=queue]", "q")
    b.type("[name=id]", f"id&{markup}")
    b.click("Find")
    b.wait_text("running", f"page {markup}", f"input {markup}", "the first 1 KiB of 2 KiB", "<b>w", "no database")
    w.command(f"fail.{second}", b"BROKEN\n" + with_origin(markup, f"frame {markup}", f"{TRACEBACK} {markup}"))
    b.wait_text(f"BROKEN: {markup}", f"frame {markup}", f"AssertionError {markup}", f"input {markup}")
    b.screenshot("task")
    assert b.evaluate("document.querySelectorAll('main svg.bar').length") == 3
    assert b.evaluate("document.querySelectorAll('main img, main td b').length") == 0

    b.click("Log out")
    b.log_in("bob", PASSWORD)
    b.wait_text("get read permission on the prefix")
    assert "BROKEN" not in b.text()

    b.click("Log out")
    b.log_in("root", PASSWORD)
    b.wait_text("BROKEN")
    b.open(f"http://{node.client}/ui#/queue?name=q")
    b.wait_text("Failed tasks", f"frame {markup}", "Times of tasks")
    b.click("id&")
    b.wait_text("Traceback")
    b.open(f"http://{node.client}/ui#/queue?name=q")
    b.wait_text("Failed tasks")
    b.type("[name=id]", "unknown")
    b.click("Find")
    b.wait_text('Queue "q" has no task "unknown"')
    assert not b.problems

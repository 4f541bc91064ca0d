# SPDX-License-Identifier: Apache-2.0
"""Tests `ringpost worker` as the host of a model: its start, its children and its end. test_functions.py runs this file."""
import concurrent.futures
import os
import pathlib
import signal
import socket
import subprocess
import sys
import time

import pytest
import ringpost
import worker_programs as programs
from function_cases import WAIT_S, fails_with, wait_until, with_both_kinds_of_slot
from opentelemetry.sdk.trace import TracerProvider
from ringpost import codes

GATED_START = "wait_for(f'model-{ringpost.process_index()}')"
SHORT_BACKOFF = "ringpost._processes.retry_delay = lambda failures: 0"


@pytest.fixture
def worker(ringpost_node, tmp_path, monkeypatch):
    """worker(...) starts the command in the test's directory. All workers write to the file `log`."""
    def start(*options, queue="tasks", app="worker_programs:app", **variables):
        command = [pathlib.Path(sys.executable).with_name("ringpost"), "worker", app, "--queue", queue]
        with open("log", "a") as output:
            processes.append(subprocess.Popen([*command, *options], env=os.environ | variables, stderr=output))
        return processes[-1]

    processes = []
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PYTHONPATH", os.path.dirname(__file__), prepend=os.pathsep)
    yield start
    for process in processes:
        process.kill()
        process.wait()
    print(log())


def lines(name):
    return pathlib.Path(name).read_text().splitlines() if os.path.exists(name) else []


def log():
    return "\n".join(lines("log"))


def pids(name, count=1):
    """Waits for a file with `count` lines, and returns its numbers."""
    wait_until(lambda: len(lines(name)) >= count)
    return [int(word) for line in lines(name) for word in line.split()]


def has_ended(pid):
    try:
        return ") Z " in pathlib.Path(f"/proc/{pid}/stat").read_text()
    except OSError:
        return True


def wait_for_end(pids):
    wait_until(lambda: all(map(has_ended, pids)))


@pytest.mark.parametrize("slots, loads", [("--slots", 1), ("--processes", 2)])
def test_a_worker_takes_work_and_is_ready_only_with_its_model(worker, slots, loads):
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.bind("")
        programs.note("ready")  # A killed worker has left the file.
        process = worker(slots, "2", "--ready-file", "ready", ON_START=GATED_START,
                         NOTIFY_SOCKET="@" + systemd.getsockname()[1:].decode())
        pids("loads", loads)
        task = programs.gated.submit()
        with pytest.raises(TimeoutError, match="waiting"):
            task.result(0.5)
        with pytest.raises(BlockingIOError):
            systemd.recv(100, socket.MSG_DONTWAIT)
        assert not os.path.exists("ready")

        programs.note("model-0")
        programs.note("model-1")
        systemd.settimeout(WAIT_S)
        assert systemd.recv(100) == b"READY=1"
    assert os.path.exists("ready")
    assert pids("began")[0] in pids("loads")

    # systemd sends the signal to every process of a service.
    for pid in {process.pid, *pids("loads")}:
        os.kill(pid, signal.SIGTERM)
    wait_until(lambda: not os.path.exists("ready"))
    programs.note("gate")
    assert task.result(WAIT_S) == 1
    assert process.wait(WAIT_S) == 0
    assert (len(lines("loads")), len(lines("exits")), lines("batch-loads")) == (loads, loads, [])


def test_only_a_ready_child_has_a_slot(worker):
    programs.note("model-1")
    worker("--processes", "2", "--ready-file", "ready", ON_START=GATED_START)
    tasks = [programs.where.submit(0.05) for _ in range(6)]
    assert {task.result(WAIT_S)[1] for task in tasks} == {1}
    assert not os.path.exists("ready")


@with_both_kinds_of_slot
def test_a_loading_worker_stops_at_once(worker, slots):
    process = worker(slots, "1", ON_START=GATED_START)
    loading = pids("loads")
    process.terminate()
    assert process.wait(WAIT_S) == 0
    assert all(map(has_ended, loading))


@with_both_kinds_of_slot
@pytest.mark.long
def test_a_worker_that_loads_for_25_s_fails_no_call_of_a_busy_pool(worker, slots):
    def call_until_the_newcomer_answers(_):
        wait_until(lambda: programs.where.options(timeout=5).call(0.1)[0] not in veterans)

    worker(slots, "2", "--ready-file", "ready")
    wait_until(lambda: os.path.exists("ready"))
    veterans = pids("loads")
    worker(slots, "2", ON_START="time.sleep(25)")
    with concurrent.futures.ThreadPoolExecutor(6) as callers:
        list(callers.map(call_until_the_newcomer_answers, range(6)))


@pytest.mark.parametrize("options, on_start, status, reason", [
    ("--slots 2", "open('weights')", 1, "the start hook load() has failed with FileNotFoundError"),
    ("--processes 2", "open('weights')", 1, "cannot start: the start hook load() has failed with FileNotFoundError"),
    ("--processes 1", "os.abort()", 1, "process 0 of queue tasks cannot start: the process was killed by SIGABRT"),
    ("--processes 1 --max-memory 1", "", 1, "exceeds --max-memory 1 before its first call"),
    ("--max-runs 1", "", 2, "add --processes"), ("--processes 2 --slots 2", "", 2, "--slots has no effect"),
    ("--ready-file missing/ready", "", 2, "not a writable directory"),
])
def test_a_worker_that_cannot_start_ends_with_the_reason(worker, options, on_start, status, reason):
    assert worker(*options.split(), ON_START=on_start).wait(WAIT_S) == status
    assert reason in lines("log")[-1]


def test_a_replacement_that_cannot_start_is_retried_while_another_child_serves(worker):
    process = worker("--processes", "2", "--ready-file", "ready", ON_IMPORT=SHORT_BACKOFF)
    wait_until(lambda: os.path.exists("ready"))
    victim, survivor = pids("loads")
    programs.note("broken")
    os.kill(victim, signal.SIGKILL)
    wait_until(lambda: log().count("trying again") > 5)
    assert programs.where.call()[0] == survivor
    os.remove("broken")
    pids("loads", 3)
    assert process.poll() is None


def test_a_worker_ends_when_no_child_can_start_any_more(worker):
    process = worker("--processes", "1", "--ready-file", "ready", ON_IMPORT=SHORT_BACKOFF)
    wait_until(lambda: os.path.exists("ready"))
    programs.note("broken")
    os.kill(*pids("loads"), signal.SIGKILL)
    assert process.wait(WAIT_S) == 1
    assert log().count("trying again") == 4
    assert "the new version is broken" in lines("log")[-1]


def test_a_child_that_keeps_failing_is_replaced_with_a_backoff(worker):
    def fail(count, token, code=codes.WORKER_ERROR):
        for _ in range(count):
            with fails_with(code):
                mistyped.call(token)

    mistyped = ringpost.App().function(name="predict")(lambda token: None)
    worker("--processes", "1")
    first = programs.predict.call(1)
    fail(10, -3, "BAD_TOKEN")
    fail(10, "text", codes.INVALID_ARGUMENT)
    fail(7, -2)
    assert programs.predict.call(1) == first

    fail(1, -1)
    fail(7, 1)
    second = programs.predict.call(1)
    assert second != first

    for _ in range(2):
        fail(15, -2)
        assert programs.predict.call(1) == second
    fail(16, -1)
    assert programs.predict.call(1) != second


def test_sys_exit_costs_one_attempt_and_one_child(worker):
    process = worker("--processes", "1", queue="fragile")
    before, _ = programs.fragile.call("a")
    with fails_with(codes.WORKER_ERROR, "sys.exit(2)"):
        programs.fragile.call("exit")
    assert programs.fragile.call("a")[0] != before
    assert (process.poll(), len(lines("exits"))) == (None, 1)


@pytest.mark.parametrize("how", ["crash", *(pytest.param(how, marks=pytest.mark.long) for how in ("exit", "kill", "leak"))])
def test_a_task_that_has_ended_a_child_returns_after_twice_the_start_time(worker, how):
    """The usual backoff is at most a second, and the other child would take the task."""
    worker("--processes", "2", "--max-memory", "200", "--ready-file", "ready", ON_START="time.sleep(0.6)")
    wait_until(lambda: os.path.exists("ready"))
    task = programs.end_child_once.submit(how)
    task.result(4 * WAIT_S)
    first, second = map(float, lines("attempts"))
    assert second - first >= 1.2
    assert task.status()[:2] == ("succeeded", 2)


def test_children_reach_max_runs_one_after_the_other(worker):
    worker("--processes", "2", "--max-runs", "6", "--ready-file", "ready", ON_START="wait_for('model')")
    programs.note("model")
    wait_until(lambda: os.path.exists("ready"))
    os.remove("model")
    assert [programs.where.call()[1] for _ in range(9)] == [1] * 3 + [0] * 6


def test_a_time_limit_and_a_crash_harm_only_their_own_calls(worker):
    worker("--processes", "2", "--exit-if-stuck", "1")
    healthy = programs.gated.submit()
    pids("began")
    _, index = programs.where.call()

    task = programs.limited.submit()
    with fails_with(codes.DEADLINE_EXCEEDED, "time limit of 3 s"):
        task.result(WAIT_S)
    assert task.status()[:2] == ("failed", 1)
    wait_for_end(pids("hung"))

    with fails_with(codes.WORKER_ERROR, "killed by SIGSEGV"):
        programs.crash_once.call()
    assert "in crash_once" in log()
    assert programs.crash_once.submit().result(WAIT_S) == 2

    os.kill(programs.where.call()[0], signal.SIGKILL)
    wait_until(lambda: "had no call, and was killed by SIGKILL" in log())
    assert programs.where.call()[1] == index
    programs.note("gate")
    assert healthy.result(WAIT_S) == 1


def test_a_crash_in_a_thread_logs_the_python_stack(worker):
    programs.crash_once.submit()
    assert worker().wait(WAIT_S) == -signal.SIGSEGV
    assert "in crash_once" in log()


@with_both_kinds_of_slot
def test_a_cancelled_function_keeps_its_slot_and_its_model(worker, slots):
    worker(slots, "1")
    task = programs.polite.submit()
    wait_until(lambda: task.status().progress == "9999")
    task.cancel()
    wait_until(lambda: lines("cancelled"))
    following = programs.where.submit()
    with pytest.raises(TimeoutError):
        following.result(0.3)
    programs.note("gate")
    assert [following.result(WAIT_S)[0]] == pids("loads")


@pytest.mark.parametrize("function, grace_s", [(programs.unlimited, "0.2"), (programs.limited, "600")], ids=["grace", "limit"])
def test_a_cancelled_call_that_hangs_loses_its_child(worker, function, grace_s):
    worker("--processes", "1", "--cancel-grace", grace_s)
    task = function.submit()
    hung = pids("hung")
    task.cancel()
    wait_for_end(hung)
    assert programs.where.call()[0] not in hung


@pytest.mark.parametrize("number", [signal.SIGKILL, signal.SIGINT], ids=["kill", "repeated_interrupt"])
def test_no_child_outlives_its_parent(worker, number):
    process = worker("--processes", "2", "--ready-file", "ready")
    wait_until(lambda: os.path.exists("ready"))
    programs.unlimited.submit()
    children = pids("hung") + pids("loads")
    process.send_signal(signal.SIGINT)
    wait_until(lambda: not os.path.exists("ready"))
    process.send_signal(number)
    wait_for_end([process.pid, *children])
    assert "Traceback" not in log()


@pytest.mark.parametrize("limit", ["--max-runs=2", "--max-memory=150"])
def test_a_worn_child_is_replaced_between_two_calls(worker, limit):
    worker("--processes", "1", limit)
    tasks = [programs.leak.options(attempts=1).submit(mib) for mib in (0, 150, 0)]
    first, second, third = (task.result(WAIT_S) for task in tasks)
    assert first == second != third
    assert len(lines("exits")) == 1


@with_both_kinds_of_slot
def test_a_slow_reader_pauses_a_generator_and_leaving_closes_it(worker, slots):
    def has_paused():
        before = len(lines("chunks"))
        time.sleep(0.3)
        assert before < 200
        return len(lines("chunks")) == before

    worker(slots, "1")
    stream = programs.endless.options(timeout=10 * WAIT_S).stream()
    next(stream)
    wait_until(has_paused)
    for _ in range(len(lines("chunks")) + 1):
        next(stream)
    stream.close()
    wait_until(lambda: lines("closed"))
    assert [programs.where.call()[0]] == pids("loads")


@with_both_kinds_of_slot
def test_a_function_has_children_and_the_trace_of_its_caller(worker, slots):
    worker(slots, "1")
    assert programs.with_children.call() == [-signal.SIGTERM] * 2
    with TracerProvider().get_tracer("test").start_as_current_span("request") as request:
        assert programs.trace_id.call() == request.get_span_context().trace_id


def test_async_functions_stay_in_the_parent(worker):
    process = worker("--processes", "1", queue="mixed")
    assert programs.async_pid.call() == process.pid
    assert sorted([process.pid, programs.blocking_pid.call()]) == sorted(pids("loads"))


@with_both_kinds_of_slot
def test_a_failed_call_logs_its_traceback_and_frees_its_memory(worker, slots):
    """The start hook has called dictConfig(), and has turned the garbage collector off."""
    worker(slots, "1")
    with fails_with(codes.WORKER_ERROR, "RuntimeError: inference has failed"):
        programs.infer.call(3)
    programs.infer.call(2)
    assert log().count("infer() of queue tasks has failed on job") == 1
    assert "MemoryError: the GPU is full" in log()


def test_the_items_of_a_batch_that_was_too_large_succeed_alone(worker):
    tasks = [programs.embed.submit(number) for number in range(16)]
    worker(queue="batches")
    wait_until(lambda: tasks[-1].status().state == "running")
    programs.note("gate")
    assert [task.result(WAIT_S) for task in tasks] == list(range(16))
    assert "repeating the items one by one" in log()
    assert len(lines("batch-loads")) == 1


def queue_behind_a_gate(*items):
    """Makes the items the second batch of the only child, which begins when the file `gate` exists."""
    first = programs.fragile.submit("gate")
    wait_until(lambda: first.status().progress)
    tasks = [programs.fragile.submit(item) for item in items]
    wait_until(lambda: all(task.status().state == "running" for task in tasks))
    programs.where.call()  # The worker has read the earlier deliveries.
    return tasks


@pytest.mark.parametrize("misdeed, reason, is_stopping", [("crash", "SIGSEGV", False), ("exit", "sys.exit(2)", True)])
def test_only_the_item_that_ends_a_child_fails(worker, misdeed, reason, is_stopping):
    process = worker("--processes", "1", "--queue", "fragile")
    a, bad, b = queue_behind_a_gate("a", misdeed, "b")
    if is_stopping:
        process.terminate()
        wait_until(lambda: lines("exits"))
    programs.note("gate")
    with fails_with(codes.WORKER_ERROR, reason):
        bad.result(WAIT_S)
    assert a.result(WAIT_S) != b.result(WAIT_S)
    assert lines("batches") == ["gate", f"a {misdeed} b", "a", misdeed, "b"]
    if is_stopping:
        assert process.wait(WAIT_S) == 0


def test_only_the_item_that_hangs_a_child_exceeds_the_time_limit(worker):
    a, bad, b = (programs.hasty.submit(item) for item in ("a", "hang", "b"))
    process = worker("--processes", "1", queue="hasty")
    with fails_with(codes.DEADLINE_EXCEEDED, "time limit of 3 s"):
        bad.result(WAIT_S)
    assert a.result(WAIT_S) and b.result(WAIT_S)
    assert process.poll() is None


def test_an_invalid_item_does_not_disturb_its_batch(worker):
    worker("--processes", "1", "--queue", "fragile")
    a, b = queue_behind_a_gate("a", "b")
    invalid = ringpost.App().batch(size=4, idempotent=True, name="fragile", queue="fragile")(lambda items: items).submit(7)
    programs.note("gate")
    with fails_with(codes.INVALID_ARGUMENT):
        invalid.result(WAIT_S)
    assert a.result(WAIT_S) == b.result(WAIT_S)
    assert lines("batches") == ["gate", "a b"]


def test_a_child_that_returns_only_uncaught_exceptions_is_replaced(worker):
    def fail(count, token, code):
        for _ in range(count):
            with fails_with(code):
                programs.checked.call(token)

    worker("--processes", "1", queue="checked")
    first = programs.checked.call(1)
    fail(10, -3, "BAD_TOKEN")
    assert programs.checked.call(1) == first
    fail(8, -1, codes.WORKER_ERROR)
    assert programs.checked.call(1) != first


def test_each_child_runs_a_batch_in_the_thread_of_its_start_hook(worker):
    worker("--processes", "2", queue="fragile")
    tasks = []
    for _ in range(2):
        tasks.append(programs.fragile.submit("gate"))
        wait_until(lambda: tasks[-1].status().progress == "1")
    programs.note("gate")
    assert sorted(task.result(WAIT_S) for task in tasks) == [(pid, True) for pid in sorted(pids("loads"))]


def test_a_batch_in_a_child_is_cancelled_with_its_last_item(worker):
    worker("--processes", "1", "--queue", "fragile", "--cancel-grace", "0")
    cancelled, kept = queue_behind_a_gate("a", "gate-2")
    programs.note("gate")
    wait_until(lambda: kept.status().progress == "2")
    cancelled.cancel()
    programs.where.call()
    programs.note("gate-2")
    child, _ = kept.result(WAIT_S)

    task = programs.fragile.submit("gate-3")
    wait_until(lambda: task.status().progress)
    assert not has_ended(child)
    task.cancel()
    wait_for_end([child])


def test_the_waiting_items_of_a_worker_without_a_child_go_to_another_worker(worker):
    programs.note("model")
    worker("--processes", "1", "--queue", "fragile", ON_START="wait_for('model')")
    waiting, = queue_behind_a_gate("a")
    os.remove("model")
    for child in pids("loads", 2):
        os.kill(child, signal.SIGKILL)
    worker("--processes", "1", queue="fragile")
    assert waiting.result(WAIT_S)


@pytest.mark.parametrize("helper", ["thread", *(pytest.param(x, marks=pytest.mark.long) for x in ("daemon", "executor"))])
def test_a_cancellation_reaches_a_helper_thread_which_keeps_the_slot(worker, helper):
    worker("--processes", "1")
    stream = programs.chat.stream(helper)
    next(stream)
    stream.close()
    following = programs.stopped_helpers.options(attempts=1).submit()
    with pytest.raises(TimeoutError):
        following.result(0.3)
    programs.note("prompt")
    assert following.result(WAIT_S) == (*pids("loads"), 1)


def test_the_thread_of_an_executor_serves_each_call_in_turn(worker):
    programs.note("prompt")
    worker("--processes", "1")
    for count in (1, 2):
        task = programs.essay.submit()
        wait_until(lambda: task.status().progress == "generating")
        task.cancel()
        assert programs.stopped_helpers.call() == (*pids("loads"), count)
    assert log().count("essay() of queue tasks has lost task") == 2


def test_a_helper_thread_that_ignores_its_cancellation_loses_its_child(worker):
    worker("--processes", "1", "--cancel-grace", "0.2")
    stream = programs.chat.stream("thread")
    next(stream)
    child = pids("loads")
    stream.close()
    wait_for_end(child)


def test_a_stopping_worker_says_so_and_ends_its_idle_children(worker):
    process = worker("--processes", "2", "--ready-file", "ready")
    wait_until(lambda: os.path.exists("ready"))
    task = programs.gated.submit()
    idle = set(pids("loads")) - set(pids("began"))
    process.send_signal(signal.SIGINT)
    wait_for_end(idle)
    assert "press Ctrl-C again" in log()
    programs.note("gate")
    assert task.result(WAIT_S) == 1
    assert (process.wait(WAIT_S), len(lines("loads"))) == (0, 2)


def test_a_batch_of_a_stopping_worker_can_call_another_batch_function(worker):
    process = worker("--processes", "1", "--queue", "fragile", queue="outer")
    task = programs.outer.submit("a")
    wait_until(lambda: lines("began"))
    process.terminate()
    wait_until(lambda: "SIGTERM" in log())
    programs.note("gate")
    assert task.result(WAIT_S) in pids("loads")
    assert process.wait(WAIT_S) == 0


@pytest.mark.parametrize("slots, state", [("--slots", "the start hook load() still runs after 0.2 s"),
                                          ("--processes", "process 0 of queue tasks still imports the app")])
def test_a_slow_start_is_logged(worker, slots, state):
    worker(slots, "1", ON_START=GATED_START, ON_IMPORT="ringpost._starts._SLOW_START_S = 0.1")
    wait_until(lambda: state in log())

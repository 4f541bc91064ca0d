# SPDX-License-Identifier: Apache-2.0
"""Checks how the workers of both SDKs end: with a stuck handler, and with a result that no node takes."""
import re
import time

import pytest

from clients.programs import DOWNLOADS, HERE, Program, sdk_python
from harness import toolchains
from harness.cluster import LONG_RESUME_MS
from harness.common import WAIT_S, wait_until
from harness.nats_wire import make_cluster

pytestmark = DOWNLOADS

NEVER = "/no/such/file"


def python():
    return [sdk_python(), HERE / "sdk/stuck_worker.py"]


def go():
    return [toolchains.go_build(HERE / "sdk/go", "./stuck", name="stuck-worker")]


@pytest.fixture(params=[python, go])
def command(request):
    return request.param()


@pytest.fixture
def server(command, start):
    return start(make_cluster(resume_ms=LONG_RESUME_MS)).nodes[0]


def states(server, queue):
    return [consumer["state"] for consumer in server.ctl_json("consumers", queue)["consumers"]]


def begin(server, worker, queue, id, data):
    server.ctl("task", "submit", queue, str(data), "--id", id)
    wait_until(f"task {id} has begun", lambda: f"began {id}" in worker.lines())


@pytest.mark.repetition(keep=["python"])
def test_one_stuck_handler_ends_the_process_after_the_others(enter, server, command, tmp_path):
    worker = enter(Program(*command, server.nats, "600"))
    for queue in ("watched", "other"):
        begin(server, worker, queue, f"healthy-{queue}", tmp_path / queue)
    begin(server, worker, "watched", "hanging", NEVER)
    server.ctl("task", "cancel", "watched", "hanging")
    wait_until("the worker reports the handler", lambda: re.search("is stuck.*hanging", worker.output()))

    for queue in ("watched", "other"):
        wait_until("the queue's worker takes no more work", lambda: states(server, queue) == ["not ready"])
        server.ctl("task", "submit", queue, NEVER, "--id", "late")
        assert worker.poll() is None
        (tmp_path / queue).touch()
        assert server.ctl("task", "result", queue, f"healthy-{queue}") == "attempt 1"
    assert worker.wait(WAIT_S) == 1
    assert "began late" not in worker.lines()


def test_the_exit_waits_only_for_the_grace_period(enter, server, command):
    worker = enter(Program(*command, server.nats, "0.5"))
    begin(server, worker, "other", "endless", NEVER)
    begin(server, worker, "watched", "hanging", NEVER)
    server.ctl("task", "cancel", "watched", "hanging")
    assert worker.wait(WAIT_S) == 1
    assert "other handlers still run" in worker.output()


def test_a_handler_that_gets_stuck_after_sigterm_ends_the_process(enter, server, command):
    worker = enter(Program(*command, server.nats, "600"))
    begin(server, worker, "watched", "hanging", NEVER)
    worker.terminate()
    server.ctl("task", "cancel", "watched", "hanging")
    assert worker.wait(WAIT_S) == 1


def test_a_failure_is_logged_as_an_error_with_its_id_and_attempt(enter, server, command):
    worker = enter(Program(*command, server.nats, "600"))
    begin(server, worker, "other", "order-17", "fail")
    wait_until("the log has the failure", lambda: re.search("ERROR.*order-17.*attempt.1.*no pizza", worker.output()))


@pytest.mark.long
def test_a_stopping_worker_keeps_a_result_through_an_outage(enter, server, command, freeze, tmp_path):
    worker = enter(Program(*command, server.nats, "600"))
    begin(server, worker, "other", "last", tmp_path / "gate")
    worker.terminate()
    with freeze(server):
        (tmp_path / "gate").touch()
        # The worker gives its node up after 4 s, and would keep the outcome of a job for at most 10 s more.
        time.sleep(20)
        assert worker.poll() is None
    assert server.ctl("task", "result", "other", "last") == "attempt 1"
    assert worker.wait(WAIT_S) == 0

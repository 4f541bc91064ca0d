# SPDX-License-Identifier: Apache-2.0
"""Tests that the history of a task tells a silent worker and a lost node from a worker that has crashed."""
import pytest

from harness import durable, faults, nats_wire
from harness.members import RaftCluster
from harness.shell import Shell
from integration.tasks.test_history import wait_attempts


def start_stuck_worker(sh):
    worker = sh.start("work", "q", "--name", "first", "--", "sleep", "600")
    wait_attempts(sh, "a", (1, "first", None))
    return worker


def finish_elsewhere(sh, cause):
    sh.start("work", "q", "--name", "second", "--", "cat")
    task = wait_attempts(sh, "a", (1, "first", cause), (2, "second", "succeeded"))
    assert not task["history"]["incomplete"]


@pytest.mark.repetition
def test_a_worker_that_falls_silent(start):
    sh = Shell(start(nats_wire.make_cluster(keepalive={"ping_interval_s": 1, "ping_timeout_s": 1})))
    sh.ctl("task", "submit", "q", "x", "--id", "a")
    with faults.frozen(start_stuck_worker(sh)):
        finish_elsewhere(sh, "worker_lost")


def test_a_worker_that_dies_with_its_node(start):
    c = start(RaftCluster())
    sh = Shell(c)
    sh.ctl("task", "submit", "q", "x", "--id", "a")
    dispatcher = durable.dispatcher(c, "q")
    lost = next(n for n in c.nodes if n is not dispatcher)
    sh.options = ["--endpoints", lost.client]
    with faults.frozen(start_stuck_worker(sh)):
        lost.kill()
        sh.options = ["--endpoints", dispatcher.client]
        finish_elsewhere(sh, "node_lost")

# SPDX-License-Identifier: Apache-2.0
"""Checks that a worker of libringpost gets only the jobs that it can take, also if its queue is on another node."""
import signal

import pytest

from clients.sdk.drivers import DRIVERS, Gate, Requester, Worker
from harness.cluster import Cluster
from harness.common import wait_until
from harness.faults import suspend
from harness.libringpost import with_sockets

LONG = "timeout=500000"


@pytest.fixture
def command():
    return DRIVERS["c"]()


def test_a_hung_handler_keeps_its_slot(enter, start, command):
    near, far = start(with_sockets(Cluster(in_memory=True))).nodes
    requester, gate = enter(Requester(command, near.socket)), Gate()
    # This worker has no slots yet, and keeps the queue on its node.
    other = enter(Worker(command, near.socket, "q", slots=0))
    near.wait_dispatcher("q")
    hung = enter(Worker(command, far.socket, "q", name="picky"))
    first = requester.start("q", gate.hang, LONG)
    hung.wait("start", first)
    requester.write(f"cancel {first}")
    requester.expect(requester.start("q", "", "timeout=500"), [], "error", "DEADLINE_EXCEEDED")

    second = requester.start("q", "about reject:picky fault", LONG)
    gate.open()
    assert hung.wait("start", second)[0] == "1"
    other.add_slot()
    requester.expect(second, [])
    other.wait("about", second)
    assert other.events["about", second][0][0] == hung.events["about", second][0][0]


def test_only_marked_results_count_against_a_worker(enter, start, command):
    node, = start(with_sockets(Cluster(nodes=1))).nodes
    requester, worker = enter(Requester(command, node.socket)), enter(Worker(command, node.socket, "q", name="gpu3"))
    for steps in ("fault", "fault echo", "fault fail:NO_GPU:gone", "fail:BAD_INPUT:empty"):
        requester.outcome(requester.start("q", steps, LONG))
    # The first attempt ends with a marked retry, and the second with a marked ack.
    worker.wait("end", requester.start("q", "fault flaky:1", verb="publish"))
    requester.expect(requester.start("q", "", LONG), [])
    listed, = node.ctl_json("consumers", "q", "-x")["consumers"]
    assert (listed["name"], int(listed["failures"])) == ("gpu3", 5)


@pytest.mark.repetition
def test_a_frozen_worker_keeps_its_job_and_gets_no_other(enter, start, command):
    node, = start(with_sockets(Cluster(nodes=1))).nodes
    requester, frozen = enter(Requester(command, node.socket)), enter(Worker(command, node.socket, "q", slots=4))
    requester.expect(requester.start("q", "", LONG), [])
    suspend(frozen.process)
    held = requester.start("q", "", LONG)
    wait_until("the worker is silent", lambda: node.ctl_json("queue", "show", "q", "-d", "0")["queue"]["slots_free"] == 0,
               pause_max_s=1)

    other = enter(Worker(command, node.socket, "q"))
    for job in [requester.start("q", "", LONG) for _ in range(4)]:
        other.wait("end", job)
    other.terminate()
    assert other.finish() == 0 and not other.runs(held)
    frozen.process.send_signal(signal.SIGCONT)
    requester.expect(held, [])
    requester.expect(requester.start("q", "", LONG), [])

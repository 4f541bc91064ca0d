# SPDX-License-Identifier: Apache-2.0
"""Checks that the workers of the SDKs tell the node what they can take, and what has become of their jobs."""
import contextlib
import re
import socket
import time

import pytest

from clients.programs import DOWNLOADS
from clients.sdk.drivers import DRIVERS, Gate, Requester, Worker, chunks, unique
from clients.sdk.proxy import DOWN, UP, Proxy
from harness.cluster import LONG_RESUME_MS, Cluster
from harness.common import MIB, wait_until
from harness.faults import frozen
from harness.nats_wire import with_listeners
from harness.ports import free_port

pytestmark = DOWNLOADS

LONG = "timeout=500000"
# Longer than the gap that an SDK takes for a stall.
FREEZE_S = 0.7


class Pool(contextlib.ExitStack):
    """A queue with a requester. Each worker has a proxy, through which a case sees and disturbs its commands."""

    def __init__(self, command, node, requester):
        super().__init__()
        self.command, self.node, self.requester = command, node, requester
        self.queue = unique("pool")
        self.workers = []

    def add_worker(self, **settings):
        """Returns a worker whose session is open."""
        proxy = self.enter_context(Proxy(self.node.nats))
        worker = self.enter_context(Worker(self.command, proxy.url, self.queue, **settings))
        worker.proxy = proxy
        self.workers.append(worker)
        wait_until("the worker's session is open", lambda: events(worker, "open"))
        return worker

    def start(self, steps, *settings, **options):
        return self.requester.start(self.queue, steps, LONG, *settings, **options)

    def check(self, steps, *outcome):
        job = self.start(steps)
        self.requester.expect(job, [], *outcome)
        return job

    def jobs(self):
        return self.node.ctl_json("job", "list", self.queue)["jobs"]

    def start_waiting(self, steps):
        """Starts a job that no worker can take, and returns its name when the job waits in the queue."""
        job = self.start(steps)
        wait_until("the job waits", lambda: [listed for listed in self.jobs() if listed["state"] == "ready"])
        return job

    def leave_hanging(self, worker, gate):
        """Leaves the worker with a handler that outlives its job."""
        job = self.start(gate.hang)
        worker.wait("start", job)
        self.requester.write(f"cancel {job}")
        wait_until("the worker has got the revocation", lambda: events(worker, "revoked"))
        return job


def commands(worker):
    """Returns the verb and the arguments of each command that the worker has sent."""
    return [text.decode().split(".") for text in re.findall(rb"PUB \$RP\.C\.\d+\.(\S+)", bytes(worker.proxy.seen[UP]))]


def verbs(worker):
    # A slow machine can stall a worker, which then sends `sync`. A job that is running at a tick gets its ticket.
    # The Go SDK asks a node with a data directory to report the loss of its leader.
    return [verb for verb, *_ in commands(worker) if verb not in ("open", "sync", "ticket", "leader")]


def name_of(worker):
    return re.search(rb'\.open .*\n.*"name": ?"(.*?)"', bytes(worker.proxy.seen[UP]))[1].decode()


def events(worker, verb):
    return re.findall(rb"MSG \$RP\.E\.\d+\.%s\b" % verb.encode(), bytes(worker.proxy.seen[DOWN]))


def healthy_jobs_send_only_their_results(p):
    worker = p.add_worker()
    for job in [p.start("") for _ in range(50)]:
        p.requester.expect(job, [])
    assert verbs(worker) == ["final"] * 50
    assert sum(verb == "ticket" for verb, *_ in commands(worker)) < 50


def a_hung_handler_keeps_its_slot(p):
    hung, gate = p.add_worker(), Gate()
    p.leave_hanging(hung, gate)
    wait_until("the worker reports its handler", lambda: ["slots", "1", "1"] in [words[:3] for words in commands(hung)])
    hung.proxy.cut()
    wait_until("the worker has resumed", lambda: len(events(hung, "open")) > 1)
    other = p.add_worker()
    for _ in range(4):
        other.wait("start", p.check(""))
    assert len(events(hung, "job")) == 1
    other.terminate()
    assert other.finish() == 0
    job = p.start_waiting("")
    gate.open()
    p.requester.expect(job, [])


def slots_start_at_zero_and_change(p):
    worker = p.add_worker(slots=0)
    first = p.start_waiting("slots:0")
    assert not events(worker, "job")
    worker.add_slot()
    p.requester.expect(first, [])
    second = p.start_waiting("slots:3")
    assert len(events(worker, "job")) == 1
    worker.add_slot()
    p.requester.expect(second, [])
    gate = Gate()
    for job in [p.start(gate.step) for _ in range(3)]:
        worker.wait("start", job)
    gate.open()
    worker.terminate()
    assert worker.finish() == 0


def a_delivery_without_a_slot_is_returned(p):
    """The second job is on its way to a worker that has just lowered its slots. The first `return` is lost."""
    worker, lower, finish = p.add_worker(slots=2), Gate(), Gate()
    first = p.start(f"{lower.step} slots:1 about {finish.step}")
    worker.wait("start", first)
    with worker.proxy.losing(UP, ".return"), worker.proxy.holding(UP):
        lower.open()
        worker.wait("about", first)
        second = p.start("")
        wait_until("the node has sent the second job", lambda: len(events(worker, "job")) == 2)
    other = p.add_worker()
    assert other.wait("start", second)[0] == "1"
    finish.open()
    p.requester.expect(first, [])
    assert not worker.runs(second)


def a_stopping_worker_returns_deliveries(p):
    worker, finish = p.add_worker(slots=2), Gate()
    worker.wait("start", p.start(finish.step))
    with worker.proxy.holding(UP):
        worker.terminate()
        wait_until("the worker has sent `stop`", lambda: "stop" in verbs(worker))
        late = p.start("")
        wait_until("the node has sent the late job", lambda: len(events(worker, "job")) == 2)
    assert p.add_worker().wait("start", late)[0] == "1"
    finish.open()
    assert worker.finish() == 0 and not worker.runs(late)


def a_rejected_job_goes_to_another_worker(p):
    picky = p.add_worker(name="picky")
    p.check("reject:picky", "error", "REJECTED")
    # The picky worker gets the next job, because the other worker is not ready yet.
    other = p.add_worker(slots=0)
    job = p.start("reject:picky")
    picky.wait("start", job)
    other.add_slot()
    p.requester.expect(job, [])
    late = p.start("chunks:1:1:0 fail:REJECTED:too-late")
    p.requester.expect(late, chunks(1), "error", "REJECTED", "too-late")
    assert picky.runs(late) + other.runs(late) == 1


def a_rejected_message_goes_to_another_worker(p):
    picky, other = p.add_worker(name="picky"), p.add_worker(slots=0)
    message = p.start("chunks:1:1:0 reject:picky", verb="publish")
    picky.wait("start", message)
    other.add_slot()
    other.wait("end", message)
    assert verbs(picky) == ["progress", "reject"]


def faults_are_marked(p):
    worker = p.add_worker()
    p.check("fault")
    p.check("fault fail:BUSY:later", "error", "BUSY", "later")
    p.check("fail:BAD_INPUT:empty", "error", "BAD_INPUT")
    p.check("raise:broken", "error", "WORKER_ERROR")
    assert verbs(worker) == ["fault", "final", "fault", "error", "error", "error"]
    for steps, expected in (("fault", ["fault", "ack"]), ("flaky:1", ["fault", "retry", "ack"]), ("fail:BAD:x", ["retry"])):
        before = len(verbs(worker))
        p.start(steps, verb="publish")
        wait_until(f"the worker has sent {expected}", lambda: verbs(worker)[before:][:len(expected)] == expected)


def a_repeated_result_keeps_its_fault_mark(p):
    """The worker runs no other job, because a resume repeats all unconfirmed results in any order."""
    worker = p.add_worker()
    with worker.proxy.losing(UP, ".final"):
        job = p.start("fault")
    p.requester.expect(job, [])
    assert verbs(worker) == ["fault", "final", "fault", "final"]


def workers_have_names_and_jobs_have_ids(p):
    named, unnamed = p.add_worker(slots=0, name="gpu3:a"), p.add_worker(slots=0)
    assert name_of(named) == "gpu3:a"
    assert name_of(unnamed).startswith(socket.gethostname()[:50]) and name_of(unnamed).endswith(f":{unnamed.process.pid}")
    job = p.start_waiting("about")
    listed, = p.jobs()
    time.sleep(0.1)
    named.add_slot()
    job_id, waited_ms = named.wait("about", job)
    assert job_id == listed["job"] and int(waited_ms) >= 100


def a_woken_worker_skips_jobs_that_have_ended(p):
    """The revocations lie behind large jobs in the socket. The job that is still wanted runs once."""
    worker = p.add_worker(slots=4)
    with frozen(worker.process):
        stale = [p.start("", f"size={MIB // 4}") for _ in range(3)]
        wanted = p.start("", f"size={MIB // 4}")
        wait_until("the queue has the jobs", lambda: len(p.jobs()) == 4)
        for job in stale:
            p.requester.write(f"cancel {job}")
        wait_until("the queue has only the wanted job", lambda: len(p.jobs()) == 1)
        time.sleep(FREEZE_S)
    p.requester.expect(wanted, [])
    worker.wait("start", p.check(""))
    assert [worker.runs(job) for job in [*stale, wanted]] == [0, 0, 0, 1]


CASES = [healthy_jobs_send_only_their_results, a_hung_handler_keeps_its_slot, slots_start_at_zero_and_change,
         a_delivery_without_a_slot_is_returned, a_stopping_worker_returns_deliveries,
         a_rejected_job_goes_to_another_worker, a_rejected_message_goes_to_another_worker, faults_are_marked,
         a_repeated_result_keeps_its_fault_mark, workers_have_names_and_jobs_have_ids, a_woken_worker_skips_jobs_that_have_ended]


@pytest.fixture(params=["python", "go"])
def new_pool(request, enter, start):
    """A function that makes a Pool. All pools share one node and one requester."""
    command = DRIVERS[request.param]()
    # The node announces a closed port, so that the workers cannot bypass their proxies.
    cluster = with_listeners(Cluster(nodes=1, resume_ms=LONG_RESUME_MS), f'advertise: "127.0.0.1:{free_port()}"')
    node, = start(cluster).nodes
    requester = enter(Requester(command, f"nats://{node.nats}"))
    return lambda: Pool(command, node, requester)


@pytest.mark.repetition(keep=["go"])
def test_exact_slots(new_pool):
    for case in CASES:
        with new_pool() as p:
            case(p)

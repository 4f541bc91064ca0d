# SPDX-License-Identifier: Apache-2.0
"""Streams at least 1,000 jobs through an SDK while three nodes restart in turn and all workers are replaced.

After a drain or SIGTERM, no job fails, runs twice or misses a chunk. After `kill -9` the same holds, except that a
job without a chunk may fail. Each node starts with one requester and one worker, which learn of the other nodes from it.
"""
import contextlib
import signal
import threading
import time

import pytest

from clients.programs import DOWNLOADS
from clients.sdk.drivers import DRIVERS, Gate, Requester, Worker, chunks, digest
from harness.cluster import Cluster
from harness.common import WAIT_S, wait_until
from harness.nats_wire import connect, with_listeners

pytestmark = DOWNLOADS

JOBS = 1000
QUEUES = ["a", "b", "c"]
# The jobs that each requester keeps running.
WINDOW = 12
CHUNKS = 20
CHUNK_BYTES = 16
# Longer than the time for which lame-duck mode waits for a client that has no open publish.
SLOW_PUBLISH_S = 5


class Load:
    """Keeps the requesters busy. `jobs` maps each job's name to its requester."""

    def __init__(self, requesters, timeout_s):
        self.requesters, self.timeout_s = requesters, timeout_s
        self.jobs = {}
        self.lock = threading.Lock()
        self.stopped = threading.Event()
        self.thread = threading.Thread(target=self._feed, daemon=True)
        self.thread.start()

    def submit(self, requester, queue, middle=""):
        half = f"chunks:{CHUNKS // 2}:{CHUNK_BYTES}:15"
        with self.lock:
            name = requester.start(queue, f"{half} {middle} {half}", f"timeout={self.timeout_s * 1000}")
            self.jobs[name] = requester
        return name

    def succeeded(self):
        with self.lock:
            return sum(requester.ended(name) == ["done"] for name, requester in self.jobs.items())

    def close(self):
        self.stopped.set()
        self.thread.join()

    def _feed(self):
        running = {(requester, queue): [] for requester in self.requesters for queue in QUEUES}
        while not self.stopped.wait(0.02):
            for (requester, queue), names in running.items():
                names[:] = [name for name in names if not requester.ended(name)]
                names += [self.submit(requester, queue) for _ in range(WINDOW // len(QUEUES) - len(names))]


def wait_announced(cluster):
    for node in cluster.nodes:
        with contextlib.closing(connect(node.nats)) as client:
            wait_until(f"node {node.index} announces all nodes",
                       lambda: client.flush() or len(client.infos[-1]["connect_urls"]) == len(cluster.nodes))


def restart(cluster, node, how):
    if how == "drain":
        node.ctl("drain")
    status = node.stop(signal.SIGKILL if how == "kill" else signal.SIGTERM)
    assert how == "kill" or status == 0
    node.start()
    cluster.join()
    wait_announced(cluster)


def count_requesters_of_moved_inboxes(node):
    """Only an inbox that has moved has a record."""
    keys = node.etcdctl("get", "/q/inbox:", "--prefix", "--keys-only").stdout.split()
    rows = [row for key in keys for row in node.ctl_json("queues", key.removeprefix("/q/"), "-x")["queues"]]
    return sum(row["consumers_local"] for row in rows)


def judge(load, workers, how):
    expected = [digest(data) for data in chunks(*[CHUNK_BYTES] * CHUNKS)]
    for name, requester in load.jobs.items():
        outcome, received = requester.ended(name), requester.events["chunk", name]
        assert received == (expected if outcome == ["done"] else expected[:len(received)]), name
        if how != "kill" or received:
            assert outcome == ["done"], name
        assert sum(worker.runs(name) for worker in workers) <= 1, name


@pytest.mark.repetition(keep=["go-sigterm"])
@pytest.mark.parametrize("sdk, how", [
    ("python", "drain"), ("go", "sigterm"),
    *(pytest.param(*case, marks=pytest.mark.long)
      for case in (("python", "sigterm"), ("python", "kill"), ("go", "drain"), ("go", "kill")))])
def test_jobs_outlast_a_rolling_restart(enter, start, sdk, how):
    def deploy(node):
        workers.append(enter(Worker(command, f"nats://{node.nats}", QUEUES[node.index], slots=16)))
        workers[-1].wait("ready")

    def progress(count):
        wait_until(f"{count} jobs have succeeded", lambda: load.succeeded() >= count, 2 * WAIT_S)

    command, workers = DRIVERS[sdk](), []
    cluster = start(with_listeners(Cluster(nodes=3, resume_ms=None, in_memory=True)))
    wait_announced(cluster)
    for node in cluster.nodes:
        deploy(node)
    requesters = [enter(Requester(command, f"nats://{node.nats}")) for node in cluster.nodes]
    load = enter(contextlib.closing(Load(requesters, 2 * WAIT_S)))
    for node in cluster.nodes:
        progress(load.succeeded() + JOBS // 5)
        # These jobs outlast the restart. One queue's jobs do so on a worker that is stopping.
        gate = Gate()
        for name, requester in [(load.submit(r, queue, gate.step), r) for r in requesters for queue in QUEUES]:
            requester.wait_until(f"a chunk of {name}", lambda: requester.events["chunk", name] or requester.ended(name))
        old = workers[node.index]
        deploy(node)
        old.terminate()
        restart(cluster, node, how)
        gate.open()
        assert old.finish() == 0
    progress(max(JOBS, load.succeeded() + JOBS // 10))
    load.close()
    for name, requester in load.jobs.items():
        requester.outcome(name, load.timeout_s + WAIT_S)
    if how != "kill":
        wait_until("the idle requesters have given up the inboxes that have moved",
                   lambda: not any(count_requesters_of_moved_inboxes(node) for node in cluster.nodes))
    for worker in workers[len(cluster.nodes):]:
        worker.terminate()
        assert worker.finish() == 0
    judge(load, workers, how)


@pytest.mark.repetition(keep=["python"])
@pytest.mark.parametrize("sdk", ["python", "go"])
def test_a_stopping_node_confirms_a_slow_publish(enter, start, freeze, sdk):
    config = {"links": {"dead_after_ms": 30000}, "stop": {"grace_ms": 60000}}
    cluster = start(with_listeners(Cluster(nodes=2, resume_ms=None, config=config, in_memory=True)))
    dispatcher, stopping = cluster.nodes
    command = DRIVERS[sdk]()
    wait_announced(cluster)
    for node, queue in (dispatcher, "far"), (stopping, "near"):
        enter(Worker(command, f"nats://{node.nats}", queue, slots=1)).wait("ready")
    producer = enter(Requester(command, f"nats://{stopping.nats}"))
    # The job opens a session, which the node tells to move as soon as the stop begins.
    producer.expect(producer.start("far", "chunks:1:16:0"), chunks(16))

    with freeze(dispatcher):
        slow = producer.start("far", "echo", verb="publish")
        # The node has read the slow publish when it confirms the next one.
        producer.expect(producer.start("near", "echo", verb="publish"), [])
        stopping.process.terminate()
        time.sleep(SLOW_PUBLISH_S)
    producer.expect(slow, [])
    assert stopping.process.wait(WAIT_S) == 0

# SPDX-License-Identifier: Apache-2.0
"""Two nodes cannot reach each other, and both reach the dispatcher. One has the requester, and the other has a worker."""
import json
import subprocess

import pytest

from harness.common import WAIT_S, need, wait_until
from harness.faults import dropping
from harness.members import ONE_SHARD_MEMORY
from harness.namespaces import NamespaceCluster, PartitionedCluster
from harness.nats_wire import THREE_SHARDS, Client
from modules.nats.job_clients import Worker, outcome

TIMEOUT = {"Ringpost-Timeout-Ms": WAIT_S * 1000}


class EdgePair(PartitionedCluster):
    """One permanent member and two edge nodes."""

    def __init__(self):
        super().__init__(3, ONE_SHARD_MEMORY)
        for n in self.nodes[1:]:
            n.extra.update(edge=True, initial_advertise_peer_urls=n.peer_url)

    def initial_cluster(self):
        return f"{self.nodes[0].name}={self.nodes[0].peer_url}"


CLUSTERS = {
    "members": lambda: PartitionedCluster(3, ONE_SHARD_MEMORY),
    "edges": EdgePair,
    # With three shards, a job's queue and its reply queue are mostly on different ones.
    "broadcast": lambda: NamespaceCluster(3, {"shards": THREE_SHARDS}),
}


@pytest.fixture
def cluster(enter, request):
    need("nft")
    c = CLUSTERS[request.param]()
    for n in c.nodes:
        n.nats = f"{n.host}:4222"
        n.extra["nats"] = {"listen": n.nats}
    enter(c).enter_hub()
    c.join()
    return c


def roles(cluster):
    """Returns the node that keeps all its paths, which leads in Raft mode, and the two others."""
    middle = cluster.leader() if type(cluster) is PartitionedCluster else cluster.nodes[0]
    return middle, *(n for n in cluster.nodes if n is not middle)


def cut(a, b):
    return dropping([(a, b), (b, a)])


def broken_paths(node):
    findings = json.loads(node.run_ctl("doctor", "-j", status=None).stdout)["findings"]
    return [f["message"] for f in findings if f["check"] == "broken_path"]


def wait_broken(middle, *ends):
    message, = wait_until("doctor names the path", lambda: broken_paths(middle))
    assert all(n.ctl_json("status")["node"] in message for n in ends)


def start_workers(middle, far):
    """Returns a worker at the dispatcher, and one at `far`. Each has one slot."""
    local = Worker(middle.nats, "q")
    wait_until("the queue has a dispatcher", lambda: middle.stat("queue_consumers") == 1)
    far.wait_dispatcher("q")
    remote = Worker(far.nats, "q")
    middle.wait_stat("queue_consumers", 2)
    return local, remote


@pytest.mark.repetition(keep=["members"])
@pytest.mark.parametrize("cluster", CLUSTERS, indirect=True)
def test_jobs_avoid_the_broken_path(cluster):
    middle, near, far = roles(cluster)
    local, remote = start_workers(middle, far)
    near.wait_dispatcher("q")
    requester, other_requester = Client(near.nats), Client(middle.nats)

    with cut(near, far):
        wait_broken(middle, near, far)
        first = requester.start("$RP.JOB.q", b"first", TIMEOUT)
        running = local.job()
        second = requester.start("$RP.JOB.q", b"second", TIMEOUT)
        middle.wait_stat("queue_enqueued", 2)

        # The second job waits although the far worker is free, and a later job of another node passes it.
        other = other_requester.start("$RP.JOB.q", b"other", TIMEOUT)
        job = remote.job()
        assert job.data == b"other"
        remote.reply(job, b"far")
        assert outcome(other_requester, other) == b"far"

        local.reply(running, b"1")
        assert outcome(requester, first) == b"1"
        running = local.job()
        assert running.data == b"second"
        third = requester.start("$RP.JOB.q", b"third", TIMEOUT)
        middle.wait_stat("queue_enqueued", 4)

    # The local worker is still busy, so only the repair of the path can start the third job.
    remote.reply(remote.job(), b"3")
    assert outcome(requester, third) == b"3"
    local.reply(running, b"2")
    assert outcome(requester, second) == b"2"
    assert middle.stat("queue_redeliveries") == middle.stat("queue_worker_failures") == 0
    assert not broken_paths(middle)


@pytest.mark.parametrize("cluster", ["broadcast"], indirect=True)
def test_named_reply_queues(cluster):
    """The name of such a queue does not tell its node, and the queue's record goes to another shard."""
    middle, near, far = roles(cluster)
    local, remote = start_workers(middle, far)
    near.wait_dispatcher("q")

    with cut(near, far):
        wait_broken(middle, near, far)
        # A job that has overtaken the record of its reply queue waits only briefly, which unit/queue/health tests.
        middle.ctl("queue", "pause", "q")
        requesters = [subprocess.Popen(near.ctl_command("run", "q", "x", "-t", f"{WAIT_S}s")) for _ in range(6)]
        middle.wait_stat("queue_enqueued", len(requesters))
        wait_until("the dispatcher has the records of the reply queues",
                   lambda: sum(key.count("/") == 2 for key in middle.keys("/q/reply")) == len(requesters))
        remote.flush()  # A silent worker would get no job anyway.
        middle.ctl("queue", "resume", "q")
        for _ in requesters:
            job = local.job()
            assert middle.stat("queue_deliveries_remote") == 0
            local.reply(job, b"done")
        assert [r.wait(WAIT_S) for r in requesters] == [0] * len(requesters)


@pytest.mark.repetition
@pytest.mark.parametrize("cluster", ["edges"], indirect=True)
def test_path_that_has_never_worked(cluster):
    middle, near, far = roles(cluster)
    near.stop()
    far.stop()
    with cut(near, far):
        cluster.start(near, far)
        wait_broken(middle, near, far)

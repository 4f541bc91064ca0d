# SPDX-License-Identifier: Apache-2.0
"""Tests load shedding and the limits on waits, groups and deadlines against the daemon. unit/queue/overload has the rules."""
import os
import time

import pytest

from harness import bulk
from harness.cluster import Cluster
from harness.common import KIB, MIB, wait_until
from harness.nats_wire import Client, with_listeners
from modules.nats.job_clients import Worker, call, headers_of, outcome

HOUR_MS = 3600000
on_any_storage = pytest.mark.parametrize("durability", ["memory", "disk"])


@pytest.fixture
def node(start):
    return start(bulk.make_cluster(1, 4 * MIB, stop={"grace_ms": 0})).nodes[0]


def timeout(ms):
    return {"Ringpost-Timeout-Ms": ms}


def refusals(node, count, data, headers):
    """Publishes plain messages, and returns the errors."""
    client = Client(node.nats)
    replies = (call(client, "$RP.PUB.q", data, headers) for _ in range(count))
    return [reply for reply in replies if isinstance(reply, str)]


@pytest.mark.repetition(keep=["disk"])
@on_any_storage
def test_a_job_that_cannot_finish_is_shed(node, durability):
    node.define("q", durability=durability)
    requester = Client(node.nats)
    requester.start("$RP.JOB.q", headers=timeout(8000))
    late = requester.start("$RP.JOB.q", headers=timeout(8000))
    requester.start("$RP.JOB.q", b"patient", timeout(HOUR_MS))
    wait_until("the jobs are enqueued", lambda: node.stats("ringpost_queue_enqueued")["queue_enqueued"] == 3)

    # The first job runs for 3.3 s, which leaves the second job less than one and a half such times.
    worker = Worker(node.nats, "q")
    job = worker.job()
    time.sleep(3.3)
    worker.reply(job)
    error = outcome(requester, late)
    assert error.startswith("OVERLOADED") and 'queue "q" had no worker for it while it could still finish' in error
    assert worker.job().data == b"patient"


def test_wait_max_ms(node):
    node.define("q", wait_max_ms=50)
    error = call(Client(node.nats), "$RP.JOB.q", headers=timeout(HOUR_MS))
    assert error.startswith("OVERLOADED") and 'queue "q" had no worker for it within wait_max_ms; start more workers' in error


@on_any_storage
def test_job_ttl_max_ms(node, durability):
    node.define("q", durability=durability, job_ttl_max_ms=HOUR_MS // 2)
    requester, worker, data = Client(node.nats), Worker(node.nats, "q"), os.urandom(200 * KIB)
    requester.start("$RP.JOB.q", data, timeout(HOUR_MS))
    job = worker.job()
    assert job.data == data and HOUR_MS / 4 < int(headers_of(job)["Ringpost-Timeout-Ms"]) <= HOUR_MS / 2

    node.define("brief", durability=durability, job_ttl_max_ms=50)
    assert call(requester, "$RP.JOB.brief", headers=timeout(HOUR_MS)).startswith("DEADLINE_EXCEEDED")


@pytest.mark.parametrize("limits", [{"queue_bytes": 4 * MIB}, {"queue_depth": 40}, {"queue_memory_bytes": 8 * MIB}], ids=str)
def test_the_largest_group_is_refused_first(start, limits):
    # Messages on disk would not fill the memory.
    node, = start(with_listeners(Cluster(nodes=1, config={"limits": limits}, in_memory="queue_memory_bytes" in limits))).nodes
    data = bytes(100 * KIB)
    assert 0 < len(refusals(node, 100, data, {"Ringpost-Group": "large"})) < 75
    assert not refusals(node, 5, data, {"Ringpost-Group": "small"})
    assert call(Client(node.nats), "$RP.JOB.q", data, {"Ringpost-Group": "large"}).startswith("OVERLOADED")
    node.ctl("queue", "purge", "q")
    assert not refusals(node, 25, data, {"Ringpost-Group": "large"})


def test_group_depth_max_counts_the_messages_on_disk_after_a_restart(start):
    cluster = start(bulk.make_cluster(1, 4 * MIB, stop={"grace_ms": 0}))
    node, = cluster.nodes
    node.define("q", durability="disk", group_depth_max=50)
    delayed = {"Ringpost-Group": "a", "Ringpost-Delay-Ms": HOUR_MS}
    assert not refusals(node, 49, bytes(4 * KIB), delayed)
    cluster.restart()
    bulk.wait_served(cluster, ["q"])

    refusal, = refusals(node, 2, b"", delayed)
    assert refusal.startswith("OVERLOADED") and "group_depth_max" in refusal
    assert call(Client(node.nats), "$RP.JOB.q", headers={"Ringpost-Group": "a"}).startswith("OVERLOADED")
    assert not refusals(node, 1, b"", {"Ringpost-Group": "b"})
    node.ctl("queue", "purge", "q")
    assert not refusals(node, 50, b"", delayed)

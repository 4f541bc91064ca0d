# SPDX-License-Identifier: Apache-2.0
"""Tests what happens to the 1,000 unacked messages of a consumer that disconnects."""
import time

import pytest

from harness.cluster import consumer_key
from harness.common import wait_until
from harness.queue_client import Client, Consumer

COUNT = 1000
VALUES = [f"job-{i}".encode() for i in range(COUNT)]
PREFETCH = f";prefetch={COUNT}"
RESUME_S = 3

pytestmark = pytest.mark.cluster(resume_ms=RESUME_S * 1000)


def fill(node):
    client = Client(node)
    for i, value in enumerate(VALUES):
        client.put(f"/q/jobs/producer/t{i}", value)


def test_killed(cluster):
    """Another consumer gets the messages after resume_ms, in order and once. The simulator checks the exact time."""
    a, b = cluster.nodes
    key = consumer_key("jobs")
    a.etcdctl("put", key, PREFETCH)
    victim = a.watch(key)
    b.wait_registered("jobs")
    fill(a)
    wait_until("the worker has all messages", lambda: victim.lines().count("PUT") == COUNT)
    other = Consumer("jobs", PREFETCH).start(b)
    killed_at = time.monotonic()
    victim.process.kill()
    first = other.take()
    assert time.monotonic() - killed_at >= RESUME_S - 0.05
    assert [first.value] + [other.take().value for _ in range(COUNT - 1)] == VALUES
    time.sleep(0.5)
    assert other.events.empty()


def test_reconnected(node, kv):
    """A consumer that returns within resume_ms keeps its messages, and receives those from its start revision again."""
    fill(node)
    worker = Consumer("jobs", PREFETCH).start(node)
    first = [worker.take() for _ in range(COUNT)]
    worker.disconnect()
    wait_until("the watch has ended", lambda: not worker.created.is_set())
    time.sleep(0.5)
    worker.revision = first[COUNT // 2].mod_revision
    worker.start(node)
    again = [worker.take() for _ in range(COUNT // 2)]
    assert [(m.value, m.mod_revision) for m in again] == [(m.value, m.mod_revision) for m in first[COUNT // 2:]]
    time.sleep(RESUME_S + 0.5)
    assert worker.events.empty()
    assert kv.delete(first[0].key) == 1

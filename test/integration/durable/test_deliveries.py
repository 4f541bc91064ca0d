# SPDX-License-Identifier: Apache-2.0
"""Tests that the state of a delivery survives stops, crashes and failovers, as a JetStream client sees it."""
import json

import pytest

from harness.durable import dispatcher, wait_state
from harness.nats_wire import connect
from integration.durable.clusters import make_cluster
from modules.nats.streams import HOUR


def add_queue(client, name, replicas=1, **consumer):
    """Creates a stream on disk with one message."""
    assert "config" in client.add_stream(name, storage="file", num_replicas=replicas)
    assert "config" in client.add_consumer(name, **consumer)
    client.must(f"{name}.x", "first")


def next_after_marker(client, name):
    """Publishes a message and returns the data of the next delivery. An older message that is ready comes first."""
    client.must(f"{name}.x", "marker")
    return client.fetch(name)[0].data


@pytest.mark.repetition(keep=["kill"])
@pytest.mark.parametrize("end", ["stop", "kill"])
def test_restart(start, end):
    """A confirmed nak and a last permitted delivery survive a crash, and a clean stop keeps every delivery."""
    c = start(make_cluster(1))
    node, = c.nodes
    client = connect(node.nats)
    add_queue(client, "later")
    add_queue(client, "last", max_deliver=1, ack_wait=HOUR)
    add_queue(client, "running", ack_wait=HOUR)
    client.ack(client.fetch("later")[0], "-NAK " + json.dumps({"delay": HOUR}))
    assert client.fetch("last") and client.fetch("running")

    getattr(node, end)()
    c.start(node)
    client = connect(node.nats)
    for name in ["later", "last"] + ["running"] * (end == "stop"):
        wait_state(c, name)
        assert next_after_marker(client, name) == b"marker"


def test_failover(start):
    """A worker on the crashed dispatcher keeps its message, and settles that message at another node."""
    c = start(make_cluster(3))
    add_queue(connect(c.nodes[0].nats), "work", replicas=3, max_deliver=2, ack_wait=HOUR)
    wait_state(c, "work")
    old = dispatcher(c, "work")
    worker = connect(old.nats)
    worker.ack(worker.fetch("work")[0], "-NAK")
    last, = worker.fetch("work")

    old.kill()
    wait_state(c, "work", "degraded")
    client = connect(c.others(old)[0].nats)
    client.ack(last, "+WPI")
    assert next_after_marker(client, "work") == b"marker"
    client.ack(last)
    assert client.depth("work") == 1

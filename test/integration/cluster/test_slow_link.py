# SPDX-License-Identifier: Apache-2.0
"""Tests keys, jobs and transfers of queues that need several times links.dead_after_ms to reach the peer.

Node 0 sends at 1 Mbit/s, so the key takes 12 s, and half of an HTTP/2 window takes longer than a PING may.
"""
import os

import pytest

from harness.cluster import EXIT_MESSAGES_LOST
from harness.common import WAIT_S, need, run, skip, wait_until
from harness.namespaces import NamespaceCluster
from harness.nats_wire import Client, with_listeners
from integration.cluster.keys import value
from modules.nats.job_clients import Worker, outcome


@pytest.fixture
def nodes(start):
    need("tc")
    c = start(NamespaceCluster(nodes=2))
    c.enter_hub()
    return c.nodes


def slow_down(node):
    if run(*node.prefix, *"tc qdisc add dev eth root tbf rate 1mbit burst 8k latency 100ms".split(), status=None).returncode:
        skip("the kernel has no token bucket filter")


def put_large(node):
    """Puts a new value through the node's loopback interface, and returns the value."""
    text = os.urandom(700_000).hex()
    node.etcdctl("--command-timeout", "60s", "put", "large", data=text.encode())
    return text


def wait_large(node, text):
    wait_until("the key has arrived", lambda: value(node, "large") == text, seconds=120)


@pytest.mark.repetition
def test_write(nodes):
    """The key travels in a request."""
    sender, receiver = nodes
    slow_down(sender)
    wait_large(receiver, put_large(sender))


def test_job(start):
    """The heartbeats of the link wait behind the job."""
    need("tc")
    cluster = start(with_listeners(NamespaceCluster(nodes=2)))
    cluster.enter_hub()
    sender, receiver = cluster.nodes
    with cluster.spaces[0].inside():
        requester = Client(sender.nats)
    data = os.urandom(1_000_000)
    job = requester.start("$RP.JOB.q", data, {"Ringpost-Timeout-Ms": 120000})
    sender.wait_stat("queue_enqueued", 1)
    slow_down(sender)
    with cluster.spaces[1].inside():
        worker = Worker(receiver.nats, "q")
    delivery = worker.job()
    assert delivery.data == data
    worker.reply(delivery, b"done")
    assert outcome(requester, job) == b"done"
    assert "[link] warning" not in sender.log_text()


@pytest.fixture
def hasty_nodes(start):
    """Two nodes whose stop.grace_ms ends long before a transfer does. The peer must accept the transfer within that time."""
    need("tc")
    c = start(NamespaceCluster(nodes=2, config={"stop": {"grace_ms": 3000}}))
    c.enter_hub()
    return c.nodes


def fill(node, queues, messages, size):
    for queue in range(queues):
        for i in range(messages):
            node.etcdctl("put", f"/q/q{queue}/p/{i}", data=b"x" * size)


@pytest.mark.repetition(keep=["backlog"])
@pytest.mark.parametrize("queues, messages, size", [(1, 20, 50_000), (1, 1, 1_000_000), (4, 5, 50_000)],
                         ids=["backlog", "large message", "several queues"])
def test_stop_finishes_a_transfer(hasty_nodes, queues, messages, size):
    sender, receiver = hasty_nodes
    fill(sender, queues, messages, size)
    slow_down(sender)
    assert sender.stop() == 0
    assert "the transfer of the queues progresses" in sender.log_text()
    assert receiver.stat("queue_messages") == queues * messages


def test_stop_gives_up_a_stalled_transfer(hasty_nodes, freeze):
    sender, receiver = hasty_nodes
    fill(sender, 1, 4, 1_000_000)
    slow_down(sender)
    sender.process.terminate()
    sender.wait_log("the transfer of the queues progresses")
    with freeze(receiver):
        assert sender.process.wait(WAIT_S) == EXIT_MESSAGES_LOST
    sender.stop()


@pytest.mark.long
def test_sync(nodes):
    """A restarted node fetches the key, which travels in a response."""
    sender, receiver = nodes
    text = put_large(sender)
    receiver.stop()
    slow_down(sender)
    receiver.start()
    wait_large(receiver, text)


@pytest.mark.long
def test_stopped_peer(nodes, freeze):
    """A peer that stops in the middle of the key counts as down, and gets the key after it has resumed."""
    sender, receiver = nodes
    slow_down(sender)
    text = put_large(sender)
    with freeze(receiver):
        sender.wait_stat("repl_peers_online", 0)
    wait_large(receiver, text)

# SPDX-License-Identifier: Apache-2.0
"""The set-up and the traffic that the tests of deliver.window_kib share."""
import random

from harness.cluster import Cluster
from harness.common import MIB, wait_until
from harness.libringpost import Client, with_sockets

# A small message travels in the byte stream, and a large message as a record of its own.
SMALL_BYTES, LARGE_BYTES = 15000, 80000


def make_cluster(*windows_kib):
    """Returns two nodes that have not started. They use only their DPDK link, and never give up on a frozen peer."""
    config = {"links": {"dead_after_ms": 600000}, "stop": {"grace_ms": 0}}
    cluster = with_sockets(Cluster(port="vhost", config=config, in_memory=True))
    for node, window_kib in zip(cluster.nodes, windows_kib):
        node.extra["deliver"] = {"window_kib": window_kib, "grpc_fallback": "false"}
    return cluster


def keep_queue(dispatcher, other, queue):
    """Keeps a queue on `dispatcher`, by means of a consumer whose only slot stays occupied."""
    client = Client(dispatcher.socket)
    client.subscribe(queue, prefetch=1)
    client.put(queue, "occupies the slot")
    client.take("MESSAGE")
    other.wait_dispatcher(queue)


def pass_traffic(dispatcher, other):
    """Sends several windows of messages and jobs from `other` to a queue on `dispatcher`, and back to a consumer on `other`."""
    queue, rng = f"on-{dispatcher.index}", random.Random(1)
    values = [rng.randbytes(size) for size in [1000, 4096, SMALL_BYTES] * 300 + [10, LARGE_BYTES] * 50 + [MIB]]
    keep_queue(dispatcher, other, queue)
    before = [node.stat("port_tx_bytes") for node in (dispatcher, other)]
    buffers = other.stat("buffer_in_use")
    producer, consumer = Client(other.socket), Client(other.socket)

    # The whole backlog is ready when the consumer comes, so the dispatcher fills the consumer's window.
    for value in values:
        producer.publish(queue, value)
    confirmed = 0
    while confirmed < len(values):
        confirmed += producer.take("CONFIRMED").count
    for value in values:
        producer.submit(queue, value)
    consumer.subscribe(queue, prefetch=2 * len(values))
    assert sorted(consumer.take("MESSAGE").value for _ in 2 * values) == sorted(2 * values)

    wait_until("the buffers have returned", lambda: other.stat("buffer_in_use") <= buffers)
    for node, sent in zip((dispatcher, other), before):
        assert node.stat("port_tx_bytes") - sent > 2 * sum(map(len, values))
        assert node.stat("stream_violations") == node.stat("stream_overflows") == 0

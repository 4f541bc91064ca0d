# SPDX-License-Identifier: Apache-2.0
"""Checks that deliver.window_kib sets what a node has in flight.

A frozen peer stands for a long round trip: what a node sends to that peer is what the node would send in one round trip.
"""
import threading

import pytest

from harness import nats_wire
from harness.common import MIB, wait_until
from harness.faults import frozen
from harness.libringpost import Client, api
from integration.links.windows import LARGE_BYTES, SMALL_BYTES, keep_queue, make_cluster, pass_traffic

WINDOW_BYTES = 3 * MIB


@pytest.mark.repetition(keep=["messages-small", "jobs-large", "deliveries-small"])
@pytest.mark.parametrize("size", [SMALL_BYTES, LARGE_BYTES], ids=["small", "large"])
@pytest.mark.parametrize("traffic", ["messages", "jobs", "deliveries"])
def test_one_client_fills_the_window(start, traffic, size):
    sender, peer = start(make_cluster(WINDOW_BYTES >> 10, WINDOW_BYTES >> 10)).nodes
    if traffic == "deliveries":
        keep_queue(sender, peer, "q")
    else:
        keep_queue(peer, sender, "q")
    producer, consumer = Client(sender.socket), Client(peer.socket)
    send = producer.submit if traffic == "jobs" else producer.publish
    consumer.subscribe("q", prefetch=1000)
    # The first job and the first message need answers from the peer.
    producer.submit("q", "first")
    consumer.take("MESSAGE")
    producer.put("q", "first")
    consumer.take("MESSAGE")
    # The excess over the window fits into the client's ring.
    values = [bytes([i]) * size for i in range((WINDOW_BYTES + MIB // 2) // size)]

    with frozen(peer.process):
        before = sender.stat("stream_link_sent_bytes")
        for value in values:
            send("q", value)
        api.flush(producer.handle)
        wait_until("the window is full", lambda: sender.stat("stream_link_sent_bytes") - before > 0.8 * WINDOW_BYTES)
        assert sender.stat("stream_link_sent_bytes") - before <= WINDOW_BYTES
        assert sender.stat("buffer_in_use_bytes") <= 3 * WINDOW_BYTES

    assert sorted(consumer.take("MESSAGE").value for _ in values) == values
    # A batch of small messages must not become a large record, which would wait for the large messages of other queues.
    assert (sender.stat("stream_shared_bytes") > 0) == (size == LARGE_BYTES)


def test_a_crowd_of_nats_producers_fills_its_windows_without_a_refusal(start):
    sender, peer = start(nats_wire.with_listeners(make_cluster(WINDOW_BYTES >> 10, WINDOW_BYTES >> 10))).nodes
    keep_queue(peer, sender, "q")
    producers = [nats_wire.Client(sender.nats) for _ in range(28)]
    count = WINDOW_BYTES // LARGE_BYTES
    requests = nats_wire.frame("$RP.PUB.q", bytes(LARGE_BYTES), "_INBOX.unread") * count
    with frozen(peer.process):
        for producer in producers:
            threading.Thread(target=producer.send, args=(requests,), daemon=True).start()
        wait_until("the node holds every message", lambda: sender.stat("buffer_in_use") >= len(producers) * count)
    sender.wait_stat("queue_puts_forwarded", len(producers) * count)


@pytest.mark.parametrize("windows_kib", [(64, 16384), (4096, 1024)], ids=["64-16384", "4096-1024"])
def test_unequal_windows(start, windows_kib):
    a, b = start(make_cluster(*windows_kib)).nodes
    pass_traffic(a, b)
    pass_traffic(b, a)

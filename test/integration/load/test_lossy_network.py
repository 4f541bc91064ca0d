# SPDX-License-Identifier: Apache-2.0
"""Delivery between two nodes under load, on a network that loses and reorders packets and is then cut.

At the end of each test, every message has been delivered once, all buffers are free, and the counters balance.
"""
import time
import typing
import uuid

import pytest

from harness.cluster import Cluster
from harness.common import wait_until
from harness.load import Load

IMPAIR = "drop=0.01,reorder=0.02,reorder_us=200"
# The number of sent buffers that a driver may keep until it needs their descriptors again.
TX_HELD = {"memif": 0, "vhost": 256}
# The time in which the messages that crossed before a cut reach their clients.
SETTLE_S = 1.5
LOAD_S = 900
LONG = [pytest.mark.long, pytest.mark.timeout(3600)]


class Size(typing.NamedTuple):
    load: dict
    # A cut of more than 1.5 times dead_after_ms would make the clients' calls fail.
    cut_s: float
    dead_after_ms: int


SHORT = Size({"messages": 6000, "large": 3, "rate": 600, "in_flight": 1000}, cut_s=4, dead_after_ms=3000)
FULL = Size({"messages": 100000, "large": 50, "rate": 9000, "in_flight": 1000}, cut_s=10, dead_after_ms=7500)


def make_cluster(port, fallback, dead_after_ms):
    config = {"deliver": f"{{grpc_fallback: {str(fallback).lower()}}}", "dpdk": "{hugepages: off, memory_mib: 448}",
              "links": {"dead_after_ms": dead_after_ms}}
    return Cluster(nodes=2, port=port, impair=IMPAIR, config=config, in_memory=True)


class Growth:
    """The growth of the nodes' counters since the object was created."""

    def __init__(self, c):
        self.nodes = c.nodes
        self.before = [n.stats() for n in c.nodes]

    def of_each_node(self):
        return [{name: value - before.get(name, 0) for name, value in n.stats().items()}
                for n, before in zip(self.nodes, self.before)]

    def total(self):
        a, b = self.of_each_node()
        return {name: a[name] + b.get(name, 0) for name in a}


def short_load(c):
    with Load(c.nodes, messages=1000, prefix=uuid.uuid4().hex[:8]) as load:
        load.end(LOAD_S)


def pools_at_rest(c):
    """Returns each node's free buffers when idle, after a short load has triggered all one-time allocations.

    Heartbeats briefly use buffers, so the result is the maximum of several samples.
    """
    short_load(c)
    samples = []
    for _ in range(20):
        time.sleep(0.1)
        samples.append([n.stat("pool_free") for n in c.nodes])
    return [max(of_node) for of_node in zip(*samples)]


def check_pools(c, before):
    """Waits until each node has had as many free buffers as `before`, less those that its driver may hold.

    TCP allocates its header buffers in batches, so a node's count rises and falls in a cycle. Heartbeats alone
    can skip the top of that cycle for ever, but each short load ends at another point of it.
    """
    most = [0, 0]

    def are_back():
        most[:] = map(max, most, pools_at_rest(c))
        assert most[0] >= before[0] - TX_HELD[c.port]
        assert most[1] >= before[1] - TX_HELD[c.port]
        return True
    wait_until("the buffers are free", are_back, 120)


def check_link_is_used(c):
    c.join()
    growth = Growth(c)
    short_load(c)
    grown = growth.total()
    assert grown["stream_link_sent_bytes"] > 0
    assert grown["stream_fallback_sent_bytes"] == 0


def check_frames(c):
    def balanced():
        stats = [n.stats("ringpost_port") for n in c.nodes]
        for sender, receiver in (stats, stats[::-1]):
            drops = receiver["port_impair_rx_drops"] + receiver["port_impair_full_drops"]
            assert sender["port_tx_packets"] + receiver["port_impair_duplicated"] == receiver["port_rx_packets"] + drops
        return True
    wait_until("each sent frame has been received or dropped", balanced)


def check_messages(c, growth, puts):
    wait_until("all messages are acked", lambda: all(n.stat("queue_messages") == 0 for n in c.nodes))
    grown = growth.total()
    # The client's retries were refused by the backpressure of its connection or its shard, so they reached no queue.
    assert sum(count for name, count in grown.items() if name.startswith("queue_refused")) == grown["queue_refused_limit"]
    assert grown["queue_puts"] == grown["queue_acks"] == puts
    assert grown["queue_enqueued"] == grown["queue_acks"] + grown["queue_transferred"]
    assert [n.stat("queue_pending_operations") for n in c.nodes] == [0, 0]
    each = growth.of_each_node()
    for here, other in (each, each[::-1]):
        assert here["queue_enqueued"] == other["queue_puts_forwarded"] + here["queue_puts"] - here["queue_puts_forwarded"]


def check_end(c, growth, pools, result):
    check_messages(c, growth, result["put"])
    check_pools(c, pools)
    check_link_is_used(c)
    check_frames(c)


def impair(c, spec):
    for n in c.nodes:
        n.ctl("impair", "0", spec)


@pytest.mark.repetition(keep=["short-with_fallback"])
@pytest.mark.parametrize("fallback", [False, True], ids=["without_fallback", "with_fallback"])
@pytest.mark.parametrize("port, size", [("vhost", SHORT), pytest.param("vhost", FULL, marks=LONG),
                                        pytest.param("memif", FULL, marks=LONG)], ids=["short", "vhost", "memif"])
def test_only_the_grpc_fallback_crosses_a_cut(start, start_load, port, fallback, size):
    c = start(make_cluster(port, fallback, size.dead_after_ms))
    pools = pools_at_rest(c)
    growth = Growth(c)
    load = start_load(c.nodes, **size.load)
    load.wait("40 % of the messages are started", lambda p: p["started"] >= 0.4 * size.load["messages"], LOAD_S)

    impair(c, "cut=1")
    cut_end = time.monotonic() + size.cut_s
    time.sleep(SETTLE_S)
    first = load.fresh()
    growth_in_cut = Growth(c)
    time.sleep(max(0, cut_end - time.monotonic()))
    assert load.last["acked"] < size.load["messages"], "the load has ended before the cut"
    last = load.fresh()
    impair(c, IMPAIR)
    assert (last["crossed"] > first["crossed"]) == fallback
    assert (growth_in_cut.total()["stream_fallback_sent_bytes"] > 0) == fallback

    load.wait("messages cross again", lambda p: p["crossed"] > last["crossed"], LOAD_S)
    result = load.end(LOAD_S)
    assert result["in_flight_max"] >= size.load["in_flight"]
    check_end(c, growth, pools, result)


@pytest.mark.repetition
@pytest.mark.parametrize("port", ["vhost", pytest.param("memif", marks=pytest.mark.long)])
def test_large_messages_exceed_the_receive_buffers_and_frame_queues(start, start_load, port):
    c = start(make_cluster(port, fallback=False, dead_after_ms=3000))
    pools = pools_at_rest(c)
    growth = Growth(c)
    result = start_load(c.nodes, messages=300, large=120, rate=0, in_flight=100).end(LOAD_S)
    assert result["in_flight_max"] >= 100
    check_end(c, growth, pools, result)

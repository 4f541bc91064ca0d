# SPDX-License-Identifier: Apache-2.0
"""Tests that a message travels between two nodes over a link, is delivered once and can be acked.

Counters prove that the gRPC fallback was not used.
"""
import struct

import pytest

from harness.cluster import Cluster
from harness.common import need, run, wait_until
from harness.queue_client import Client, Consumer
from harness.wiring import cable, captured, packet_socket, ping, play_host, total, wired_cluster

# The queues spread over the shards while the link stays on one, so frames cross the rings between shards.
FOUR_SHARDS = {"shards": '{idle: adaptive, cpus: "0,1,0,1"}'}


def growth(node, before):
    return {name: value - before.get(name, 0) for name, value in node.stats().items()}


def check_path(*growths):
    for counters in growths:
        assert counters["stream_link_sent_bytes"] > 0 and counters["stream_fallback_sent_bytes"] == 0


def forwarding(a, b):
    """B has the consumer and dispatches the queue. A forwards a put to B."""
    at_a, at_b = Client(a), Client(b)
    consumer = Consumer("jobs").start(b)
    a.wait_dispatcher("jobs")
    before_a, before_b = a.stats(), b.stats()
    at_a.put("/q/jobs/producer/job-1", "hello")
    message = consumer.take()
    assert message.key.startswith(consumer.key + b"/") and message.key.endswith(b"/job-1")
    assert message.value == at_b.get(message.key) == b"hello"
    assert at_b.delete(message.key) == 1
    assert at_b.delete(message.key) == 0, "a repeated ack must succeed and delete nothing"
    of_a, of_b = growth(a, before_a), growth(b, before_b)
    assert of_a["queue_puts_forwarded"] == of_b["queue_deliveries_local"] == 1
    check_path(of_a, of_b)
    assert total(a.cluster, "queue_messages") == 0


def remote_delivery(a, b):
    """A dispatches, and delivers to B because the prefetch of A's consumer is full."""
    at_a, at_b = Client(a), Client(b)
    local = Consumer("work", ";prefetch=1").start(a)
    b.wait_dispatcher("work")
    at_a.put("/q/work/producer/first", "first")
    first = local.take()
    remote = Consumer("work").start(b)
    wait_until("A knows B's consumer", lambda: at_a.get(remote.key))
    before_a, before_b = a.stats(), b.stats()
    at_a.put("/q/work/producer/second", "second")
    second = remote.take()
    assert (first.value, second.value) == (b"first", b"second")
    assert at_b.delete(second.key) == 1
    of_a, of_b = growth(a, before_a), growth(b, before_b)
    assert of_a["queue_deliveries_remote"] == of_a["queue_acks"] == 1
    check_path(of_a, of_b)
    assert at_a.delete(first.key) == 1
    wait_until("all messages are acked", lambda: total(a.cluster, "queue_messages") == 0)


def play(cluster):
    a, b = cluster.nodes
    assert len(a.etcdctl("member", "list").stdout.splitlines()) == 2
    forwarding(a, b)
    remote_delivery(a, b)
    if cluster.port:
        # Links on a DPDK port use CUBIC without ECN, and a minimum retransmission timeout of at least 5 ms.
        link, = a.ctl_json("show", "tcp")["connections"]
        assert link["congestion"] == "cubic" and not link["ecn"]
        assert 5_000_000 <= link["rto_floor_ns"] <= 200_000_000


@pytest.mark.parametrize("options", [
    pytest.param({"port": "memif"}, id="memif", marks=pytest.mark.core),
    pytest.param({"port": "vhost"}, id="vhost", marks=pytest.mark.core),
    pytest.param({"port": None}, id="sockets", marks=pytest.mark.core),
    pytest.param({"port": "vhost", "config": FOUR_SHARDS}, id="shards", marks=pytest.mark.core),
    pytest.param({"port": "memif", "ipv6": True}, id="memif6")])
def test_delivery(start, options):
    play(start(Cluster(**options, in_memory=True)))


def send_many_sizes(a, b):
    """Sends messages of increasing size, so that the link carries segments of many lengths."""
    consumer, producer = Consumer("bulk").start(b), Client(a)
    a.wait_dispatcher("bulk")
    for i in range(40):
        producer.put(f"/q/bulk/producer/m{i}", "x" * (i * 397 + 6))
    for i in range(40):
        assert consumer.take().value == b"x" * (i * 397 + 6)


def pcap(frames):
    header = struct.pack("=IHHQII", 0xa1b2c3d4, 2, 4, 0, 65535, 1)
    return header + b"".join(struct.pack("=QII", 0, len(frame), len(frame)) + frame for frame in frames)


def test_checksums_and_ping_on_af_packet(netns, start):
    """tshark verifies the checksums on a veth pair."""
    need("tshark")
    cable("nic0", "nic1")
    cluster = start(wired_cluster([{"device": f"net_af_packet0,iface=nic{i}", "ipv4": f"10.77.0.{i + 1}/24"} for i in range(2)]))
    wire = packet_socket("nic0")
    play(cluster)
    send_many_sizes(*cluster.nodes)
    # The status of a checksum is 0 if it is bad, and 1 if it is good.
    statuses = run("tshark", "-r", "-", "-o", "tcp.check_checksum:TRUE", "-o", "ip.check_checksum:TRUE", "-T", "fields",
                   "-e", "ip.checksum.status", "-e", "tcp.checksum.status", input=pcap(captured(wire)), text=False).stdout
    assert statuses.count(b"1\t1") > 50 and b"0" not in statuses

    # The kernel takes the place of the second node, and pings the first node's shard.
    assert cluster.nodes[1].stop() == 0
    play_host("nic1", "10.77.0.9/24")
    for size in (56, 1400):
        ping("10.77.0.1", size, 20)

# SPDX-License-Identifier: Apache-2.0
"""Tests that a link gives way to the gRPC fallback on a very bad cable, and on nothing less.

test/sim/sim_paths.c has more shares of loss, and the loss in one direction.
"""
import contextlib
import socket
import threading
import time

import pytest

from harness import durable, faults, nats_wire
from harness.common import need, wait_until
from harness.namespaces import HostCluster, sh
from harness.wiring import (add_switch, cable, exchange, exchange_on_link, findings, switch_drops, total, wait_finding,
                            wired_cluster)

SIZES = [20000] * 10
# A link on a very bad cable gives way in about a third of this time.
WATCH_S = 12
# The size of each message, and the pause after it in seconds.
BULK, BURSTS, SPARSE = (16000, 0.001), (20000, 0.1), (100, 0.02)


@pytest.fixture
def wired(netns, start):
    """wired(count) starts nodes whose ports are on one switch."""
    def start_nodes(count):
        add_switch()
        for i in range(count):
            cable(f"nic{i}")
        return start(wired_cluster([{"device": f"net_af_packet0,iface=nic{i}", "ipv4": f"10.91.0.1{i + 1}/24"} for i in range(count)]))
    return start_nodes


@contextlib.contextmanager
def traffic(cluster, size, pause_s):
    """Sends core NATS messages from all other nodes to the first node, until the block ends."""
    receiver, *senders = clients = [nats_wire.connect(node.nats) for node in cluster.nodes]
    receiver.subscribe("load")

    def receive():
        with contextlib.suppress(OSError):
            while data := receiver.sock.recv(1 << 20):
                if b"PING" in data:
                    receiver.send(b"PONG\r\n")

    def send(client):
        with contextlib.suppress(OSError):
            while True:
                client.send(nats_wire.frame("load", bytes(size)))
                time.sleep(pause_s)
    threads = [threading.Thread(target=receive), *(threading.Thread(target=send, args=(client,)) for client in senders)]
    for thread in threads:
        thread.start()
    try:
        yield
    finally:
        for client in clients:
            with contextlib.suppress(OSError):
                client.sock.shutdown(socket.SHUT_RDWR)
        for thread in threads:
            thread.join()


def lose(percent):
    switch_drops(f"numgen random mod 100 < {percent}" if percent else None)


def check_links_stay(cluster, load):
    before = cluster.nodes[0].stat("stream_link_received_bytes")
    with traffic(cluster, *load):
        time.sleep(WATCH_S)
    assert cluster.nodes[0].stat("stream_link_received_bytes") > before + 10 * load[0]
    assert total(cluster, "link_hold_downs") == 0


@pytest.mark.parametrize("load", [SPARSE, pytest.param(BURSTS, marks=pytest.mark.long), pytest.param(BULK, marks=pytest.mark.long)],
                         ids=["sparse", "bursts", "bulk"])
def test_bad_cable_is_left(wired, load):
    cluster = wired(2)
    with traffic(cluster, *load):
        lose(30)
        wait_until("the link is held down", lambda: total(cluster, "link_hold_downs") > 0)
    wait_until("the link is down at both ends", lambda: total(cluster, "link_bundles_up") == 0)
    exchange(cluster, "q", SIZES)
    wait_until("doctor names the link", lambda: any(
        "use the gRPC fallback until" in findings(node)["path_degraded"]["message"] for node in cluster.nodes
        if "path_degraded" in findings(node)))


@pytest.mark.long
def test_link_returns_only_when_it_is_clean(wired):
    cluster = wired(2)
    lose(30)
    wait_until("the idle link is held down", lambda: total(cluster, "link_hold_downs") > 0)
    time.sleep(2 * WATCH_S)
    assert total(cluster, "link_bundles_up") == 0
    # No end forgets the cause while the link is down.
    assert "path_degraded ended" not in "".join(node.log_text() for node in cluster.nodes)
    lose(0)
    cluster.join()
    exchange_on_link(cluster, "q", SIZES)
    wait_until("doctor reports nothing", lambda: not any(findings(node) for node in cluster.nodes))


@pytest.mark.long
def test_light_loss_is_named_on_an_idle_link(wired):
    cluster = wired(2)
    lose(5)
    finding = wait_until("doctor names the link", lambda: next(filter(None, (
        findings(node).get("path_degraded") for node in cluster.nodes)), None))
    assert "% of its packets" in finding["message"] and "check the cables" in finding["remedy"]
    assert total(cluster, "link_downs") == 0


@pytest.mark.long
@pytest.mark.parametrize("load", [SPARSE, BURSTS, BULK], ids=["sparse", "bursts", "bulk"])
def test_light_loss_stays(wired, load):
    cluster = wired(2)
    lose(5)
    check_links_stay(cluster, load)
    with traffic(cluster, *load):
        wait_finding(cluster.nodes[1], "path_degraded")


@pytest.mark.long
@pytest.mark.parametrize("load", [SPARSE, BURSTS, BULK], ids=["sparse", "bursts", "bulk"])
@pytest.mark.parametrize("delay_us", [200, 20000])
def test_reordering_stays(wired, delay_us, load):
    cluster = wired(2)
    for node in cluster.nodes:
        node.ctl("impair", "0", f"reorder=0.3,reorder_us={delay_us}")
    check_links_stay(cluster, load)
    assert not any("path_degraded" in node.log_text() for node in cluster.nodes)


@pytest.mark.long
def test_full_rate_stays(wired):
    check_links_stay(wired(2), (64000, 0))


@pytest.mark.long
@pytest.mark.parametrize("load", [BURSTS, BULK], ids=["bursts", "bulk"])
@pytest.mark.parametrize("senders", [1, 3], ids=["one_sender", "incast"])
@pytest.mark.parametrize("buffer_kib", [4, 8, 20])
def test_overflowing_buffer_stays(wired, buffer_kib, senders, load):
    need("tc")
    cluster = wired(1 + senders)
    sh(f"tc qdisc add dev to-nic0 root tbf rate 20mbit burst 3k limit {buffer_kib}k")
    check_links_stay(cluster, load)
    assert total(cluster, "tcp_rtx_segments") > 0


@pytest.mark.long
@pytest.mark.parametrize("load", [SPARSE, BURSTS], ids=["sparse", "bursts"])
def test_stuttering_peer_stays(wired, load):
    cluster = wired(2)
    with faults.stuttering(cluster.nodes[0].process):
        check_links_stay(cluster, load)
    assert not any("path_degraded" in node.log_text() for node in cluster.nodes)


@pytest.fixture
def hosts(enter):
    cluster = enter(HostCluster(config={"election_timeout": 1000, "heartbeat_interval": 100}))
    cluster.enter_hub()
    cluster.join()
    return cluster


@pytest.mark.long
def test_link_stays_if_the_fallback_is_no_better(hosts):
    sick = hosts.followers()[0]
    hosts.lose_packets(sick.index, 20, management=True)
    time.sleep(3 * WATCH_S)
    # A link may give way before the first losses of the idle fallback are known, and must then return.
    wait_until("the links are up", lambda: sick.stat("link_bundles_up") == 2)
    hosts.lose_packets(sick.index, 30)
    wait_until("the links give way to the repaired fallback", lambda: sick.stat("link_bundles_up") == 0)


@pytest.mark.long
def test_dispatcher_keeps_its_healthy_copies(hosts):
    wait_until("the queue is defined", lambda: not hosts.nodes[0].refusal("/ringpost/queues/q", durable.DISK))
    wait_until("the queue takes a message", lambda: not hosts.nodes[0].refusal("/q/q/p/first"))
    dispatcher = durable.dispatcher(hosts, "q")
    hosts.lose_packets(dispatcher.index, 30)

    def has_left():
        dispatcher.refusal("/q/q/p/next", "x" * 20000)
        return dispatcher.stat("link_bundles_up") == 0 and total(hosts, "link_hold_downs") >= 2
    wait_until("both links have given way", has_left)
    durable.wait_state(hosts, "q")
    for _ in range(100):
        assert not dispatcher.refusal("/q/q/p/next", "x" * 20000)
    durable.wait_state(hosts, "q")
    wait_until("only the network is blamed", lambda: set(findings(dispatcher)) <= {"path_degraded", "peer_without_link", "no_consumer"})

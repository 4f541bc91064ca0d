# SPDX-License-Identifier: Apache-2.0
"""Tests that each kind of virtual port carries traffic after a reset, when the node has dropped its privileges."""
import pytest

from harness import model_nic, nats_wire
from harness.cluster import Cluster
from harness.common import wait_until
from harness.namespaces import sh
from harness.wiring import cable, exchange, exchange_on_link, ping, play_host, wired_cluster

PACKET = "net_af_packet0,iface=nic"
KERNEL_PORTS = {
    "af_packet": {"device": PACKET},
    "af_xdp": {"device": "net_af_xdp0,iface=nic"},
    "pcap": {"device": "net_pcap0,iface=nic"},
    "tap": {"device": "net_tap0,iface=host"},
    "bond": {"device": "net_bonding0", "members": [PACKET, "net_af_packet1,iface=second"]},
}


def reset(node):
    ups = node.stat("port_link_ups")
    node.ctl("port", "reset", "0")
    wait_until("the port is back after the reset", lambda: node.stat("port_link_ups") > ups)


@pytest.mark.parametrize("kind", KERNEL_PORTS)
def test_kernel_interface(netns, start, kind):
    if kind != "tap":
        cable("nic", "host")
        cable("second", "unused")
    node, = start(wired_cluster([{"ipv4": "10.91.0.11/24", **KERNEL_PORTS[kind]}])).nodes
    node.wait_stat("port_link_ups", 1)
    reset(node)
    play_host("host", "10.91.0.1/24")
    ping("10.91.0.11")


@pytest.mark.repetition(keep=["vhost"])
@pytest.mark.parametrize("kind", ["memif", "vhost"])
def test_both_ends_of_a_virtual_cable(start, kind):
    cluster = start(nats_wire.with_listeners(Cluster(nodes=2, port=kind, in_memory=True)))
    for node in cluster.nodes:
        node.wait_stat("link_bundles_up", 1)
        reset(node)
        for end in cluster.nodes:
            end.wait_stat("link_bundles_up", 1)
        exchange_on_link(cluster, f"after-{node.index}", [100_000])


def test_packet_rings_exceed_the_memlock_limit(netns, start):
    cable("nic", "host")
    cluster = wired_cluster([{"ipv4": "10.91.0.11/24", "device": PACKET}])
    node, = cluster.nodes
    node.launcher = ["prlimit", "--memlock=65536"]
    start(cluster)
    node.wait_stat("port_link_ups", 1)
    reset(node)


@pytest.mark.parametrize("traits", [{"name_suffix": "_port1"}, {"stays_on_bus": 1}], ids=["own name", "stays on its bus"])
def test_device_is_added_again(netns, start, traits):
    cluster = start(model_nic.cluster([model_nic.port(0, "generic")], traits))
    node, = cluster.nodes
    node.wait_stat("port_link_ups", 1)
    reset(node)
    play_host("switch", "10.91.0.1/24")
    ping("10.91.0.11")


def hang_in_probe(node, absent):
    absent.touch()
    node.ctl("port", "reset", "0")
    node.wait_log("a probe waits for the device")


def test_node_serves_during_a_slow_probe(netns, start, tmp_path):
    absent = tmp_path / "absent"
    ports = [model_nic.port(i, "net_iavf") for i in range(2)]
    cluster = start(model_nic.cluster(ports, {"absent": absent, "probe_ms": 3_600_000}))
    hang_in_probe(cluster.nodes[0], absent)
    for node in cluster.nodes:
        node.wait_stat("link_bundles_up", 0)
    exchange(cluster, "fallback", [100])

    absent.unlink()
    for node in cluster.nodes:
        node.wait_stat("link_bundles_up", 1)
    exchange_on_link(cluster, "link", [100_000])


def test_slow_probe_delays_neither_another_port_nor_the_stop(netns, start, tmp_path):
    absent = tmp_path / "absent"
    ports = [model_nic.port(0, "net_iavf"), {"device": "net_tap0,iface=host", "ipv4": "10.92.0.11/24"}]
    node, = start(model_nic.cluster([ports], {"absent": absent, "probe_ms": 3_600_000})).nodes
    hang_in_probe(node, absent)
    play_host("host", "10.92.0.1/24")
    ping("10.92.0.11")
    node.wait_stat("port_link_up", 1)
    sh("ip link set host down")
    node.wait_stat("port_link_up", 0)

    assert node.stop() == 0
    assert "a driver is still busy" in node.log_text()

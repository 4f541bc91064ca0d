# SPDX-License-Identifier: Apache-2.0
"""Tests that each kind of virtual port carries traffic after a reset, when the node has dropped its privileges."""
import pytest

from harness import nats_wire
from harness.cluster import Cluster
from harness.common import wait_until
from harness.wiring import cable, exchange_on_link, ping, play_host, wired_cluster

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


@pytest.mark.parametrize("kind", ["memif", "vhost"])
def test_both_ends_of_a_virtual_cable(start, kind):
    cluster = start(nats_wire.with_listeners(Cluster(nodes=2, port=kind)))
    for node in cluster.nodes:
        node.wait_stat("link_bundles_up", 1)
        reset(node)
        for end in cluster.nodes:
            end.wait_stat("link_bundles_up", 1)
        exchange_on_link(cluster, f"after-{node.index}", [100_000])

# SPDX-License-Identifier: Apache-2.0
"""Tests that two nodes link and exchange messages with each kind of port that the docs describe.

A port has only the address of the chosen family, and no option that the docs' examples lack. Its NICs are veth
interfaces, which a preloaded library gives a VLAN filter.
"""
import pytest

from harness import build
from harness.wiring import add_switch, cable, exchange_on_link, switch_drops, wired_cluster

ADDRESSES = {"ipv4": "10.91.0.1{}/24", "ipv6": "fd91::1{}/64"}


def port(index, family, kind, vlan):
    nics = [f"net_af_packet{member},iface=nic{index}{member}" for member in range(2)]
    device = {"device": nics[0]} if kind == "plain" else {"device": "net_bonding0", "members": nics, "bond_mode": kind}
    return {**device, family: ADDRESSES[family].format(index + 1), **({"vlan": vlan} if vlan else {})}


@pytest.mark.repetition(keep=["ipv4-plain-100", "ipv4-lacp-100", "ipv6-active-backup-100"])
@pytest.mark.parametrize("family, kind, vlan", [
    ("ipv4", "plain", 100), ("ipv4", "active-backup", 0), ("ipv4", "lacp", 100),
    ("ipv6", "plain", 0), ("ipv6", "active-backup", 100), ("ipv6", "lacp", 0),
    *(pytest.param(*case, marks=pytest.mark.long)
      for case in (("ipv4", "plain", 0), ("ipv4", "lacp", 0), ("ipv6", "plain", 100), ("ipv6", "active-backup", 0)))])
def test_port_carries_messages(netns, start, family, kind, vlan):
    add_switch()
    for member in range(2):
        # A Linux bridge does not speak LACP, so each bond is the other's partner.
        if kind == "lacp":
            cable(f"nic0{member}", f"nic1{member}")
        else:
            cable(f"nic0{member}")
            cable(f"nic1{member}")
    if vlan:
        switch_drops(f"vlan id {vlan} accept;")
    cluster = wired_cluster([port(index, family, kind, vlan) for index in range(2)])
    for node in cluster.nodes:
        node.launcher = ["env", f"LD_PRELOAD={build.built('test/integration/port/libvlan_filter.so')}"]
    exchange_on_link(start(cluster), "q", [1, 1400, 100000])


@pytest.mark.cluster(config={"ports": "[{device: net_null0, ipv4: 10.91.0.1/24, mtu: 9600}]"})
@pytest.mark.all_drivers
def test_largest_mtu(node):
    assert node.ready()

# SPDX-License-Identifier: Apache-2.0
"""Tests that a bond of two PCI NICs keeps messages flowing when a member fails.

For LACP, the guest's kernel acts as the switch. Each member has a cable to a NIC in a Linux bond, and that bond is
bridged to the wire.
"""
import contextlib

import pytest

from harness.namespaces import sh
from nic import rig
from nic.rig import SMALL, VIRTIO, Nic, exchange, wait_ping

pytestmark = [pytest.mark.downloads, pytest.mark.long, pytest.mark.timeout(1800)]

SIZES = [16, 1400, 100000] * 3


def start_switch(guest):
    guest.modprobe("bonding", "bridge")
    interface = [f"$(ls /sys/bus/pci/devices/{guest.address(i)}/virtio*/net)" for i in range(5)]
    output = guest.run(f"""set -e
        ip link add switch type bridge mcast_snooping 0
        ip link add lag type bond mode 802.3ad miimon 100 lacp_rate fast
        ip link set {interface[2]} master lag; ip link set {interface[3]} master lag
        ip link set lag master switch up; ip link set {interface[4]} master switch up; ip link set switch up""")
    assert not output, output


@contextlib.contextmanager
def bond_testbed(guest, mode):
    """Boots the guest with two NICs for the bond, and yields the nodes of rig.testbed()."""
    lacp = mode == "lacp"
    guest.boot([Nic(VIRTIO, cable=i % 2) for i in range(4)] + [Nic(VIRTIO)] if lacp else [Nic(VIRTIO)] * 2)
    with rig.testbed(guest) as nodes:
        guest.bind(0)
        guest.bind(1)
        if lacp:
            start_switch(guest)
        yield nodes


def start_node(guest, inside, outside, mode, **addresses):
    members = [guest.address(0), guest.address(1)]
    inside.start({"device": "net_bonding0", "members": members, "bond_mode": mode, **addresses}, [outside], **SMALL)


def set_cable(guest, member, state):
    """Turns a member's link "on" or "off", together with the switch's end of its cable."""
    for i, nic in enumerate(guest.nics):
        if member in (i, nic.cable):
            guest.monitor(f"set_link nic{i} {state}")


def wait_members_up(node, count):
    node.wait_metric("port_bond_members_up", lambda n: n == count)


@pytest.mark.parametrize("mode", ["active-backup", "lacp"])
def test_member_fails(guest, mode):
    lacp = mode == "lacp"
    with bond_testbed(guest, mode) as (inside, outside):
        # An IPv6 address would hide that an LACP bond drops ARP. The other mode must move its multicast filter.
        addresses = {"ipv4": "10.91.0.11/24", **({} if lacp else {"ipv6": "fd91::11/64"})}
        start_node(guest, inside, outside, mode, **addresses)
        wait_members_up(inside, 2)
        exchange(inside, outside, SIZES)
        before = inside.metrics()
        for member in (0, 1):
            set_cable(guest, member, "off")
            wait_members_up(inside, 1)
            exchange(inside, outside, SIZES)
            sh("ip neigh flush dev wire; ip -6 neigh flush dev wire")
            for network in addresses.values():
                wait_ping(network.split("/")[0])
            set_cable(guest, member, "on")
            wait_members_up(inside, 2)
        after = inside.metrics()
        assert after["port_link_downs"] == before["port_link_downs"] and after["port_resets"] == 0, after
        assert lacp or (after["port_bond_failovers"] == 2 and after["net_arp_gratuitous"] > before["net_arp_gratuitous"])

        guest.unbind(0)
        wait_members_up(inside, 1)
        exchange(inside, outside, SIZES)
        guest.bind(0)
        wait_members_up(inside, 2)
        exchange(inside, outside, SIZES)
        assert inside.stop() == 0, inside.log()


@pytest.mark.parametrize("mode", ["active-backup", "lacp"])
def test_late_member_carries_traffic(guest, mode):
    """A physical link needs seconds to come up, so most members join a bond that has already started."""
    with bond_testbed(guest, mode) as (inside, outside):
        set_cable(guest, 1, "off")
        start_node(guest, inside, outside, mode)
        wait_members_up(inside, 1)
        set_cable(guest, 1, "on")
        wait_members_up(inside, 2)
        set_cable(guest, 0, "off")
        wait_members_up(inside, 1)
        exchange(inside, outside, SIZES)

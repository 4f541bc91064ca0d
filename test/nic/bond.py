#!/usr/bin/python3
# SPDX-License-Identifier: Apache-2.0
"""Tests that a bond of two PCI NICs keeps messages flowing when a member fails.

usage: bond.py APP_DIR active-backup|lacp

For LACP, the guest's kernel acts as the switch. Each member has a cable to a NIC in a Linux bond, and that bond is
bridged to the wire.
"""
import sys

from rig import Nic, exchange, say, sh, testbed, wait_for

SIZES = [16, 1400, 100000] * 3
VIRTIO = "virtio-net-pci"


def start_switch(guest):
    interface = [f"$(ls /sys/bus/pci/devices/{guest.address(i)}/virtio*/net)" for i in range(5)]
    output = guest.run(f"""set -e
        ip link add switch type bridge mcast_snooping 0
        ip link add lag type bond mode 802.3ad miimon 100 lacp_rate fast
        ip link set {interface[2]} master lag; ip link set {interface[3]} master lag
        ip link set lag master switch up; ip link set {interface[4]} master switch up; ip link set switch up""")
    assert not output, output


def main():
    apps, mode = sys.argv[1:]
    lacp = mode == "lacp"
    with testbed(apps) as (guest, inside, outside):
        guest.boot([Nic(VIRTIO, cable=i % 2) for i in range(4)] + [Nic(VIRTIO)] if lacp else [Nic(VIRTIO)] * 2)
        guest.hide_unused_drivers()
        guest.bind(0)
        guest.bind(1)
        if lacp:
            start_switch(guest)

        def set_link(member, state, members_up):
            for end in (member, member + 2) if lacp else (member,):
                guest.monitor(f"set_link nic{end} {state}")
            inside.wait_metric("port_bond_members_up", lambda n: n == members_up)

        # An IPv6 address would hide that an LACP bond drops ARP. The other mode must move its multicast filter.
        addresses = {"ipv4": "10.91.0.11/24", **({} if lacp else {"ipv6": "fd91::11/64"})}
        inside.start({"device": "net_bonding0", "members": [guest.address(0), guest.address(1)], "bond_mode": mode,
                      **addresses}, [outside])
        inside.wait_metric("port_bond_members_up", lambda n: n == 2)
        exchange(inside, outside, SIZES)
        before = inside.metrics()
        for member in (0, 1):
            set_link(member, "off", 1)
            exchange(inside, outside, SIZES)
            sh("ip neigh flush dev wire; ip -6 neigh flush dev wire")
            for address in (network.split("/")[0] for network in addresses.values()):
                wait_for(f"{address} answers", lambda a=address: " 1 received" in sh(f"ping -c1 -W3 {a}", check=False))
            set_link(member, "on", 2)
            say(f"messages flowed while the link of member {member} was cut")
        after = inside.metrics()
        assert after["port_link_downs"] == before["port_link_downs"] and after["port_resets"] == 0, after
        assert lacp or (after["port_bond_failovers"] == 2 and after["net_arp_gratuitous"] > before["net_arp_gratuitous"])

        guest.unbind(0)
        inside.wait_metric("port_bond_members_up", lambda n: n == 1)
        exchange(inside, outside, SIZES)
        guest.bind(0)
        inside.wait_metric("port_bond_members_up", lambda n: n == 2)
        exchange(inside, outside, SIZES)
        say("messages flowed while a member was removed, and the member rejoined")
        assert inside.stop() == 0, inside.log()


main()

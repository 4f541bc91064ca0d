#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Tests that two nodes link and exchange messages with each kind of port that the docs describe.

usage: configurations.py APP_DIR VLAN_FILTER_LIBRARY ipv4|ipv6 plain|active-backup|lacp [vlan]

A port has only the address of the chosen family, and no option that the docs' examples lack. Its NICs are veth
interfaces, which the preloaded library gives a VLAN filter.
"""
import os
import sys

from wiring import DEADLINE_S, cable, enter, exchange_on_link, make_cluster, switch_drops

ADDRESSES = {"ipv4": "10.91.0.1{}/24", "ipv6": "fd91::1{}/64"}


def port(index, family, kind, vlan):
    nics = [f"net_af_packet{member},iface=nic{index}{member}" for member in range(2)]
    device = {"device": nics[0]} if kind == "plain" else {"device": "net_bonding0", "members": nics, "bond_mode": kind}
    return {**device, family: ADDRESSES[family].format(index + 1), **({"vlan": 100} if vlan else {})}


def main():
    apps, library, family, kind, *vlan = sys.argv[1:]
    enter()
    for member in range(2):
        # A Linux bridge does not speak LACP, so each bond is the other's partner.
        if kind == "lacp":
            cable(f"nic0{member}", f"nic1{member}")
        else:
            cable(f"nic0{member}")
            cable(f"nic1{member}")
    if vlan:
        switch_drops("vlan id 100 accept;")
    cluster = make_cluster(apps, [port(index, family, kind, vlan) for index in range(2)])
    for node in cluster.nodes:
        node.prefix = ["env", f"LD_PRELOAD={os.path.abspath(library)}"]
    with cluster:
        for node in cluster.nodes:
            node.prefix = []
        cluster.join(DEADLINE_S)
        exchange_on_link(cluster, "q", [1, 1400, 100000])


main()

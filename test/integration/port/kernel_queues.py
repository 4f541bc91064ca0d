#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Tests that a node refuses a port that would miss frames of its kernel interface, and that the remedy works.

usage: kernel_queues.py APP_DIR
"""
import sys

from wiring import DEADLINE_S, cable, enter, make_cluster, nats_wire, sh, skip

XDP = "net_af_xdp0,iface=nic"
NATS = "10.91.0.11:4222"


def one_node(port):
    return make_cluster(sys.argv[1], [{"ipv4": "10.91.0.11/24", **port}])


def refused(port, *parts):
    with one_node(port) as cluster:
        node = cluster.nodes[0]
        assert node.process.wait(DEADLINE_S) != 0
        node.stop()
        assert all(part in node.log_text() for part in parts), node.log_text()


def warns(port, *parts):
    with one_node(port) as cluster:
        cluster.join(DEADLINE_S)
        assert all(part in cluster.nodes[0].log_text() for part in parts), cluster.nodes[0].log_text()


def main():
    enter()
    cable("nic", "host", "numrxqueues 4 numtxqueues 4")
    cable("second")
    sh("ethtool -K host tx off; ip link set host arp on; ip addr add 10.91.0.1/24 dev host")
    refused({"device": "net_af_packet0,iface=nic,qpairs=4"}, "4 receive queues", "remove the argument qpairs")
    # Promiscuous mode opens the VLAN filter of the NIC behind a kernel interface.
    with one_node({"device": "net_af_packet0,iface=second", "vlan": 100}) as cluster:
        cluster.join(DEADLINE_S)
        assert "PROMISC" in sh("ip link show second")

    if "RX:\t\t4" not in sh("ethtool -l nic || true"):
        skip("this kernel does not report the queues of a veth interface")
    remedy = "ethtool -L nic rx 1"
    refused({"device": XDP}, "4 receive queues", remedy)
    refused({"device": "net_bonding0", "members": ["net_af_packet0,iface=second", XDP]}, remedy)
    warns({"device": XDP + ",start_queue=2", "vlan": 100}, "4 receive queues", "ethtool -K nic rxvlan off")

    sh(f"{remedy}; ethtool -L host tx 1")
    cluster = one_node({"device": XDP})
    cluster.nodes[0].extra["nats"] = f'{{listen: "{NATS}"}}'
    with cluster:
        cluster.join(DEADLINE_S)
        for _ in range(20):
            nats_wire.Client(NATS, wait_s=DEADLINE_S).close()


main()

#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Tests that a node refuses a port that would miss frames of its kernel interface, and that the remedy works.

The test also covers the lifetime of an AF_XDP socket: a reset of its port, and a start while its queue is still in use.

usage: kernel_queues.py APP_DIR
"""
import os
import signal
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.realpath(__file__)), "..", "harness"))
from wiring import DEADLINE_S, cable, enter, make_cluster, nats_wire, sh, skip
from cluster import wait_until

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


def nats_node():
    cluster = one_node({"device": XDP})
    cluster.nodes[0].extra["nats"] = f'{{listen: "{NATS}"}}'
    return cluster


def serves(cluster):
    cluster.join(DEADLINE_S)
    for _ in range(20):
        nats_wire.Client(NATS, wait_s=DEADLINE_S).close()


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

    # The kernel frees the queue of the last node's socket some time after that node has ended.
    wait_until("the kernel accepts the remedy", DEADLINE_S, lambda: sh(remedy) is not None)
    sh("ethtool -L host tx 1")
    with nats_node() as first:
        serves(first)
        node = first.nodes[0]
        node.ctl("port", "reset", "0")
        wait_until("the port is back after the reset", DEADLINE_S, lambda: node.stats("ringpost_port_")["port_link_ups"] == 2)
        serves(first)
        with nats_node() as second:
            wait_until("the second node finds the queue in use", DEADLINE_S,
                       lambda: "the device is busy" in second.nodes[0].log_text())
            node.stop(signal.SIGKILL)
            serves(second)


main()

# SPDX-License-Identifier: Apache-2.0
"""Tests that a node refuses a port that would miss frames of its kernel interface, and that the remedy works."""
import pytest

from harness import nats_wire
from harness.common import WAIT_S, run, skip, wait_until
from harness.namespaces import ip, sh
from harness.wiring import cable, play_host, wired_cluster

XDP = "net_af_xdp0,iface=nic"
NATS = "10.91.0.11:4222"
REMEDY = "ethtool -L nic rx 1"


@pytest.fixture(autouse=True)
def cables(netns):
    cable("nic", "host", "numrxqueues 4 numtxqueues 4")
    cable("second", "unused")
    play_host("host", "10.91.0.1/24")


@pytest.fixture
def four_queues(cables):
    if "RX:\t\t4" not in run("ethtool", "-l", "nic", status=None).stdout:
        skip("this kernel does not report the queues of a veth interface")


def one_node(port):
    return wired_cluster([{"ipv4": "10.91.0.11/24", **port}])


def refusal(port):
    """Returns the log of a node that must refuse to start."""
    with one_node(port) as cluster:
        node = cluster.nodes[0]
        assert node.process.wait(WAIT_S) != 0
        node.stop()
        return node.log_text()


def nats_node():
    cluster = one_node({"device": XDP})
    cluster.nodes[0].extra["nats"] = f'{{listen: "{NATS}"}}'
    return cluster


def check_serves(cluster):
    cluster.join()
    for _ in range(20):
        nats_wire.Client(NATS).close()


def test_af_packet_with_several_queues_is_refused():
    log = refusal({"device": "net_af_packet0,iface=nic,qpairs=4"})
    assert "4 receive queues" in log and "remove the argument qpairs" in log


def test_vlan_makes_the_interface_promiscuous(start):
    """Promiscuous mode opens the VLAN filter of the NIC behind a kernel interface."""
    start(one_node({"device": "net_af_packet0,iface=second", "vlan": 100}))
    assert "PROMISC" in ip("link", "show", "second")


def test_af_xdp_on_one_of_several_queues(four_queues, start):
    log = refusal({"device": XDP})
    assert "4 receive queues" in log and REMEDY in log
    assert REMEDY in refusal({"device": "net_bonding0", "members": ["net_af_packet0,iface=second", XDP]})
    # A node that names its queue only gets a warning.
    log = start(one_node({"device": XDP + ",start_queue=2", "vlan": 100})).nodes[0].log_text()
    assert "4 receive queues" in log and "ethtool -K nic rxvlan off" in log


def test_lifetime_of_an_af_xdp_socket(four_queues, enter):
    """After the remedy, a port survives a reset, and a start while its queue is still in use."""
    sh(f"{REMEDY}; ethtool -L host tx 1")
    first = enter(nats_node())
    check_serves(first)
    node = first.nodes[0]
    node.ctl("port", "reset", "0")
    wait_until("the port is back after the reset", lambda: node.stat("port_link_ups") == 2)
    check_serves(first)
    second = enter(nats_node())
    wait_until("the second node finds the queue in use", lambda: "the device is busy" in second.nodes[0].log_text())
    node.kill()
    check_serves(second)

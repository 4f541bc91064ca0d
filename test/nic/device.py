#!/usr/bin/python3
# SPDX-License-Identifier: Apache-2.0
"""Tests ringpostd with its default configuration on an emulated PCI NIC under vfio-pci.

usage: device.py APP_DIR virtio-net-pci|e1000|e1000e|vmxnet3

The test covers message delivery, NATS clients, a link that goes down and up, a restart after a kill, jumbo frames,
IPv6 and a VLAN.
"""
import pathlib
import socket
import sys

from rig import DEADLINE_S, Nic, exchange, say, sh, testbed, wait_for, wait_linked

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1] / "integration/harness"))
import nats_wire  # noqa: E402

NATS = "10.91.0.11:4222"
SIZES = [16, 17, 600, 1400, 1500, 9000, 65536, 100000, 1000000] + [300] * 30


def answers_ping(*arguments):
    return " 1 received" in sh(f"ping -c 1 -W 3 {' '.join(arguments)}", check=False)


def check_ipv6(guest, inside):
    """An empty neighbour cache makes the host ask at the solicited-node multicast address."""
    sh("ip -6 neigh flush dev wire")
    wait_for("the node answers IPv6 neighbour discovery", lambda: answers_ping("fd91::11"))
    guest.monitor("set_link nic0 off")
    inside.wait_metric("port_link_up", lambda up: up == 0)
    before = inside.metrics()
    guest.monitor("set_link nic0 on")
    inside.wait_metric("net_nd_probes", lambda n: n > before["net_nd_probes"])
    say("IPv6 neighbour discovery works, and duplicate address detection is repeated when the link comes back")


def check_vlan():
    """Sends tagged ARP requests from a raw socket, because the host's kernel may lack VLAN interfaces."""
    with socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(0x0003)) as wire:
        wire.bind(("wire", 0))
        wire.settimeout(1)
        mac, sender, target = wire.getsockname()[4], socket.inet_aton("10.91.0.77"), socket.inet_aton("10.91.0.11")
        arp = bytes.fromhex("0806 0001 0800 06 04")

        def answers():
            wire.send(b"\xff" * 6 + mac + bytes.fromhex("8100 0064") + arp + b"\0\1" + mac + sender + bytes(6) + target)
            frames = (wire.recv(2048) for _ in range(100))
            return any(arp + b"\0\2" in frame and sender in frame for frame in frames)

        wait_for("the node answers ARP on VLAN 100", answers)
    say("the NIC's VLAN filter passes the port's VLAN")


def check_nats(inside):
    """The host's kernel is the client, so the NIC and the userspace TCP stack carry the connections."""
    before = inside.metrics()
    producer, consumer = (nats_wire.Client(NATS, wait_s=DEADLINE_S) for _ in range(2))
    producer.add_queue("orders")
    nats_wire.exchange(producer, consumer, "orders", SIZES)
    producer.close()
    consumer.close()
    for name in ("port_nic_rx_bytes", "port_nic_tx_bytes"):
        inside.wait_metric(name, lambda n, name=name: n >= before[name] + sum(SIZES))
    say("NATS clients on the host published and consumed through the NIC")


def check_link_cycle(guest, inside, outside):
    guest.monitor("set_link nic0 off")
    inside.wait_metric("port_link_up", lambda up: up == 0)
    inside.wait_metric("link_bundles_up", lambda n: n == 0)
    before = inside.metrics()
    guest.monitor("set_link nic0 on")
    inside.wait_metric("net_arp_gratuitous", lambda n: n > before["net_arp_gratuitous"])
    exchange(inside, outside, [16, 100000])
    say("the link went down and came back, with gratuitous ARP")


def main():
    apps, model = sys.argv[1:]
    queues = 2 if model == "virtio-net-pci" else 1
    with testbed(apps) as (guest, inside, outside):
        # By default one CPU is left to the control thread, and of several shards the first has no queue.
        guest.boot([Nic(model, queues)], cpus=4 if queues == 2 else 2)
        guest.hide_unused_drivers()
        guest.bind(0)
        inside.start({"device": guest.address(0)}, [outside], nats={"listen": NATS}, keepalive={"timeout_s": 0})
        metrics = inside.metrics()
        assert metrics["port_queues"] == queues, metrics["port_queues"]
        assert metrics['port_offload{port="0",offload="rss"}'] == (queues > 1)
        growth = exchange(inside, outside, SIZES)
        assert growth["port_rx_checksum_offload_errors"] == 0, growth
        inside.wait_metric("port_nic_rx_bytes", lambda n: n >= sum(SIZES))
        inside.wait_metric("port_nic_tx_bytes", lambda n: n >= sum(SIZES))
        say("the NIC carried messages of 16 B to 1 MB both ways")
        check_nats(inside)
        check_link_cycle(guest, inside, outside)
        assert inside.metrics()["port_resets"] == 0

        inside.stop("KILL")
        inside.start({"device": "00:10.0", "mtu": 9000, "ipv4": "10.91.0.11/24", "ipv6": "fd91::11/64"}, [outside])
        wait_linked(inside, outside)
        say("the node restarted after kill -9")
        wait_for("the node answers a ping of 9000 bytes", lambda: answers_ping("-M do -s 8972 10.91.0.11"))
        exchange(inside, outside, SIZES)
        say("the NIC carried the messages with an MTU of 9000")
        check_ipv6(guest, inside)
        assert inside.stop() == 0, inside.log()

        inside.start({"device": guest.address(0), "vlan": 100}, cluster="")
        check_vlan()
        assert inside.stop() == 0, inside.log()


main()

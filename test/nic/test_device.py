# SPDX-License-Identifier: Apache-2.0
"""Tests ringpostd with its default configuration on an emulated PCI NIC under vfio-pci.

The test covers message delivery, NATS clients, a link that goes down and up, a restart after a kill, jumbo frames,
IPv6 and a VLAN.
"""
import socket

import pytest

from harness import build, nats_wire
from harness.common import run
from harness.namespaces import sh
from nic import rig
from nic.rig import DEADLINE_S, SMALL, VIRTIO, Nic, exchange, wait_for, wait_linked, wait_ping

pytestmark = [pytest.mark.downloads, pytest.mark.timeout(1800)]

NATS = "10.91.0.11:4222"
SIZES = [16, 17, 600, 1400, 1500, 9000, 65536, 100000, 1000000] + [300] * 30


def check_ipv6(guest, inside):
    """An empty neighbour cache makes the host ask at the solicited-node multicast address."""
    sh("ip -6 neigh flush dev wire")
    wait_ping("fd91::11")
    # Duplicate address detection is repeated when the link comes back.
    guest.monitor("set_link nic0 off")
    inside.wait_metric("port_link_up", lambda up: up == 0)
    before = inside.metrics()
    guest.monitor("set_link nic0 on")
    inside.wait_metric("net_nd_probes", lambda n: n > before["net_nd_probes"])


def check_vlan(guest, inside):
    """Sends tagged ARP requests from a raw socket, because the host's kernel may lack VLAN interfaces."""
    inside.start({"device": guest.address(0), "vlan": 100}, cluster="", **SMALL)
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
    assert inside.stop() == 0, inside.log()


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


def check_fleet(inside, queues):
    """Each receive queue has a shard, and 32 clients spread over the shards, so jobs also cross between shards."""
    before = inside.metrics()
    host, port = NATS.split(":")
    run(build.program("ringperf"), "fleet", "--peer", host, "--port", port, "--requesters", 16, "--queues", 4, "--count", 200,
        "--connect-s", DEADLINE_S, "--idle", "adaptive", "--hugepages", "off", timeout=2 * DEADLINE_S)
    growth = {name: value - before.get(name, 0) for name, value in inside.metrics().items()}
    assert len([name for name, count in growth.items() if name.startswith("nats_accepts{") and count]) >= queues
    assert growth["nats_jobs"] == 200


def check_link_cycle(guest, inside, outside):
    guest.monitor("set_link nic0 off")
    inside.wait_metric("port_link_up", lambda up: up == 0)
    inside.wait_metric("link_bundles_up", lambda n: n == 0)
    before = inside.metrics()
    guest.monitor("set_link nic0 on")
    inside.wait_metric("net_arp_gratuitous", lambda n: n > before["net_arp_gratuitous"])
    exchange(inside, outside, [16, 100000])


@pytest.mark.parametrize("model", [VIRTIO, *(pytest.param(m, marks=pytest.mark.long) for m in ("e1000", "e1000e", "vmxnet3"))])
def test_device(guest, model):
    queues = 2 if model == VIRTIO else 1
    # By default one CPU is left to the control thread, and of several shards the first has no queue.
    guest.boot([Nic(model, queues)], cpus=4 if queues == 2 else 2)
    with rig.testbed(guest) as (inside, outside):
        guest.bind(0)
        inside.start({"device": guest.address(0)}, [outside], nats={"listen": NATS}, keepalive={"timeout_s": 0})
        metrics = inside.metrics()
        assert metrics["port_queues"] == queues, metrics["port_queues"]
        assert metrics['port_offload{port="0",offload="rss"}'] == (queues > 1)
        growth = exchange(inside, outside, SIZES)
        assert growth["port_rx_checksum_offload_errors"] == 0, growth
        inside.wait_metric("port_nic_rx_bytes", lambda n: n >= sum(SIZES))
        inside.wait_metric("port_nic_tx_bytes", lambda n: n >= sum(SIZES))
        check_nats(inside)
        check_fleet(inside, queues)
        assert inside.metrics()["port_resets"] == 0

        # The other steps mostly wait, so their nodes do not poll.
        inside.stop("KILL")
        inside.start({"device": "00:10.0", "mtu": 9000, "ipv4": "10.91.0.11/24", "ipv6": "fd91::11/64"}, [outside], **SMALL)
        wait_linked(inside, outside)
        wait_ping("-M", "do", "-s", 8972, "10.91.0.11")
        exchange(inside, outside, SIZES)
        check_link_cycle(guest, inside, outside)
        assert inside.metrics()["port_resets"] == 0
        check_ipv6(guest, inside)
        assert inside.stop() == 0, inside.log()

        # For virtio, this step is the next test, which keeps it out of the full tier.
        if model != VIRTIO:
            check_vlan(guest, inside)


@pytest.mark.long
def test_vlan_filter_of_virtio(guest):
    guest.boot([Nic(VIRTIO, 2)], cpus=4)
    with rig.testbed(guest) as (inside, _):
        guest.bind(0)
        check_vlan(guest, inside)

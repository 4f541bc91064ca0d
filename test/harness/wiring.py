# SPDX-License-Identifier: Apache-2.0
"""Cables and switches for ports that are kernel interfaces. The test needs the fixture `netns`.

The nodes serve their clients and the gRPC fallback on the loopback interface, so only their links use the cables.
"""
import itertools
import json
import re
import select
import socket

from harness import nats_wire
from harness.cluster import Cluster
from harness.common import MIB, WAIT_S, need, run, wait_until
from harness.namespaces import sh

ETH_P_ALL, SO_RCVBUFFORCE = 3, 33
# af_packet derives its fanout group from the pid and the interface index. Distant indexes keep the groups distinct.
_indexes = itertools.count(2048, 2048)


def add_switch(name="switch"):
    sh(f"ip link add {name} type bridge mcast_snooping 0; ip link set {name} addrgenmode none up")


def cable(nic, other=None, options="", switch="switch"):
    """Creates the interface `nic` for a port, and connects it to the new interface `other` or to a switch.

    The kernel stays silent on both ends. The switch's end is named to-NIC.
    """
    end = other or f"to-{nic}"
    sh(f"""ip link add {nic} index {next(_indexes)} {options} type veth peer name {end} index {next(_indexes)} {options}
           for i in {nic} {end}; do ip link set $i addrgenmode none arp off up; done""")
    if not other:
        sh(f"ip link set {end} master {switch}")


def play_host(interface, *addresses):
    """Makes the kernel a host at one end of a cable. The kernel completes its checksums, because ports verify them."""
    need("ethtool")
    sh(f"ethtool -K {interface} tx off; ip link set {interface} arp on")
    for address in addresses:
        sh(f"ip addr add {address} dev {interface} {'nodad' if ':' in address else ''}")


def switch_drops(match):
    """Makes the switches drop the frames that match an nftables expression, or no frames for None."""
    need("nft")
    run("nft", "-f", "-", input=f"""flush ruleset
        table bridge test {{
            chain forward {{
                type filter hook forward priority 0; {f"{match} drop;" if match else ""}
            }}
        }}""")


def packet_socket(interface, ether_type=ETH_P_ALL):
    """Returns a raw socket whose buffer holds the frames of a whole test. ETH_P_ALL includes the outgoing frames."""
    s = socket.socket(socket.AF_PACKET, socket.SOCK_RAW)
    s.setsockopt(socket.SOL_SOCKET, SO_RCVBUFFORCE, 8 * MIB)
    s.bind((interface, ether_type))
    s.settimeout(WAIT_S)
    return s


def captured(s):
    """Returns the frames that a packet socket has received, without waiting for more."""
    frames = []
    while select.select([s], [], [], 0)[0]:
        frames.append(s.recv(65536))
    return frames


def ping(address, size=56, count=10):
    """Checks that the first `count` pings are answered. -w makes ping wait long enough for the last reply."""
    need("ping")
    output = run("ping", "-c", count, "-i", 0.02, "-s", size, "-w", WAIT_S, address).stdout
    answered = {int(n) for n in re.findall(r"bytes from .* icmp_seq=(\d+)", output)}
    assert answered >= set(range(1, count + 1)), output


def wired_cluster(ports, **config):
    """Returns a cluster with NATS listeners, in which node i has the port ports[i], or that list of ports.

    Several nodes run in broadcast mode.
    """
    cluster = nats_wire.with_listeners(Cluster(nodes=len(ports), port="wired", config=config, in_memory=len(ports) > 1))
    for node, port in zip(cluster.nodes, ports):
        node.extra["ports"] = json.dumps(port if isinstance(port, list) else [port])
    return cluster


def total(cluster, name):
    """Returns the sum of a metric over all nodes."""
    return sum(node.stat(name) for node in cluster.nodes)


def findings(node):
    """Returns the findings of `ringpostctl doctor` for one node, by their names."""
    report = json.loads(node.run_ctl("--local", "doctor", "-j", status=None).stdout)
    return {finding["check"]: finding for finding in report["findings"]}


def wait_finding(node, name):
    return wait_until(f"the doctor reports {name}", lambda: findings(node).get(name))


def exchange(cluster, queue, sizes):
    """Sends messages from the first node to the second and back, through a new queue."""
    clients = [nats_wire.connect(node.nats, wait_s=2 * WAIT_S) for node in cluster.nodes]
    clients[0].add_queue(queue)
    wait_until("the second node knows the consumer", lambda: clients[1].must(f"$JS.API.CONSUMER.INFO.{queue}.w"))
    nats_wire.exchange(clients[0], clients[1], queue, sizes)
    nats_wire.exchange(clients[1], clients[0], queue, sizes)
    for client in clients:
        client.close()


def exchange_on_link(cluster, queue, sizes):
    """Like exchange(), but also checks that the ports, and not the gRPC fallback, have carried the messages."""
    before = [node.stat("port_rx_bytes") for node in cluster.nodes]
    exchange(cluster, queue, sizes)
    growth = [node.stat("port_rx_bytes") - n for node, n in zip(cluster.nodes, before)]
    assert min(growth) >= sum(sizes)

# SPDX-License-Identifier: Apache-2.0
"""Cables and a switch for tests of nodes whose ports are kernel interfaces, in a private network namespace.

The nodes serve their clients and the gRPC fallback on the loopback interface, so only their links use the cables.
"""
import itertools
import json
import os
import pathlib
import subprocess
import sys

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "harness"))
import nats_wire
from cluster import Cluster, need, skip

DEADLINE_S = 120
# af_packet derives its fanout group from the pid and the interface index. Distant indexes keep the groups distinct.
indexes = itertools.count(2048, 2048)


def sh(script):
    return subprocess.run(["bash", "-ec", script], check=True, text=True, stdout=subprocess.PIPE).stdout


def enter():
    """Runs the script again in a new network namespace, which has a bridge named `switch`."""
    need("ip", "ethtool", "nft", "unshare", "etcdctl")
    if os.geteuid() != 0:
        skip("network namespaces need root")
    if "RP_WIRING" not in os.environ:
        os.environ["RP_WIRING"] = "1"
        os.execvp("unshare", ["unshare", "--net", sys.executable, *sys.argv])
    sh("ip link set lo up; ip link add switch type bridge mcast_snooping 0; ip link set switch addrgenmode none up")


def cable(nic, other=None, options=""):
    """Creates the interface `nic` for a port, and connects it to the new interface `other` or to the switch."""
    end = other or f"to-{nic}"
    sh(f"""ip link add {nic} index {next(indexes)} {options} type veth peer name {end} index {next(indexes)} {options}
           for i in {nic} {end}; do ip link set $i addrgenmode none arp off up; done""")
    if not other:
        sh(f"ip link set {end} master switch")


def switch_drops(match):
    """Makes the switch drop the frames that match an nftables expression, or no frames for None."""
    sh(f"""nft -f - <<END
           flush ruleset
           table bridge test {{
               chain forward {{
                   type filter hook forward priority 0; {f"{match} drop;" if match else ""}
               }}
           }}\nEND""")


def make_cluster(binaries, ports, **config):
    """Returns a cluster with NATS listeners, in which node i has exactly the port ports[i]."""
    cluster = nats_wire.with_listeners(Cluster(binaries, nodes=len(ports), port="wired", config=config))
    for node, port in zip(cluster.nodes, ports):
        node.extra["ports"] = json.dumps([port])
    return cluster


def exchange(cluster, queue, sizes):
    """Sends messages from the first node to the second and back, through a new queue."""
    clients = [nats_wire.connect(node.nats, wait_s=DEADLINE_S) for node in cluster.nodes]
    clients[0].add_queue(queue)
    nats_wire.wait_until("the second node knows the consumer", DEADLINE_S,
                         lambda: clients[1].must(f"$JS.API.CONSUMER.INFO.{queue}.w"))
    nats_wire.exchange(clients[0], clients[1], queue, sizes)
    nats_wire.exchange(clients[1], clients[0], queue, sizes)
    for client in clients:
        client.close()


def exchange_on_link(cluster, queue, sizes):
    """Like exchange(), but also checks that the ports, and not the gRPC fallback, have carried the messages."""
    before = [node.stats("ringpost_port_rx_bytes")["port_rx_bytes"] for node in cluster.nodes]
    exchange(cluster, queue, sizes)
    growth = [node.stats("ringpost_port_rx_bytes")["port_rx_bytes"] - n for node, n in zip(cluster.nodes, before)]
    assert min(growth) >= sum(sizes), growth

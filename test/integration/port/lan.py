#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Tests a node's DPDK port among other hosts: many clients, unreachable and forged senders, and duplicate addresses.

usage: lan.py BINARIES SCENARIO

The test runs in a private network namespace, in which the kernel plays the other hosts at the far end of a veth pair.
"""
import contextlib
import ctypes
import ipaddress
import json
import os
import shutil
import socket
import struct
import subprocess
import sys
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "harness"))
from cluster import Cluster, need, skip, wait_until

from nats_wire import THREE_SHARDS, Client, connect

INSIDE = "RP_LAN_INSIDE"
DEADLINE_S = 60
NODE4, NODE6 = "10.78.0.1", "fd78::1"
HOST_MAC = "02:00:00:00:78:09"
HOSTS = 900  # More than 256 for each of the three stacks.


def enter():
    """Executes this script again in a new network namespace."""
    need("ip", "ethtool", "unshare")
    if os.geteuid() != 0:
        skip("namespaces and af_packet need root")
    if subprocess.run(["unshare", "-n", "true"], capture_output=True, check=False).returncode != 0:
        skip("no network namespaces here")
    os.environ[INSIDE] = "1"
    os.execv(shutil.which("unshare"), ["unshare", "-n", sys.executable, *sys.argv])


def ip(*commands):
    subprocess.run(["ip", "-batch", "-"], input="\n".join(commands), text=True, check=True)


def create_network():
    ip("link set lo up", f"link add hosts address {HOST_MAC} type veth peer name dpdk")
    subprocess.run(["ethtool", "-K", "hosts", "tx", "off"], check=True, capture_output=True)
    # The kernel must stay silent on the node's end of the cable.
    with open("/proc/sys/net/ipv6/conf/dpdk/disable_ipv6", "w", encoding="ascii") as f:
        f.write("1")
    ip("link set dpdk arp off up", "link set hosts up", "addr add 10.78.0.9/16 dev hosts",
       "addr add fd78::9/64 dev hosts nodad")


@contextlib.contextmanager
def running_node(listen=NODE4):
    config = {"shards": THREE_SHARDS, "health": "{grace_ms: 1000}", "nats": f'{{listen: "{listen}:4222"}}',
              # Three links for each peer give every shard a TCP stack.
              "links": {"per_peer": 3}, "dpdk": "{hugepages: off, memory_mib: 320}",
              "ports": f"[{{device: 'net_af_packet0,iface=dpdk', ipv4: {NODE4}/16, ipv6: '{NODE6}/64'}}]"}
    with Cluster(sys.argv[1], nodes=1, config=config) as c:
        node = c.nodes[0]
        node.nats = f"{listen}:4222"
        wait_until("the node is ready", DEADLINE_S, lambda: "ready:" in node.log_text())
        yield node


def counter(node, name):
    return node.stats("ringpost_" + name)[name]


def inspect(node):
    """Makes the shards list their tables."""
    for table in ("tcp", "neighbours"):
        node.ctl("show", table)


def no_route():
    """A host outside the port's subnets connects, and the port has no gateway."""
    ip("addr add 172.16.0.9/32 dev lo", "addr add fd16::9/128 dev lo nodad")
    with running_node() as node:
        for source, target in (("172.16.0.9", NODE4), ("fd16::9", NODE6)):
            for port in (node.link_port, 4222, 1):
                before = counter(node, "tcp_drop_no_route")
                with socket.socket(socket.AF_INET6 if ":" in source else socket.AF_INET) as s:
                    s.bind((source, 0))
                    s.setblocking(False)
                    wait_until(f"the SYN from {source} to port {port} is dropped", DEADLINE_S,
                               lambda: s.connect_ex((target, port)) and counter(node, "tcp_drop_no_route") > before)
                inspect(node)
        assert counter(node, "tcp_connections") == 0
        connect(node.nats).add_queue("q")


def serve_hosts(node, base, prefix):
    """Connects from HOSTS addresses on the port's subnet. Every host publishes while all are connected."""
    sources = [str(ipaddress.ip_address(base) + i) for i in range(HOSTS)]
    ip(*(f"addr add {source}/{prefix} dev hosts" + " nodad" * (":" in source) for source in sources))
    first = connect(node.nats)
    first.add_queue("q")
    clients = [Client(node.nats, source=source) for source in sources]
    for client, source in zip(clients, sources):
        client.must("q.k", source)
    inspect(node)
    assert [m.data.decode() for m in first.fetch("q", HOSTS)] == sources
    assert counter(node, "tcp_drop_nomem") == 0
    for client in (first, *clients):
        client.close()


def many_hosts():
    with running_node() as node:
        serve_hosts(node, "10.78.1.0", 16)


def many_hosts6():
    with running_node(f"[{NODE6}]") as node:
        serve_hosts(node, "fd78::1:0", 64)


def checksum(data):
    return struct.pack(">H", 0xFFFF - int.from_bytes(data, "big") % 0xFFFF)


def forged_syn(source):
    addresses = source.packed + socket.inet_aton(NODE4)
    tcp = struct.pack(">HHIIBBH", 1024, 4222, 1, 0, 0x50, 2, 65535)
    tcp += checksum(addresses + struct.pack(">HH", 6, 20) + tcp) + bytes(2)
    return struct.pack(">BBHIBBH", 0x45, 0, 40, 0, 64, 6, 0) + addresses + tcp


def absent_hosts():
    """SYNs come from more addresses than the neighbour cache holds, and nobody replies to ARP for them."""
    with running_node() as node, socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_RAW) as raw:
        client = connect(node.nats)
        client.add_queue("q")
        for i in range(20000):
            raw.sendto(forged_syn(ipaddress.ip_address("10.78.16.0") + i), (NODE4, 0))
            if i % 100 == 99:
                client.must("q.k", "sent during the flood")
        Client(node.nats).must("q.k", "from a new connection")
        inspect(node)
        assert counter(node, "tcp_cookies_sent") > 0
        assert counter(node, "net_drop_nomem_tx") == counter(node, "tcp_alloc_failed") == 0


@contextlib.contextmanager
def stopped(*threads):
    """Keeps threads of the node from running, as a busy host's scheduler can."""
    seize, interrupt, detach, wait_for_threads = 0x4206, 0x4207, 17, 0x40000000
    ptrace = ctypes.CDLL(None).ptrace
    for thread in threads:
        if ptrace(seize, thread, None, None) != 0:
            skip("ptrace is not permitted here")
        assert ptrace(interrupt, thread, None, None) == 0
        os.waitpid(thread, wait_for_threads)
    try:
        yield
    finally:
        for thread in threads:
            ptrace(detach, thread, None, None)


def shard_threads(node):
    """Returns the thread ids of the shards, in the order of the shards."""
    names = {int(task.name): (task / "comm").read_text() for task in Path(f"/proc/{node.process.pid}/task").iterdir()}
    return sorted((thread for thread, name in names.items() if "worker" in name), key=names.get)


def ping(icmp):
    """Returns when the shard that polls the device has received all earlier frames."""
    icmp.sendto(b"\x08\0" + checksum(b"\x08\0\0\0\0\1\0\1") + b"\0\1\0\1", (NODE4, 0))
    icmp.recv(100)


def stalled_shard():
    """Two shards answer a flood from absent hosts while the shard that transmits for them does not run."""
    with running_node() as node, socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_RAW) as raw, \
            socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_ICMP) as icmp:
        transmitter, *others = shard_threads(node)
        icmp.settimeout(DEADLINE_S)
        ping(icmp)
        with contextlib.ExitStack() as backlog:
            backlog.enter_context(stopped(*others))
            for i in range(6000):
                raw.sendto(forged_syn(ipaddress.ip_address("10.78.16.0") + i), (NODE4, 0))
                if i % 200 == 199:
                    ping(icmp)
            with stopped(transmitter):
                backlog.close()
                time.sleep(1)  # The stall includes two repetitions of each ARP request.
        wait_until("every stack has sent its requests", DEADLINE_S, lambda: counter(node, "net_neigh_failed") > 0)
        connect(node.nats).add_queue("q")
        assert counter(node, "net_drop_nomem_tx") == counter(node, "tcp_alloc_failed") == 0
        assert counter(node, "net_drop_tx_full") > 0, "the stall did not fill a transmit queue"


def expect_conflicts(node, *addresses):
    """Waits until the doctor, the log and the metrics report the host that has the addresses. Returns the findings."""
    findings = []

    def reported():
        r = subprocess.run([os.path.join(node.cluster.bin, "ringpostctl", "ringpostctl"), "--endpoints",
                            f"unix:{node.admin}", "doctor", "-j"], capture_output=True, text=True, check=False)
        findings[:] = [f for f in json.loads(r.stdout)["findings"] if f["check"] == "duplicate_address"]
        return len(findings) == len(addresses)

    wait_until(f"the doctor reports {addresses}", DEADLINE_S, reported)
    for address in addresses:
        finding, = [f for f in findings if f"address {address} of port 0" in f["message"]]
        assert HOST_MAC in finding["message"], finding
        assert "another address" in finding["remedy"], finding
        assert f"health: duplicate_address: {finding['message']}" in node.log_text()
    assert json.loads(node.ctl("status", "-j"))["state"] == "degraded"
    assert counter(node, "health_condition") == len(addresses) <= counter(node, "net_address_conflicts")
    return findings


def duplicate_address():
    """A host takes the addresses of a running node, and announces them."""
    with running_node() as node:
        wait_until("the IPv6 address is in use", DEADLINE_S, lambda: counter(node, "net_nd_unsolicited") > 0)
        assert counter(node, "net_address_conflicts") == 0
        ip(f"addr add {NODE4}/16 dev hosts")
        mac, address = bytes.fromhex(HOST_MAC.replace(":", "")), socket.inet_aton(NODE4)
        with socket.socket(socket.AF_PACKET, socket.SOCK_RAW) as wire:
            wire.bind(("hosts", 0))
            wire.send(b"\xff" * 6 + mac + b"\x08\x06\0\1\x08\0\6\4\0\1" + mac + address + bytes(6) + address)
        expect_conflicts(node, NODE4)
        ip(f"addr add {NODE6}/64 dev hosts nodad")
        with socket.socket(socket.AF_INET6, socket.SOCK_RAW, socket.IPPROTO_ICMPV6) as raw:
            raw.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_MULTICAST_HOPS, 255)
            raw.sendto(b"\x88\0\0\0\x20\0\0\0" + socket.inet_pton(socket.AF_INET6, NODE6) + b"\2\1" + mac,
                       ("ff02::1", 0, 0, socket.if_nametoindex("hosts")))
        expect_conflicts(node, NODE4, NODE6)


def address_taken():
    """A host that announces nothing has the addresses before the node starts."""
    ip(f"addr add {NODE4}/16 dev hosts", f"addr add {NODE6}/64 dev hosts nodad")
    with running_node() as node:
        wait_until("both conflicts are active", DEADLINE_S, lambda: counter(node, "health_condition") == 2)
        expect_conflicts(node, NODE4, NODE6)


def main():
    if INSIDE not in os.environ:
        enter()
    create_network()
    scenarios = (no_route, many_hosts, many_hosts6, absent_hosts, stalled_shard, duplicate_address, address_taken)
    {s.__name__: s for s in scenarios}[sys.argv[2]]()
    print("passed")


main()

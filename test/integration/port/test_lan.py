# SPDX-License-Identifier: Apache-2.0
"""Tests a node's DPDK port among other hosts: many clients, unreachable and forged senders, and duplicate addresses.

The kernel plays the other hosts at the far end of a veth pair.
"""
import contextlib
import ctypes
import ipaddress
import json
import os
import socket
import time

import pytest

from harness import packets
from harness.common import WAIT_S, run, skip, wait_until
from harness.namespaces import sh
from harness.nats_wire import THREE_SHARDS, Client, connect
from harness.threads import shard_threads
from harness.wiring import cable, exchange_on_link, play_host, total, wait_finding, wired_cluster

NODE4, NODE6 = "10.78.0.1", "fd78::1"
LINK_PORT = 7400
HOST_MAC = "02:00:00:00:78:09"
FIRST_ABSENT = ipaddress.ip_address("10.78.16.0")
HOSTS = 900  # More than 256 for each of the three stacks.


@pytest.fixture
def start_node(netns, start):
    """Creates the cable. start_node() then starts a node whose NATS listener is on the port."""
    def start_on_cable(listen=NODE4):
        # Three links for each peer give every shard a TCP stack.
        cluster = wired_cluster([{"device": "net_af_packet0,iface=dpdk", "ipv4": f"{NODE4}/16", "ipv6": f"{NODE6}/64"}],
                                shards=THREE_SHARDS, links={"per_peer": 3}, health="{grace_ms: 1000}",
                                dpdk="{hugepages: off, memory_mib: 320}")
        node = cluster.nodes[0]
        node.nats = f"{listen}:4222"
        node.extra["nats"] = f'{{listen: "{node.nats}"}}'
        start(cluster)
        return node

    cable("dpdk", "hosts")
    sh(f"ip link set hosts address {HOST_MAC}")
    play_host("hosts", "10.78.0.9/16", "fd78::9/64", "fe80::9/64")
    return start_on_cable


def inspect(node):
    """Makes the shards list their tables."""
    for table in ("tcp", "neighbours"):
        node.ctl("show", table)


def test_no_route(start_node):
    """A host outside the port's subnets connects, and the port has no gateway."""
    sh("ip addr add 172.16.0.9/32 dev lo; ip addr add fd16::9/128 dev lo nodad")
    node = start_node()
    for source, target in (("172.16.0.9", NODE4), ("fd16::9", NODE6)):
        for port in (LINK_PORT, 4222, 1):
            before = node.stat("tcp_drop_no_route")
            with socket.socket(socket.AF_INET6 if ":" in source else socket.AF_INET) as s:
                s.bind((source, 0))
                s.setblocking(False)
                wait_until(f"the SYN from {source} to port {port} is dropped",
                           lambda: s.connect_ex((target, port)) and node.stat("tcp_drop_no_route") > before)
            inspect(node)
    assert node.stat("tcp_connections") == 0
    connect(node.nats).add_queue("q")
    assert "`gateway`" in wait_finding(node, "no_route")["remedy"]


@pytest.mark.parametrize("family, base, length", [("ipv4", "10.78.0.", 32), ("ipv6", "fd78::", 128)])
def test_gateway_outside_host_prefix(netns, start, family, base, length):
    """The kernel routes between two nodes whose only neighbour is the gateway. One node has a static entry for it."""
    ports, gateway = [], f"{base}1"
    sh("echo 1 >/proc/sys/net/ipv6/conf/all/forwarding")
    for i in (2, 3):
        cable(f"nic{i}", f"router{i}")
        sh(f"""ip link set router{i} address {HOST_MAC}
               echo 1 >/proc/sys/net/ipv6/conf/nic{i}/disable_ipv6
               echo 0 >/proc/sys/net/ipv4/conf/nic{i}/forwarding
               echo 1 >/proc/sys/net/ipv4/conf/router{i}/forwarding""")
        play_host(f"router{i}", f"{gateway}/{length}", "fe80::9/64")
        sh(f"ip route add {base}{i} dev router{i}")
        ports.append({"device": f"net_af_packet0,iface=nic{i}", family: f"{base}{i}/{length}", "gateway": gateway})
    ports[0]["neighbours"] = [f"{gateway}={HOST_MAC}"]
    cluster = start(wired_cluster(ports))
    wait_until("the nodes link", lambda: total(cluster, "link_bundles_up") == 2 and total(cluster, "stream_on_fallback") == 0)
    exchange_on_link(cluster, "q", [100, 100_000])


@pytest.mark.repetition(keep=["ipv4"])
@pytest.mark.parametrize("listen, base, suffix", [(NODE4, "10.78.1.0", "/16"), (f"[{NODE6}]", "fd78::1:0", "/64 nodad")],
                         ids=["ipv4", "ipv6"])
def test_many_hosts(start_node, listen, base, suffix):
    """Connects from HOSTS addresses on the port's subnet. Every host publishes while all are connected."""
    sources = [str(ipaddress.ip_address(base) + i) for i in range(HOSTS)]
    run("ip", "-batch", "-", input="".join(f"addr add {source}{suffix} dev hosts\n" for source in sources))
    node = start_node(listen)
    first = connect(node.nats)
    first.add_queue("q")
    clients = [Client(node.nats, source=source) for source in sources]
    for client, source in zip(clients, sources):
        client.must("q.k", source)
    inspect(node)
    assert [m.data.decode() for m in first.fetch("q", HOSTS)] == sources
    assert node.stat("tcp_drop_nomem") == 0


def forge_syn(raw, host):
    """Sends a SYN from the absent host with this number."""
    source = str(FIRST_ABSENT + host)
    raw.sendto(packets.tcp((source, 1024), (NODE4, 4222), "S", seq=1), (NODE4, 0))


def test_absent_hosts(start_node):
    """SYNs come from more addresses than the neighbour cache holds, and nobody replies to ARP for them."""
    node = start_node()
    raw = socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_RAW)
    client = connect(node.nats)
    client.add_queue("q")
    for i in range(20000):
        forge_syn(raw, i)
        if i % 100 == 99:
            client.must("q.k", "sent during the flood")
    Client(node.nats).must("q.k", "from a new connection")
    inspect(node)
    assert node.stat("tcp_cookies_sent") > 0
    assert node.stat("net_drop_nomem_tx") == node.stat("tcp_alloc_failed") == 0
    wait_finding(node, "syn_flood")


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


def ping(icmp):
    """Returns when the shard that polls the device has received all earlier frames."""
    icmp.sendto(b"\x08\0" + packets.checksum(b"\x08\0\0\0\0\1\0\1") + b"\0\1\0\1", (NODE4, 0))
    icmp.recv(100)


def test_stalled_shard(start_node):
    """Two shards answer a flood from absent hosts while the shard that transmits for them does not run."""
    node = start_node()
    raw = socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_RAW)
    icmp = socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_ICMP)
    transmitter, *others = shard_threads(node)
    icmp.settimeout(WAIT_S)
    ping(icmp)
    with contextlib.ExitStack() as backlog:
        backlog.enter_context(stopped(*others))
        for i in range(6000):
            forge_syn(raw, i)
            if i % 200 == 199:
                ping(icmp)
        with stopped(transmitter):
            backlog.close()
            time.sleep(1)  # The stall includes two repetitions of each ARP request.
    wait_until("every stack has sent its requests", lambda: node.stat("net_neigh_failed") > 0)
    connect(node.nats).add_queue("q")
    assert node.stat("net_drop_nomem_tx") == node.stat("tcp_alloc_failed") == 0
    assert node.stat("net_drop_tx_full") > 0, "the stall did not fill a transmit queue"


def expect_conflicts(node, *addresses):
    """Waits until the doctor, the log and the metrics report the host that has the addresses."""
    def reported():
        report = json.loads(node.run_ctl("doctor", "-j", status=None).stdout)
        found = [f for f in report["findings"] if f["check"] == "duplicate_address"]
        return len(found) == len(addresses) and found

    findings = wait_until(f"the doctor reports {addresses}", reported)
    for address in addresses:
        finding, = [f for f in findings if f"address {address} of port 0" in f["message"]]
        assert HOST_MAC in finding["message"]
        assert "another address" in finding["remedy"]
        assert f"health: duplicate_address: {finding['message']}" in node.log_text()
    assert node.ctl_json("status")["state"] == "degraded"
    assert node.stat("health_condition") == len(addresses) <= node.stat("net_address_conflicts")


def test_duplicate_address(start_node):
    """A host takes the addresses of a running node, and announces them."""
    node = start_node()
    wait_until("the IPv6 address is in use", lambda: node.stat("net_nd_unsolicited") > 0)
    assert node.stat("net_address_conflicts") == 0
    sh(f"ip addr add {NODE4}/16 dev hosts")
    mac, address = bytes.fromhex(HOST_MAC.replace(":", "")), socket.inet_aton(NODE4)
    with socket.socket(socket.AF_PACKET, socket.SOCK_RAW) as wire:
        wire.bind(("hosts", 0))
        wire.send(b"\xff" * 6 + mac + b"\x08\x06\0\1\x08\0\6\4\0\1" + mac + address + bytes(6) + address)
    expect_conflicts(node, NODE4)
    sh(f"ip addr add {NODE6}/64 dev hosts nodad")
    with socket.socket(socket.AF_INET6, socket.SOCK_RAW, socket.IPPROTO_ICMPV6) as raw:
        raw.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_MULTICAST_HOPS, 255)
        raw.sendto(b"\x88\0\0\0\x20\0\0\0" + socket.inet_pton(socket.AF_INET6, NODE6) + b"\2\1" + mac,
                   ("ff02::1", 0, 0, socket.if_nametoindex("hosts")))
    expect_conflicts(node, NODE4, NODE6)


def test_address_taken(start_node):
    """A host that announces nothing has the addresses before the node starts."""
    play_host("hosts", f"{NODE4}/16", f"{NODE6}/64")
    node = start_node()
    wait_until("both conflicts are active", lambda: node.stat("health_condition") == 2)
    expect_conflicts(node, NODE4, NODE6)

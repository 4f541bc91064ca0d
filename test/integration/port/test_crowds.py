# SPDX-License-Identifier: Apache-2.0
"""Tests a node under crowds: strangers who replay TLS hellos, thousands of new hosts, and uploads that outrun the shard."""
import contextlib
import ipaddress
import itertools
import multiprocessing
import socket
import ssl
import struct
import time

import pytest

from harness import packets
from harness.certificates import secure_links
from harness.cluster import Cluster
from harness.common import WAIT_S, need, run, wait_until
from harness.namespaces import sh
from harness.threads import shard_threads, thread_seconds
from harness.wiring import add_switch, cable, findings, packet_socket, play_host, wait_finding, wired_cluster
from integration.ringperf.programs import PATIENT, SHARED, result

NODE4, NODE6, NATS_PORT = "10.77.0.1", "fd77::1", 4222
NODE_MAC = bytes.fromhex("020000007701")
# See proto/wire-protocol.md.
LINK_PREAMBLE = b"RPLK" + bytes([3, 1, 0, 1]) + bytes([1] * 8)

# ---- strangers ----


def client_hello():
    """Returns a ClientHello with the most expensive key share."""
    context, out = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT), ssl.MemoryBIO()
    context.set_ecdh_curve("secp521r1")
    with contextlib.suppress(ssl.SSLWantReadError):
        context.wrap_bio(ssl.MemoryBIO(), out, server_hostname="node").do_handshake()
    return out.read()


class Strangers:
    """Hosts without credentials, with 200 addresses, who begin handshakes and then reset their connections."""

    def __init__(self, network):
        self.addresses = [f"{network}.{i}" for i in range(20, 220)]
        self.sources, self.hello = itertools.cycle(self.addresses), client_hello()

    def dial(self, target):
        s = socket.create_connection(target, WAIT_S, (next(self.sources), 0))
        s.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        if target[1] == NATS_PORT:
            s.recv(4096)
        s.sendall(self.hello if target[1] == NATS_PORT else LINK_PREAMBLE + self.hello)
        return s

    def burst(self, target, count):
        """Sends hellos at once, and waits for the answers."""
        for s in [self.dial(target) for _ in range(count)]:
            assert s.recv(1) == b"\x16"
            s.close()

    def flood(self, target, count, rate=1000):
        """Sends hellos without waiting for answers, and keeps more connections than limits.handshakes allows."""
        sockets, began = [], time.monotonic()
        for i in range(count):
            time.sleep(max(0, began + i / rate - time.monotonic()))
            with contextlib.suppress(ConnectionError):
                sockets.append(self.dial(target))
            if len(sockets) > 300:
                sockets.pop(0).close()
        for s in sockets:
            s.close()


@pytest.fixture(params=["port", "kernel"])
def site(request, netns, start, ca):
    """Returns the node that accepts the link, its peer, its two listeners, and strangers who reach both."""
    if request.param == "port":
        add_switch()
        for nic in ("nic0", "nic1", "hosts"):
            cable(nic)
        strangers = Strangers("10.77.0")
        play_host("hosts", *(f"{address}/24" for address in strangers.addresses))
        cluster = wired_cluster([{"device": f"net_af_packet0,iface=nic{i}", "ipv4": f"10.77.0.{i + 1}/24"} for i in range(2)])
    else:
        strangers, cluster = Strangers("127.0.1"), Cluster(in_memory=True)
    peer, node = sorted(secure_links(cluster, ca).nodes, key=lambda n: n.node_id)
    address, link_port = (f"10.77.0.{node.index + 1}", 7400) if request.param == "port" else ("127.0.0.1", node.link_port)
    node.extra["nats"] = {"listen": f"{address}:{NATS_PORT}", "tls": True}
    start(cluster)
    return node, peer, (address, NATS_PORT), (address, link_port), strangers


@pytest.mark.repetition(keep=["port"])
def test_peer_links_during_a_flood(site):
    node, peer, _, links, strangers = site
    flood = multiprocessing.get_context("fork").Process(target=strangers.flood, args=(links, 300_000), daemon=True)
    flood.start()
    assert "links.listen" in wait_finding(node, "handshake_flood")["message"]
    node.wait_log(f"many handshakes fail at links.listen, the latest from {strangers.addresses[0].rsplit('.', 1)[0]}.")
    assert peer.stat("link_downs") == 0

    assert peer.stop() == 0
    peer.start()
    peer.cluster.join()
    assert flood.is_alive()
    flood.kill()
    flood.join()
    assert node.log_text().count("many handshakes fail") < node.stat("link_handshakes_refused") / 10


@pytest.mark.parametrize("site", ["kernel"], indirect=True)
def test_flood_at_the_nats_port_is_reported(site):
    node, _, nats, _, strangers = site
    for _ in range(100):
        socket.create_connection(nats, WAIT_S).close()
    for _ in range(6):
        strangers.burst(nats, 100)
    node.wait_stat("nats_handshakes_failed", 600)
    assert "nats.listen" in wait_finding(node, "handshake_flood")["message"]


@pytest.mark.timing
@pytest.mark.parametrize("attack, count", [(Strangers.burst, 30), (Strangers.flood, 3000)], ids=["burst", "flood"])
def test_hellos_cost_the_shard_as_much_as_at_the_nats_port(site, attack, count):
    node, _, nats, links, strangers = site
    shard, = shard_threads(node)

    def seconds(target):
        before = thread_seconds(shard)
        attack(strangers, target, count)
        return thread_seconds(shard) - before

    at_nats, at_links = (min(seconds(target) for _ in range(3)) for target in (nats, links))
    print(f"µs for a hello: {1e6 * at_nats / count:.0f} at the NATS port, {1e6 * at_links / count:.0f} at the link port")
    assert at_links <= 3 * at_nats

# ---- new hosts ----


class Hosts4:
    """Builds and reads the frames of IPv4 hosts. A host is its packed address."""
    node = socket.inet_aton(NODE4)
    first, listen = ipaddress.ip_address("10.77.16.1"), NODE4

    def resolution(self, host, is_request):
        mac = b"\x02\x01" + host[-4:]
        return NODE_MAC + mac + struct.pack("!HHHBBH", 0x806, 1, 0x800, 6, 4, 2 - is_request) + mac + host + NODE_MAC + self.node

    def syn(self, host):
        return NODE_MAC + b"\x02\x01" + host + b"\x08\x00" + packets.tcp((socket.inet_ntoa(host), 1024), (NODE4, NATS_PORT), "S", 1)

    def read(self, frame):
        """Returns what the node has sent, and to which host."""
        if frame[12:14] == b"\x08\x06":
            return "request" if frame[21] == 1 else "reply", frame[38:42]
        return "syn-ack" if frame[12:14] == b"\x08\x00" else None, frame[30:34]


class Hosts6:
    node = ipaddress.ip_address(NODE6).packed
    first, listen = ipaddress.ip_address("fd77::1:1"), f"[{NODE6}]"

    def frame(self, host, protocol, front, rest):
        """`front` and `rest` surround the checksum."""
        length = len(front) + 2 + len(rest)
        checksum = packets.checksum(host + self.node + struct.pack("!HH", length, protocol) + front + rest)
        header = struct.pack("!HIHBB", 0x86dd, 6 << 28, length, protocol, 255) + host + self.node
        return NODE_MAC + b"\x02\x01" + host[-4:] + header + front + checksum + rest

    def resolution(self, host, is_request):
        kind, flags, target, option = (135, 0, self.node, 1) if is_request else (136, 0x60, host, 2)
        return self.frame(host, 58, bytes([kind, 0]), bytes([flags, 0, 0, 0]) + target + bytes([option, 1, 2, 1]) + host[-4:])

    def syn(self, host):
        return self.frame(host, 6, struct.pack("!HHIIBBH", 1024, NATS_PORT, 1, 0, 0x50, 2, 8192), bytes(2))

    def read(self, frame):
        if frame[12:14] != b"\x86\xdd":
            return None, None
        if frame[20] == 58 and frame[54] == 135:
            return "request", frame[62:78]
        return "syn-ack" if frame[20] == 6 else "reply" if frame[54] == 136 else None, frame[38:54]


@pytest.mark.repetition(keep=["ipv6"])
@pytest.mark.parametrize("hosts", [Hosts4(), Hosts6()], ids=["ipv4", "ipv6"])
def test_new_hosts_reach_every_shard(netns, start, hosts):
    """Hosts arrive in groups. After a failover they ask for the node's MAC address, and after a restart they know it."""
    cable("dpdk", "hosts")
    sh(f"ip link set dpdk address {NODE_MAC.hex(':')}")
    port = {"device": "net_af_packet0,iface=dpdk,framecnt=2048", "ipv4": f"{NODE4}/16", "ipv6": f"{NODE6}/64", "dad": False}
    cluster = wired_cluster([port], shards='{idle: adaptive, cpus: "0,1,0,1"}', links={"per_peer": 4})
    node, = cluster.nodes
    node.extra["nats"] = {"listen": f"{hosts.listen}:{NATS_PORT}"}
    start(cluster)
    wire = packet_socket("hosts")

    def arrive(group, they_ask):
        """Returns how many hosts the node has asked for before all had their SYN-ACK."""
        waiting, asked = set(group), set()
        for host in group:
            wire.send(hosts.resolution(host, is_request=True) if they_ask else hosts.syn(host))
        while waiting:
            kind, host = hosts.read(wire.recv(2048))
            if host in waiting and kind == "reply":
                wire.send(hosts.syn(host))
            elif host in waiting and kind == "request":
                asked.add(host)
                wire.send(hosts.resolution(host, is_request=False))
            elif kind == "syn-ack":
                waiting.discard(host)
        return len(asked)

    groups = [[(hosts.first + 300 * group + i).packed for i in range(300)] for group in range(8)]
    assert [arrive(group, they_ask=True) for group in groups[:4]] == [0] * 4
    assert [arrive(group, they_ask=False) for group in groups[4:]] == [300] * 4
    assert node.stat("net_neigh_updates_limited") == 0

# ---- a receive ring of a NIC's size, on a cable that drops frames when that ring is full ----


@pytest.fixture
def small_ring(netns, start, ca):
    cable("dpdk", "hosts")
    sh(f"ip link set dpdk address {NODE_MAC.hex(':')}")
    play_host("hosts", "10.77.0.9/24")
    cluster = wired_cluster([{"device": "net_af_packet0,iface=dpdk,framecnt=1024", "ipv4": f"{NODE4}/24"}], tls=ca.server_options())
    cluster.nodes[0].extra["nats"] = {"listen": f"{NODE4}:{NATS_PORT}", "tls": True}
    return start(cluster).nodes[0]


def overflow(node, freeze):
    """Sends 3,000 SYNs while the node does not run. They come from a subnet to which the port has no route."""
    wire = packet_socket("hosts")
    with freeze(node):
        for _ in range(3000):
            wire.send(Hosts4().syn(socket.inet_aton("172.16.0.9")))


def test_full_ring_is_reported(small_ring, freeze):
    node = small_ring
    overflow(node, freeze)
    assert "port 0 (net_af_packet0" in wait_finding(node, "receive_ring_full")["message"]
    assert 3000 - 1024 <= node.stat("port_nic_rx_missed") < 3000 - 900


@pytest.mark.long
def test_findings_clear_by_themselves(small_ring, freeze):
    node, wire = small_ring, packet_socket("hosts")
    overflow(node, freeze)
    wait_finding(node, "no_route")
    for i in range(2000):
        wire.send(NODE_MAC + b"\x02\0\0\0\0\x09\x08\x00" + packets.tcp(("10.77.0.99", 1024 + i), (NODE4, NATS_PORT), "S", 1))
        if i % 500 == 499:
            node.stat("port_rx_packets")
    wait_until("the doctor has all findings", lambda: findings(node).keys() == {"no_route", "receive_ring_full", "syn_flood"})
    wait_until("the doctor has no finding", lambda: not findings(node), 60 + WAIT_S, pause_max_s=2)


@pytest.mark.timing
def test_uploads_close_windows(small_ring, ca):
    """300 requesters with Linux's TCP keep the shard busy. A shard that is preempted loses frames too."""
    need("nstat")
    sh("ip route replace 10.77.0.0/24 dev hosts congctl cubic")
    report = result("fleet", "--peer", NODE4, "--port", NATS_PORT, "--cacert", ca.cert, "--requesters", 300, "--size", 200_000,
                    "--seconds", 6, *SHARED, *PATIENT)
    timeouts = int(run("nstat", "-asz", "TcpExtTCPTimeouts").stdout.split()[-2])
    print(f"{timeouts} timeouts and {small_ring.stat('port_nic_rx_missed')} missed frames for {report['rate']['done']} jobs")
    assert timeouts < 0.5 * small_ring.stat("queue_enqueued")

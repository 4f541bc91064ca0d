# SPDX-License-Identifier: Apache-2.0
"""Tests that forged packets from a host on the same link do not harm a connection to our TCP stack.

The attacks are a SYN flood, LAND, blind RSTs, SYNs and data (RFC 5961), ICMP errors (RFC 5927), fragments, malformed
options and invalid flags.
"""
import os
import random
import socket
import struct

from harness import packets
from harness.wiring import captured, packet_socket, play_host
from integration.kernel.echo_server import PORT, SEED, EchoServer, add_veth, connect

OURS, GOOD = "10.7.0.1", "10.7.0.2"
IPV4 = b"\x08\x00"
ATTACKER_MAC = bytes.fromhex("020000000066")
COUNTERS = ["tcp.cookies_sent", "tcp.challenge_acks", "tcp.drop_reset_invalid", "tcp.drop_malformed",
            "tcp.drop_icmp_invalid", "net.drop_ip_source"]


def check_echo(connection):
    data = os.urandom(1500)
    connection.sendall(data)
    with connection.makefile("rb") as f:
        assert f.read(len(data)) == data


class Good:
    """The legitimate connection. The attacker knows its sequence numbers, which is the worst case."""

    def __init__(self):
        self.sock = connect(OURS)
        self.sport = self.sock.getsockname()[1]
        self.echo()

    def echo(self):
        """Checks an echo, and takes the sequence numbers and the MAC address from the server's latest segment."""
        with packet_socket("data") as wire:
            check_echo(self.sock)
            for frame in captured(wire):
                self.follow(frame)

    def follow(self, frame):
        is_servers_segment = frame[12:14] == IPV4 and frame[23] == 6 and frame[26:30] == socket.inet_aton(OURS)
        if not is_servers_segment:
            return
        sport, dport, seq, ack, offset = struct.unpack(">HHIIB", frame[34:47])
        length = struct.unpack(">H", frame[16:18])[0] - 20 - (offset >> 4) * 4
        if (sport, dport) == (PORT, self.sport):
            self.seq, self.ack, self.server_mac = ack, (seq + length) & 0xffffffff, frame[6:12]


def attacks(good, rand):
    """Yields the name and the IP packets of each attack."""
    def tcp(seq, flags, ack=0, payload=b"", src=GOOD, sport=None, **fields):
        return packets.tcp((src, sport or good.sport), (OURS, PORT), flags, seq, ack, payload, **fields)

    # The server's receive ring would not hold the whole flood.
    for _ in range(5):
        yield "a flood of SYNs", [
            tcp(rand.getrandbits(32), "S", src=f"10.7.0.{rand.randrange(10, 250)}", sport=rand.randrange(1024, 65536))
            for _ in range(300)]
    yield "LAND", [tcp(i, "S", src=OURS, sport=PORT) for i in range(50)]
    yield "blind resets", [*(tcp(good.seq + d, "R") for d in (1, 100, 5000, -1, 1 << 30)),
                           *(tcp(rand.getrandbits(32), "R") for _ in range(200))]
    yield "blind SYNs", [*(tcp(good.seq + d, "S") for d in (0, 1, 1000)),
                         *(tcp(rand.getrandbits(32), "S") for _ in range(100))]
    yield "blind data", [
        *(tcp(good.seq + d, "A", good.ack + far, b"evil" * 50) for d in (0, 500) for far in (1 << 30, -(1 << 30), 100000)),
        *(tcp(rand.getrandbits(32), "PA", good.ack, b"evil") for _ in range(100))]
    quoted = [packets.tcp((OURS, PORT), (GOOD, good.sport), "A", seq)[:28]
              for seq in (good.ack, good.ack - 100000, rand.getrandbits(32))]
    yield "ICMP errors", [
        packets.icmp(src, OURS, kind, code, struct.pack(">I", mtu) + quote)
        for quote in quoted for src in (GOOD, "10.7.0.77")
        for kind, code, mtu in ((3, 3, 0), (3, 2, 0), (3, 4, 68), (3, 4, 1200), (11, 0, 0), (4, 0, 0))]
    # The kernel reassembles a complete set of fragments before net_af_packet, and drops an incomplete set.
    yield "fragments", [
        fragment for at in (0, 8, 16) for end in (-1, None)
        for fragment in packets.fragments(tcp(good.seq + at, "A", good.ack + (1 << 30), b"evil" * 100), 24)[:end]]
    yield "malformed options", [
        tcp(good.seq, "A", good.ack, b"x" * 40, options=options)
        for options in (b"\x08\x00\0\0", b"\x02\x01\0\0", b"\x08\x0a\0\0", b"\x05\xff\0\0", b"\x03\x02\xff\x00")]
    yield "a Christmas tree", [tcp(good.seq + d, flags, good.ack + 7, urgent=9)
                               for d in (50, 9999) for flags in ("FSRPAU", "SF", "SR", "FPU", "")]


def test_connections_survive_attacks(netns, namespace):
    """After each attack, the existing connection and a new connection get their echo."""
    ours = namespace("ours")
    add_veth(ours, "data")
    play_host("data", f"{GOOD}/24")
    with ours.inside():
        server = EchoServer("net_af_packet0,iface=data", "--addr", f"{OURS}/24")
    good = Good()
    attacker = packet_socket("data", ether_type=0)
    for name, forged in attacks(good, random.Random(SEED)):
        print(name)  # Names the attack in the report of a failure.
        for packet in forged:
            attacker.send(good.server_mac + ATTACKER_MAC + IPV4 + packet)
        good.echo()
        with connect(OURS) as fresh:
            check_echo(fresh)
    good.sock.close()
    # Status 1 is acceptable, because half-open connections of the flood have not timed out yet.
    counters = server.finish(statuses=(0, 1))
    assert [name for name in COUNTERS if counters[name] == 0] == []

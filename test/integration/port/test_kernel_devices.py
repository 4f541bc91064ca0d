# SPDX-License-Identifier: Apache-2.0
"""Tests ports on the kernel-backed drivers af_packet, af_xdp and tap, with a raw socket at the other end."""
import os
import socket
import struct

import pytest

from harness.common import skip, wait_until
from harness.port_program import PortProgram
from harness.wiring import cable, packet_socket

ETHER_TYPE = 0x88b5
MAGIC = 0x52505054
HEADER = struct.Struct("=6s6sHHIIQQ")  # Matches struct test_header of port_peer.c.
DEVICES = {"af_packet": "net_af_packet0,iface=nic", "af_xdp": "net_af_xdp0,iface=nic", "tap": "net_tap0,iface=wire"}
MASK = (1 << 64) - 1
CHAINS = 1000


def sum_of(data):
    """Computes the same checksum over 8-byte words as port_peer."""
    total = len(data)
    for i in range(0, len(data) - 7, 8):
        total = (total + struct.unpack_from("=Q", data, i)[0]) & MASK
        total = ((total << 1) | (total >> 63)) & MASK
    return (total ^ (total >> 32)) & 0xffffffff


def frame(size, seq):
    body = bytes((seq + i) & 0xff for i in range(size - HEADER.size))
    rest = struct.pack("=QQ", seq, 0) + body
    return HEADER.pack(b"\2\0\0\0\0\2", b"\2\0\0\0\0\1", socket.htons(ETHER_TYPE), 0, MAGIC, sum_of(rest), seq, 0) + body


def start_peer(kind, *words):
    peer = PortProgram("test/integration/port/port_peer", "--device", DEVICES[kind], "--sum", *words)
    wait_until("the port has started", lambda: peer.has_exited() or peer.stat()["link"])
    if kind == "af_xdp" and peer.has_exited() and "xsk" in "".join(peer.lines()):
        skip("the kernel gives no AF_XDP socket")
    assert not peer.has_exited()
    return peer


@pytest.mark.parametrize("kind", DEVICES)
def test_frames_of_many_sizes_are_echoed(netns, kind):
    if kind != "tap":
        cable("nic", "wire")
    elif not os.path.exists("/dev/net/tun"):
        skip("the host has no /dev/net/tun")
    peer = start_peer(kind, "--mode", "echo")
    wire = packet_socket("wire", ETHER_TYPE)
    for seq, size in enumerate([*range(64, 1515, 37), 1514]):
        wire.send(frame(size, seq))
        assert wire.recv(4096) == frame(size, seq)
    peer.stop()


# A tap exists only with its port, so a socket cannot listen there first.
@pytest.mark.parametrize("kind", ["af_packet", "af_xdp"])
def test_mbuf_chains_arrive_intact(netns, kind):
    cable("nic", "wire")
    wire = packet_socket("wire", ETHER_TYPE)
    peer = start_peer(kind, "--mode", "load", "--frames", CHAINS, "--segments", 2, "--size", 700)
    seen = set()
    while len(seen) < CHAINS:
        data = wire.recv(4096)
        *_, magic, checksum, seq, _ = HEADER.unpack_from(data)
        assert (magic, checksum) == (MAGIC, sum_of(data[24:]))
        seen.add(seq)
    assert (peer.stop()["linearised"] == CHAINS) == (kind == "af_xdp")

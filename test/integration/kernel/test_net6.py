# SPDX-License-Identifier: Apache-2.0
"""Tests our IP layer with the kernel as neighbour, router and peer: IPv4, IPv6, VLANs and a gateway.

There are three network namespaces in a row. `ours` runs the echo server on net_af_packet, the test's own namespace is
the router at the other end of the veth pair, and `far` is a host behind the router.
"""
import contextlib
import ipaddress
import re
import select
import struct
import threading

import pytest

from harness.common import MIB
from harness.namespaces import ip, sh
from harness.wiring import packet_socket, ping, play_host
from integration.kernel.echo_server import EchoServer, add_veth, connect, echo, narrow_route_to, route_to

OURS4, OURS6 = "10.8.0.1", "fd08::1"
NEAR4, NEAR6 = "10.8.0.2", "fd08::2"
SOL_PACKET, PACKET_AUXDATA, PACKET_IGNORE_OUTGOING, TP_STATUS_VLAN_VALID = 263, 8, 23, 0x10


@pytest.fixture
def ours(netns, namespace):
    space = namespace("ours")
    add_veth(space, "data")
    space.sh("echo 1 >/proc/sys/net/ipv6/conf/data/disable_ipv6")
    return space


def start_server(ours, *words):
    with ours.inside():
        return EchoServer("net_af_packet0,iface=data", "--addr", f"{OURS4}/24", "--addr", f"{OURS6}/64",
                          "--gateway", NEAR4, "--gateway", NEAR6, *words)


def relay(tagged, plain, vlan):
    """Forwards frames between one VLAN on the socket `tagged` and the socket `plain`."""
    while True:
        for s in select.select([tagged, plain], [], [])[0]:
            frame, ((_, _, auxdata),), _, _ = s.recvmsg(4096, 256)
            # The kernel has moved the tag from the frame to the ancillary data.
            status, *_, tci, _ = struct.unpack_from("=IIIHHHH", auxdata)
            with contextlib.suppress(OSError):
                if s is plain:
                    tagged.send(frame[:12] + struct.pack("!HH", 0x8100, vlan) + frame[12:])
                elif status & TP_STATUS_VLAN_VALID and tci & 0xfff == vlan:
                    plain.send(frame)


def add_vlan_interface(vlan):
    """Returns the name of an interface on a VLAN. A thread handles the tags, because some kernels lack VLAN devices."""
    sh("ip link add near up type veth peer name relay; ip link set relay up")
    ends = [packet_socket("data"), packet_socket("relay")]
    for s in ends:
        s.setsockopt(SOL_PACKET, PACKET_AUXDATA, 1)
        s.setsockopt(SOL_PACKET, PACKET_IGNORE_OUTGOING, 1)
    threading.Thread(target=relay, args=(*ends, vlan), daemon=True).start()
    return "near"


def link_local_address():
    """Returns the EUI-64 address for the MAC address that the kernel has learned from our stack."""
    mac = bytes.fromhex(re.search(r"lladdr (\S+)", ip("-6", "neigh", "show", OURS6))[1].replace(":", ""))
    return ipaddress.IPv6Address(b"\xfe\x80" + bytes(6) + bytes([mac[0] ^ 2]) + mac[1:3] + b"\xff\xfe" + mac[3:])


@pytest.mark.repetition(keep=["100"])
@pytest.mark.parametrize("vlan", [0, 100])
def test_neighbour_and_router(ours, namespace, vlan):
    far = namespace("far")
    route_to(far)
    near = add_vlan_interface(vlan) if vlan else "data"
    play_host(near, f"{NEAR4}/24", f"{NEAR6}/64")
    server = start_server(ours, "--vlan", vlan)
    for address in (OURS4, OURS6):
        for size in (56, 1400):
            ping(address, size)
            with far.inside():
                ping(address, size)
        echo(connect(address), 2 * MIB)
    ping(f"{link_local_address()}%{near}")
    ping(f"ff02::1%{near}", count=3)
    with far.inside():
        echo(connect(OURS6), 2 * MIB)

    # The router's ICMP errors must make our stack resend in smaller segments.
    narrow_route_to(far)
    with far.inside():
        for address in (OURS4, OURS6):
            echo(connect(address), MIB)

    # The router's MAC address changes during a transfer, without an announcement.
    echo(connect(OURS6), 2 * MIB, lambda _: ip("link", "set", near, "address", "02:00:00:aa:bb:cc"))
    counters = server.finish()
    assert counters["tcp.icmp_too_big"] >= 1
    assert counters["net.neigh_moved"] >= 1
    assert counters["net.drop_nd_malformed"] == 0


def test_duplicate_address(ours):
    """Our stack must not use an IPv6 address that the kernel already has, and still announces its link-local address."""
    play_host("data", f"{NEAR4}/24", f"{NEAR6}/64", f"{OURS6}/64")
    server = start_server(ours, "--dad", 1)
    server.wait("the probes have ended", lambda: server.stat()["net.nd_unsolicited"] and server.stat()["net.nd_duplicates"])
    assert server.finish()["net.nd_duplicates"] == 1

# SPDX-License-Identifier: Apache-2.0
"""Tests interoperability between our TCP stack and the kernel's, with either end opening and closing connections.

Our end is kernel_echo on a tap or on a packet socket of a veth pair. It uses DPDK's drivers, or a file descriptor
(raw.h) for 9000-byte frames, which those drivers do not support. With ECN, both ends request ECN and every hundredth
packet is marked. Every byte is compared, every connection must close with FINs, and our end checks itself for leaks.
"""
import concurrent.futures
import contextlib
import signal
import socket
import threading

import pytest

from harness.common import MIB, WAIT_S, wait_until
from harness.namespaces import sh
from integration.kernel.echo_server import (CHUNK, EchoServer, add_veth, connect, echo, narrow_route_to, read_all,
                                            route_to)

OURS, KERNELS = "192.0.2.1", "192.0.2.2"
DIAL_PORT = 8
DEVICES = {"tap": "net_tap0,iface=data", "packet": "net_af_packet0,iface=data",
           "jumbo-tap": "raw:tap:data", "jumbo-packet": "raw:packet:data"}
SHORT_COUNT, SHORT_BYTES = 1000, 300
LARGE_COUNT, LARGE_BYTES = 32, 200000


class Link:
    """The link between the kernel and our end. With a packet socket, our end has a namespace of its own."""

    def __init__(self, namespace, device, ecn):
        self.device, self.ecn = DEVICES[device], ecn
        self.mtu = 9600 if device.startswith("jumbo") else 1500
        self.space = namespace("ours") if device.endswith("packet") else None
        if self.space:
            add_veth(self.space, "data", self.mtu)

    def start_server(self, dials, at_once, size, *words):
        """Starts our end with a plan for dial(), and configures the kernel's end."""
        with self.space.inside() if self.space else contextlib.nullcontext():
            server = EchoServer(self.device, "--addr", f"{OURS}/24", "--gateway", KERNELS, "--mtu", self.mtu,
                                "--dial", KERNELS, "--dial-port", DIAL_PORT, "--dials", dials, "--at-once", at_once,
                                "--bytes", size, *words, *(["--ecn", "--mark-every", 100] if self.ecn else []))
        sh(f"""ip link set data mtu {self.mtu} up; ip addr replace {KERNELS}/24 dev data
               ip route replace 192.0.2.0/24 dev data src {KERNELS} {"features ecn" if self.ecn else ""}""")
        return server


def dial(server, count, handle):
    """Lets our end open its connections, each of which the kernel serves with handle(). Returns our final counters."""
    def accept():
        for _ in range(count):
            pool.submit(handle, listener.accept()[0])

    with socket.create_server((KERNELS, DIAL_PORT), backlog=256) as listener:
        pool = concurrent.futures.ThreadPoolExecutor(64)
        threading.Thread(target=accept, daemon=True).start()
        server.process.send_signal(signal.SIGUSR1)
        server.wait("all dialed connections have closed", lambda: server.lines("dialled"), 2 * WAIT_S)
    counters = server.finish()
    assert counters["dial.good"] == count and counters["dial.bad_bytes"] == 0
    return counters


def echo_back(connection):
    """Echoes until our end's FIN, and then closes."""
    with connection:
        while data := connection.recv(CHUNK):
            connection.sendall(data)


def bulk_and_short_connections(link, far):
    """A transfer in both directions at once, many short connections from either end, and path MTU discovery."""
    server = link.start_server(SHORT_COUNT, 32, SHORT_BYTES)
    echo(connect(OURS), 4 * MIB, lambda _: server.wait("the connection is reported", lambda: server.reports("conn")))
    # The MSS is the MTU minus 40 bytes of headers and 12 of options.
    assert {report["mss"] for report in server.reports("conn")} == {link.mtu - 52}
    with concurrent.futures.ThreadPoolExecutor(32) as pool:
        list(pool.map(lambda _: echo(connect(OURS), SHORT_BYTES), range(SHORT_COUNT)))
    is_routed = link.mtu == 1500
    if is_routed:
        with far.inside():
            echo(connect(OURS), MIB)
    counters = dial(server, SHORT_COUNT, echo_back)
    assert counters["closed_0"] == 1 + SHORT_COUNT + is_routed, "not all connections ended with FINs"
    assert not is_routed or counters["tcp.icmp_too_big"] >= 1
    return counters


def our_end_closes_first(link):
    return dial(link.start_server(LARGE_COUNT, 8, LARGE_BYTES), LARGE_COUNT, echo_back)


def kernel_closes_first(link):
    def greet(connection):
        with connection:
            connection.sendall(bytes(LARGE_BYTES))
            connection.shutdown(socket.SHUT_WR)
            sizes.append(len(read_all(connection)))

    sizes = []
    counters = dial(link.start_server(LARGE_COUNT, 8, LARGE_BYTES, "--peer-first"), LARGE_COUNT, greet)
    wait_until("the kernel has all bytes of each connection", lambda: sizes == [LARGE_BYTES] * LARGE_COUNT)
    return counters


@pytest.mark.repetition(keep=["tap-True", "jumbo-packet-True"])
@pytest.mark.parametrize("device, ecn", [
    ("tap", True), ("packet", False), ("jumbo-packet", True),
    *(pytest.param(*case, marks=pytest.mark.long) for case in (("tap", False), ("packet", True), ("jumbo-tap", False)))])
def test_interop(netns, namespace, device, ecn):
    link, far = Link(namespace, device, ecn), namespace("far")
    route_to(far)
    narrow_route_to(far)
    runs = [bulk_and_short_connections(link, far), our_end_closes_first(link), kernel_closes_first(link)]
    marks, reductions = (sum(counters[name] for counters in runs) for name in ("tcp.ecn_ce_rx", "tcp.ecn_reductions"))
    assert (marks > 0 and reductions > 0) == ecn

# SPDX-License-Identifier: Apache-2.0
"""Tests our TCP stack against the kernel's by echoing random bytes over a tap port."""
import pathlib
import socket
import time

import pytest

from harness.common import MIB, need, wait_until
from harness.namespaces import sh
from integration.kernel.echo_server import EchoServer, connect, echo

pytestmark = pytest.mark.usefixtures("netns")

OURS, KERNELS = "192.0.2.1", "192.0.2.2"
LOSS = "--impair drop=0.02"
LONG = [pytest.mark.long, pytest.mark.timeout(1800)]


def kernel_counters():
    """Returns the kernel's Tcp, TcpExt and IpExt counters."""
    lines = [line.split() for name in ("snmp", "netstat") for line in pathlib.Path("/proc/net", name).open()]
    return {name: int(value) for names, values in zip(lines[::2], lines[1::2])
            if names[0] in ("Tcp:", "TcpExt:", "IpExt:") for name, value in zip(names[1:], values[1:])}


def start_server(options, offload="on", route=""):
    """Starts the server with its options, and configures the offloads and the route of the kernel's end."""
    need("ethtool")
    server = EchoServer("net_tap0,iface=vtap", "--addr", OURS, *options.split())
    # Select the congestion control per route, because some hosts forbid the sysctl in a namespace.
    sh(f"""ip addr add {KERNELS}/24 dev vtap; ip link set vtap up
           ip route replace 192.0.2.0/24 dev vtap src {KERNELS} congctl cubic {route}
           ethtool -K vtap gso {offload} gro {offload}""")
    return server


def transfer(server, mib, meanwhile=None):
    """Echoes the bytes on one connection, stops the server, and returns its counters and those of the kernel."""
    connection = connect(OURS)
    assert connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_CONGESTION, 16).startswith(b"cubic")
    echo(connection, mib * MIB, meanwhile)
    ours, kernels = server.finish(), kernel_counters()
    assert kernels["InCsumErrors"] == 0
    assert ours["closed_0"] == 1, "the connection did not end with FINs"
    return ours, kernels


def check_repairs(ours, kernels):
    assert ours["port.impair_rx_drops"] > 0 and ours["port.impair_tx_drops"] > 0
    assert ours["tcp.rtx_segments"] > 0 and kernels["RetransSegs"] > 0


# With --tso, the stack sends super-segments, which the port cuts if the device cannot.
@pytest.mark.parametrize("options, offload, mib", [
    ("", "on", 8), ("", "off", 8), ("--checksum hw", "on", 8),
    ("--checksum hw --tso on", "on", 8), ("--checksum sw --tso on", "on", 8),
    pytest.param("", "on", 100, marks=LONG), pytest.param("", "off", 100, marks=LONG)])
def test_clean(options, offload, mib):
    transfer(start_server(options, offload), mib)


@pytest.mark.parametrize("options, offload, mib", [
    ("", "on", 8), ("--tso on", "on", 5),
    pytest.param("", "on", 100, marks=LONG), pytest.param("", "off", 100, marks=LONG)])
def test_loss(options, offload, mib):
    check_repairs(*transfer(start_server(f"{LOSS} {options}", offload), mib))


def test_ecn():
    """The kernel requests ECN, and each hundredth frame is marked. Both ends see marks, and lose nothing."""
    server = start_server("--mark-every 100", route="features ecn")
    ours, kernels = transfer(server, 8, lambda _: server.wait("ECN is in use", lambda: server.reports("conn")[-1]["ecn"]))
    assert kernels["InECT0Pkts"] > 0 and kernels["InCEPkts"] > 0
    assert ours["tcp.ecn_ce_rx"] > 0 and ours["tcp.ecn_reductions"] > 0
    # Only timers cause retransmissions: tail loss probes, and timeouts if the machine has stalled the other end.
    assert ours["tcp.rtx_segments"] <= ours["tcp.tlp"] or ours["tcp.rto"] > 0
    assert kernels["RetransSegs"] <= kernels["TCPLossProbes"] or kernels["TCPTimeouts"] > 0


@pytest.mark.parametrize("options, mib, closed_s", [
    ("", 16, 3), pytest.param("", 100, 60, marks=LONG), pytest.param(LOSS, 100, 60, marks=LONG)])
def test_stopped_reader(options, mib, closed_s):
    """The client sends without reading. Both ends must close their windows, probe, and recover afterwards."""
    def stay_closed(unsent):
        def is_blocked():
            before = unsent()
            time.sleep(1)
            return unsent() == before

        def is_probing():
            # After a loss, the kernel may shrink its window below the data in flight. Retransmissions are the probes then.
            conn = server.reports("conn")[-1]
            has_shrunk = conn["send_window"] < min(conn["unacked"], conn["mss"])
            return server.stat()["tcp.probes"] or (has_shrunk and conn["backoff"])

        server.wait("our stack probes the kernel's window", is_probing)
        wait_until("the kernel probes our window", lambda: kernel_counters()["TCPWinProbe"])
        time.sleep(closed_s)
        wait_until("flow control has stopped the sender", is_blocked)
        assert unsent() > 0

    server = start_server(options)
    counters = transfer(server, mib, stay_closed)
    if options == LOSS:
        check_repairs(*counters)

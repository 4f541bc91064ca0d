# SPDX-License-Identifier: Apache-2.0
"""Tests that a memif or vhost port survives the exit of its peer under load, and reconnects."""
import itertools
import os
import signal
import socket

import pytest

from harness.common import wait_until
from harness.port_program import PortProgram

DEVICES = {
    "memif": {"listener": "net_memif0,role=server,socket={}", "dialer": "net_memif0,role=client,socket={}"},
    "memif-abstract": {"listener": "net_memif0,role=server,socket={},socket-abstract=yes",
                       "dialer": "net_memif0,role=client,socket={},socket-abstract=yes"},
    "vhost": {"listener": "net_vhost0,iface={}", "dialer": "net_virtio_user0,path={}"},
}
ROLES = ("listener", "dialer")
GROW = 300  # The number of new frames that proves that traffic flows.
HASTY_CLIENTS = 500


class Peer(PortProgram):
    """One end of a port, which floods the other end."""

    def __init__(self, kind, role, path):
        # Like a restarted node, the process reuses its DPDK file prefix and cleans up after a kill.
        prefix = f"peer-loss-{os.getpid()}-{role}"
        self.runtime_folder = f"/var/run/dpdk/{prefix}"
        super().__init__("test/integration/port/port_peer", "--device", DEVICES[kind][role].format(path), "--mode", "load",
                         "--report-ms", 50, "--size", 256, "--sum", "--prefix", prefix)


@pytest.fixture
def path(tmp_path):
    """The path of the port's socket, in a folder of its own."""
    (tmp_path / "port").mkdir()
    return tmp_path / "port/socket"


def wait_flow(survivor, peer):
    """Waits until both ends have received GROW more frames."""
    for end in (peer, survivor):
        end.wait("the port is open", end.stat)
    base = survivor.stat()["rx"]
    survivor.wait("frames flow in both directions",
                  lambda: peer.has_exited() or survivor.stat()["rx"] > base + GROW and peer.stat()["rx"] > GROW)
    assert not peer.has_exited()


@pytest.mark.repetition(keep=["memif-listener-SIGKILL-3", "vhost-dialer-SIGKILL-3"])
@pytest.mark.parametrize("kind, role, signal_name, times", [
    *itertools.product(("memif", "vhost"), ROLES, ["SIGKILL"], [3]),
    *(pytest.param(*case, marks=pytest.mark.long) for case in itertools.product(DEVICES, ROLES, ("SIGTERM", "SIGKILL"), [10]))])
def test_survivor_reconnects(path, kind, role, signal_name, times):
    """The survivor has the given role. At the end, all its buffers must be free, and no file may be left."""
    number = signal.Signals[signal_name]
    other_role = "dialer" if role == "listener" else "listener"
    survivor = Peer(kind, role, path)
    for _ in range(times):
        peer = Peer(kind, other_role, path)
        wait_flow(survivor, peer)
        assert peer.stop(number, statuses=[0 if number == signal.SIGTERM else -number])["bad"] == 0
        assert not os.path.exists(peer.runtime_folder)
    # The last peer removes the files that a killed process has left.
    peer = Peer(kind, other_role, path)
    wait_flow(survivor, peer)
    for end in (peer, survivor):
        end.stop()
        assert not os.path.exists(end.runtime_folder)
    assert not os.listdir(path.parent)
    assert kind == "vhost" or survivor.stat()["callbacks"] > 0, "no callback of the driver was quiesced"


@pytest.mark.parametrize("kind, socket_type", [("memif", socket.SOCK_SEQPACKET), ("vhost", socket.SOCK_STREAM)],
                         ids=["memif", "vhost"])
def test_hasty_clients(path, kind, socket_type):
    """Clients connect to the listening end, and disconnect before the handshake.

    One such client, for example a peer that redials while the listener is busy, used to make EAL panic.
    """
    def connects():
        with socket.socket(socket.AF_UNIX, socket_type) as s:
            return s.connect_ex(str(path)) == 0

    listener = Peer(kind, "listener", path)
    for _ in range(HASTY_CLIENTS):
        wait_until("the listener accepts a client", connects)
    dialer = Peer(kind, "dialer", path)
    wait_flow(listener, dialer)
    dialer.stop()
    listener.stop()

# SPDX-License-Identifier: Apache-2.0
"""kernel_echo, which is an echo server on our TCP stack, and the kernel's clients and networks around that server."""
import concurrent.futures
import os
import random
import socket

from harness.common import KIB, WAIT_S, need, skip
from harness.namespaces import sh
from harness.port_program import PortProgram

PORT = 7
SEED = int(os.environ.get("RP_SEED", 1))
CHUNK = 64 * KIB
_senders = concurrent.futures.ThreadPoolExecutor(32)


class EchoServer(PortProgram):
    def __init__(self, device, *words):
        if "tap" in device and not os.path.exists("/dev/net/tun"):
            skip("the host has no /dev/net/tun")
        super().__init__("test/integration/kernel/kernel_echo", "--device", device, "--port", PORT, "--seed", SEED,
                         "--report-ms", 200, *words)
        self.wait("the server is ready", lambda: self.lines("ready"))

    def finish(self, **options):
        """Stops the server, which must have received no bad checksum, and returns its final counters."""
        counters = self.stop(**options)
        assert counters["net.drop_ip_csum"] == counters["net.drop_l4_csum"] == 0
        return counters


def connect(address):
    return socket.create_connection((address, PORT), timeout=2 * WAIT_S)


def echo(connection, size, meanwhile=None):
    """Sends random bytes and half-closes, while it reads the echo up to the server's FIN and compares that echo.

    After the first part of the echo, the reader pauses for meanwhile(unsent). unsent() returns a number of bytes.
    """
    data, sent = random.randbytes(size), 0

    def send():
        nonlocal sent
        while sent < size:
            sent += connection.send(data[sent:sent + CHUNK])
        connection.shutdown(socket.SHUT_WR)

    sender = _senders.submit(send)
    received = connection.recv(CHUNK)
    if meanwhile:
        meanwhile(lambda: size - sent)
    received += read_all(connection)
    sender.result()
    connection.close()
    is_intact = received == data
    assert is_intact, f"{len(received)} of {size} bytes came back, or other bytes"


def read_all(connection):
    return b"".join(iter(lambda: connection.recv(CHUNK), b""))


def add_veth(space, name, mtu=1500):
    """Connects the test's namespace to another one with a veth pair, whose ends have the same name.

    With checksum offload, packets would reach our stack with incomplete checksums.
    """
    need("ethtool")
    sh(f"ip link add {name} type veth peer name {name} netns {space.name}")
    for run_script in (sh, space.sh):
        run_script(f"ethtool -K {name} tx off gro off; ip link set {name} mtu {mtu} up")


def route_to(far):
    """Makes the test's namespace the router of the host in the namespace `far`, which has 10.9.0.9 and fd09::9."""
    add_veth(far, "side")
    sh("""echo 1 >/proc/sys/net/ipv4/ip_forward; echo 1 >/proc/sys/net/ipv6/conf/all/forwarding
          ip addr add 10.9.0.1/24 dev side; ip addr add fd09::1/64 dev side nodad""")
    far.sh("""ip addr add 10.9.0.9/24 dev side; ip addr add fd09::9/64 dev side nodad
              ip route add default via 10.9.0.1 advmss 1460; ip route add default via fd09::1 advmss 1440""")


def narrow_route_to(far):
    """Lowers the MTU behind the router. The far host still advertises the MSS of an MTU of 1500."""
    for run_script in (sh, far.sh):
        run_script("ip link set side mtu 1400")

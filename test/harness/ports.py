# SPDX-License-Identifier: Apache-2.0
"""Reserves TCP ports for the servers that tests and benchmarks start and restart."""
import os
import socket

FIRST = 10000  # Above the default ports of the servers that the tests use.
_held = []


def _reserve(port):
    """Marks a port as reserved. Returns False if the port is already reserved or in use."""
    name = socket.socket(socket.AF_UNIX)
    try:
        name.bind(f"\0ringpost-test-port-{port}")
        with socket.socket() as s:
            s.bind(("", port))
    except OSError:
        name.close()
        return False
    _held.append(name)
    return True


def free_port(count=1):
    """Returns the first of `count` consecutive unused ports, which no other caller in any process gets until this
    process exits.

    An abstract unix socket marks the reservation. An ephemeral port would not work, because the kernel may reuse it
    for another bind or connect while the server is down.
    """
    with open("/proc/sys/net/ipv4/ip_local_port_range", encoding="ascii") as f:
        low, high = map(int, f.read().split())
    ports = [*range(FIRST, low), *range(max(high + 1, FIRST), 65536)] or range(FIRST, 65536)
    for _ in range(1000):
        port = ports[int.from_bytes(os.urandom(4), "little") % len(ports)]
        if all(p in ports and _reserve(p) for p in range(port, port + count)):
            return port
    raise OSError("no free TCP port among 1000 that were tried")

# SPDX-License-Identifier: Apache-2.0
"""TCP ports for servers that tests and benchmarks start, stop and start again."""
import os
import socket

FIRST = 10000  # above what the servers of the tests listen on by default
_held = []


def free_port():
    """A port that nobody listens on, and that no caller in any process gets until this process ends.

    A port of the kernel's choice would not do: once it is closed the next bind or connect may get the same.
    """
    with open("/proc/sys/net/ipv4/ip_local_port_range", encoding="ascii") as f:
        low, high = map(int, f.read().split())
    ports = [*range(FIRST, low), *range(max(high + 1, FIRST), 65536)] or range(FIRST, 65536)
    for _ in range(1000):
        port = ports[int.from_bytes(os.urandom(4), "little") % len(ports)]
        name = socket.socket(socket.AF_UNIX)
        try:
            name.bind(f"\0ringpost-test-port-{port}")
            with socket.socket() as s:
                s.bind(("", port))
        except OSError:
            name.close()
            continue
        _held.append(name)
        return port
    raise OSError("no free TCP port among 1000 that were tried")

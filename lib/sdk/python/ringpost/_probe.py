# SPDX-License-Identifier: Apache-2.0
"""Finds a node that has a Raft leader. A probe only reads the greeting, so a probe costs the node no TLS and no login."""
import asyncio
import contextlib
import ipaddress
import json
from socket import SOCK_STREAM

Address = tuple[str, int]

# The time for the greeting at one IP address.
_PROBE_S = 2
# The delay between the probes of two nodes. Usually the first probe ends the search.
_STAGGER_S = 0.25


async def find_leader(addresses: list[Address]) -> Address | None:
    """Probes the nodes in their order, and returns the first one that reports a leader."""
    probes = [asyncio.create_task(_probe(address, index * _STAGGER_S)) for index, address in enumerate(addresses)]
    try:
        for probe in asyncio.as_completed(probes):
            if address := await probe:
                return address
        return None
    finally:
        for task in probes:
            task.cancel()


async def _probe(address: Address, delay_s: float) -> Address | None:
    await asyncio.sleep(delay_s)
    with contextlib.suppress(Exception):
        for ip in await look_up(address):
            with contextlib.suppress(OSError, asyncio.TimeoutError):
                greeting = await asyncio.wait_for(_read_greeting(ip, address[1]), _PROBE_S)
                return address if json.loads(greeting.removeprefix(b"INFO "))["ringpost_leader"] else None
    return None


async def _read_greeting(ip: str, port: int) -> bytes:
    reader, writer = await asyncio.open_connection(ip, port)
    try:
        return await reader.readuntil(b"\r\n")
    finally:
        writer.close()


async def look_up(address: Address) -> list[str]:
    """Returns the IP addresses of a host.

    Only the resolver's own timeouts bound the lookup. A shorter limit would end every attempt before the resolver has
    asked its second name server.
    """
    host, port = address
    if is_ip(host):
        return [host]
    found = await asyncio.get_running_loop().getaddrinfo(host, port, type=SOCK_STREAM)
    return [str(target[0]) for *_, target in found]


def is_ip(host: str) -> bool:
    """Returns true for an IP address, and false for a name."""
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    return True

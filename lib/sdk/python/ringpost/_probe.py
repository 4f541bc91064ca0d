# SPDX-License-Identifier: Apache-2.0
"""Finds a node that has a Raft leader. A probe only reads the greeting, so a probe costs the node no TLS and no login."""
import asyncio
import contextlib
import ipaddress
import json
import socket
from collections.abc import Awaitable, Callable
from typing import TypeVar

from ._threads import in_daemon_thread

T = TypeVar("T")
R = TypeVar("R")
Address = tuple[str, int]

# The time for the greeting at one IP address.
_PROBE_S = 2
# The delay between the probes of two nodes, or of two IP addresses of a node. Usually the first probe ends the search.
_STAGGER_S = 0.25


async def find_leader(addresses: list[Address]) -> Address | None:
    """Probes the nodes in their order, and returns the first one that reports a leader."""
    return await _first_answer(_probe, addresses)


async def _first_answer(probe: Callable[[T], Awaitable[R | None]], targets: list[T]) -> R | None:
    """Probes the targets in their order, without waiting for a slow one, and returns the first result other than None."""
    async def in_turn(index: int) -> R | None:
        await asyncio.sleep(index * _STAGGER_S)
        with contextlib.suppress(Exception):
            return await probe(targets[index])
        return None

    tasks = [asyncio.create_task(in_turn(index)) for index in range(len(targets))]
    try:
        for earliest in asyncio.as_completed(tasks):
            answer = await earliest
            if answer is not None:
                return answer
        return None
    finally:
        for task in tasks:
            task.cancel()


async def _probe(address: Address) -> Address | None:
    async def reports_leader(ip: str) -> bool:
        greeting = await asyncio.wait_for(_read_greeting(ip, address[1]), _PROBE_S)
        return bool(json.loads(greeting.removeprefix(b"INFO "))["ringpost_leader"])

    return address if await _first_answer(reports_leader, await look_up(address)) else None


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
    found = await in_daemon_thread(lambda: socket.getaddrinfo(host, port, type=socket.SOCK_STREAM), "ringpost-lookup")
    return list(dict.fromkeys(str(target[0]) for *_, target in found))


def is_ip(host: str) -> bool:
    """Returns true for an IP address, and false for a name."""
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    return True

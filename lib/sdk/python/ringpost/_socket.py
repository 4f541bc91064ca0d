# SPDX-License-Identifier: Apache-2.0
"""One NATS connection: its greeting, TLS, login and pings, and the node's announcements."""
import asyncio
import collections
import contextlib
import json
import os
import socket
import ssl
import urllib.parse
import weakref
from collections.abc import Callable
from typing import Any

from ._log import log
from ._probe import Address
from ._wire import LINE_BYTES_MAX, Wire

# The time for a node's greeting, which even a busy node sends at once.
_GREETING_S = 5
# The time for the TLS handshake, and again for the login. A busy node queues both, and a client that left meanwhile would
# waste the node's work. An overloaded node prefers a new attempt to an older attempt.
_LOGIN_S = 12
_CLOSE_S = 1
_PING_S = 1
# A connection is silent after this many pings without any input.
_PINGS_MAX = 3
_OPTIONS = {"lang": "python3", "protocol": 1, "verbose": False, "pedantic": False, "headers": True, "no_responders": True}

_tcp_sockets: weakref.WeakSet[socket.socket] = weakref.WeakSet()


class ServerError(Exception):
    """Has the text of a server's -ERR line."""


class TlsMissing(Exception):
    """Reports a node without TLS to a client that insists on TLS."""


class Socket:
    """One NATS connection, which never reconnects.

    Attributes:
        wire: The carrier of the connection's messages.
        lost: A future that tells that the connection has ended.
        failure: Why the connection has ended.
        silent: An event that is set while the pings have had no answer for seconds.
        heard: An event that is set whenever `silent` is not.
        draining: The client should send no new work to this node.
        is_lame_duck: The node has announced that it will answer the open requests, and then close the connection.
        leaderless: An event that is set while the node reports that it has no Raft leader.
        peers: The other nodes that this node has announced.
        max_payload: The size limit of a message with its headers.
    """

    def __init__(self, address: Address, ip: str) -> None:
        """`ip` is one IP address of the host in `address`."""
        self._loop = asyncio.get_running_loop()
        self.address = address
        self.wire = Wire(self._on_line, self._fail)
        self.lost: asyncio.Future[None] = self._loop.create_future()
        self.failure: Exception = ConnectionError("the client has left the node")
        self.silent = asyncio.Event()
        self.heard = asyncio.Event()
        self.heard.set()
        self.draining = False
        self.is_lame_duck = False
        self.leaderless = asyncio.Event()
        self.peers: set[Address] = set()
        self.max_payload = 0
        self._target = (ip, address[1])
        # Each unanswered PING has a future here.
        self._pongs: collections.deque[asyncio.Future[None]] = collections.deque()
        self._pinger: asyncio.TimerHandle | None = None

    async def open(self, login: dict[str, str], tls: ssl.SSLContext | None, tls_name: str,
                   on_greeting: Callable[[], None]) -> None:
        """Connects and logs in, with one attempt. After an exception, the caller must still call discard().

        Args:
            login: The credentials, as members of CONNECT.
            tls: The configuration of a client that insists on TLS. With None, the node decides.
            tls_name: The name that the node's certificate must have.
            on_greeting: Is called when the node has shown that it is alive.
        """
        tcp = socket.socket(socket.AF_INET6 if ":" in self._target[0] else socket.AF_INET)
        _tcp_sockets.add(tcp)
        try:
            greeting = await asyncio.wait_for(self._read_greeting(tcp), _GREETING_S)
            on_greeting()
            tls = _choose_tls(greeting, tls)
            if tls:
                # Anyone can forge the greeting. The node repeats its peers after the login.
                greeting.pop("connect_urls", None)
            self._on_info(greeting)
        except BaseException:
            tcp.close()
            raise
        if tls:
            await self._loop.create_connection(lambda: self.wire, sock=tcp, ssl=tls, server_hostname=tls_name,
                                               ssl_handshake_timeout=_LOGIN_S)
        else:
            await self._loop.create_connection(lambda: self.wire, sock=tcp)
        await self.flush(_LOGIN_S, f"CONNECT {json.dumps(_OPTIONS | login)}")
        self._pinger = self._loop.call_later(_PING_S, self._check_liveness, self.wire.reads, 0)

    async def flush(self, timeout_s: float | None, *lines: str) -> None:
        """Writes any control lines, and waits until the node has read everything. Raises `failure` or a timeout."""
        pong = self._ping(*lines)
        await asyncio.wait([pong, self.lost], timeout=timeout_s, return_when=asyncio.FIRST_COMPLETED)
        if self.lost.done():
            raise self.failure
        if not pong.done():
            raise asyncio.TimeoutError

    def abandon(self) -> None:
        """Marks the connection as ended."""
        if self._pinger:
            self._pinger.cancel()
        if not self.lost.done():
            self.lost.set_result(None)

    async def discard(self) -> None:
        """Closes the connection, without waiting long for a node that accepts no data."""
        self.abandon()
        await self.wire.close(_CLOSE_S)

    async def _read_greeting(self, tcp: socket.socket) -> dict[str, Any]:
        tcp.setblocking(False)
        tcp.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        await self._loop.sock_connect(tcp, self._target)
        data = b""
        while not data.endswith(b"\n") and len(data) < LINE_BYTES_MAX:
            part = await self._loop.sock_recv(tcp, LINE_BYTES_MAX)
            if not part:
                raise ConnectionError("the server has closed the connection without a greeting")
            data += part
        lines = data.splitlines()
        if lines[-1].startswith(b"-ERR "):
            raise _server_error(lines[-1])
        if not lines[0].startswith(b"INFO {"):
            raise ConnectionError(f"the server does not speak NATS, and has sent {data[:40]!r}")
        return dict(json.loads(lines[0].removeprefix(b"INFO ")))

    def _ping(self, *earlier_lines: str) -> asyncio.Future[None]:
        self._pongs.append(self._loop.create_future())
        self.wire.write_lines(*earlier_lines, "PING")
        return self._pongs[-1]

    def _check_liveness(self, earlier_reads: int, unanswered: int) -> None:
        # Any input answers the pings, because a PING or its PONG can wait behind a large message.
        if self.wire.reads != earlier_reads:
            unanswered = 0
        if unanswered == _PINGS_MAX:
            self.heard.clear()
            self.silent.set()
            self.wire.on_next_read = self._end_silence
        self._ping()
        self._pinger = self._loop.call_later(_PING_S, self._check_liveness, self.wire.reads, unanswered + 1)

    def _end_silence(self) -> None:
        self.silent.clear()
        self.heard.set()

    def _on_line(self, line: bytes) -> None:
        if line == b"PING":
            self.wire.write_lines("PONG")
        elif line == b"PONG" and self._pongs:
            self._pongs.popleft().set_result(None)
        elif line.startswith(b"INFO "):
            self._on_info(json.loads(line.removeprefix(b"INFO ")))
        elif line.startswith(b"-ERR "):
            self._fail(_server_error(line))
        elif line not in (b"PONG", b"+OK"):
            raise ConnectionError(f"the server has sent the unknown line {line[:40]!r}")

    def _on_info(self, info: dict[str, Any]) -> None:
        self.max_payload = info.get("max_payload", self.max_payload)
        if info.get("ldm"):
            self.draining = True
            self.is_lame_duck = True
        if info.get("ringpost_leader", True):
            self.leaderless.clear()
        else:
            self.leaderless.set()
        for text in info.get("connect_urls") or ():
            with contextlib.suppress(ValueError):
                url = urllib.parse.urlsplit(f"nats://{text}")
                if url.hostname and url.port:
                    self.peers.add((url.hostname, url.port))
        self.peers.discard(self._target)

    def _fail(self, error: Exception) -> None:
        if self.lost.done():
            return
        # The dialer reports the failures before the login.
        if self._pinger:
            log.info("the connection to %s:%d has failed: %r", *self.address, error)
        self.failure = error
        self.abandon()


def _choose_tls(greeting: dict[str, Any], configured: ssl.SSLContext | None) -> ssl.SSLContext | None:
    if greeting.get("tls_required"):
        return configured or ssl.create_default_context()
    if configured and not greeting.get("tls_available"):
        raise TlsMissing("the client requires TLS, but the node does not offer it (nats.tls)")
    return configured


def _server_error(line: bytes) -> ServerError:
    return ServerError(line.removeprefix(b"-ERR ").strip(b"'").decode(errors="replace"))


def _disconnect_child() -> None:
    """Takes the connections from a forked child, which would keep them open after the parent has died."""
    for tcp in _tcp_sockets:
        if tcp.fileno() >= 0:
            # The child's copy of the socket object still owns the number, so the number must stay in use.
            null = os.open(os.devnull, os.O_RDWR)
            os.dup2(null, tcp.fileno(), inheritable=False)
            os.close(null)


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_disconnect_child)

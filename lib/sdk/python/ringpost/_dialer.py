# SPDX-License-Identifier: Apache-2.0
"""Finds a node that accepts a NATS connection."""
import asyncio
import contextlib
import inspect
import ipaddress
import logging
import math
import os
import random
import ssl
import time
import urllib.parse
import weakref
from collections.abc import Awaitable, Callable, Iterable
from socket import SOCK_STREAM
from typing import Any

from nats.aio.client import Client as Nats
from nats.errors import SecureConnWantedError, StaleConnectionError

log = logging.getLogger("ringpost")

Path = str | os.PathLike[str]
Address = tuple[str, int]
Token = str | Callable[[], str | Awaitable[str]]

DEFAULT_SERVER = "nats://localhost:4222"
_CONNECT_S = 5
# The next node is tried after this time, so that a silent node does not use up the time for resuming.
_STAGGER_S = 0.25
_CLOSE_S = 1
# A connection ends after this many unanswered pings, which are a second apart. On a slow network a ping can wait
# longer behind one large message, so the limit doubles whenever a young connection ends in that way.
_PINGS_MIN = 3
_PINGS_MAX = 48
_YOUNG_S = 60
_WAIT_RETRY_S = 0.2

_sockets: weakref.WeakSet["Socket"] = weakref.WeakSet()


class DialError(ConnectionError):
    """Reports that no node has accepted a connection.

    Attributes:
        is_refusal: A node has refused the password, the token or the client certificate.
        is_misconfigured: The client has refused a node, because of its certificate or its lack of TLS.
    """

    is_refusal = False
    is_misconfigured = False


class Socket(Nats):
    """One NATS connection, which never reconnects. The future `lost` tells that the connection has ended."""

    def __init__(self, address: Address) -> None:
        super().__init__()
        self.address = address
        self.lost: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self.draining = False
        self.created_at = time.monotonic()
        _sockets.add(self)

    def descriptor(self) -> int:
        """Returns the file descriptor of the connection, or -1."""
        writer = getattr(self._transport, "_bare_io_writer", None)
        if writer is None or writer.transport.is_closing():
            return -1
        return int(writer.get_extra_info("socket").fileno())

    def abandon(self) -> None:
        """Marks the connection as ended."""
        if not self.lost.done():
            self.lost.set_result(None)

    async def open(self, ip: str, **options: Any) -> None:
        """Connects to one IP address of the node and logs in, with one attempt."""
        port = self.address[1]
        await self.connect(
            f"nats://[{ip}]:{port}" if ":" in ip else f"nats://{ip}:{port}", allow_reconnect=False,
            connect_timeout=_CONNECT_S, ping_interval=1, skip_subject_validation=True,
            error_cb=self._on_error, closed_cb=self._on_closed, lame_duck_mode_cb=self._on_draining, **options)

    async def discard(self) -> None:
        """Closes the connection, without waiting for a node that accepts no data."""
        with contextlib.suppress(Exception):
            await asyncio.wait_for(self.close(), _CLOSE_S)

    async def _close(self, status: int, do_cbs: bool = True) -> None:
        # nats-py writes its buffer before it cleans up and calls back, which fails or hangs on a broken connection.
        self._pending_data_size = 0
        self.abandon()
        await super()._close(status, do_cbs)

    async def _on_error(self, error: Exception) -> None:
        if not self.is_connected and not self.is_closed:
            raise error  # Otherwise nats-py repeats the attempt to connect.
        log.info("the connection to %s:%d has failed: %r", *self.address, error)
        self.abandon()

    async def _on_closed(self) -> None:
        self.abandon()

    async def _on_draining(self) -> None:
        self.draining = True


class Dialer:
    """Has the addresses of the nodes and the credentials. connect() describes the arguments."""

    def __init__(self, servers: str | Iterable[str], user: str | None, password: str | None, token: Token | None,
                 ca: Path | None, cert: Path | None, key: Path | None, tls: ssl.SSLContext | None,
                 wait_for_node: float) -> None:
        urls = _parse_servers(servers)
        for url in urls:
            if url.username and user is None and token is None:
                name = urllib.parse.unquote(url.username)
                if url.password is None:
                    token = name
                else:
                    user, password = name, urllib.parse.unquote(url.password)
        if not all(isinstance(value, str | None) for value in (user, password)):
            raise TypeError("user and password must be strings")
        if not isinstance(token, str | None) and not callable(token):
            raise TypeError(f"token must be a string or a function that returns one, not {type(token).__name__}")
        if (user is None) != (password is None) or (user is not None and token is not None):
            raise ValueError("a login needs either both user and password, or a token")
        if tls is None and (ca or cert or key or any(url.scheme == "tls" for url in urls)):
            tls = _tls_context(ca, cert, key)
        elif not isinstance(tls, ssl.SSLContext | None):
            raise TypeError(f"tls must be an ssl.SSLContext, not {type(tls).__name__}; a tls:// URL also enables TLS")
        elif ca or cert or key:
            raise ValueError("tls cannot be combined with ca, cert or key; load the files into the context")
        if not isinstance(wait_for_node, (int, float)) or isinstance(wait_for_node, bool):
            raise TypeError(f"wait_for_node must be a number of seconds, not {type(wait_for_node).__name__}")
        if math.isnan(wait_for_node) or wait_for_node < 0:
            raise ValueError(f"wait_for_node must be at least 0 seconds, but is {wait_for_node}")
        self._wait_s = wait_for_node
        self._options = {"user": user, "password": password, "tls": tls}
        self._token = None if callable(token) else token
        self._token_function = token if callable(token) else None
        self._configured = [(url.hostname or "", url.port or 4222) for url in urls]
        # The nodes that the cluster has announced, each with the name that its certificate must have.
        self._announced: dict[Address, str] = {}
        self._previous: Address | None = None
        self._pings = _PINGS_MIN

    def learn(self, ended: Socket) -> None:
        """Takes over what a connection has found out about the cluster and the network."""
        self._previous = ended.address
        name = self._announced.get(ended.address, ended.address[0])
        peers = [(url.hostname or "", url.port or 4222) for url in ended.discovered_servers]
        self._announced = {address: name if _is_ip(address[0]) else address[0]
                           for address in (*peers, ended.address) if address not in self._configured}
        slow = isinstance(ended.last_error, StaleConnectionError) and time.monotonic() - ended.created_at < _YOUNG_S
        self._pings = min(2 * self._pings, _PINGS_MAX) if slow else _PINGS_MIN

    async def dial_first(self) -> Socket:
        """Makes the first connection, and waits for a node as long as the application allows. Raises DialError."""
        deadline = time.monotonic() + self._wait_s
        level = logging.WARNING
        while True:
            try:
                return await self.dial()
            except DialError as error:
                if error.is_refusal or error.is_misconfigured or time.monotonic() >= deadline:
                    raise
                log.log(level, "%s; still trying", error)
                level = logging.DEBUG
            await asyncio.sleep(_WAIT_RETRY_S)

    async def dial(self) -> Socket:
        """Tries each node once, and the node of the previous connection last. Raises DialError."""
        failures = []
        errors: list[BaseException] = []
        try:
            await self._renew_token()
        except Exception as failure:
            # The earlier token may still be valid. If it is not, the nodes refuse it.
            failures.append(f"the token function has failed: {failure!r}")
            if self._token is None:
                raise DialError(f"cannot connect to Ringpost, because {failures[0]}") from failure
            log.info("%s; using the previous token", failures[0])
        addresses = [*self._configured, *self._announced]
        random.shuffle(addresses)
        addresses.sort(key=lambda address: address == self._previous)
        attempts: dict[asyncio.Task[Socket], Address] = {}
        try:
            while addresses or attempts:
                if addresses:
                    attempts[asyncio.create_task(self._open(addresses[0]))] = addresses[0]
                    del addresses[0]
                done, _ = await asyncio.wait(attempts, timeout=_STAGGER_S, return_when=asyncio.FIRST_COMPLETED)
                for attempt in done:
                    host, port = attempts.pop(attempt)
                    error = attempt.exception()
                    if error is None:
                        return attempt.result()
                    if isinstance(error, RuntimeError):
                        raise error  # The process cannot start the thread that looks up a name.
                    errors.append(error)
                    failures.append(f"{host}:{port}: {str(error) or f'no response within {_CONNECT_S} s'}")
        finally:
            for attempt in attempts:
                attempt.cancel()
            for result in await asyncio.gather(*attempts, return_exceptions=True):
                if isinstance(result, Socket):
                    await result.discard()
        summary = DialError(f"cannot connect to Ringpost ({'; '.join(failures)}); check that ringpostd listens "
                            "there (nats.listen), and check the login and TLS options")
        summary.is_refusal = any(map(_is_refusal, errors))
        summary.is_misconfigured = any(isinstance(e, (ssl.SSLCertVerificationError, SecureConnWantedError)) for e in errors)
        raise summary

    async def _renew_token(self) -> None:
        if not self._token_function:
            return
        token = await asyncio.wait_for(_call_function(self._token_function), _CONNECT_S)
        if not isinstance(token, str) or not token:
            raise TypeError(f"the token must be a string that is not empty, but has the type {type(token).__name__}")
        self._token = token

    async def _open(self, address: Address) -> Socket:
        """Connects to a node. Each IP address of the node has its own timeout, which begins after the lookup."""
        *others, last = await _look_up(address)
        for ip in others:
            try:
                return await self._open_ip(address, ip)
            except (OSError, asyncio.TimeoutError) as error:
                if isinstance(error, ssl.SSLError):
                    raise  # The node has answered.
        return await self._open_ip(address, last)

    async def _open_ip(self, address: Address, ip: str) -> Socket:
        socket = Socket(address)
        try:
            await socket.open(ip, tls_hostname=self._announced.get(address, address[0]),
                              max_outstanding_pings=self._pings, token=self._token, **self._options)
            if not socket.is_connected:
                raise ConnectionError("the node closed the connection during the login")
        except BaseException:
            await socket.discard()
            raise
        return socket


async def _look_up(address: Address) -> list[str]:
    """Returns the IP addresses of a host.

    Only the resolver's own timeouts bound the lookup. A shorter limit would end every attempt before the resolver has
    asked its second name server.
    """
    host, port = address
    if _is_ip(host):
        return [host]
    found = await asyncio.get_running_loop().getaddrinfo(host, port, type=SOCK_STREAM)
    return [str(target[0]) for *_, target in found]


async def _call_function(function: Callable[[], object]) -> object:
    """Returns the result of an application's function, which may block or be asynchronous."""
    result = function() if inspect.iscoroutinefunction(function) else await asyncio.to_thread(function)
    return await result if inspect.isawaitable(result) else result


def _is_refusal(error: BaseException) -> bool:
    if isinstance(error, ssl.SSLError):
        return "_ALERT_" in str(error)
    # nats-py has no exception type for an error during the login.
    return "authorization violation" in str(error).lower()


def _parse_servers(servers: str | Iterable[str]) -> list[urllib.parse.SplitResult]:
    texts = servers.split(",") if isinstance(servers, str) else list(servers) if isinstance(servers, Iterable) else None
    if texts is None or not all(isinstance(text, str) for text in texts):
        raise TypeError("servers must be a URL or a list of URLs")
    if not texts:
        raise ValueError(f"servers is empty; give a URL such as {DEFAULT_SERVER}")
    urls = []
    for text in map(str.strip, texts):
        with contextlib.suppress(ValueError):
            url = urllib.parse.urlsplit(text if "://" in text else f"nats://{text}")
            if url.scheme in ("nats", "tls") and url.hostname and url.port != 0:
                urls.append(url)
                continue
        raise ValueError(f"server URL {text.rpartition('@')[2]!r} is invalid; use nats://HOST:PORT or tls://HOST:PORT")
    return urls


def _tls_context(ca: Path | None, cert: Path | None, key: Path | None) -> ssl.SSLContext:
    if key and not cert:
        raise ValueError("key is set without cert; give the client certificate too")
    try:
        context = ssl.create_default_context(cafile=ca)
        if cert:
            context.load_cert_chain(cert, key)
    except OSError as error:
        raise ValueError(f"cannot load the TLS files (ca={ca}, cert={cert}, key={key}): {error}") from error
    return context


def _is_ip(host: str) -> bool:
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    return True


def _disconnect_child() -> None:
    """Takes the connections from a forked child, which would keep them open after the parent has died."""
    for socket in _sockets:
        descriptor = socket.descriptor()
        if descriptor >= 0:
            # The child's copy of the socket object still owns the number, so the number must stay in use.
            null = os.open(os.devnull, os.O_RDWR)
            os.dup2(null, descriptor, inheritable=False)
            os.close(null)


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_disconnect_child)

# SPDX-License-Identifier: Apache-2.0
"""Reads and writes the messages of a NATS connection in the callbacks of its transport."""
import asyncio
import collections
import contextlib
from collections.abc import Callable
from typing import NamedTuple, Protocol, cast

LINE_BYTES_MAX = 1 << 20
_READ_BYTES = 64 << 10
# A write takes no further message beyond this size, so a ping never waits behind the whole backlog.
_WRITE_BYTES = 256 << 10
# The transport gets a payload of this size as it is, because a copy would cost more than a further system call.
_DIRECT_BYTES = 64 << 10
_CRLF = b"\r\n"
_HEADER_VERSION = "NATS/1.0"
_CLOSED = "the node has closed the connection"


class Message(NamedTuple):
    """A message from the node."""

    subject: str
    data: bytes
    headers: dict[str, str] | None


class Timed(Protocol):
    """The sender of a message whose subject contains the time that is left."""

    def subject_now(self, subject: str) -> str:
        """Returns the subject for a message that has waited since it was queued with `subject`."""


class Wire(asyncio.BufferedProtocol):
    """Splits a connection's input into messages and control lines, and collects its messages into few writes."""

    def __init__(self, on_line: Callable[[bytes], None], on_error: Callable[[Exception], None]) -> None:
        """`on_line` gets each control line without its end, and `on_error` gets the cause of the connection's end."""
        # The number of reads that have brought data.
        self.reads = 0
        # Is called once, before the next data is handled.
        self.on_next_read: Callable[[], None] | None = None
        self._transport: asyncio.Transport | None = None
        self._closed = asyncio.Event()
        self._on_line = on_line
        self._on_messages: Callable[[list[Message]], None] = lambda messages: None
        self._on_error = on_error
        # The first `_filled` bytes are not parsed yet. If those begin with a message, `_wanted` is its size, and otherwise 0.
        self._buffer = bytearray(_READ_BYTES)
        self._view = memoryview(self._buffer)
        self._filled = 0
        self._wanted = 0
        self._has_needed_space = False
        self._outbox: collections.deque[tuple[str, bytes, str, dict[str, str] | None, Timed | None]] = collections.deque()
        self._is_congested = False
        # The transport has been congested since the outbox was last empty.
        self._is_behind = False

    def subscribe(self, on_messages: Callable[[list[Message]], None], *subjects: str) -> None:
        """Makes all subscriptions of the connection. `on_messages` gets the messages of each read."""
        self._on_messages = on_messages
        self.write_lines(*(f"SUB {subject} {sid}" for sid, subject in enumerate(subjects, 1)))

    def write_lines(self, *lines: str) -> None:
        """Writes control lines, which overtake the queued messages."""
        if self._transport and not self._transport.is_closing():
            self._transport.write("".join(f"{line}\r\n" for line in lines).encode())

    def queue(self, subject: str, payload: bytes, reply: str, headers: dict[str, str] | None, timed: Timed | None = None) -> None:
        """Adds a message to the next write. The caller has checked the subject, the headers and the size."""
        self._outbox.append((subject, payload, reply, headers, timed))

    def write(self, despite_congestion: bool = False) -> None:
        """Writes the queued messages. Those that the transport has no space for follow by themselves."""
        while self._outbox and self._transport and not self._transport.is_closing():
            if self._is_congested and not despite_congestion:
                return
            batch = bytearray()
            while self._outbox and len(batch) < _WRITE_BYTES:
                subject, payload, reply, headers, timed = self._outbox.popleft()
                if self._is_behind and timed:
                    subject = timed.subject_now(subject)
                batch += _head(subject, len(payload), reply, headers)
                if len(payload) >= _DIRECT_BYTES:
                    self._transport.write(batch)
                    self._transport.write(memoryview(payload))
                    batch = bytearray(_CRLF)
                    break
                batch += payload
                batch += _CRLF
            self._transport.write(batch)
        self._is_behind = self._is_congested

    def trim(self) -> None:
        """Gives a large buffer back unless a large message has arrived since the previous call."""
        if len(self._buffer) > _READ_BYTES > self._filled and not self._has_needed_space:
            self._resize(_READ_BYTES)
        self._has_needed_space = False

    async def close(self, timeout_s: float) -> None:
        """Ends the connection, and drops the data that the node has not taken within the timeout."""
        if self._transport is None:
            return
        if not self._transport.is_closing():
            self._transport.close()
        try:
            with contextlib.suppress(asyncio.TimeoutError):
                await asyncio.wait_for(self._closed.wait(), timeout_s)
        finally:
            self._abort()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)

    def get_buffer(self, sizehint: int) -> memoryview:
        # The read that ends a large message takes nothing of the next one, which would have to be moved.
        return self._view[self._filled:self._wanted if self._wanted > _READ_BYTES else self._filled + _READ_BYTES]

    def buffer_updated(self, nbytes: int) -> None:
        self.reads += 1
        if callback := self.on_next_read:
            self.on_next_read = None
            callback()
        self._filled += nbytes
        try:
            if self._filled >= self._wanted:
                self._on_messages(self._parse())
            if self._filled == len(self._buffer):
                # A wrong size must not reserve much more memory than the server has filled.
                self._resize(max(2 * self._filled, min(self._wanted, 32 * self._filled)))
        except Exception as error:
            self._abort()
            self._on_error(error)

    def pause_writing(self) -> None:
        self._is_congested = self._is_behind = True

    def resume_writing(self) -> None:
        self._is_congested = False
        # The transport is in the middle of a write of its own.
        asyncio.get_running_loop().call_soon(self.write)

    def eof_received(self) -> None:
        # The transport calls connection_lost() only when it has written its buffer.
        self._on_error(ConnectionError(_CLOSED))

    def connection_lost(self, exc: Exception | None) -> None:
        self._transport = None
        self._closed.set()
        self._on_error(exc or ConnectionError(_CLOSED))

    def _abort(self) -> None:
        if self._transport:
            self._transport.abort()

    def _resize(self, size: int) -> None:
        unparsed = self._view[:self._filled]
        self._buffer = bytearray(size)
        self._view = memoryview(self._buffer)
        self._view[:self._filled] = unparsed

    def _parse(self) -> list[Message]:
        """Consumes the complete messages and control lines, and returns the messages."""
        data, view, start, filled = self._buffer, self._view, 0, self._filled
        self._has_needed_space |= filled > _READ_BYTES
        self._wanted = 0
        messages = []
        while (line_end := data.find(_CRLF, start, filled)) >= 0:
            body = line_end + len(_CRLF)
            if not data.startswith((b"MSG ", b"HMSG "), start, line_end):
                self._on_line(bytes(data[start:line_end]))
                start = body
                continue
            words = data[start:line_end].split()
            end = body + _size(words[-1])
            if filled < end + len(_CRLF):
                self._wanted = end + len(_CRLF) - start
                break
            headers = None
            if words[0] == b"HMSG":
                headers_end = body + _size(words[-2])
                headers = _parse_headers(bytes(data[body:headers_end]))
                body = headers_end
            messages.append(Message(words[1].decode(), view[body:end].tobytes(), headers))
            start = end + len(_CRLF)
        self._filled = filled - start
        if start and self._filled:
            view[:self._filled] = view[start:filled]
        if line_end < 0 and self._filled > LINE_BYTES_MAX:
            raise ValueError(f"the server has sent a line of more than {LINE_BYTES_MAX} bytes")
        return messages


def _size(word: bytearray) -> int:
    if not word.isdigit():
        raise ValueError(f"the server has sent {bytes(word)!r} as the size of a message")
    return int(word)


def _parse_headers(block: bytes) -> dict[str, str] | None:
    """Returns the valid headers of a block. A status in the first line becomes the headers Status and Description."""
    first, *lines = block.split(_CRLF)
    headers = {}
    if status_line := first[len(_HEADER_VERSION):].strip():
        status, _, description = status_line.decode(errors="replace").partition(" ")
        if status.isdigit():
            headers["Status"] = status
        if description:
            headers["Description"] = description
    for line in lines:
        name, colon, value = line.partition(b":")
        if colon and name.isascii() and len(name.split()) == 1:
            headers[name.strip().decode()] = value.strip().decode(errors="replace")
    return headers or None


def _head(subject: str, size: int, reply: str, headers: dict[str, str] | None) -> bytes:
    """Returns what precedes a payload of `size` bytes."""
    if not headers:
        return f"PUB {subject} {reply} {size}\r\n".encode()
    lines = "".join([f"{name}: {value.strip()}\r\n" for name, value in headers.items()])
    block = f"{_HEADER_VERSION}\r\n{lines}\r\n".encode()
    return f"HPUB {subject} {reply} {len(block)} {len(block) + size}\r\n".encode() + block

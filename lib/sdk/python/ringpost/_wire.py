# SPDX-License-Identifier: Apache-2.0
"""Reads and writes the messages of a NATS connection in the callbacks of its transport.

nats-py passes a message through two tasks in each direction, which takes longer than the node's part of a request.
nats-py therefore keeps only the login, the pings, the node's announcements and the errors.
"""
import asyncio
import collections
from collections.abc import Callable
from typing import NamedTuple, cast

_READ_BYTES = 64 << 10
# A write takes no further message beyond this size, so a ping never waits behind the whole backlog.
_WRITE_BYTES = 256 << 10
_CRLF = b"\r\n"
_HEADER_VERSION = "NATS/1.0"


class Message(NamedTuple):
    """A message from the node."""

    subject: str
    data: bytes
    headers: dict[str, str] | None


class Wire(asyncio.BufferedProtocol):
    """Stands between a transport and the protocol of nats-py, which gets everything but the messages."""

    def __init__(self, transport: asyncio.Transport, on_messages: Callable[[list[Message]], None],
                 on_error: Callable[[Exception], None]) -> None:
        """Takes over a connection that has no subscription yet. `on_messages` gets the messages of each read."""
        self._transport = transport
        self._control = cast(asyncio.Protocol, transport.get_protocol())
        self._on_messages = on_messages
        self._on_error = on_error
        self._buffer = memoryview(bytearray(_READ_BYTES))
        self._unparsed = bytearray()
        self._outbox: collections.deque[tuple[str, bytes, str, dict[str, str] | None]] = collections.deque()
        self._is_congested = False
        # uvloop notices the kind of a protocol only when reading starts.
        transport.pause_reading()
        transport.set_protocol(self)
        transport.resume_reading()

    def subscribe(self, *subjects: str) -> None:
        """Makes all subscriptions of the connection."""
        self._transport.write("".join(f"SUB {subject} {sid}\r\n" for sid, subject in enumerate(subjects, 1)).encode())

    def queue(self, subject: str, payload: bytes, reply: str, headers: dict[str, str] | None) -> None:
        """Adds a message to the next write. The caller has checked the subject, the headers and the size."""
        self._outbox.append((subject, payload, reply, headers))

    def write(self, despite_congestion: bool = False) -> None:
        """Writes the queued messages. Those that the transport has no space for follow by themselves."""
        while self._outbox and not self._transport.is_closing():
            if self._is_congested and not despite_congestion:
                return
            batch = bytearray()
            while self._outbox and len(batch) < _WRITE_BYTES:
                _encode(batch, *self._outbox.popleft())
            self._transport.write(batch)

    def get_buffer(self, sizehint: int) -> memoryview:
        return self._buffer

    def buffer_updated(self, nbytes: int) -> None:
        self._unparsed += self._buffer[:nbytes]
        try:
            self._on_messages(self._parse())
        except Exception as error:
            self._transport.abort()
            self._on_error(error)

    def pause_writing(self) -> None:
        self._is_congested = True
        self._control.pause_writing()

    def resume_writing(self) -> None:
        self._is_congested = False
        self._control.resume_writing()
        # The transport is in the middle of a write of its own.
        asyncio.get_running_loop().call_soon(self.write)

    def eof_received(self) -> bool | None:
        return self._control.eof_received()

    def connection_lost(self, exc: Exception | None) -> None:
        self._control.connection_lost(exc)

    def _parse(self) -> list[Message]:
        """Consumes the complete messages and control lines, and returns the messages."""
        data, start = self._unparsed, 0
        messages = []
        while (line_end := data.find(_CRLF, start)) >= 0:
            body = line_end + len(_CRLF)
            if not data.startswith((b"MSG ", b"HMSG "), start):
                self._control.data_received(bytes(data[start:body]))
                start = body
                continue
            words = data[start:line_end].split()
            end = body + _size(words[-1])
            if len(data) < end + len(_CRLF):
                break
            headers = None
            if words[0] == b"HMSG":
                headers_end = body + _size(words[-2])
                headers = _parse_headers(bytes(data[body:headers_end]))
                body = headers_end
            messages.append(Message(words[1].decode(), bytes(data[body:end]), headers))
            start = end + len(_CRLF)
        del data[:start]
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


def _encode(out: bytearray, subject: str, payload: bytes, reply: str, headers: dict[str, str] | None) -> None:
    """Appends a message to `out`."""
    if headers:
        lines = "".join([f"{name}: {value.strip()}\r\n" for name, value in headers.items()])
        block = f"{_HEADER_VERSION}\r\n{lines}\r\n".encode()
        out += f"HPUB {subject} {reply} {len(block)} {len(block) + len(payload)}\r\n".encode()
        out += block
    else:
        out += f"PUB {subject} {reply} {len(payload)}\r\n".encode()
    out += payload
    out += _CRLF

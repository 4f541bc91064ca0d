# SPDX-License-Identifier: Apache-2.0
"""Hostile clients, and helpers for the tests of docs/reference/limits.md.

An attack is a generator of the bytes for one connection. It takes the headers that carry a token, or none.
"""
import gzip
import itertools
import os
import resource
import socket
import struct

from harness import http2
from harness.common import WAIT_S
from harness.http2 import (AUTHENTICATE, DATA, END_HEADERS, END_STREAM, HEADERS, RANGE, SETTINGS, WATCH, block, frame,
                           streams, text)
from harness.protobuf import field

PUT, DELETE, TXN = "/etcdserverpb.KV/Put", "/etcdserverpb.KV/DeleteRange", "/etcdserverpb.KV/Txn"
# The node applies its large stream windows only after the client has acknowledged its SETTINGS.
HTTP2 = http2.PREFACE + frame(SETTINGS, 0, 0) + frame(SETTINGS, 1, 0)
CLOSED_WINDOWS = frame(SETTINGS, 0, 0, struct.pack(">HI", 4, 0))


def data(stream, payload, end=False):
    """Returns the DATA frames for a payload of any size."""
    return b"".join(frame(DATA, END_STREAM if end and at + 16384 >= len(payload) else 0, stream, payload[at:at + 16384])
                    for at in range(0, len(payload), 16384))


def message(body, compressed=False):
    return struct.pack(">BI", compressed, len(body)) + body


def call(stream, path, body, headers, compressed=False):
    return frame(HEADERS, END_HEADERS, stream, block(path, **headers)) + data(stream, message(body, compressed), True)


def plain_head(method, path):
    fields = {":method": method, ":scheme": "http", ":path": path, ":authority": "127.0.0.1"}
    return b"".join(b"\0" + text(k) + text(v) for k, v in fields.items())


def post(path, body, headers):
    token = f"Authorization: {headers['token']}\r\n" if headers else ""
    return f"POST {path} HTTP/1.1\r\nHost: 127.0.0.1\r\n{token}Content-Length: {len(body)}\r\n\r\n".encode() + body


def nested_txn(operation, *widths):
    """Returns a txn whose level i has widths[i] operations. The innermost ones come from operation()."""
    if len(widths) == 1:
        return b"".join(field(2, operation()) for _ in range(widths[0]))
    return b"".join(field(2, field(4, nested_txn(operation, *widths[1:]))) for _ in range(widths[0]))


# Attacks that make the node hold memory.

def compressed_headers(headers):
    """Opens streams whose headers take 28 bytes on the wire and 64 KB in the node."""
    start = b"\x83\x86\x84"
    yield HTTP2 + frame(HEADERS, END_HEADERS, 1, start + b"\x40" + text("x") + text("a" * 4000))
    for first in range(3, 19000, 200):
        yield b"".join(frame(HEADERS, END_HEADERS, s, start + b"\xbe" * 15) for s in range(first, first + 200, 2))


def http2_bodies(headers):
    yield HTTP2
    for s in streams():
        yield frame(HEADERS, END_HEADERS, s, plain_head("POST", "/v3/kv/put")) + data(s, bytes(500000))


def http1_body(headers):
    yield post("/v3/kv/put", bytes(4000000), headers)[:-1]


def unfinished_messages(headers):
    yield HTTP2
    for s in streams():
        yield frame(HEADERS, END_HEADERS, s, block(RANGE, **headers)) + data(s, message(bytes(500000))[:-1])


def pipelined(headers):
    while True:
        yield b"OPTIONS * HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n" * 2000


def unread_metrics(headers):
    yield HTTP2 + CLOSED_WINDOWS
    for s in itertools.islice(streams(), 9000):
        yield frame(HEADERS, END_HEADERS | END_STREAM, s, plain_head("GET", "/metrics?all"))


def unread_ranges(headers):
    yield HTTP2 + CLOSED_WINDOWS
    for s in itertools.islice(streams(), 9000):
        yield call(s, RANGE, field(1, b"large"), headers)


def repeated(path, request, headers):
    """Sends one request again and again on many streams, and reads no response."""
    yield HTTP2 + CLOSED_WINDOWS
    for s in itertools.islice(streams(), 9000):
        yield (frame(HEADERS, END_HEADERS, s, block(path, **headers)) +
               data(s, message(request) * (100000 // len(message(request)))))


def unread_refusals(headers):
    """Every watch is refused, because its key range is empty."""
    return repeated(WATCH, field(1, field(1, b"b") + field(2, b"a")), headers)


def unread_reflection(headers):
    return repeated("/grpc.reflection.v1.ServerReflection/ServerReflectionInfo", field(4, b"etcdserverpb.KV"), headers)


def watches(headers):
    return repeated(WATCH, field(1, field(1, b"w" * 4000)), headers)


def observers(headers):
    yield HTTP2
    for s in itertools.islice(streams(), 9000):
        yield call(s, "/v3electionpb.Election/Observe", field(1, b"e" * 60000), headers)


def idle(headers):
    yield HTTP2


# Attacks that make the node work.

def logins(headers):
    yield HTTP2
    for s in itertools.islice(streams(), 3000):
        yield call(s, AUTHENTICATE, field(1, b"root") + field(2, os.urandom(8).hex().encode()), {})


def nested_txns(headers):
    keys = itertools.count()
    body = nested_txn(lambda: field(2, field(1, next(keys).to_bytes(3, "big"))), 1, 1, 21, 21, 15)
    yield HTTP2
    for s in streams():
        yield call(s, TXN, body, headers)


def gzip_bombs(headers):
    body = gzip.compress(field(15, 0) * 1000000)
    yield HTTP2
    for s in streams():
        yield call(s, RANGE, body, {**headers, "grpc-encoding": "gzip"}, compressed=True)


def json_bombs(headers):
    while True:
        yield post("/v3/kv/txn", b'{"x":[' + b"{}," * 1000000 + b"{}]}", headers)


MEMORY = [compressed_headers, http2_bodies, http1_body, unfinished_messages, pipelined, unread_metrics, unread_ranges,
          unread_refusals, unread_reflection, watches, observers]
WORK = [logins, nested_txns, gzip_bombs, json_bombs]


def connect(port, source="127.0.0.1"):
    return socket.create_connection(("127.0.0.1", port), timeout=WAIT_S, source_address=(source, 0))


def send(sock, chunks, bytes_max, stall_s=WAIT_S):
    """Sends the chunks until they end, the node closes the connection or stops reading, or bytes_max are sent."""
    sock.settimeout(stall_s)
    try:
        for chunk in chunks:
            sock.sendall(chunk)
            bytes_max -= len(chunk)
            if bytes_max <= 0:
                break
    except OSError:
        pass
    return sock


def allow_many_sockets():
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)


def put_in_txns(user, puts):
    """Executes encoded put requests, a hundred in each txn."""
    operations = [field(2, field(2, put)) for put in puts]
    user.call_all(TXN, [b"".join(operations[at:at + 100]) for at in range(0, len(operations), 100)], at_once=20)


def memory(node, name="VmRSS"):
    """Returns a field of the node's /proc/PID/status in bytes."""
    with open(f"/proc/{node.process.pid}/status", encoding="ascii") as f:
        return next(int(line.split()[1]) * 1024 for line in f if line.startswith(name))


def reset_peak(node):
    """Sets VmHWM to the current RSS, and returns that."""
    with open(f"/proc/{node.process.pid}/clear_refs", "w", encoding="ascii") as f:
        f.write("5")
    return memory(node)

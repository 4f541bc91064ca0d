# SPDX-License-Identifier: Apache-2.0
"""The client's side of gRPC as bytes, without threads and without I/O, so that a test decides when each byte moves."""
import ctypes
import functools
import itertools
import struct
import urllib.parse

from harness import http2
from harness.http2 import DATA, END_HEADERS, GOAWAY, HEADERS, RST_STREAM, SETTINGS, WINDOW_UPDATE, frame
from integration.limits.attacks import data, message

KV, LEASE, AUTH = "/etcdserverpb.KV/", "/etcdserverpb.Lease/", "/etcdserverpb.Auth/"
WATCH = http2.WATCH
ACK, HEADER_TABLE_SIZE, INITIAL_WINDOW_SIZE, WINDOW_MAX = 1, 1, 4, (1 << 31) - 1
# Without a header table, each header block of the node can be decoded alone. The windows never close.
HELLO = (http2.PREFACE + frame(SETTINGS, 0, 0, struct.pack(">HIHI", HEADER_TABLE_SIZE, 0, INITIAL_WINDOW_SIZE, WINDOW_MAX)) +
         frame(SETTINGS, ACK, 0) + frame(WINDOW_UPDATE, 0, 0, struct.pack(">I", WINDOW_MAX - 65535)))


class Field(ctypes.Structure):
    """nghttp2_nv"""
    _fields_ = [("name", ctypes.c_char_p), ("value", ctypes.c_char_p), ("lengths_and_flags", ctypes.c_size_t * 3)]


@functools.lru_cache(maxsize=1024)
def error_of(block):
    """Returns the gRPC status and message in a header block as text, or "" if the block reports no error."""
    nghttp2, inflater, found = ctypes.CDLL("libnghttp2.so.14"), ctypes.c_void_p(), {}
    nghttp2.nghttp2_hd_inflate_new(ctypes.byref(inflater))
    while block:
        header, flags = Field(), ctypes.c_int()
        taken = nghttp2.nghttp2_hd_inflate_hd2(inflater, ctypes.byref(header), ctypes.byref(flags), block,
                                               ctypes.c_size_t(len(block)), 1)
        assert taken > 0, block
        found[header.name], block = header.value, block[taken:]
    nghttp2.nghttp2_hd_inflate_del(inflater)
    status = int(found.get(b"grpc-status", 0))
    return f"gRPC status {status}: {urllib.parse.unquote(found.get(b'grpc-message', b''))}" if status else ""


@functools.lru_cache(maxsize=1024)
def head(path, token, encoding):
    """Returns a header block that begins with :authority, which is the first name in the static table."""
    fields = {"token": token, "grpc-encoding": encoding}
    return b"\x01" + http2.text("127.0.0.1") + http2.block(path, **{name: value for name, value in fields.items() if value})


class Channel:
    """Encodes the calls of one connection, which must be sent in the order of their encoding, and decodes the responses."""

    def __init__(self, token=None):
        self.token, self.streams, self.stream, self.input = token, itertools.count(1, 2), 0, b""

    def call(self, path, body=b"", end=True, encoding=None):
        """Returns the frames of a call, whose id is then `stream`. Without `end`, more() continues the call."""
        self.stream = next(self.streams)
        return (frame(HEADERS, END_HEADERS, self.stream, head(path, self.token, encoding)) +
                data(self.stream, message(body, bool(encoding)), end))

    def more(self, body, times=1):
        """Returns the frames of further messages of the last call."""
        return data(self.stream, message(body) * times)

    def decode(self, received):
        """Yields (stream, data, error) for the frames that are now complete."""
        self.input, at = self.input + received, 0
        while at + 9 <= len(self.input):
            word, _, stream = struct.unpack_from(">IBI", self.input, at)
            kind, end = word & 255, at + 9 + (word >> 8)
            if end > len(self.input):
                break
            payload, at = self.input[at + 9:end], end
            if kind == DATA:
                yield stream, payload, ""
            elif kind == HEADERS:
                yield stream, b"", error_of(payload)
            elif kind in (RST_STREAM, GOAWAY) and any(payload[-4:]):
                yield stream, b"", f"HTTP/2 frame of type {kind}: {payload}"
        self.input = self.input[at:]

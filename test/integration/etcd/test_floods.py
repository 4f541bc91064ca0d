# SPDX-License-Identifier: Apache-2.0
"""Tests that HTTP/2 floods on the client port neither starve other clients nor exhaust memory.

Each flood sends one kind of frame at full speed, and ends only when a normal client has completed its puts.
"""
import concurrent.futures
import contextlib
import select
import socket
import threading
import time

import psutil
import pytest
from etcd3.etcdrpc import rpc_pb2 as pb

from harness import build, timing
from harness.common import MIB, WAIT_S, wait_until
from harness.http2 import (END_HEADERS, FLOODS, HEADERS, PING, PREFACE, RANGE, READS_NOTHING, SETTINGS, block, frame,
                           text)
from integration.etcd.calls import call, put
from integration.limits.test_slices import cpu_s

PUTS = 60
# The limits on the CPU time that the node spends while a put waits, and on memory growth during a flood. One connection
# may buffer 256 MiB of input, and the limit adds a margin.
PUT_CPU_S, GROWTH_MIB = 1.0, 300
# The limits with AddressSanitizer, which is slow and retains freed memory.
PUT_CPU_ASAN_S, GROWTH_ASAN_MIB = 10.0, 1600


def is_closed(s):
    return select.select([s], [], [], 0)[0] and not s.recv(MIB)


def flood_connection(s, kind, ended):
    """Floods until the server closes the connection. If the server stops reading, it has to keep its buffers."""
    s.sendall(PREFACE + frame(SETTINGS, 0, 0))
    s.settimeout(0.1)
    for data in kind():
        while data and not ended.is_set():
            with contextlib.suppress(TimeoutError):
                data = data[s.send(data):]
        if ended.is_set() or (kind not in READS_NOTHING and is_closed(s)):
            return


def flood(kind, port, ended):
    while not ended.is_set():
        with socket.create_connection(("127.0.0.1", port)) as s, contextlib.suppress(ConnectionError):
            flood_connection(s, kind, ended)


@contextlib.contextmanager
def flooding(server, kind):
    ended = threading.Event()
    flooder = concurrent.futures.ThreadPoolExecutor().submit(flood, kind, server.port, ended)
    try:
        yield
    finally:
        ended.set()
    flooder.result()


@pytest.mark.repetition
@timing.has_bounds
def test_floods(ringpostd):
    put_cpu_s, growth_mib = (PUT_CPU_ASAN_S, GROWTH_ASAN_MIB) if build.is_sanitized() else (PUT_CPU_S, GROWTH_MIB)
    process = psutil.Process(ringpostd.process.pid)
    put(ringpostd, b"large", bytes(1000000))
    call(ringpostd, pb.AuthUserAddRequest(name="root", password="right"))
    for kind in FLOODS:
        # The normal client and the request for the metrics have a connection each.
        wait_until("the last flood's connections are closed", lambda: ringpostd.metrics()["ringpost_grpc_conns_open"] <= 2)
        resident = process.memory_info().rss
        with flooding(ringpostd, kind):
            for _ in range(PUTS):
                time.sleep(0.005)
                cpu_s = sum(process.cpu_times()[:2])
                put(ringpostd, b"steady", b"x")
                if timing.is_checked():
                    assert sum(process.cpu_times()[:2]) - cpu_s <= put_cpu_s, kind.__name__
                assert process.memory_info().rss - resident <= growth_mib * MIB, kind.__name__


@timing.has_bounds
def test_fields_of_a_failed_request_cost_little(ringpostd):
    """Each byte of a block stands for a field of 4 KB. The measure is a request whose headers are merely too large."""
    head, repeats = block(RANGE), b"\xbe" * 16000

    def cost_s(*blocks):
        with socket.create_connection(("127.0.0.1", ringpostd.port), WAIT_S) as s:
            before_s, received = cpu_s(ringpostd.process.pid), b""
            s.sendall(PREFACE + frame(SETTINGS, 0, 0) +
                      frame(HEADERS, END_HEADERS, 1, head + b"\x40" + text("bomb") + text("b" * 4000)))
            s.sendall(b"".join(frame(HEADERS, END_HEADERS, stream, fields) for stream in range(3, 67, 2) for fields in blocks))
            s.sendall(frame(PING, 0, 0, b"the end."))
            while b"the end." not in received:
                data = s.recv(MIB)
                assert data, "the node has closed the connection"
                received += data
            return cpu_s(ringpostd.process.pid) - before_s

    too_large_s = cost_s(head + repeats)
    malformed_s = cost_s(head + b"\0" + text("Capital") + text("") + repeats)
    trailers_s = cost_s(head, repeats)
    if timing.is_checked():
        assert malformed_s < 5 * too_large_s
        assert trailers_s < 5 * too_large_s

#!/usr/bin/python3
# SPDX-License-Identifier: Apache-2.0
"""Tests that HTTP/2 floods on the client port neither starve other clients nor exhaust memory.

usage: floods.py BINARIES [SECONDS]

Each attack sends one kind of frame at full speed for SECONDS (default 1). Meanwhile a normal client puts keys, and
none of its calls may fail or take long.
"""
import multiprocessing
import multiprocessing.forkserver
import os
import select
import socket
import struct
import sys
import threading
import time

try:
    import grpc
    from etcd3.etcdrpc import rpc_pb2, rpc_pb2_grpc
except ImportError as e:
    print(f"SKIP: python3-etcd3: {e}")
    sys.exit(77)
from gateway_server import ringpost

DATA, HEADERS, PRIORITY, RST_STREAM, SETTINGS, PING, GOAWAY, WINDOW_UPDATE, CONTINUATION = 0, 1, 2, 3, 4, 6, 7, 8, 9
END_STREAM, END_HEADERS = 1, 4
PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
# The limits on a normal call's latency and on memory growth during a flood. One connection may buffer 256 MiB of input,
# and the limit adds a margin.
CALL_S, HELD_MIB = 1.0, 300
# The limits with AddressSanitizer, which is slow and retains freed memory.
CALL_ASAN_S, HELD_ASAN_MIB = 10.0, 1600
STREAM_MAX = 0x7fffffff


def frame(kind, flags, stream, data=b""):
    return struct.pack(">I", len(data))[1:] + bytes([kind, flags]) + struct.pack(">I", stream) + data


def text(s):
    """An HPACK string, not Huffman coded."""
    b = s if isinstance(s, bytes) else s.encode()
    n = len(b)
    if n < 127:
        return bytes([n]) + b
    out, n = b"\x7f", n - 127
    while n >= 128:
        out, n = out + bytes([n % 128 + 128]), n // 128
    return out + bytes([n]) + b


def block(path, **more):
    fields = {":method": "POST", ":scheme": "http", ":path": path, "content-type": "application/grpc", **more}
    return b"".join(b"\0" + text(k) + text(v) for k, v in fields.items())


def message(stream, body, flags=END_STREAM):
    return frame(DATA, flags, stream, b"\0" + struct.pack(">I", len(body)) + body)


RANGE, WATCH, AUTHENTICATE = ("/etcdserverpb.KV/Range", "/etcdserverpb.Watch/Watch",
                              "/etcdserverpb.Auth/Authenticate")


def streams():
    return range(1, STREAM_MAX, 2)


def settings():
    while True:
        yield frame(SETTINGS, 0, 0, struct.pack(">HI", 4, 65536)) * 500


def pings():
    while True:
        yield frame(PING, 0, 0, b"12345678") * 500


def rapid_reset():
    """CVE-2023-44487: cancels each request immediately."""
    head = block(WATCH)
    for s in streams():
        yield frame(HEADERS, END_HEADERS, s, head) + frame(RST_STREAM, 0, s, b"\0\0\0\x08")


def made_to_reset():
    """CVE-2025-8671: makes the server reset each request."""
    head = block(WATCH)
    for s in streams():
        yield (frame(HEADERS, END_HEADERS, s, head) +
               frame(WINDOW_UPDATE, 0, s, b"\x7f\xff\xff\xff"))


def continuations():
    """CVE-2024-27316: sends a header block that never ends."""
    yield frame(HEADERS, 0, 1, block(RANGE))
    while True:
        yield frame(CONTINUATION, 0, 1, b"\0" + text("a" * 20) + text("b" * 2000))


def empty_continuations():
    yield frame(HEADERS, 0, 1, block(RANGE))
    while True:
        yield frame(CONTINUATION, 0, 1) * 500


def bombs():
    """Sends small header blocks that expand to 16 MB each by repeating one HPACK table entry."""
    yield frame(HEADERS, END_HEADERS | END_STREAM, 1, block(RANGE) + b"\x40" + text("bomb") + text("b" * 4000))
    for s in streams():
        if s > 1:
            yield frame(HEADERS, END_HEADERS | END_STREAM, s, block(RANGE) + b"\xbe" * 4000)


def empty_data():
    """CVE-2019-9518: sends empty DATA frames."""
    yield frame(HEADERS, END_HEADERS, 1, block(WATCH))
    while True:
        yield frame(DATA, 0, 1) * 500


def padding():
    """Sends DATA frames that contain only padding."""
    yield frame(HEADERS, END_HEADERS, 1, block(WATCH))
    while True:
        yield frame(DATA, 8, 1, b"\xff" + bytes(255)) * 50


def priorities():
    for n, s in enumerate(streams()):
        yield frame(PRIORITY, 0, s, struct.pack(">IB", (s * 7 + 2) % 10001, n % 256)) * 100


def windows():
    yield frame(HEADERS, END_HEADERS, 1, block(WATCH))
    while True:
        yield frame(WINDOW_UPDATE, 0, 1, b"\0\0\0\1") * 500


def slow_reads():
    """Requests large responses and never reads them."""
    body = rpc_pb2.RangeRequest(key=b"large").SerializeToString()
    yield frame(SETTINGS, 0, 0, struct.pack(">HI", 4, 0))
    for s in streams():
        yield frame(HEADERS, END_HEADERS, s, block(RANGE)) + message(s, body)


def unfinished():
    """Starts large messages and never finishes them."""
    for s in streams():
        yield (frame(HEADERS, END_HEADERS, s, block(RANGE)) +
               frame(DATA, 0, s, b"\0" + struct.pack(">I", 2000000) + bytes(16000)))


def passwords():
    """Sends expensive login requests and cancels each one."""
    body = rpc_pb2.AuthenticateRequest(name="root", password="wrong").SerializeToString()
    for s in streams():
        yield (frame(HEADERS, END_HEADERS, s, block(AUTHENTICATE)) + message(s, body) +
               frame(RST_STREAM, 0, s, b"\0\0\0\x08"))


READS_NOTHING = (slow_reads, settings)
FLOODS = [settings, pings, rapid_reset, made_to_reset, continuations, empty_continuations, bombs, empty_data, padding,
          priorities, windows, slow_reads, unfinished, passwords]


def thrown_out(s):
    return select.select([s], [], [], 0)[0] and not s.recv(1 << 20)


def flood_once(s, kind, end, sent):
    """Floods one connection until the time is up or the server closes the connection or stops reading."""
    s.sendall(PREFACE + frame(SETTINGS, 0, 0))
    for data in kind():
        try:
            s.sendall(data)
        except TimeoutError:
            # Keep the connection open, so that the server has to keep its buffers.
            time.sleep(max(0, end - time.monotonic()))
        sent.value += len(data)
        if time.monotonic() >= end or (kind not in READS_NOTHING and thrown_out(s)):
            return


def flood(kind, port, seconds, sent):
    """Runs a flood in a child process, and reconnects whenever the server closes the connection."""
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        with socket.create_connection(("127.0.0.1", port)) as s:
            s.settimeout(0.2)
            try:
                flood_once(s, kind, end, sent)
            except (ConnectionError, TimeoutError):
                pass


class Client(threading.Thread):
    """A normal client that puts continuously on one connection and records the latencies."""

    def __init__(self, port):
        super().__init__(daemon=True)
        self.channel = grpc.insecure_channel(f"127.0.0.1:{port}")
        self.kv = rpc_pb2_grpc.KVStub(self.channel)
        self.took, self.failure, self.ended = [], None, threading.Event()

    def run(self):
        try:
            while not self.ended.is_set():
                start = time.monotonic()
                self.kv.Put(rpc_pb2.PutRequest(key=b"steady", value=b"x"), timeout=10)
                self.took.append(time.monotonic() - start)
                time.sleep(0.001)
        except Exception as e:  # noqa: BLE001 - reported bystop()
            self.failure = e

    def stop(self):
        self.ended.set()
        self.join()
        self.channel.close()
        assert self.failure is None, f"the other client failed: {self.failure}"
        return sorted(self.took)


def rss_mib(pid):
    for line in open(f"/proc/{pid}/status", encoding="ascii"):
        if line.startswith("VmRSS"):
            return int(line.split()[1]) / 1024
    return 0


def during(server, action):
    """Runs `action`, and returns the normal client's sorted latencies and the server's peak RSS in MiB."""
    client = Client(server.port)
    client.start()
    process = action()
    most = 0
    while process.is_alive():
        most = max(most, rss_mib(server.process.pid))
        process.join(0.05)
    return client.stop(), most


def settle(server):
    """Waits until the flood's connections are closed, and returns the server's RSS in MiB."""
    end = time.monotonic() + 30
    while time.monotonic() < end:
        text_ = server.ask("GET", "/metrics")[1].decode()
        held = {l.split()[0]: float(l.split()[1]) for l in text_.splitlines() if l.startswith("ringpost_grpc_")}
        # The remaining connection is this request's own.
        if held.get("ringpost_grpc_conns_open", 1) <= 1:
            break
        time.sleep(0.1)
    return rss_mib(server.process.pid)


def main():
    seconds = float(sys.argv[2]) if len(sys.argv) > 2 else 1.0
    # meson sets MALLOC_PERTURB_, which would make allocated but unused memory resident.
    os.environ.pop("MALLOC_PERTURB_", None)
    if not os.path.isdir(sys.argv[1]):
        sys.exit("no such folder")
    # Start the fork server before gRPC creates threads. A later fork could inherit a locked mutex.
    processes = multiprocessing.get_context("forkserver")
    multiprocessing.forkserver.ensure_running()
    server = ringpost(os.path.abspath(sys.argv[1]))
    with open(os.path.join(sys.argv[1], "ringpostd", "ringpostd"), "rb") as f:
        call_s, held_mib = (CALL_ASAN_S, HELD_ASAN_MIB) if b"__asan_init" in f.read() else (CALL_S, HELD_MIB)
    faults = []
    try:
        channel = grpc.insecure_channel(f"127.0.0.1:{server.port}")
        kv = rpc_pb2_grpc.KVStub(channel)
        kv.Put(rpc_pb2.PutRequest(key=b"large", value=bytes(1000000)))
        auth = rpc_pb2_grpc.AuthStub(channel)
        auth.UserAdd(rpc_pb2.AuthUserAddRequest(name="root", password="right"))
        channel.close()
        for kind in FLOODS:
            before = settle(server)
            sent = processes.Value("Q", 0, lock=False)

            def action(kind=kind, sent=sent):
                p = processes.Process(target=flood, args=(kind, server.port, seconds, sent))
                p.start()
                return p

            took, most = during(server, action)
            assert server.process.poll() is None, f"{kind.__name__}: the node is gone"
            after = settle(server)
            p99, worst = took[len(took) * 99 // 100], took[-1]
            print(f"{kind.__name__:20} {sent.value / 1e6:7.1f} MB sent; others: {len(took)} puts, p99 {p99 * 1e3:.1f} ms, "
                  f"worst {worst * 1e3:.1f} ms; RSS {before:.0f}, at most {most:.0f}, then {after:.0f} MiB", flush=True)
            if worst > call_s:
                faults.append(f"{kind.__name__}: a put took {worst:.1f} s")
            if most > before + held_mib:
                faults.append(f"{kind.__name__}: {most - before:.0f} MiB were held")
    finally:
        status = server.stop()
    assert status == 0, f"ringpostd ended with status {status}"
    for fault in faults:
        print(f"FAIL {fault}")
    return 1 if faults else 0


if __name__ == "__main__":
    sys.exit(main())

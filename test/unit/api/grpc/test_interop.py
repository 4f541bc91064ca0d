# SPDX-License-Identifier: Apache-2.0
"""Tests the gRPC and HTTP server with third-party clients: grpcio and curl."""
import contextlib
import gzip
import os
import queue
import random
import socket
import subprocess
import time

import grpc
import psutil
import pytest

from harness import build
from harness.common import MIB, WAIT_S, need, run, wait_until
from harness.http2 import PREFACE, SETTINGS, frame
from harness.queue_client import status_of

pytestmark = [pytest.mark.core, pytest.mark.sanitizer]

OPTIONS = [("grpc.max_receive_message_length", -1), ("grpc.use_local_subchannel_pool", 1), ("grpc.enable_http_proxy", 0)]
TOO_LARGE = "RESOURCE_EXHAUSTED", "grpc: received message larger than max (2097153 vs. 2097152)"
AS_GRPC = "-H", "content-type: application/grpc", "--http2-prior-knowledge"


class Server:
    def __init__(self, *args, addresses=("127.0.0.1:0",)):
        self.process = subprocess.Popen([build.built("test/unit/api/grpc/grpc_echo_server"), *args, *addresses],
                                        stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        self.port = [int(self.process.stdout.readline().split()[1]) for _ in addresses][-1]
        self.target = f"127.0.0.1:{self.port}"
        self.url = f"http://{self.target}"

    def drain(self):
        self.process.stdin.write("d")
        self.process.stdin.flush()

    def stop(self):
        """Returns the server's counters."""
        self.process.stdin.close()
        lines = self.process.stdout.readlines()
        assert self.process.wait(WAIT_S) == 0
        return {name: int(value) for name, value in map(str.split, lines)}

    def send_raw(self, data):
        """Sends bytes on a new connection, and waits until the server closes the connection."""
        with socket.create_connection(("127.0.0.1", self.port), WAIT_S) as s, contextlib.suppress(ConnectionError):
            s.sendall(data)
            with contextlib.suppress(OSError):  # The server may have reset the connection already.
                s.shutdown(socket.SHUT_WR)
            s.makefile("rb").read()


class Echo:
    """A connection with stubs for the echo server's methods, whose messages are raw bytes."""

    def __init__(self, target, tls=None):
        channel = grpc.secure_channel(target, tls, OPTIONS) if tls else grpc.insecure_channel(target, OPTIONS)
        self.channel = channel
        for name in ("Unary", "Fail", "Counters", "Meta", "Never", "Nope"):
            setattr(self, name.lower(), channel.unary_unary(f"/test.Echo/{name}"))
        self.bidi = channel.stream_stream("/test.Echo/Bidi")
        self.never_bidi = channel.stream_stream("/test.Echo/NeverBidi")
        self.early = channel.stream_stream("/test.Echo/Early")
        self.down = channel.unary_stream("/test.Echo/Down")
        self.up = channel.stream_unary("/test.Echo/Up")

    def __enter__(self):
        return self

    def __exit__(self, *exception):
        self.channel.close()

    def cancels_and_deadlines(self):
        return [int(word) for word in self.counters(b"").split()[:2]]


@pytest.fixture
def server():
    """A server that must have released all calls and buffers when the test ends."""
    server = Server()
    process = psutil.Process(server.process.pid)
    idle_fds = process.num_fds()
    yield server
    # grpcio closes its connections in a thread of its own.
    wait_until("the clients have left", lambda: process.num_fds() == idle_fds)
    counters = server.stop()
    assert counters["request_buffer_bytes"] == counters["response_buffer_bytes"] == counters["calls_open"] == 0
    assert counters["conns_open"] == 0


@pytest.fixture
def echo(server):
    with Echo(server.target) as echo:
        yield echo


def error_of(function, *args, **options):
    with pytest.raises(grpc.RpcError) as caught:
        function(*args, **options)
    return caught.value.code().name, caught.value.details()


def curl(*args, data=None):
    need("curl")
    body = () if data is None else ("--data-binary", "@-")
    return run("curl", "-sS", *body, *args, input=data, text=False).stdout


def http_status(*args, data=None):
    return int(curl("-o", "/dev/null", "-w", "%{http_code}", *args, data=data))


def large_messages(echo):
    """Sends messages of many sizes in unary calls and in each kind of stream."""
    for size in (0, 1, 5, 16379, 16384, 70000, MIB, 2 * MIB):
        data = os.urandom(size)
        assert echo.unary(data) == data
    assert error_of(echo.unary, bytes(2 * MIB + 1)) == TOO_LARGE
    assert echo.unary(b"after") == b"after"
    rng = random.Random(7)
    messages = [rng.randbytes(rng.randrange(0, 50000)) for _ in range(300)]
    assert list(echo.bidi(iter(messages))) == messages
    assert echo.up(iter([bytes(100000)] * 200)) == b"20000000"
    assert [len(message) for message in echo.down(b"300 100000")] == [100000] * 300


def test_large_messages(echo):
    large_messages(echo)


def test_errors_and_metadata(echo):
    text = "etcdserver: requested lease not found"
    assert error_of(echo.fail, b"5 " + text.encode()) == ("NOT_FOUND", text)
    text = "percent % and \n and \u00e4\u6f22"
    assert error_of(echo.fail, b"3 " + text.encode()) == ("INVALID_ARGUMENT", text)
    assert error_of(echo.nope, b"") == ("UNIMPLEMENTED", "unknown method Nope for service test.Echo")
    assert error_of(echo.channel.unary_unary("/no.Such/Thing"), b"") == ("UNIMPLEMENTED", "unknown service no.Such")
    assert error_of(list, echo.early(iter([]))) == ("FAILED_PRECONDITION", "too early")
    assert echo.meta(b"", metadata=(("token", "secret"), ("data-bin", b"\x01xyz"))) == b"secret|AXh5eg|1|-"


def test_cancellation_and_deadlines(server, echo):
    assert echo.cancels_and_deadlines() == [0, 0]
    call = echo.never.future(b"x")
    stream = echo.never_bidi(iter([b"1"]))
    stream.initial_metadata()  # HEADERS come before any message.
    call.cancel()
    stream.cancel()
    wait_until("both calls are cancelled", lambda: echo.cancels_and_deadlines() == [2, 0])

    # curl has no timer for this deadline, so only the server can end the call.
    begin = time.monotonic()
    assert b"grpc-status: 4" in curl(*AS_GRPC, "-i", "-H", "grpc-timeout: 300m", f"{server.url}/test.Echo/Never", data=bytes(5))
    assert time.monotonic() - begin >= 0.3
    assert echo.cancels_and_deadlines() == [2, 1]

    # grpcio's reset races with the server's timer. Either one ends the call.
    begin = time.monotonic()
    assert status_of(echo.never, b"x", 2) == "DEADLINE_EXCEEDED"
    assert time.monotonic() - begin > 1.9
    wait_until("the server has ended the call", lambda: sum(echo.cancels_and_deadlines()) == 4)


def test_many_streams(echo):
    messages = [b"%d" % i for i in range(1000)]
    # grpcio needs a thread for each stream with an iterator of requests.
    streams = [echo.bidi(iter([message])) for message in messages[:200]]
    assert [list(stream) for stream in streams] == [[message] for message in messages[:200]]
    calls = [echo.unary.future(message) for message in messages]
    assert [call.result() for call in calls] == messages


def test_slow_reader(server, echo):
    """An unread stream uses bounded memory and does not block other calls."""
    process = psutil.Process(server.process.pid)
    before = process.memory_info().rss
    with Echo(server.target) as reader:
        slow = reader.down(b"1000 100000")
        next(slow)
        time.sleep(0.3)
        for _ in range(50):
            echo.unary(b"x" * 1000)
        assert process.memory_info().rss - before < 32 * MIB
        assert sum(1 for _ in slow) == 999


def test_garbage(server, echo):
    """Random bytes close their own connection and nothing else."""
    rng, requests = random.Random(11), queue.Queue()
    stream = echo.bidi(iter(requests.get, None))
    requests.put(b"before")
    assert next(stream) == b"before"
    for _ in range(60):
        head = rng.choice([b"", PREFACE, PREFACE + frame(SETTINGS, 0, 0), b"GET / HTTP/1.1\r\n"])
        server.send_raw(head + rng.randbytes(rng.randrange(1, 3000)))
    requests.put(b"after")
    requests.put(None)
    assert list(stream) == [b"after"]


def test_http(server):
    body = os.urandom(300000)
    for version in ("--http1.1", "--http1.0", "--http2-prior-knowledge"):
        response = curl(version, "-i", f"{server.url}/health").lower()
        assert b"200" in response.splitlines()[0] and b"access-control-allow-origin" not in response
        assert response.endswith(b'{"health":"true"}')
        assert http_status(version, f"{server.url}/nothing") == 404
        assert curl(version, f"{server.url}/pieces/a?q=1") == b"one\nq=1"
        assert curl(version, f"{server.url}/mirror", data=body) == body
        assert http_status(version, f"{server.url}/mirror", data=bytes(5 * MIB)) == 413
        assert http_status(version, "-X", "OPTIONS", f"{server.url}/health") == 200
    # Two requests on one connection; curl 7.88 cannot do that with prior knowledge.
    assert curl("--http1.1", f"{server.url}/health", f"{server.url}/health") == b'{"health":"true"}' * 2
    assert curl("--http1.1", "-H", "Transfer-Encoding: chunked", f"{server.url}/mirror", data=body) == body


def test_invalid_grpc_requests(server):
    url = f"{server.url}/test.Echo/Unary"
    assert curl(*AS_GRPC, url, data=b"\0\0\0\0\2hi") == b"\0\0\0\0\2hi"
    assert http_status(*AS_GRPC, url) == 405
    assert http_status("--http2-prior-knowledge", url, data=b"{}") == 415
    response = curl(*AS_GRPC, "-i", "-H", "grpc-timeout: 5x", url, data=b"")
    assert b"400" in response.splitlines()[0] and b"grpc-status: 13" in response
    response = curl(*AS_GRPC, "-i", url, data=b"\1\0\0\0\2hi")
    assert b"grpc-status: 13" in response and b"grpc: compressed flag set with identity or empty encoding" in response
    response = curl(*AS_GRPC, "-i", "-H", "grpc-encoding: gzip", url, data=b"\1\0\0\0\2hi")
    assert b"grpc-status: 12" in response and b'grpc: Decompressor is not installed for grpc-encoding "gzip"' in response


def test_gzip():
    server = Server("--gzip")
    # A service that does not convert in slices, such as this one, compresses responses of up to 32 KiB.
    data, noise = b"abc" * 10000, os.urandom(5000)
    with Echo(server.target) as echo:
        assert echo.unary(data, compression=grpc.Compression.Gzip) == data
        assert error_of(echo.unary, bytes(30 * MIB), compression=grpc.Compression.Gzip) == TOO_LARGE
        # A response is compressed only if the client asks for gzip and the data shrinks.
        assert echo.unary(data) == data
        assert echo.unary(noise, compression=grpc.Compression.Gzip) == noise
    packed = gzip.compress(data)
    for accept, is_compressed in (("identity, gzip", True), ("identity", False)):
        response = curl(*AS_GRPC, "-i", "-H", "grpc-encoding: gzip", "-H", f"grpc-accept-encoding: {accept}",
                        f"{server.url}/test.Echo/Unary", data=b"\1" + len(packed).to_bytes(4, "big") + packed)
        head, _, body = response.partition(b"\r\n\r\n")
        assert body[0] == is_compressed and (b"grpc-encoding: gzip" in head) == is_compressed
        message = body[5:5 + int.from_bytes(body[1:5], "big")]
        assert (gzip.decompress(message) if is_compressed else message) == data
        assert b"grpc-accept-encoding: gzip" in head
    # Two responses are uncompressed: one call sent no gzip, and one call accepted no gzip.
    assert 2 * len(data) < server.stop()["sent_bytes"] < 2.5 * len(data)


def test_large_gzip_request():
    server, data = Server("--gzip"), b"abc" * 100000
    with Echo(server.target) as echo:
        assert echo.unary(data, compression=grpc.Compression.Gzip) == data
    server.stop()


def test_drain():
    server, requests = Server(), queue.Queue()
    with Echo(server.target) as echo:
        stream = echo.bidi(iter(requests.get, None))
        requests.put(b"one")
        assert next(stream) == b"one"
        server.drain()
        wait_until("the server has stopped listening", lambda: socket.socket().connect_ex(("127.0.0.1", server.port)))
        # A call in progress continues until the grace period ends.
        requests.put(b"two")
        assert next(stream) == b"two"
        assert error_of(next, stream) == ("UNAVAILABLE", "etcdserver: server stopped")
    counters = server.stop()
    assert counters["conns_open"] == counters["calls_open"] == 0


def credentials(ca, *names):
    return grpc.ssl_channel_credentials(*((ca.dir / name).read_bytes() for name in ("ca.pem", *names)))


def test_tls(ca):
    server = Server("--tls", ca.path("node.pem"), ca.path("node.key"))
    with Echo(server.target, credentials(ca)) as echo:
        large_messages(echo)
    for version, shown in (("--http1.1", b"1.1"), ("--http2", b"2")):
        response = curl(version, "--cacert", ca.cert, "-w", " %{http_version}", f"https://{server.target}/health")
        assert response == b'{"health":"true"} ' + shown
    # The client stays, because the server does not read the handshake of a client that has left.
    with socket.create_connection(("127.0.0.1", server.port), WAIT_S) as sock, contextlib.suppress(ConnectionResetError):
        sock.sendall(b"GET / HTTP/1.1\r\n\r\n")
        while sock.recv(4096):
            pass
    assert server.stop()["conns_closed_tls"] == 1


def test_client_certificate(ca):
    ca.issue("client", "client-cn", names="DNS:client")
    server = Server("--tls", ca.path("node.pem"), ca.path("node.key"), "--ca", ca.cert)
    with Echo(server.target, credentials(ca, "client.key", "client.pem")) as echo:
        assert echo.meta(b"") == b"-||1|client-cn"
    with Echo(server.target, credentials(ca)) as echo:
        assert status_of(echo.unary, b"x") == "UNAVAILABLE"
    server.stop()


def test_unix_socket(tmp_path):
    path = tmp_path / "socket"
    server = Server(addresses=(f"unix:{path}", "localhost:0"))
    for target in (f"unix:{path}", server.target):
        with Echo(target) as echo:
            assert echo.unary(b"hello") == b"hello"
    server.stop()
    assert not path.exists()

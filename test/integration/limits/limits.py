#!/usr/bin/python3
# SPDX-License-Identifier: Apache-2.0
"""Tests that a real node enforces the client limits of docs/reference/limits.md.

usage: limits.py BINARIES SCENARIO
"""
import concurrent.futures
import contextlib
import itertools
import json
import os
import resource
import select
import socket
import sys
import uuid

sys.path.insert(0, os.path.join(os.path.dirname(os.path.realpath(__file__)), "..", "harness"))
import attacks
from attacks import MIB, PASSWORD, TXN, WAIT_S, api, b64, connect, field, login, must, request, send
from cluster import Cluster, wait_until

import grpc
from etcd3.etcdrpc import rpc_pb2, rpc_pb2_grpc

BINARIES = sys.argv[1]
BUDGET = 32 * MIB
PUT = "/etcdserverpb.KV/Put"


@contextlib.contextmanager
def started(prefix=(), **config):
    cluster = Cluster(BINARIES, nodes=1, config={"auth": "{bcrypt_cost: 4}", **config})
    cluster.nodes[0].prefix = list(prefix)
    with cluster:
        wait_until("the node is ready", WAIT_S, lambda: request(cluster.nodes[0], "GET", "/health")[0].status == 200)
        yield cluster.nodes[0]


def enable_auth(node):
    """Creates the users root, alice and bob, who may all use every key. Returns their tokens."""
    users = ["root", "alice", "bob"]
    for user in users:
        must(node, "auth/user/add", {"name": user, "password": PASSWORD})
        must(node, "auth/role/add", {"name": user})
        must(node, "auth/role/grant",
             {"name": user, "perm": {"permType": "READWRITE", "key": b64("\0"), "range_end": b64("\0")}})
        must(node, "auth/user/grant", {"user": user, "role": user})
    must(node, "auth/enable", {})
    return {user: login(node, user) for user in users}


def channel_to(node):
    return grpc.insecure_channel(node.client, [("grpc.use_local_subchannel_pool", 1),
                                               ("grpc.max_receive_message_length", -1)])


def unary(channel, path, body, token=None):
    """Returns the status message of a call, which is "" on success."""
    try:
        channel.unary_unary(path)(body, timeout=WAIT_S, metadata=[("token", token)] if token else None)
        return ""
    except grpc.RpcError as e:
        return e.details()


def stat(node, name):
    return node.stats("ringpost_" + name)[name]


def expect(got, wanted):
    assert wanted in got if wanted else got == "", f"got {got!r}, expected {wanted!r}"


def fill(channel, count, token=None):
    """Stores `count` small keys below k/."""
    for first in range(0, count, 100):
        puts = b"".join(field(2, field(2, field(1, b"k/%06d" % i))) for i in range(first, first + 100))
        expect(unary(channel, TXN, puts, token), "")


def work():
    """A request is authenticated before it is decoded, and its operations, reads and response are bounded."""
    with started(limits=f"{{client_memory_bytes: {BUDGET}}}") as node, channel_to(node) as c, channel_to(node) as stranger:
        token = enable_auth(node)["alice"]
        get_large, get_all = field(1, field(1, b"large")), field(1, b"k/") + field(2, b"k0")
        expect(unary(c, PUT, field(1, b"large") + field(2, bytes(MIB)), token), "")
        fill(c, 5000, token)

        # An anonymous client's malformed bytes are refused for the missing login, so they were never decoded.
        expect(unary(stranger, TXN, b"\xff" * 100), "user name is empty")
        expect(unary(stranger, PUT, b"\xff" * 100000), "user name is empty")
        expect(unary(stranger, PUT, b"\xff" * 100000, "forged"), "invalid auth token")
        expect(unary(stranger, "/etcdserverpb.Auth/Authenticate", b"\xff" * 60000), "request is too large")
        expect(request(node, "POST", "/v3/kv/txn", b"[" * 100000)[1].decode(), "user name is empty")
        assert stat(node, "etcd_malformed") == 0

        expect(unary(c, TXN, attacks.nested_txn(lambda: get_large, 42, 42, 42), token), "too many operations")
        expect(unary(c, TXN, attacks.nested_txn(lambda: field(1, field(1, b"none")), 30, 30), token), "")
        expect(unary(c, TXN, field(2, get_large) * 4, token), "")
        write = field(2, field(2, field(1, b"written")))
        expect(unary(c, TXN, write + field(2, get_large) * 100, token), "response is larger")
        expect(unary(c, TXN, write + field(2, field(1, get_all + field(3, 1) + field(5, 2))) * 100, token), "too many times")
        expect(unary(c, TXN, field(1, field(1, 1) + field(3, b"k/") + field(64, b"k0")) * 100 + write, token),
               "too many times")
        assert "kvs" not in must(node, "kv/range", {"key": b64("written")}, token)
        # The store cannot foresee reads of a value that the same txn writes.
        expect(unary(c, TXN, field(2, field(2, field(1, b"new") + field(2, bytes(MIB)))) +
                     field(2, field(1, field(1, b"new"))) * 100, token), "response is larger")

        for i in range(9):
            expect(unary(c, PUT, field(1, b"v/%d" % i) + field(2, bytes(MIB)), token), "")
        values = field(1, b"v/") + field(2, b"v0")
        expect(unary(c, attacks.RANGE, values, token), "response is larger")
        expect(unary(c, attacks.RANGE, values + field(3, 7), token), "")
        expect(api(node, "kv/range", {"key": b64("v/"), "range_end": b64("v0"), "limit": 7}, token)["error"],
               "response is larger")
        expect(unary(c, "/etcdserverpb.KV/DeleteRange", values + field(3, 1), token), "response is larger")
        assert must(node, "kv/range", {"key": b64("v/"), "range_end": b64("v0"), "count_only": True}, token)["count"] == "9"
        watch = open_watch(c, [rpc_pb2.WatchCreateRequest(key=b"v/", range_end=b"v0", prev_kv=True)], token)
        expect(unary(c, "/etcdserverpb.KV/DeleteRange", values, token), "")
        expect(next(watch).cancel_reason, "response is larger")

        # Each of these would decode to many times its size.
        expect(unary(c, attacks.RANGE, field(1, b"a") + field(15, 0) * 700000, token), "does not decode")
        expect(api(node, "kv/txn", {"x": [{}] * 500000}, token)["error"], "more than 65536 values")


def lock_memory():
    """A waiting Lock call does not grow, however often its predecessor changes."""
    name, keys, waiters = b"x" * 30000, 60, 40
    with started() as node, channel_to(node) as c:
        for i in range(keys):
            expect(unary(c, PUT, field(1, name + b"/k%02d" % i)), "")
        must(node, "lease/grant", {"ID": 7, "TTL": 3600})
        calls = [c.unary_unary("/v3lockpb.Lock/Lock").future(field(1, name) + field(2, 7)) for _ in range(waiters)]
        wait_until("all calls wait", WAIT_S, lambda: metric(node, "etcd_debugging_mvcc_watcher_total") == waiters)
        start = attacks.memory(node)
        for i in range(keys - 1, 0, -1):
            before = ranges(node)
            expect(unary(c, "/etcdserverpb.KV/DeleteRange", field(1, name + b"/k%02d" % i)), "")
            wait_until("all waiters have woken", WAIT_S, lambda: ranges(node) >= before + waiters)
        assert not any(call.done() for call in calls)
        # A copy of the name for each wake-up would take 67 MiB.
        assert attacks.memory(node) - start < 16 * MIB or attacks.has_sanitizer(BINARIES)


def compared_bytes():
    """Sorts and compares are charged for the bytes that they may have to compare."""
    def sort(limit):
        return field(1, b"v/") + field(2, b"v0") + field(3, limit) + field(5, 1) + field(6, 4) + field(8, 1)

    def compare(length):
        """Every value is greater than `length` zero bytes."""
        return field(1, field(1, 1) + field(2, 3) + field(3, b"v/") + field(7, bytes(length)) + field(64, b"v0"))

    with started() as node, channel_to(node) as c:
        for i in range(700):
            expect(unary(c, PUT, field(1, b"v/%d" % i) + field(2, bytes(MIB // 8))), "")
        write = field(2, field(2, field(1, b"written")))
        expect(unary(c, TXN, field(2, field(1, sort(1))) * 2), "")
        expect(unary(c, TXN, write + field(2, field(1, sort(1))) * 100), "compares too many bytes")
        expect(unary(c, attacks.RANGE, sort(1)), "")
        expect(unary(c, attacks.RANGE, sort(2)), "compares too many bytes")
        expect(unary(c, TXN, compare(100000)), "")
        expect(unary(c, TXN, compare(100000) * 12 + write), "compares too many bytes")
        assert "kvs" not in must(node, "kv/range", {"key": b64("written")})


def leases():
    """Leases take only a share of the quota, for each user and in total, also after they are revoked."""
    grant, quota = "/etcdserverpb.Lease/LeaseGrant", 256 * 1024

    def grant_all(token):
        for count in range(2000):
            if error := unary(c, grant, field(1, 3600), token):
                expect(error, "too many leases")
                return count
        raise AssertionError("no grant was refused")

    with started(quota_backend_bytes=quota, repl="{tombstone_s: 3600}") as node, channel_to(node) as c:
        tokens = enable_auth(node)
        assert 0 < grant_all(tokens["alice"]) < quota // 16 // 256
        expect(unary(c, "/v3lockpb.Lock/Lock", field(1, b"m"), tokens["alice"]), "too many leases")
        for lease in must(node, "lease/leases", {}, tokens["root"])["leases"]:
            must(node, "lease/revoke", lease, tokens["alice"])
        assert grant_all(tokens["alice"]) == 0
        expect(unary(c, grant, field(1, 3600), tokens["bob"]), "")
        must(node, "auth/disable", {}, tokens["root"])
        assert 0 < grant_all(None) < quota // 2 // 256
        expect(unary(c, PUT, field(1, b"k") + field(2, bytes(quota // 4))), "")

    # The share is free again once the tombstones are gone.
    with started(quota_backend_bytes=quota, repl="{tombstone_s: 1}") as node, channel_to(node) as c:
        tokens = enable_auth(node)
        grant_all(tokens["alice"])
        for lease in must(node, "lease/leases", {}, tokens["root"])["leases"]:
            must(node, "lease/revoke", lease, tokens["alice"])
        wait_until("a grant succeeds", WAIT_S, lambda: unary(c, grant, field(1, 3600), tokens["alice"]) == "")


def open_watch(channel, creates, token=None):
    """Opens a stream with the given watches, and returns its responses once all of them are created."""
    responses = rpc_pb2_grpc.WatchStub(channel).Watch(
        iter([rpc_pb2.WatchRequest(create_request=r) for r in creates]), timeout=WAIT_S,
        metadata=[("token", token)] if token else None)
    for _ in creates:
        assert next(responses).created
    return responses


def metric(node, name):
    lines = request(node, "GET", "/metrics")[1].splitlines()
    return next(int(line.split()[1]) for line in lines if line.startswith(name.encode() + b" "))


def ranges(node):
    return metric(node, "etcd_mvcc_range_total")


def turns():
    """A connection with a long backlog of expensive requests does not keep other connections waiting."""
    count = 5000
    scan = field(1, b"k/") + field(2, b"k0") + field(3, 1) + field(5, 2) + field(6, 4)
    scan_json = json.dumps({"key": b64("k/"), "range_end": b64("k0"), "limit": 1, "sort_order": "DESCEND"}).encode()
    cheap = b"".join(attacks.call(s, attacks.RANGE, field(1, bytes(1000)), {}) for s in range(1, 1000, 2))
    backlogs = {
        # The cheap calls make the node read in large pieces.
        "HTTP/2": attacks.HTTP2 + cheap + b"".join(attacks.call(1001 + 2 * i, attacks.RANGE, scan, {}) for i in range(count)),
        "HTTP/1.1": attacks.post("/v3/kv/range", scan_json, {}) * count,
    }
    with started() as node, channel_to(node) as c:
        fill(c, 30000)
        for name, backlog in backlogs.items():
            base = ranges(node) + (500 if name == "HTTP/2" else 0)
            with send(connect(node.port), [backlog[:600000]], 1, stall_s=1):
                wait_until("the backlog is being served", WAIT_S, lambda: ranges(node) > base)
                steps = []
                for _ in range(5):
                    before = ranges(node)
                    expect(unary(c, PUT, field(1, b"other")), "")
                    steps.append(ranges(node) - before)
                assert max(steps) < 200, f"{name}: the node served {steps} scans during one put"


def fan_out():
    """Watchers that read get every event, although the events for all of them exceed the budget."""
    with started(limits=f"{{client_memory_bytes: {BUDGET}}}") as node, contextlib.ExitStack() as stack:
        c = stack.enter_context(channel_to(node))
        streams = [open_watch(stack.enter_context(channel_to(node)), [rpc_pb2.WatchCreateRequest(key=b"large")])
                   for _ in range(60)]
        readers = stack.enter_context(concurrent.futures.ThreadPoolExecutor(len(streams)))
        waiting = [readers.submit(next, s) for s in streams]
        expect(unary(c, PUT, field(1, b"large") + field(2, bytes(MIB))), "")
        assert all(len(w.result().events[0].kv.value) == MIB for w in waiting)
        assert stat(node, "grpc_conns_evicted_memory") == 0

        # One revision with 3,000 events for each of 100 watches.
        fill(c, 3000)
        many = open_watch(c, [rpc_pb2.WatchCreateRequest(key=b"k/", range_end=b"k0")] * 100)
        expect(unary(c, "/etcdserverpb.KV/DeleteRange", field(1, b"k/") + field(2, b"k0")), "")
        got = sorted((r.watch_id, len(r.events)) for r in itertools.islice(many, 100))
        assert got == [(i, 3000) for i in range(100)], got

        # Events that are encoded in slices also wait above three quarters of the budget. These clients never read.
        for i in range(3):
            expect(unary(c, PUT, field(1, b"big/%d" % i) + field(2, bytes(MIB))), "")
        big = field(1, b"big/") + field(2, b"big0")
        for stream in [*streams, many]:
            stream.cancel()
        wait_until("the watches have ended", WAIT_S, lambda: metric(node, "etcd_debugging_mvcc_watcher_total") == 0)
        for _ in range(20):
            stack.enter_context(connect(node.port)).sendall(
                attacks.HTTP2 + attacks.call(1, attacks.WATCH, field(1, big + field(6, 1)), {}))
        wait_until("the watches exist", WAIT_S, lambda: metric(node, "etcd_debugging_mvcc_watcher_total") == 20)
        expect(unary(c, "/etcdserverpb.KV/DeleteRange", big), "")
        wait_until("a client is evicted", WAIT_S, lambda: stat(node, "grpc_conns_evicted_memory") > 0)
        assert stat(node, "grpc_client_memory_bytes") < BUDGET * 13 // 16


def memory(user):
    """No attack grows the node beyond the budget, only the attacker is evicted, and all memory is released."""
    budget = 64 * MIB
    with started(limits=f"{{client_memory_bytes: {budget}}}") as node, channel_to(node) as c:
        tokens = enable_auth(node)
        headers = {"token": tokens[user]} if user else {}
        expect(unary(c, PUT, field(1, b"large") + field(2, bytes(MIB)), tokens["bob"]), "")
        watch = open_watch(c, [rpc_pb2.WatchCreateRequest(key=b"steady")], tokens["bob"])
        request(node, "GET", "/metrics")
        start = attacks.memory(node)
        for attack in attacks.MEMORY:
            attacks.reset_peak(node)
            count = 20 if attack is attacks.http1_body else 5
            sockets = [send(connect(node.port), attack(headers), 16 * MIB, stall_s=0.2) for _ in range(count)]
            attacks.wait_quiet(node)
            held, grown = stat(node, "grpc_client_memory_bytes"), attacks.memory(node, "VmHWM") - start
            print(f"{attack.__name__:20} holds {held / MIB:5.1f} MiB; peak growth {grown / MIB:5.1f} MiB; "
                  f"{stat(node, 'grpc_conns_evicted_memory')} evictions so far", flush=True)
            assert held <= (budget if user else budget // 3)
            # Anonymous clients get a third of the budget. Users get all of it, plus the allocator's overhead.
            assert grown <= (budget * 3 // 2 if user else budget) or attacks.has_sanitizer(BINARIES)
            expect(unary(c, PUT, field(1, b"steady"), tokens["bob"]), "")
            assert next(watch).events
            for s in sockets:
                s.close()
            wait_until("the memory is given back", WAIT_S, lambda: stat(node, "grpc_client_memory_bytes") < MIB // 4)
        assert stat(node, "grpc_conns_evicted_memory") > 0
        watch.cancel()
        c.close()
        wait_until("no byte stays charged", WAIT_S, lambda: stat(node, "grpc_client_memory_bytes") == 0)


def hold_connections(node, count, token=None, source="127.0.0.1"):
    """Opens connections that each make one request and stay open."""
    sockets = []
    for _ in range(count):
        sockets.append(send(connect(node.port, source),
                            [attacks.post("/v3/kv/range", b'{"key":"YQ=="}', {"token": token} if token else {})], 1))
        with contextlib.suppress(OSError):
            sockets[-1].recv(4096)
    return sockets


def connections():
    """A client cannot lock others out by keeping connections open, and the admin socket always works."""
    with started(limits="{connections: 50}") as node:
        hog = hold_connections(node, 70, source="127.0.0.2")
        assert stat(node, "grpc_conns_refused_limit") == 20
        must(node, "kv/range", {"key": b64("a")})
        assert stat(node, "grpc_conns_evicted_limit") == 1
        hog.clear()

        tokens = enable_auth(node)
        with channel_to(node) as c:
            watch = open_watch(c, [rpc_pb2.WatchCreateRequest(key=b"steady")], tokens["bob"])
            patient = connect(node.port, "127.0.0.3")
            hog += [send(connect(node.port), attacks.idle({}), 1) for _ in range(200)]
            must(node, "kv/put", {"key": b64("steady")}, login(node, "bob"))
            patient.sendall(b"GET /health HTTP/1.1\r\nHost: node\r\n\r\n")
            expect(patient.recv(4096).decode(), "200 OK")
            hog += hold_connections(node, 70, tokens["alice"])
            must(node, "kv/put", {"key": b64("steady")}, login(node, "bob"))
            assert next(watch).events
            assert stat(node, "grpc_conns_open") <= 50 + 2 + 1

    # The limit on open files is lower than limits.connections.
    with started(prefix=["prlimit", "--nofile=400:400"]) as node:
        hog = [send(connect(node.port), attacks.idle({}), 1) for _ in range(500)]
        must(node, "kv/put", {"key": b64("a")})
        assert stat(node, "grpc_conns_evicted_limit") > 0
        expect(node.log_text(), "limits.connections is lowered")


def pools():
    """The login queue, the JSON gateway and the link port serve others while one caller floods them."""
    with started(auth="{bcrypt_cost: 9}", limits="{streams_per_connection: 3000}") as node:
        enable_auth(node)
        for source, count in (("127.0.0.1", 1), ("127.0.0.2", 20)):
            hog = [send(connect(node.port, source), itertools.islice(attacks.logins({}), 1200 // count + 1), 99 * MIB)
                   for _ in range(count)]
            wait_until("the queue is full", WAIT_S, lambda: stat(node, "grpc_calls_open") > 900)
            login(node, "bob")
            assert stat(node, "grpc_calls_open") > 500, "bob waited for the flood"
            failed = stat(node, "auth_failed")
            hog.clear()
            wait_until("the queue is empty", WAIT_S, lambda: stat(node, "grpc_calls_open") <= 1)
            assert stat(node, "auth_failed") - failed < 400, "the node checked passwords for a closed connection"

    with started(limits="{streams_per_connection: 3}") as node:
        watch = attacks.post("/v3/watch", b'{"create_request":{"key":"YQ=="}}', {})
        hog = [send(connect(node.port), [watch], 1) for _ in range(10)]
        wait_until("the watches are open", WAIT_S, lambda: stat(node, "etcd_watch_streams") == 10)
        must(node, "kv/range", {"key": b64("a")})

    # Only a node of a cluster listens for links.
    with started(limits="{handshakes: 8}", cluster=uuid.uuid4()) as node:
        patient = connect(node.link_port, "127.0.0.2")
        hog = [connect(node.link_port) for _ in range(40)]
        assert select.select([hog[20]], [], [], WAIT_S)[0], "the node kept more handshakes than its limit"
        assert not select.select([patient], [], [], 0)[0], "the flood displaced another host's handshake"


def browsers():
    """Foreign origins and unknown host names are refused, unless the options list them."""
    def status(node, path="/v3/kv/put", method="POST", **headers):
        response = request(node, method, path, b'{"key":"YQ=="}' if method == "POST" else None, headers)[0]
        return response.status, response.getheader("Access-Control-Allow-Origin")

    with started() as node:
        for origin in ("https://evil.example", "null", "http://127.0.0.1:1", f"http://{node.client}.evil.example"):
            assert status(node, Origin=origin) == (403, None), origin
            assert status(node, "/ringpost.v1.Admin/Clear", "OPTIONS", Origin=origin) == (403, None), origin
        for host in ("evil.example", "localhost.evil.example", "127.0.0.1.evil.example:1", "localhost:1@evil.example", "[::1]x"):
            assert status(node, Host=host) == (421, None), host
        assert status(node, "http://evil.example/v3/kv/put", Host="localhost") == (421, None)
        assert "kvs" not in must(node, "kv/range", {"key": b64("a")})
        for host in ("localhost", "LOCALHOST.:1", "10.1.2.3:80", "[::1]:2379", "n0"):
            assert status(node, Host=host) == (200, None), host
        assert status(node, Origin=f"http://{node.client}") == (200, None)
        for path in ("/health", "/livez", "/readyz", "/metrics"):
            assert status(node, path, "GET", Host="evil.example") == (200, None), path
        with grpc.insecure_channel(node.client, [("grpc.default_authority", "evil.example")]) as c:
            expect(unary(c, PUT, field(1, b"a")), "")

        node.extra.update(cors="https://app.example", host_whitelist="api.example")
        node.write_config()
        node.ctl("reload")
        assert status(node, Origin="https://app.example", Host="api.example:1") == (200, "https://app.example")
        assert status(node, method="OPTIONS", Origin="https://app.example") == (200, "https://app.example")
        assert status(node, Origin="http://app.example") == (403, None)
        assert status(node, Host="evil.example") == (421, None)
        node.extra.update(cors="'*'", host_whitelist="'*'")
        node.write_config()
        node.ctl("reload")
        assert status(node, Origin="https://evil.example", Host="evil.example") == (200, "*")


def framing():
    """A request whose end is ambiguous is refused, and nothing behind it is served (RFC 9112)."""
    start = b"POST /v3/maintenance/status HTTP/1.1\r\nHost: localhost\r\n"
    chunked = start + b"Transfer-Encoding: chunked\r\n\r\n"
    inner = b"GET /version HTTP/1.1\r\nHost: localhost\r\n\r\n"

    def exchange(node, data):
        with connect(node.port) as s:
            s.sendall(data)
            s.shutdown(socket.SHUT_WR)
            return b"".join(iter(lambda: s.recv(65536), b""))

    with started() as node:
        for bad in (
            start + b"Content-Length: 0\r\nContent-Length: 0\r\n\r\n", start + b"Content-Length: 0, 0\r\n\r\n",
            start + b"Content-Length: +0\r\n\r\n", start + b"Content-Length : 0\r\n\r\n",
            start + b"Content-Length: 5\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n",
            start + b"Transfer-Encoding: chunked\r\nTransfer-Encoding: identity\r\n\r\n0\r\n\r\n",
            start + b"X: y\n\nContent-Length: 9\r\n\r\n", start + b"X: y\rContent-Length: 9\r\n\r\n",
            start + b"X: y\r\n Content-Length: 9\r\n\r\n", start + b"X: \x0b\r\n\r\n", start + b"Host: localhost\r\n\r\n",
            b"GET /health HTTP/1.1\r\n\r\n", b"GET /health\tx HTTP/1.1\r\nHost: localhost\r\n\r\n",
            b"POST /health HTTP/1.0\r\nConnection: keep-alive\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n",
            chunked + b"2;x\n{}\n0\n\n", chunked + b"0x2\r\n{}\r\n0\r\n\r\n", chunked + b"2 x\r\n{}\r\n0\r\n\r\n",
            chunked + b'2;x="\r\n{}\r\n0\r\n\r\n', chunked + b"2\r\n{}\n0\r\n\r\n", chunked + b"2\r\n{}xx\r\n0\r\n\r\n",
            chunked + b"10000000000000002\r\n{}\r\n0\r\n\r\n", chunked + b"0\r\n",
        ):
            response = exchange(node, bad + inner)
            assert response.startswith(b"HTTP/1.1 400 ") and response.count(b"HTTP/1.1 ") == 1, (bad, response)
        assert exchange(node, chunked + b"0\r\n" + b"X: y\r\n" * 20000 + b"\r\n").startswith(b"HTTP/1.1 431 ")
        # Pipelined requests are all answered, also after the client has closed its side.
        good = chunked + b'2;x="y"\r\n{}\r\n0\r\nX: y\r\n\r\n' + b"GET /metrics HTTP/1.1\r\nHost: localhost\r\n\r\n" + inner
        assert exchange(node, good * 20).count(b"HTTP/1.1 200 OK") == 60


SCENARIOS = {"work": work, "turns": turns, "fan_out": fan_out, "memory_stranger": lambda: memory(None),
             "memory_tenant": lambda: memory("alice"), "connections": connections, "pools": pools, "browsers": browsers,
             "framing": framing, "leases": leases, "compared_bytes": compared_bytes, "lock_memory": lock_memory}

if __name__ == "__main__":
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    SCENARIOS[sys.argv[2]]()

# SPDX-License-Identifier: Apache-2.0
"""Tests that a real node enforces the client limits of docs/reference/limits.md."""
import concurrent.futures
import contextlib
import itertools
import json
import select
import socket
import time
import uuid

import grpc
import pytest

from harness import build, queue_client
from harness.common import MIB, WAIT_S, b64, skip, wait_until
from harness.protobuf import field
from harness.queue_client import pb, stubs
from harness.users import AuthCluster, User, Watch
from integration.limits import attacks
from integration.limits.attacks import DELETE, PUT, TXN, connect, send

BUDGET = 32 * MIB
GRANT, QUOTA = "/etcdserverpb.Lease/LeaseGrant", 256 * 1024


@pytest.fixture
def started(start):
    """started(**options) starts a node whose auth is off, and returns the node and an anonymous client."""
    def start_node(launcher=(), **config):
        c = AuthCluster(required=False, **config)
        c.nodes[0].launcher = launcher
        node, = start(c).nodes
        return node, User(node)

    attacks.allow_many_sockets()
    return start_node


def enable_auth(node):
    """Returns the new users root, alice and bob, who may all use every key."""
    root = User(node).enable_auth()
    return root, *(root.tenant(name, readwrite=["\0"]) for name in ("alice", "bob"))


def fill(user, count):
    """Stores `count` small keys below k/."""
    attacks.put_in_txns(user, [field(1, b"k/%06d" % i) for i in range(count)])


def open_watches(user, creates):
    """Opens a stream with the given watches, and returns its responses once all of them are created."""
    requests = [pb.WatchRequest(create_request=r) for r in creates]
    responses = stubs.WatchStub(user.channel).Watch(iter(requests), timeout=10 * WAIT_S, metadata=user.metadata)
    for _ in creates:
        assert next(responses).created
    return responses


def metric(node, name):
    lines = User(node).http("GET", "/metrics?all").body.splitlines()
    return next(int(line.split()[1]) for line in lines if line.startswith(name.encode() + b" "))


def ranges(node):
    return metric(node, "etcd_mvcc_range_total")


def watchers(node):
    return metric(node, "etcd_debugging_mvcc_watcher_total")


def test_work(started):
    """A request is authenticated before it is decoded, and its operations, reads and response are bounded."""
    node, stranger = started(limits={"client_memory_bytes": BUDGET})
    _, c, _ = enable_auth(node)
    get_large, get_all = field(1, field(1, b"large")), field(1, b"k/") + field(2, b"k0")
    c.call(PUT, field(1, b"large") + field(2, bytes(MIB)))
    fill(c, 5000)

    # An anonymous client's malformed bytes are refused for the missing login, so they were never decoded.
    assert "user name is empty" in stranger.unary(TXN, b"\xff" * 100).error
    assert "user name is empty" in stranger.unary(PUT, b"\xff" * 100000).error
    assert "invalid auth token" in stranger.unary(PUT, b"\xff" * 100000, [("token", "forged")]).error
    assert "request is too large" in stranger.unary("/etcdserverpb.Auth/Authenticate", b"\xff" * 60000).error
    assert b"user name is empty" in stranger.http("POST", "/v3/kv/txn", b"[" * 100000).body
    assert node.stat("etcd_malformed") == 0

    assert "too many operations" in c.unary(TXN, attacks.nested_txn(lambda: get_large, 42, 42, 42)).error
    c.call(TXN, attacks.nested_txn(lambda: field(1, field(1, b"none")), 30, 30))
    c.call(TXN, field(2, get_large) * 4)
    write = field(2, field(2, field(1, b"written")))
    assert "response is larger" in c.unary(TXN, write + field(2, get_large) * 100).error
    assert "too many times" in c.unary(TXN, write + field(2, field(1, get_all + field(3, 1) + field(5, 2))) * 100).error
    assert "too many times" in c.unary(TXN, field(1, field(1, 1) + field(3, b"k/") + field(64, b"k0")) * 100 + write).error
    assert "kvs" not in c.ok("kv/range", key=b64("written"))
    # The store cannot foresee reads of a value that the same txn writes.
    put_new = field(2, field(2, field(1, b"new") + field(2, bytes(MIB))))
    assert "response is larger" in c.unary(TXN, put_new + field(2, field(1, field(1, b"new"))) * 100).error

    for i in range(9):
        c.call(PUT, field(1, b"v/%d" % i) + field(2, bytes(MIB)))
    values = field(1, b"v/") + field(2, b"v0")
    assert "response is larger" in c.unary(attacks.RANGE, values).error
    c.call(attacks.RANGE, values + field(3, 7))
    assert "response is larger" in c.post("kv/range", key=b64("v/"), range_end=b64("v0"), limit=7).error
    assert "response is larger" in c.unary(DELETE, values + field(3, 1)).error
    assert c.ok("kv/range", key=b64("v/"), range_end=b64("v0"), count_only=True)["count"] == "9"
    watch = open_watches(c, [pb.WatchCreateRequest(key=b"v/", range_end=b"v0", prev_kv=True)])
    c.call(DELETE, values)
    assert "response is larger" in next(watch).cancel_reason

    # Each of these would decode to many times its size.
    assert "does not decode" in c.unary(attacks.RANGE, field(1, b"a") + field(15, 0) * 700000).error
    assert "more than 65536 values" in c.post("kv/txn", x=[{}] * 500000).error


def test_lock_memory(started):
    """A waiting Lock call does not grow, however often its predecessor changes."""
    name, keys, waiters = b"x" * 30000, 60, 40
    node, c = started()
    for i in range(keys):
        c.call(PUT, field(1, name + b"/k%02d" % i))
    c.ok("lease/grant", ID=7, TTL=3600)
    calls = [c.channel.unary_unary("/v3lockpb.Lock/Lock").future(field(1, name) + field(2, 7)) for _ in range(waiters)]
    wait_until("all calls wait", lambda: watchers(node) == waiters)
    start = attacks.memory(node)
    for i in range(keys - 1, 0, -1):
        before = ranges(node)
        c.call(DELETE, field(1, name + b"/k%02d" % i))
        wait_until("all waiters have woken", lambda: ranges(node) >= before + waiters)
    assert not any(call.done() for call in calls)
    # A copy of the name for each wake-up would take 67 MiB.
    assert attacks.memory(node) - start < 16 * MIB or build.is_sanitized()


def test_compared_bytes(started):
    """Sorts and compares are charged for the bytes that they may have to compare."""
    def sort(limit):
        return field(1, b"v/") + field(2, b"v0") + field(3, limit) + field(5, 1) + field(6, 4) + field(8, 1)

    def compare(length):
        """Every value is greater than `length` zero bytes."""
        return field(1, field(1, 1) + field(2, 3) + field(3, b"v/") + field(7, bytes(length)) + field(64, b"v0"))

    node, c = started()
    for i in range(700):
        c.call(PUT, field(1, b"v/%d" % i) + field(2, bytes(MIB // 8)))
    write = field(2, field(2, field(1, b"written")))
    c.call(TXN, field(2, field(1, sort(1))) * 2)
    assert "compares too many bytes" in c.unary(TXN, write + field(2, field(1, sort(1))) * 100).error
    c.call(attacks.RANGE, sort(1))
    assert "compares too many bytes" in c.unary(attacks.RANGE, sort(2)).error
    c.call(TXN, compare(100000))
    assert "compares too many bytes" in c.unary(TXN, compare(100000) * 12 + write).error
    assert "kvs" not in c.ok("kv/range", key=b64("written"))


def grant_all(user):
    """Grants leases until the node refuses one, and returns their number."""
    for count in range(2000):
        if error := user.unary(GRANT, field(1, 3600)).error:
            assert "too many leases" in error
            return count
    pytest.fail("no grant was refused")


def revoke_all(root, user):
    for lease in root.ok("lease/leases")["leases"]:
        user.ok("lease/revoke", **lease)


def test_leases(started):
    """Leases take only a share of the quota, for each user and in total, also after they are revoked."""
    node, anonymous = started(quota_backend_bytes=QUOTA, repl="{tombstone_s: 3600}", in_memory=True)
    root, alice, bob = enable_auth(node)
    assert 0 < grant_all(alice) < QUOTA // 16 // 256
    assert "too many leases" in alice.unary("/v3lockpb.Lock/Lock", field(1, b"m")).error
    revoke_all(root, alice)
    assert grant_all(alice) == 0
    bob.call(GRANT, field(1, 3600))
    root.ok("auth/disable")
    assert 0 < grant_all(anonymous) < QUOTA // 2 // 256
    anonymous.call(PUT, field(1, b"k") + field(2, bytes(QUOTA // 4)))


def test_lease_share_returns_with_the_tombstones(started):
    node, _ = started(quota_backend_bytes=QUOTA, repl="{tombstone_s: 1}")
    root, alice, _ = enable_auth(node)
    grant_all(alice)
    revoke_all(root, alice)
    wait_until("a grant succeeds", lambda: alice.call(GRANT, field(1, 3600)))


def test_turns(started):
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
    # On disk, the scans would also go on during the sync of the put.
    node, c = started(in_memory=True)
    fill(c, 30000)
    for name, backlog in backlogs.items():
        base = ranges(node) + (500 if name == "HTTP/2" else 0)
        with send(connect(node.port), [backlog[:600000]], 1, stall_s=1):
            wait_until("the backlog is being served", lambda: ranges(node) > base)
            steps = []
            for _ in range(5):
                before = ranges(node)
                c.call(PUT, field(1, b"other"))
                steps.append(ranges(node) - before)
            assert max(steps) < 200, f"{name}: the node served {steps} scans during one put"


def test_fan_out(started, enter):
    """Watchers that read get every event, although the events for all of them exceed the budget."""
    node, c = started(limits={"client_memory_bytes": BUDGET})
    streams = [open_watches(User(node), [pb.WatchCreateRequest(key=b"large")])
               for _ in range(60)]
    readers = concurrent.futures.ThreadPoolExecutor(len(streams))
    waiting = [readers.submit(next, s) for s in streams]
    c.call(PUT, field(1, b"large") + field(2, bytes(MIB)))
    assert all(len(w.result().events[0].kv.value) == MIB for w in waiting)
    assert node.stat("grpc_conns_evicted_memory") == 0

    # One revision with 3,000 events for each of 100 watches.
    fill(c, 3000)
    many = open_watches(c, [pb.WatchCreateRequest(key=b"k/", range_end=b"k0")] * 100)
    c.call(DELETE, field(1, b"k/") + field(2, b"k0"))
    got = sorted((r.watch_id, len(r.events)) for r in itertools.islice(many, 100))
    assert got == [(i, 3000) for i in range(100)], got

    # Events that are encoded in slices also wait above three quarters of the budget. These clients never read.
    for i in range(3):
        c.call(PUT, field(1, b"big/%d" % i) + field(2, bytes(MIB)))
    big = field(1, b"big/") + field(2, b"big0")
    for stream in [*streams, many]:
        stream.cancel()
    wait_until("the watches have ended", lambda: watchers(node) == 0)
    for _ in range(20):
        enter(connect(node.port)).sendall(
            attacks.HTTP2 + attacks.call(1, attacks.WATCH, field(1, big + field(6, 1)), {}))
    wait_until("the watches exist", lambda: watchers(node) == 20)
    c.call(DELETE, big)
    wait_until("a client is evicted", lambda: node.stat("grpc_conns_evicted_memory") > 0)
    assert node.stat("grpc_client_memory_bytes") < BUDGET * 13 // 16


def wait_quiet(node):
    """Waits until the node has stopped reading from its clients, apart from the requests for this counter."""
    def progress():
        stats = node.stats("ringpost_grpc_")
        return stats["grpc_received_bytes"] + stats["grpc_client_memory_bytes"]

    def is_quiet():
        before = progress()
        time.sleep(0.05)
        return abs(progress() - before) < 1000

    wait_until("the node has stopped reading", is_quiet)


@pytest.mark.repetition(keep=["tenant"])
@pytest.mark.parametrize("is_tenant", [False, True], ids=["stranger", "tenant"])
def test_memory(started, is_tenant, monkeypatch):
    """No attack grows the node beyond the budget, only the attacker is evicted, and all memory is released."""
    # The allocator returns no page to the kernel, as if all attacks came within its delay of one second.
    monkeypatch.setenv("MALLOC_CONF", "dirty_decay_ms:-1")
    budget = 64 * MIB
    node, _ = started(limits={"client_memory_bytes": budget})
    _, alice, bob = enable_auth(node)
    headers = {"token": alice.token} if is_tenant else {}
    # Anonymous clients get a third of the budget. Users get all of it, plus the allocator's overhead.
    held_max, grown_max = (budget, budget * 3 // 2) if is_tenant else (budget // 3, budget)
    bob.call(PUT, field(1, b"large") + field(2, bytes(MIB)))
    watch = Watch(bob, "steady")
    before = attacks.memory(node)
    for attack in attacks.MEMORY:
        attacks.reset_peak(node)
        count = 20 if attack is attacks.http1_body else 5
        sockets = [send(connect(node.port), attack(headers), 16 * MIB, stall_s=0.2) for _ in range(count)]
        wait_quiet(node)
        assert node.stat("grpc_client_memory_bytes") <= held_max, attack
        assert attacks.memory(node, "VmHWM") - before <= grown_max or build.is_sanitized(), attack
        bob.call(PUT, field(1, b"steady"))
        assert watch.event()
        for s in sockets:
            s.close()
        wait_until("the memory is given back", lambda: node.stat("grpc_client_memory_bytes") < MIB // 4)
    assert node.stat("grpc_conns_evicted_memory") > 0
    watch.call.cancel()
    bob.channel.close()
    node.wait_stat("grpc_client_memory_bytes", 0)


def test_queue_operations_that_wait_delay_no_other_user(started):
    """The results of chunks wait for a requester that is behind, and must not take all places of the ring."""
    node, _ = started()
    _, alice, bob = enable_auth(node)
    assert not alice.put("/q/work/p/job", json.dumps({"v": 1, "ttl_ms": 600000, "reply_to": "replies"})).error
    put = stubs.KVStub(alice.channel).Put
    # gRPC cancels a call whose future is not kept.
    large = [put.future(pb.PutRequest(key=b"/q/replies/p/job", value=bytes(MIB)), metadata=alice.metadata) for _ in range(3)]
    wait_until("the requester is behind", lambda: node.stat("queue_memory_bytes") >= len(large) * MIB)
    chunk = pb.PutRequest(key=b"/q/replies/p/job", value=b"x")
    channels = [queue_client.connect(node) for _ in range(8)]
    waiting = [stubs.KVStub(channel).Put.future(chunk, metadata=alice.metadata)
               for channel in channels for _ in range(500)]
    wait_until("the node has the calls", lambda: node.stat("grpc_calls_started") >= len(waiting))
    bob.call(PUT, field(1, b"/q/other/p/a"))
    assert not all(call.done() for call in waiting)
    for channel in *channels, alice.channel:
        channel.close()


def hold_connections(node, count, headers, source="127.0.0.1"):
    """Opens connections that each make one request and stay open."""
    sockets = []
    for _ in range(count):
        sockets.append(send(connect(node.port, source), [attacks.post("/v3/kv/range", b'{"key":"YQ=="}', headers)], 1))
        with contextlib.suppress(OSError):
            sockets[-1].recv(4096)
    return sockets


def test_connections(started):
    """A client cannot lock others out by keeping connections open, and the admin socket always works."""
    node, anonymous = started(limits="{connections: 50}")
    hog = hold_connections(node, 70, {}, source="127.0.0.2")
    assert node.stat("grpc_conns_refused_limit") == 20
    assert not anonymous.get("a").error
    assert node.stat("grpc_conns_evicted_limit") == 1
    hog.clear()

    _, alice, bob = enable_auth(node)
    watch = Watch(bob, "steady")
    patient = connect(node.port, "127.0.0.3")
    hog += [send(connect(node.port), attacks.idle({}), 1) for _ in range(200)]
    assert not User(node, "bob").put("steady").error
    patient.sendall(b"GET /health HTTP/1.1\r\nHost: node\r\n\r\n")
    assert b"200 OK" in patient.recv(4096)
    hog += hold_connections(node, 70, {"token": alice.token})
    assert not User(node, "bob").put("steady").error
    assert watch.event()
    assert node.stat("grpc_conns_open") <= 50 + 2 + 1


def test_fewer_open_files_than_connections(started):
    node, anonymous = started(launcher=["prlimit", "--nofile=400:400"])
    hog = [send(connect(node.port), attacks.idle({}), 1) for _ in range(500)]
    assert not anonymous.put("a").error
    assert node.stat("grpc_conns_evicted_limit") > 0
    assert "limits.connections is lowered" in node.log_text()
    hog.clear()


def test_login_queue(started):
    """The login queue serves others while one caller floods it."""
    node, c = started(auth={"bcrypt_cost": 9}, limits="{streams_per_connection: 3000}")
    enable_auth(node)
    for source, count in (("127.0.0.1", 1), ("127.0.0.2", 20)):
        hog = [send(connect(node.port, source), itertools.islice(attacks.logins({}), 1200 // count + 1), 99 * MIB)
               for _ in range(count)]
        wait_until("the queue is full", lambda: node.stat("grpc_calls_open") > 900)
        User(node, "bob")
        assert node.stat("grpc_calls_open") > 500, "bob waited for the flood"
        failed = node.stat("auth_failed")
        hog.clear()
        wait_until("the queue is empty", lambda: node.stat("grpc_calls_open") <= 1)
        assert node.stat("auth_failed") - failed < 400, "the node checked passwords for a closed connection"


def test_gateway_calls_share_no_pool(started):
    node, c = started(limits="{streams_per_connection: 3}")
    watch = attacks.post("/v3/watch", b'{"create_request":{"key":"YQ=="}}', {})
    hog = [send(connect(node.port), [watch], 1) for _ in range(10)]
    node.wait_stat("etcd_watch_streams", 10)
    assert not c.get("a").error
    hog.clear()


def test_link_handshakes(started):
    # Only a node of a cluster listens for links.
    node, c = started(limits="{handshakes: 8}", cluster=uuid.uuid4(), in_memory=True)
    patient = connect(node.link_port, "127.0.0.2")
    hog = [connect(node.link_port) for _ in range(40)]
    assert select.select([hog[20]], [], [], WAIT_S)[0], "the node kept more handshakes than its limit"
    assert not select.select([patient], [], [], 0)[0], "the flood displaced another host's handshake"


def test_browsers(started):
    """Foreign origins and unknown host names are refused, unless the options list them."""
    def status(node, path="/v3/kv/put", method="POST", **headers):
        response = User(node).http(method, path, b'{"key":"YQ=="}' if method == "POST" else None, **headers)
        return response.status, response.getheader("Access-Control-Allow-Origin")

    node, c = started()
    for origin in ("https://evil.example", "null", "http://127.0.0.1:1", f"http://{node.client}.evil.example"):
        assert status(node, Origin=origin) == (403, None), origin
        assert status(node, "/ringpost.v1.Admin/Clear", "OPTIONS", Origin=origin) == (403, None), origin
    for host in ("evil.example", "localhost.evil.example", "127.0.0.1.evil.example:1", "localhost:1@evil.example", "[::1]x"):
        assert status(node, Host=host) == (421, None), host
    assert status(node, "http://evil.example/v3/kv/put", Host="localhost") == (421, None)
    assert "kvs" not in c.ok("kv/range", key=b64("a"))
    for host in ("localhost", "LOCALHOST.:1", "10.1.2.3:80", "[::1]:2379", "n0"):
        assert status(node, Host=host) == (200, None), host
    assert status(node, Origin=f"http://{node.client}") == (200, None)
    for path in ("/health", "/livez", "/readyz", "/metrics"):
        assert status(node, path, "GET", Host="evil.example") == (200, None), path
    with grpc.insecure_channel(node.client, [("grpc.default_authority", "evil.example")]) as channel:
        channel.unary_unary(PUT)(field(1, b"a"), timeout=WAIT_S)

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


def test_framing(started):
    """A request whose end is ambiguous is refused, and nothing behind it is served (RFC 9112)."""
    start = b"POST /v3/maintenance/status HTTP/1.1\r\nHost: localhost\r\n"
    chunked = start + b"Transfer-Encoding: chunked\r\n\r\n"
    inner = b"GET /version HTTP/1.1\r\nHost: localhost\r\n\r\n"

    def exchange(node, data):
        with connect(node.port) as s:
            s.sendall(data)
            s.shutdown(socket.SHUT_WR)
            return b"".join(iter(lambda: s.recv(65536), b""))

    node, c = started()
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


@pytest.mark.unsanitized
def test_an_idle_node_returns_freed_memory(started):
    if build.is_sanitized():
        skip("a sanitizer has its own allocator")
    # Raft's log would keep the values until its next snapshot.
    node, user = started(in_memory=True)
    before = attacks.memory(node)
    for i in range(12):
        attacks.put_in_txns(user, [field(1, b"k/%d/%d" % (i, j)) + field(2, bytes(4000)) for j in range(1000)])
    grown = attacks.memory(node) - before
    revision = json.loads(node.etcdctl("del", "--prefix", "k/", "-w", "json").stdout)["header"]["revision"]
    node.etcdctl("put", "last", "")
    node.etcdctl("compact", str(revision + 1))
    wait_until("the memory has returned", lambda: attacks.memory(node) - before < grown / 4)

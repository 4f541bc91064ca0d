# SPDX-License-Identifier: Apache-2.0
"""Tests that a node produces large responses in slices, and that each response belongs to one revision.

longest_iteration.c measures the control thread's loop iterations in CPU time. No iteration may take more than half of
the time that the large request takes, so the speed of the machine does not matter.
"""
import base64
import contextlib
import http.client
import itertools
import json
import os
import pathlib
import re
import sys
import threading

import grpc
import pytest

from harness import build, timing
from harness.cluster import Cluster
from harness.common import MIB, b64, wait_until
from harness.members import RaftCluster
from harness.ports import free_port
from harness.protobuf import field
from harness.queue_client import pb, stubs
from harness.users import User
from integration.limits import attacks
from integration.limits.attacks import RANGE, TXN

KEYS, LEASE, WAIT_S = 20000, 7, 240
ALL = {"key": b"k/", "range_end": b"k0"}
ALL_JSON = {name: b64(key) for name, key in ALL.items()}


def cpu_s(pid):
    with open(f"/proc/{pid}/task/{pid}/schedstat", encoding="ascii") as f:
        return int(f.read().split()[0]) / 1e9


def measure_iterations(node):
    """Prepares a node that has not started for sliced()."""
    pathlib.Path(node.dir, "longest-iteration").write_bytes(bytes(8))
    library = build.built("test/integration/limits/liblongest_iteration.so")
    node.launcher = ["env", f"LD_PRELOAD={library}"]


@contextlib.contextmanager
def sliced(node, what):
    with open(os.path.join(node.dir, "longest-iteration"), "r+b", buffering=0) as f:
        # The node reports an iteration at its end, which has passed when a later request is served.
        waiting(node)
        os.pwrite(f.fileno(), bytes(8), 0)
        start = cpu_s(node.process.pid)
        yield
        waiting(node)
        longest = int.from_bytes(os.pread(f.fileno(), 8, 0), sys.byteorder) / 1e9
    total = cpu_s(node.process.pid) - start
    if timing.is_checked():
        assert longest <= total / 2, what


def key(i):
    return b"k/%06d" % i


def value(i):
    """Returns a value that sorts in another order than its key."""
    return b"%06d" % (i * 7919 % KEYS) * 130


def call(user, path, request):
    """Returns an encoded response, because Python needs long to decode a large one."""
    return user.call(path, request.SerializeToString())


def keys_in(encoded):
    return re.findall(rb"[km]/\d{6}(?:-\d+)?", encoded)


def post(node, path, body, connection=None):
    """Returns the unread response of the JSON gateway."""
    c = connection or http.client.HTTPConnection("127.0.0.1", node.port, timeout=WAIT_S)
    c.request("POST", "/v3/" + path, json.dumps(body))
    return c.getresponse()


def check_json(kvs):
    assert [(base64.b64decode(kv["key"]), base64.b64decode(kv["value"])) for kv in kvs] == \
        [(key(i), value(i)) for i in range(KEYS)]


def fill(user):
    user.ok("lease/grant", ID=LEASE, TTL=3600)
    order = sorted(range(KEYS), key=value)
    attacks.put_in_txns(user, [field(1, key(i)) + field(2, value(i)) + field(3, LEASE) for i in order])


def reads(node, user):
    maintenance, ascending = stubs.MaintenanceStub(user.channel), [key(i) for i in range(KEYS)]
    with sliced(node, "a range as JSON"):
        body = post(node, "kv/range", ALL_JSON).read()
    check_json(json.loads(body)["kvs"])
    with sliced(node, "a range"):
        plain = call(user, RANGE, pb.RangeRequest(**ALL))
    assert keys_in(plain) == ascending and plain.endswith(field(4, KEYS))
    gzip = grpc.insecure_channel(node.client, [("grpc.max_receive_message_length", -1)], grpc.Compression.Gzip)
    with sliced(node, "a compressed range"):
        # A client compresses only a request that shrinks, so the request has an unknown field.
        assert gzip.unary_unary(RANGE)(pb.RangeRequest(**ALL).SerializeToString() + field(99, bytes(999))) == plain
    with sliced(node, "a sorted range"):
        r = call(user, RANGE, pb.RangeRequest(**ALL, sort_target=pb.RangeRequest.VALUE, keys_only=True,
                                              sort_order=pb.RangeRequest.DESCEND, limit=KEYS - 1, min_mod_revision=1))
    assert keys_in(r) == [key(i) for i in sorted(range(KEYS), key=value, reverse=True)][:-1]
    assert r.endswith(field(3, 1) + field(4, KEYS))

    ops = [pb.RequestOp(request_range=pb.RangeRequest(**ALL, sort_order=pb.RangeRequest.DESCEND))]
    with sliced(node, "a txn that reads"):
        r = call(user, TXN, pb.TxnRequest(success=ops + [pb.RequestOp(request_txn=pb.TxnRequest(success=ops))]))
    assert keys_in(r) == ascending[::-1] * 2
    with sliced(node, "a txn that writes and reads"):
        body = post(node, "kv/txn", {"success": [{"request_put": {"key": b64("other")}},
                                                 {"request_range": {**ALL_JSON, "sort_order": "DESCEND"}}]}).read()
    check_json(json.loads(body)["responses"][1]["response_range"]["kvs"][::-1])

    with sliced(node, "the keys of a lease"):
        body = post(node, "lease/timetolive", {"ID": LEASE, "keys": True}).read()
    assert json.loads(body)["keys"] == [b64(key(i)) for i in range(KEYS)]
    with sliced(node, "a hash"):
        checksum = maintenance.Hash(pb.HashRequest()).hash
    assert checksum == user.ok("maintenance/hashkv")["hash"]
    with sliced(node, "a snapshot"):
        assert sum(len(part.blob) for part in maintenance.Snapshot(pb.SnapshotRequest())) > KEYS * len(value(0))


def one_revision(user):
    """Each write moves a key near each end of the range, and is followed by a compaction."""
    # So many keys without values need several slices.
    count = 60000
    attacks.put_in_txns(user, [field(1, b"m/%06d" % i) for i in range(count)])
    kv, stop, written = stubs.KVStub(user.channel), threading.Event(), {}

    def moving(n):
        return [b"m/000000-%d" % n, b"m/999999-%d" % n]

    def write(n):
        ops = [pb.RequestOp(request_put=pb.PutRequest(key=k)) for k in moving(n)]
        ops += [pb.RequestOp(request_delete_range=pb.DeleteRangeRequest(key=k)) for k in moving(n - 1)]
        revision = kv.Txn(pb.TxnRequest(success=ops)).header.revision
        written[revision] = n
        kv.Compact(pb.CompactionRequest(revision=revision, physical=True))

    def writer():
        for n in itertools.takewhile(lambda _: not stop.is_set(), range(1, 1000000)):
            write(n)

    write(0)
    thread = threading.Thread(target=writer, daemon=True)
    thread.start()
    request = pb.RangeRequest(key=b"m/", range_end=b"m0", keys_only=True).SerializeToString()
    futures = [user.channel.unary_unary(RANGE).future(request, timeout=WAIT_S) for _ in range(8)]
    responses = [future.result() for future in futures]
    stop.set()
    thread.join()
    for r in responses:
        header, keys = pb.RangeResponse.FromString(r[:2 + r[1]]).header, keys_in(r)
        n = written[max(revision for revision in written if revision <= header.revision)]
        assert len(keys) == count + 2 and r.endswith(field(4, count + 2)) and [keys[1], keys[-1]] == moving(n), header


def unread(node, user):
    """A client asks for 2 GB and reads nothing. Another connection gets its turn, and the memory stays bounded."""
    start = attacks.reset_peak(node)
    with attacks.connect(node.port) as sock:
        sock.sendall(attacks.HTTP2 + attacks.CLOSED_WINDOWS + b"".join(
            attacks.call(s, RANGE, pb.RangeRequest(**ALL).SerializeToString(), {}) for s in range(1, 240, 2)))
        assert call(user, RANGE, pb.RangeRequest(**ALL)).endswith(field(4, KEYS))
        wait_until("all calls have ended", lambda: waiting(node) == 0)
    assert attacks.memory(node, "VmHWM") - start < 400 * MIB or build.is_sanitized()

    # Clients leave while their responses are produced or wait.
    for path in "kv/range", "maintenance/hashkv", "maintenance/snapshot":
        socks = [attacks.connect(node.port) for _ in range(3)]
        for sock in socks:
            sock.sendall(attacks.post("/v3/" + path, json.dumps(ALL_JSON).encode(), {}))
        user.get("small")
        for sock in socks:
            sock.close()
    wait_until("the memory is free", lambda: waiting(node) == 0 and node.stat("grpc_client_memory_bytes") < 4 * MIB)


def waiting(node):
    """Returns the calls that the node has yet to finish, without the one that asks."""
    s = node.stats("ringpost_grpc_calls_")
    return max(s["grpc_calls_started"] - s["grpc_calls_finished"] - s["grpc_calls_cancelled"] - 1, 0)


def deletes(node, user):
    """One revision deletes all keys. The next revision must not overtake it on a watch."""
    watch = post(node, "watch", {"create_request": {**ALL_JSON, "prev_kv": True}})
    assert json.loads(watch.readline())["result"]["created"]
    with sliced(node, "a delete with prev_kv, and its events as JSON"):
        body = post(node, "kv/deleterange", {**ALL_JSON, "prev_kv": True}).read()
        user.ok("kv/put", key=b64("k/next"))
        line = watch.readline()
    deleted = json.loads(body)
    check_json(deleted["prev_kvs"])
    check_json([event["prev_kv"] for event in json.loads(line)["result"]["events"]])
    assert [e["kv"]["key"] for e in json.loads(watch.readline())["result"]["events"]] == [b64("k/next")]
    watch.close()

    # The Python stubs lack the fields `fragment`, so the messages are encoded by hand.
    create = pb.WatchCreateRequest(**ALL, prev_kv=True, start_revision=int(deleted["header"]["revision"]))
    parts, keys = [], []
    with sliced(node, "a watch that catches up in fragments"):
        stream = user.channel.stream_stream(attacks.WATCH)(iter([field(1, create.SerializeToString() + field(8, 1))]))
        for part in stream:
            parts.append(part)
            if b"k/next" in part:
                break
        stream.cancel()
    for part in parts[1:]:
        keys += keys_in(part)[::2]
        assert len(part) <= 2 * MIB and part.endswith(field(7, 1)) == (len(keys) < KEYS), len(keys)
    assert keys == [key(i) for i in range(KEYS)]


@pytest.mark.repetition(keep=["untimed-raft"])
@pytest.mark.parametrize("kind", [Cluster, RaftCluster], ids=["broadcast", "raft"])
@timing.has_bounds
def test_slices(start, ca, kind):
    cluster, tls_port = kind(nodes=1), free_port()
    node, = cluster.nodes
    node.extra.update(listen_client_urls=f"http://{node.client},https://127.0.0.1:{tls_port}", tls=ca.server_options())
    measure_iterations(node)
    start(cluster)
    user = User(node)
    fill(user)
    reads(node, user)
    if kind is RaftCluster:
        connection = http.client.HTTPSConnection("127.0.0.1", tls_port, timeout=WAIT_S, context=ca.context())
        with sliced(node, "a range over TLS"):
            body = post(node, "kv/range", ALL_JSON, connection).read()
        check_json(json.loads(body)["kvs"])
    unread(node, user)
    deletes(node, user)
    one_revision(user)

# SPDX-License-Identifier: Apache-2.0
"""Tests the etcd services, with fake queues behind them, through etcdctl and python3-etcd3.

Standard requests also go to a real etcd, and the responses must match except for the ids in headers.
"""
import json
import queue
import random
import socket

import etcd3
import grpc
import pytest
from etcd3.etcdrpc import rpc_pb2 as pb
from etcd3.etcdrpc import rpc_pb2_grpc as stubs

from harness import build
from harness.common import WAIT_S
from harness.queue_client import status_of
from harness.standalone import ApiServer
from integration.etcd.calls import (NODELETE, NOPUT, Background, Stream, call, call_both, etcdctl, etcdctl_both,
                                    history, outcome, put, watch)
from integration.etcd.random_requests import Requests

pytestmark = pytest.mark.core

UUID = "00112233-4455-6677-8899-aabbccddeeff"
COMMANDS = [
    "put k v1", "put k v2 --prev-kv", "put k2 x", "get k", "get k --print-value-only", "get --prefix k",
    "get --prefix k --keys-only", "get --from-key k2", "get k k3 --limit 1",
    "get --prefix k --sort-by KEY --order DESCEND", "get k --rev 999999",
]


class Services(ApiServer):
    program = "etcd_server"

    def command(self):
        return [build.built("test/unit/api/rig/etcd_server"), self.client]


@pytest.fixture
def server(enter):
    return enter(Services())


def test_etcdctl(etcd, server):
    servers = etcd, server
    for command in COMMANDS:
        etcdctl_both(servers, *command.split())
    etcdctl_both(servers, "txn", input='value("k") = "v2"\n\nput k v3\nget k\n\nput k bad\n\n')
    etcdctl_both(servers, "txn", input='version("none") > "0"\n\nput k v4\n\nget k2\ndel k2\n\n')
    for args in (["del", "--prefix", "k", "--prev-kv"], ["del", "absent"], ["put", "", "v"], ["get", ""],
                 ["compaction", "999999"], ["alarm", "list"]):
        etcdctl_both(servers, *args)
    assert json.loads(server.etcdctl("endpoint", "status", "-w", "json").stdout)[0]["Status"]["dbSize"] > 0
    assert len(json.loads(server.etcdctl("member", "list", "-w", "json").stdout)["members"]) == 1
    server.etcdctl("endpoint", "health")
    server.etcdctl("endpoint", "hashkv")


def test_etcdctl_watch(server):
    watcher = Background(server, "watch", "--rev", str(put(server, b"seen/a", b"1")), "--prefix", "seen/")
    assert watcher.wait_lines(3) == ["PUT", "seen/a", "1"]
    put(server, b"seen/b", b"2")
    call(server, pb.DeleteRangeRequest(key=b"seen/a"))
    assert watcher.wait_lines(9)[3:] == ["PUT", "seen/b", "2", "DELETE", "seen/a", ""]


def test_random_requests(etcd, server):
    requests = Requests()
    for _ in range(500):
        _, ours = call_both((etcd, server), requests.request())
        requests.note(ours)
    for options in ({}, {"filters": [NOPUT]}, {"filters": [NODELETE], "prev_kv": False}):
        assert history(server, **options) == history(etcd, **options)


def watch_transcript(server):
    """Returns the responses to a script of creations, refusals, events, a cancellation and a compaction."""
    revision = put(server, b"w", b"0")
    stream = Stream(server)
    got = [stream.create(key=b"w"), stream.create(key=b"w", watch_id=5), stream.create(key=b"w", watch_id=5),
           stream.create(key=b"w", range_end=b"a")]
    stream.cancel(5)
    got += [stream.next(), stream.create(key=b"w", start_revision=revision), stream.next()]
    stream.cancel(99)  # An unknown id gets no response.
    call(server, pb.DeleteRangeRequest(key=b"w"))
    got += sorted([stream.next(), stream.next()], key=lambda m: m.watch_id)
    revisions = [m.header.revision for m in got]

    put(server, b"other")
    call(server, pb.CompactionRequest(revision=revision + 1))
    late = Stream(server)
    got += [late.create(key=b"w", start_revision=revision), late.next()]
    got += [late.create(key=b"other", start_revision=revision + 2), late.next()]
    return revisions, [(m.watch_id, m.created, m.canceled, m.cancel_reason, m.compact_revision, list(m.events)) for m in got]


def test_watch_protocol(etcd, server):
    assert watch_transcript(server) == watch_transcript(etcd)


def test_python_client(server):
    c = etcd3.client(host="127.0.0.1", port=server.port, timeout=WAIT_S)
    events, cancel = c.watch_prefix("py/")
    c.put("py/a", "1")
    c.put("py/b", "2")
    c.delete("py/a")
    assert [type(next(events)).__name__ for _ in range(3)] == ["PutEvent", "PutEvent", "DeleteEvent"]
    cancel()
    assert c.get("py/b")[0] == b"2"
    assert [value for value, _ in c.get_prefix("py/")] == [b"2"]
    assert c.replace("py/b", "2", "3")
    assert not c.replace("py/b", "2", "3")
    succeeded, responses = c.transaction(compare=[c.transactions.value("py/b") == "3"], failure=[],
                                         success=[c.transactions.put("py/c", "4"), c.transactions.get("py/b")])
    assert succeeded and responses[1][0][0] == b"3"
    assert c.status().db_size > 0
    assert len(list(c.members)) == 1


def test_queue_through_etcdctl(server):
    consumer = f"/q/jobs/consumer/{UUID}"
    delivered = f"{consumer}/1/job-1"
    first = Background(server, "watch", consumer)
    assert etcdctl(server, "put", "/q/jobs/producer/job-1", "hello") == (0, "OK\n")
    assert first.wait_lines(3) == ["PUT", delivered, "hello"]
    assert etcdctl(server, "get", delivered) == (0, f"{delivered}\nhello\n")
    assert "in flight to another consumer" in server.etcdctl("del", delivered.replace("0011", "1011", 1), status=1).stderr
    assert etcdctl(server, "del", delivered) == (0, "1\n")
    assert etcdctl(server, "del", delivered) == (0, "0\n")
    # A second watch of the consumer ends the first one.
    watch(server, key=consumer.encode())
    first.process.wait(WAIT_S)


def test_queue_errors(server):
    for i in range(16):
        put(server, b"/q/full/p/%d" % i, b"x")
    code, text = outcome(put, server, b"/q/full/p/17", b"x")
    assert code == "RESOURCE_EXHAUSTED" and text.startswith('queue "full": queue is full: limits.queue_depth')
    code, text = outcome(put, server, b"/q/jobs/p/a/b", b"x")
    assert code == "INVALID_ARGUMENT" and text.startswith("queue key: too many segments")
    assert outcome(put, server, b"/q/jobs/p/t", b"x" * 1572864) == ("INVALID_ARGUMENT", "etcdserver: request is too large")
    response = Stream(server).create(key=b"/q/jobs/c/nobody")
    assert response.canceled and "not a uuid" in response.cancel_reason


def test_large_messages_arrive_in_order(server):
    stream = Stream(server)
    created = stream.create(key=f"/q/bulk/c/{UUID}".encode())
    assert created.created and not created.canceled
    revision = created.header.revision
    for i in range(60):
        value = bytes([i]) * 50000
        put(server, b"/q/bulk/p/%d" % i, value)
        response = stream.next()
        message = response.events[0].kv
        assert response.header.revision == message.mod_revision > revision
        assert message.key.endswith(b"/%d" % i) and message.value == value
        revision = message.mod_revision
        call(server, pb.DeleteRangeRequest(key=message.key))


def test_slow_reader(server):
    """A watcher that stops reading does not block writers, and later receives every event."""
    options = [("grpc.max_receive_message_length", -1), ("grpc.http2.lookahead_bytes", 65536)]
    channel, requests = grpc.insecure_channel(server.client, options), queue.Queue()
    requests.put(pb.WatchRequest(create_request=pb.WatchCreateRequest(key=b"slow")))
    responses = stubs.WatchStub(channel).Watch(iter(requests.get, None))
    assert next(responses).created
    for i in range(300):
        put(server, b"slow", b"%03d" % i + b"x" * 30000)
    seen = []
    while len(seen) < 300:
        seen += [int(e.kv.value[:3]) for e in next(responses).events]
    assert seen == list(range(300))


def test_http(server):
    status, body, _ = server.ask("GET", "/health")
    assert (status, json.loads(body)["health"]) == (200, "true")
    status, body, _ = server.ask("GET", "/version")
    assert status == 200 and "etcdserver" in json.loads(body)
    assert server.ask("POST", "/health")[0] == 405


def test_garbage(server):
    """Garbage in a request or on the socket ends only that call or connection."""
    r = random.Random(1)
    for _ in range(50):
        with socket.create_connection(("127.0.0.1", server.port), timeout=WAIT_S) as s:
            s.sendall(r.randbytes(r.randrange(1, 400)))
    for name in ("KV/Range", "KV/Put", "KV/Txn", "KV/DeleteRange", "Cluster/MemberAdd", "Maintenance/Alarm"):
        method = server.channel.unary_unary(f"/etcdserverpb.{name}")
        for _ in range(30):
            assert status_of(method, r.randbytes(r.randrange(0, 60)), WAIT_S) != "UNAVAILABLE"
    call(server, pb.RangeRequest(key=b"k"))

# SPDX-License-Identifier: Apache-2.0
"""Tests jobs through the etcd key API, with an unmodified etcd client and two nodes."""
import json
import queue
import time
import uuid

import etcd3
import grpc
import pytest
from etcd3.etcdrpc import auth_pb2

from harness.cluster import consumer_key
from harness.common import WAIT_S, wait_until
from harness.protobuf import field
from harness.queue_client import pb, stubs
from integration.limits import attacks

pytestmark = [pytest.mark.core, pytest.mark.cluster(config={"shards": {"idle": "adaptive", "cpus": "0,1"}})]


class Watch:
    """Collects the events of a consumer key as (key, value, event). The value of a DELETE is None."""

    def __init__(self, node, name, cap="", **more):
        self.uuid = uuid.uuid4()
        self.key = f"/q/{name}/c/{self.uuid}"
        self.client = connect(node)
        if cap:
            self.client.put(self.key, cap)
        self.events = queue.Queue()
        self.id = self.client.add_watch_callback(self.key, self.take, **more)

    def take(self, answer):
        for e in getattr(answer, "events", []):
            gone = isinstance(e, etcd3.events.DeleteEvent)
            self.events.put((e.key.decode(), None if gone else e.value, e))

    def next(self):
        return self.events.get(timeout=WAIT_S)

    def none(self):
        with pytest.raises(queue.Empty):
            self.events.get(timeout=0.3)

    def stop(self):
        self.client.cancel_watch(self.id)


def connect(node):
    return etcd3.client(host="127.0.0.1", port=node.port, timeout=WAIT_S)


def error_of(f, *args):
    with pytest.raises((grpc.RpcError, etcd3.exceptions.Etcd3Exception)) as raised:
        f(*args)
    # python3-etcd3 wraps some gRPC errors in its own exceptions.
    error = raised.value if isinstance(raised.value, grpc.RpcError) else raised.value.__context__
    return f"{error.code().name}: {error.details()}"


def envelope(**fields):
    return json.dumps({"v": 1, "ttl_ms": 600000, "reply_to": "replies", **fields})


def consumers(node, name, count):
    """Waits until the node knows the queue's dispatcher and `count` connected consumers.

    The record of a consumer whose watch is not open yet has node id 0.
    """
    client = connect(node)
    node.wait_dispatcher(name)
    wait_until(f"{name} has {count} consumers",
               lambda: sum(not value.startswith(b"0;") for value, _ in client.get_prefix(f"/q/{name}/c/")) == count)


def failed(watch, code):
    _, value, _ = watch.next()
    e = json.loads(value)
    assert e["v"] == 1 and e["final"] is True and e["error"]["code"] == code and e["error"]["reason"], e
    return e["error"]["reason"]


def stream(a, b, answers, jobs):
    """Response chunks arrive in order through any node, and the final chunk completes the job."""
    text = envelope(data="what", unknown=[1, 2])
    a.put("/q/work/p/r1", text)
    key, value, event = jobs.next()
    job = json.loads(value)
    assert 0 < job["ttl_ms"] <= 600000 and event.lease != 0, (job, event.lease)
    assert {**job, "ttl_ms": 600000} == json.loads(text) and key.endswith("/r1"), (key, value)
    assert "INVALID_ARGUMENT" in (error := error_of(b.put, "/q/replies/p/r1/;delay_ms=5", "x")) and "not scheduled" in error
    for i in range(50):
        (a, b)[i % 2].put("/q/replies/p/r1", json.dumps({"v": 1, "data": i}))
    b.put("/q/replies/p/r1", json.dumps({"v": 1, "data": "end", "final": True}))
    got = [json.loads(answers.next()[1]) for _ in range(51)]
    assert [x["data"] for x in got] == [*range(50), "end"] and got[-1]["final"], got
    assert "FAILED_PRECONDITION" in error_of(b.put, "/q/replies/p/r1", "late")
    assert "FAILED_PRECONDITION" in error_of(a.put, "/q/replies/p/r1", "not mine")


def numbered(a, b, answers, jobs):
    """A worker responds on the delivered key, at any node. A repetition is dropped, and a gap is refused."""
    a.put("/q/work/p/n1", envelope(v=2, max_bytes=3, data_base64="/w==", headers={"a": ["1", "2"]}))
    key, value, _ = jobs.next()
    for job in json.loads(value), json.loads(a.get(key)[0]):
        assert (job["v"], job["data_base64"], job["headers"]) == (2, "/w==", {"a": ["1", "2"]}), job
    chunks = ["raw", '{"v": 1, "data": "\\u0041bc"}', '{"v":1,"data":"end","final":true}']
    for node, number in (a, 0), (b, 0), (b, 1), (a, 0):
        node.put(f"{key}/{number}", chunks[number])
    r = error_of(b.put, f"{key}/3", "x")
    assert r.startswith("FAILED_PRECONDITION") and "the next chunk is 2" in r, r
    assert a.get(f"{key}/0")[0] == b"2"
    assert error_of(a.delete, f"{key}/0").startswith("INVALID_ARGUMENT")
    b.put(f"{key}/2", chunks[2])
    for chunk in chunks:
        name, value, event = answers.next()
        assert name.endswith("/n1") and value.decode() == chunk and event.lease == 0, (name, value)

    a.put("/q/work/p/n2", envelope())
    key, _, _ = jobs.next()
    b.put(f"{key}/0", '{"v":1,"final":true,"error":{"code":"NO_GPU","reason":"busy"}}')
    assert failed(answers, "NO_GPU") == "busy"
    assert "the job has ended" in error_of(b.put, f"{key}/1", "late")

    a.put("/q/work/p/plain", "text")
    key, _, event = jobs.next()
    assert event.lease == 0
    assert "not a job" in error_of(b.put, f"{key}/0", "x")
    b.put(key, "extend")
    assert b.delete(key)
    assert error_of(b.put, key, "extend").startswith("NOT_FOUND")


def converted(a, b, answers, jobs):
    """Another thread converts large JSON. The values arrive intact, and invalid envelopes are refused."""
    padding = "\u0001\u00e9x" * 30000
    for members in {"data": padding, "headers": {"a": ["1", "2"]}}, {"data": [padding]}, {"unknown": padding}:
        text = envelope(**members)
        a.put("/q/work/p/large", text)
        key, value, _ = jobs.next()
        assert {**json.loads(value), "ttl_ms": 600000} == json.loads(text)
        chunks = [json.dumps({"v": 1, **members}).encode(), b'{"v":1,"final":true}']
        for number, chunk in enumerate(chunks):
            b.put(f"{key}/{number}", chunk)
        assert [answers.next()[1] for _ in chunks] == chunks
    assert "headers" in error_of(a.put, "/q/work/p/large", envelope(data=padding, headers={"a": 1}))
    assert "priority" in error_of(a.put, "/q/work/p/large", envelope(data=padding, priority=10))


def comes_back(a, b, answers, jobs):
    """A requester that reconnects with a start revision receives the chunks from that revision again."""
    a.put("/q/work/p/back", envelope())
    jobs.next()
    for i in range(5):
        b.put("/q/replies/p/back", json.dumps({"v": 1, "data": i, "final": i == 4}))
    first = [answers.next() for _ in range(5)]
    answers.stop()
    answers.id = answers.client.add_watch_callback(answers.key, answers.take, start_revision=first[2][2].mod_revision)
    for key, value, event in first[2:]:
        again = answers.next()
        assert (key, value, event.mod_revision) == (*again[:2], again[2].mod_revision), again
    answers.none()


def empty(a, b, answers, jobs):
    a.put("/q/work/p/r2", envelope())
    key, _, _ = jobs.next()
    assert "ALREADY_EXISTS" in error_of(a.put, "/q/work/p/r2", envelope())
    assert "ALREADY_EXISTS" in error_of(b.put, "/q/other/p/r2", envelope())
    assert b.delete(key)
    assert json.loads(answers.next()[1]) == {"v": 1, "final": True}


def time_is_over(a, answers, jobs):
    at = time.monotonic()
    a.put("/q/work/p/r3", envelope(ttl_ms=800))
    key, value, _ = jobs.next()
    assert json.loads(value)["ttl_ms"] <= 800
    failed(answers, "DEADLINE_EXCEEDED")
    assert time.monotonic() - at > 0.75
    again, value, _ = jobs.next()
    assert again == key and value is None, (again, value)


def cancelled(a, b, answers, jobs):
    a.put("/q/work/p/r4", envelope())
    key, _, _ = jobs.next()
    a.put("/q/work/p/r5", envelope())
    jobs.none()
    assert a.delete("/q/work/p/r4")
    again, value, _ = jobs.next()
    assert again == key and value is None
    failed(answers, "CANCELLED")
    assert "FAILED_PRECONDITION" in error_of(b.put, "/q/replies/p/r4", '{"v":1,"final":true}')
    key, value, _ = jobs.next()
    assert key.endswith("/r5") and json.loads(value)["ttl_ms"] < 600000, value
    assert b.delete(key)
    assert json.loads(answers.next()[1])["final"]
    assert not a.delete("/q/work/p/r4") and not a.delete("/q/work/p/none")


def refused(a, answers):
    for fields, says in (({"ttl_ms": "5"}, "ttl_ms"), ({"priority": 10}, "priority"), ({"need": "gpu"}, "need"),
                         ({"wait": 1}, "wait"), ({"headers": {"a": 1}}, "headers"),
                         ({"reply_to": "work"}, "reply_to")):
        r = error_of(a.put, "/q/work/p/bad", envelope(**fields))
        assert r.startswith("INVALID_ARGUMENT") and says in r, r
    r = error_of(a.put, "/q/work/p/bad", '{"v":1,"reply_to":"replies","ttl_ms":5,"ttl_ms":6}')
    assert r.startswith("INVALID_ARGUMENT") and "twice" in r, r
    r = error_of(a.put, "/q/work/p/bad", envelope(need=["gpu"]))
    assert r.startswith("FAILED_PRECONDITION")
    r = error_of(a.put, "/q/nobody/p/bad", envelope(fail_fast=True))
    assert r.startswith("FAILED_PRECONDITION")
    answers.none()


def workers(a, b, nodes, answers, jobs):
    """A job fails if every capable worker rejects it, or if its worker disconnects after a chunk."""
    other = Watch(nodes[0], "work", cap=";cap=gpu")
    nodes[1].wait_consumer("work", other.uuid)
    a.put("/q/work/p/r6", envelope(need=["gpu"]))
    key, _, _ = other.next()
    jobs.none()
    other.client.put(key, "reject:no")
    assert failed(answers, "REJECTED").endswith(": no")
    a.put("/q/work/p/r7", envelope(need=["gpu"]))
    key, _, _ = other.next()
    other.client.put("/q/replies/p/r7", "begun")
    assert answers.next()[1] == b"begun"
    other.stop()
    failed(answers, "WORKER_LOST")
    a.put("/q/work/p/r8", envelope(need=["gpu"], wait=True, idempotent=True))
    other = Watch(nodes[0], "work", cap=";cap=gpu")
    other.next()
    other.stop()
    other = Watch(nodes[0], "work", cap=";cap=gpu")
    assert other.client.delete(other.next()[0])
    assert json.loads(answers.next()[1]) == {"v": 1, "final": True}
    other.client.delete(other.key)
    consumers(nodes[1], "work", 1)


def large(a, b, answers, jobs):
    a.put("/q/work/p/r9", envelope(max_bytes=100))
    jobs.next()
    b.put("/q/replies/p/r9", "x" * 100)
    r = error_of(b.put, "/q/replies/p/r9", "x" * 101)
    assert r.startswith("INVALID_ARGUMENT")
    assert answers.next()[1] == b"x" * 100
    failed(answers, "TOO_LARGE")
    assert jobs.next()[1] is None


def large_json(a, b, answers, jobs):
    """The node scans and converts a large job, and a large chunk, in separate steps."""
    data = [[]] * 100_000
    a.put("/q/work/p/big", envelope(data=data))
    key, value, _ = jobs.next()
    assert json.loads(value)["data"] == data
    assert "ttl_ms: out of range" in error_of(a.put, "/q/work/p/bad", envelope(data=data, ttl_ms=0))
    chunk = json.dumps({"v": 1, "data": data, "final": True})
    b.put(f"{key}/0", chunk)
    assert answers.next()[1] == chunk.encode()


def deserted(a, nodes, jobs):
    """A job is cancelled after the last consumer of its reply queue has left."""
    listener = Watch(nodes[0], "gone")
    consumers(nodes[1], "gone", 1)
    a.put("/q/work/p/r10", envelope(reply_to="gone"))
    key, _, _ = jobs.next()
    at = time.monotonic()
    listener.stop()
    again, value, _ = jobs.next()
    took = time.monotonic() - at
    assert again == key and value is None and took > 0.9, took


def test_users(node):
    """With auth on, a requester needs write access to the reply queue, and only the worker's user may ack or reject."""
    channel = connect(node).channel
    auth, kv, tokens = stubs.AuthStub(channel), stubs.KVStub(channel), {}
    asks, work = "/q/user-work/p/", consumer_key("user-work")
    may = {"root": [], "asker": [asks, "/q/mine/"], "worker": [work, "/q/mine/p/"], "thief": [work]}

    def put(user, key, value):
        kv.Put(pb.PutRequest(key=key.encode(), value=value.encode()), metadata=[("token", tokens[user])])

    def delete(user, key):
        return kv.DeleteRange(pb.DeleteRangeRequest(key=key.encode()), metadata=[("token", tokens[user])]).deleted

    def watch(user, key):
        """Opens a watch, waits for its confirmation, and yields its events as (key, value)."""
        wants = pb.WatchRequest(create_request=pb.WatchCreateRequest(key=key.encode()))
        stop = queue.Queue()
        answers = stubs.WatchStub(channel).Watch(asked(wants, stop), metadata=[("token", tokens[user])])
        assert next(answers).created
        return ((e.kv.key.decode(), e.kv.value.decode()) for a in answers for e in a.events)

    def asked(first, stop):
        yield first
        stop.get()

    for name, prefixes in may.items():
        auth.UserAdd(pb.AuthUserAddRequest(name=name, password="pw"))
        if name != "root":
            auth.RoleAdd(pb.AuthRoleAddRequest(name=name))
        for p in map(str.encode, prefixes):
            permission = auth_pb2.Permission(permType="READWRITE", key=p, range_end=etcd3.utils.increment_last_byte(p))
            auth.RoleGrantPermission(pb.AuthRoleGrantPermissionRequest(name=name, perm=permission))
        auth.UserGrantRole(pb.AuthUserGrantRoleRequest(user=name, role=name))
    auth.AuthEnable(pb.AuthEnableRequest())
    for name in may:
        tokens[name] = auth.Authenticate(pb.AuthenticateRequest(name=name, password="pw")).token
    jobs, answers = watch("worker", work), watch("asker", consumer_key("mine"))
    r = error_of(put, "asker", asks + "a1", envelope(reply_to="replies"))
    assert r == "PERMISSION_DENIED: etcdserver: permission denied"
    put("asker", asks + "a1", envelope(reply_to="mine"))
    key, _ = next(jobs)
    for f, args in ((put, ("thief", key, "reject")), (put, ("thief", key, "retry")),
                    (put, ("thief", key, "extend")), (put, ("thief", key + "/0", "x")), (delete, ("thief", key))):
        r = error_of(f, *args)
        assert r.startswith("FAILED_PRECONDITION") and "in flight to another" in r, r
    assert error_of(put, "thief", "/q/mine/p/a1", "mine now").startswith("PERMISSION_DENIED")
    put("worker", "/q/mine/p/a1", "one")
    assert next(answers)[1] == "one"
    assert error_of(put, "worker", key + "/1", envelope(reply_to="replies")).startswith("PERMISSION_DENIED")
    put("worker", key + "/1", "two")
    assert next(answers)[1] == "two"
    assert delete("worker", key) == 1
    assert json.loads(next(answers)[1])["final"]
    auth.AuthDisable(pb.AuthDisableRequest(), metadata=[("token", tokens["root"])])


def test_jobs(cluster):
    a, b = (connect(n) for n in cluster.nodes)
    answers = Watch(cluster.nodes[0], "replies")
    jobs = Watch(cluster.nodes[1], "work")
    for n in cluster.nodes:
        consumers(n, "work", 1)
        consumers(n, "replies", 1)
    stream(a, b, answers, jobs)
    numbered(a, b, answers, jobs)
    converted(a, b, answers, jobs)
    comes_back(a, b, answers, jobs)
    empty(a, b, answers, jobs)
    time_is_over(a, answers, jobs)
    cancelled(a, b, answers, jobs)
    refused(a, answers)
    workers(a, b, cluster.nodes, answers, jobs)
    large(a, b, answers, jobs)
    large_json(a, b, answers, jobs)
    deserted(a, cluster.nodes, jobs)
    answers.none()
    jobs.none()


def test_a_worker_says_what_it_can_take(node):
    """A worker with exact slots reports the end of a withdrawn job, and can return a job without using an attempt."""
    client = connect(node)
    answers = Watch(node, "exact-replies")
    jobs = Watch(node, "exact", ";prefetch=1;exact_slots", prev_kv=True)
    for name in ("first", "second"):
        client.put(f"/q/exact/p/{name}", envelope(reply_to="exact-replies"))
    jobs.next()
    client.delete("/q/exact/p/first")
    failed(answers, "CANCELLED")
    _, _, withdrawn = jobs.next()
    jobs.none()
    client.put(jobs.key, f";busy=0;busy_event={withdrawn.mod_revision}")
    key, _, event = jobs.next()
    assert json.loads(event.prev_value)["waited_ms"] >= 300

    assert "INVALID_ARGUMENT" in error_of(client.put, key, "return")
    client.put(key, f"return:{event.mod_revision}")
    assert jobs.next()[2].version == 1
    assert "ALREADY_EXISTS" in error_of(client.put, key, f"return:{event.mod_revision}")
    client.put(f"{key}/0", '{"v":1,"final":true,"fault":true,"data":"degraded"}')
    assert json.loads(answers.next()[1])["data"] == "degraded"


def test_a_small_put_does_not_overtake_a_conversion(node):
    messages = Watch(node, "ordered", ";prefetch=10")
    values = [json.dumps({"text": "x" * 300000}).encode(), b"small"] * 2
    puts = (attacks.call(2 * i + 1, attacks.PUT, field(1, "/q/ordered/p/k") + field(2, value), {})
            for i, value in enumerate(values))
    with attacks.connect(node.port) as sock:
        sock.sendall(attacks.HTTP2 + b"".join(puts))
        assert [messages.next()[1] for _ in values] == values
    messages.stop()

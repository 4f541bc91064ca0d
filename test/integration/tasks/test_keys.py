# SPDX-License-Identifier: Apache-2.0
"""Tests the keys of tasks with the stock etcdctl."""
import base64
import json
import subprocess

import pytest

from harness.cluster import consumer_key
from harness.common import WAIT_S, wait_until


def get(node, key, *options):
    task = json.loads(node.etcdctl("get", "--print-value-only", key, *options).stdout or "null")
    return task and without_history(task)


def without_history(task):
    """test_history.py checks the history."""
    del task["history"]
    return task


def refusal(node, *words, data=None):
    result = node.etcdctl(*words, check=False, data=data)
    assert result.returncode != 0, result.stdout
    return result.stderr if data is None else result.stderr.decode()


def start_wait(node, key):
    return subprocess.Popen(["etcdctl", "--endpoints", node.client, "--command-timeout=70s", "get", "--print-value-only",
                             f"{key}/;wait_ms=60000"], stdout=subprocess.PIPE)


@pytest.mark.core
def test_outcomes(cluster):
    """A task is submitted, run and read at different nodes, and ends in each way that a consumer has."""
    a, b = cluster.nodes
    assert get(a, "/q/video/t/text") is None
    a.etcdctl("put", "/q/video/t/text", "first")
    b.wait_dispatcher("video")
    b.etcdctl("put", "/queue/video/task/text", "repeated")
    assert get(b, "/q/video/t/text/;wait_ms=10") == {"id": "text", "state": "waiting", "attempt": 0}

    consumer = b.watch(consumer_key("video"))
    delivered = consumer.wait("first")
    assert get(a, "/q/video/t/text") == {"id": "text", "state": "running", "attempt": 1}
    waiting = start_wait(a, "/q/video/t/text")
    b.etcdctl("put", delivered, "extend:frame 7: 50 %")
    b.etcdctl("put", delivered, "extend")
    assert get(a, "/q/video/t/text")["progress"] == get(b, "/q/video/t/text")["progress"] == "frame 7: 50 %"
    b.etcdctl("put", delivered, 'result:a:"b"')
    succeeded = {"id": "text", "state": "succeeded", "attempt": 1, "result": 'a:"b"'}
    assert without_history(json.loads(waiting.communicate(timeout=WAIT_S)[0])) == succeeded
    assert a.etcdctl("del", "/q/video/t/text").stdout == "0\n"
    assert get(b, "/queue/video/task/text") == succeeded

    for name in ("binary", "acked", "failed", "retried", "cancelled"):
        a.etcdctl("put", f"/q/video/t/{name}", f"{name} data")
    a.etcdctl("put", "/q/video/t/small/;max_bytes=2;keep_ms=600000;priority=3", "small data")
    a.etcdctl("put", "/q/video/t/once/;attempts=1", "once data")
    b.etcdctl("put", consumer.wait("binary data"), data=b"result:\xff\x00")
    b.etcdctl("del", consumer.wait("acked data"))
    b.etcdctl("put", consumer.wait("failed data"), "fail:BAD_INPUT:no: frames")
    b.etcdctl("put", consumer.wait("retried data"), "retry:3600000:busy")
    b.etcdctl("put", consumer.wait("small data"), "result:abc")
    b.etcdctl("put", consumer.wait("once data"), "retry:0:broken")
    consumer.wait("cancelled data")
    assert a.etcdctl("del", "/q/video/t/cancelled").stdout == "1\n"

    assert base64.b64decode(get(a, "/q/video/t/binary")["result_base64"]) == b"\xff\x00"
    assert get(a, "/q/video/t/acked")["result"] == ""
    assert get(a, "/q/video/t/failed")["error"] == {"code": "BAD_INPUT", "reason": "no: frames"}
    for name, state, code in (("retried", "delayed", "WORKER_ERROR"), ("small", "failed", "TOO_LARGE"),
                              ("once", "failed", "WORKER_ERROR"), ("cancelled", "cancelled", "CANCELLED")):
        task = get(a, f"/q/video/t/{name}")
        assert (task["state"], task["error"]["code"]) == (state, code)

    a.etcdctl("put", "/q/video/p/plain", "plain data")
    b.etcdctl("put", consumer.wait("plain data"), "fail:BAD_INPUT")
    wait_until("the plain message is parked", lambda: a.stat("queue_parked") + b.stat("queue_parked") == 1)


def test_refusals(node):
    for settings in (";attempts=0", ";attempts=65536", ";keep_ms=999", ";max_bytes=999999999", ";wait_ms=1", ";colour=red",
                     ";attempts=1;attempts=2", ";"):
        assert "invalid settings segment" in refusal(node, "put", f"/q/video/t/a/{settings}", "x")
    for key in ("/q/video/t/a", "/q/video/p/a"):
        for headers in ("", "[]", '{"a":1}', '{"a:":"b"}', '{"a":"b\\n"}', "{};priority=1", '{"a":"%s"}' % ("b" * 60000)):
            assert "invalid headers" in refusal(node, "put", f"{key}/;headers={headers}", "x")
    assert "only ;wait_ms" in refusal(node, "get", "/q/video/t/a/;wait_ms=60001")
    assert "settings segment" in refusal(node, "del", "/q/video/t/a/;wait_ms=1")
    assert "lease" in refusal(node, "put", "/q/video/t/a", "x", "--lease", "1")
    assert "needs a code" in refusal(node, "put", f"{consumer_key('video')}/1/a", "fail")
    assert "cannot be listed" in refusal(node, "get", "--prefix", "/q/video/task/")
    assert "one by one" in refusal(node, "del", "--prefix", "/q/video/t/")
    assert "cannot be listed" in refusal(node, "watch", "/q/video/t/a")
    for txn in (b"\nget /q/video/t/a\n\n\n", b"\nput /q/video/t/a x\n\n\n", b'value("/q/video/t/a") = "x"\n\n\n\n'):
        assert "used in a txn" in refusal(node, "txn", data=txn)
    assert get(node, "/q/video/t/a") is None


@pytest.mark.cluster(config={"auth": {"bcrypt_cost": 4}})
def test_rights(node):
    """Only the submitter and the readers of the queue see a task or cancel it."""
    grants = {"root": [], "alice": [("write", "/q/video/p/")], "bob": [("write", "/q/video/p/")],
              "reader": [("read", "/queue/video/task/")], "stranger": [("readwrite", "/q/other/")]}
    for user, permissions in grants.items():
        node.etcdctl("user", "add", f"{user}:secret")
        node.etcdctl("role", "add", user)
        node.etcdctl("user", "grant-role", user, user)
        for kind, prefix in permissions:
            node.etcdctl("role", "grant-permission", user, "--prefix", kind, prefix)
    node.etcdctl("auth", "enable")
    key = "/q/video/t/a"

    node.etcdctl("put", key, "x", "--user=alice:secret")
    assert "user name is empty" in refusal(node, "get", key)
    for user in ("bob", "stranger"):
        for words in (("get", key), ("del", key), ("put", key, "y")):
            assert "PermissionDenied" in refusal(node, *words, f"--user={user}:secret")
    assert "PermissionDenied" in refusal(node, "put", "/q/video/t/b", "x", "--user=reader:secret")
    for user in ("alice", "reader", "root"):
        assert get(node, key, f"--user={user}:secret")["state"] == "waiting"
    assert node.etcdctl("del", key, "--user=alice:secret").stdout == "1\n"


def test_a_crowd_of_waits_holds_up_no_other_call(node, kv):
    """The node refuses the waits beyond its limit, and the task can still end."""
    kv.put("/q/video/t/a", "x")
    waits = [kv.start_get("/q/video/t/a/;wait_ms=60000") for _ in range(1025)]
    refused, = wait_until("a wait is refused", lambda: [wait for wait in waits if wait.done()])
    assert "too many gets wait" in refused.exception().details()
    waits.remove(refused)

    kv.delete("/q/video/t/a")
    assert {json.loads(wait.result().kvs[0].value)["state"] for wait in waits} == {"cancelled"}
    assert get(node, "/q/video/t/a/;wait_ms=1")["state"] == "cancelled"

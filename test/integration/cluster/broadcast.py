#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Tests the limits that broadcast replication puts on etcd clients: refused locks and elections, watch revisions
from another node, the size of revisions, and large values.

usage: broadcast.py BINARIES
"""
import base64
import json
import os
import subprocess
import sys
import urllib.error
import urllib.request
import uuid

sys.path.insert(0, os.path.join(os.path.dirname(os.path.realpath(__file__)), "..", "harness"))
from cluster import Cluster, need, wait_until

DEADLINE_S = 60
FAILED_PRECONDITION = 9
WARNING = "replicates keys by broadcast"


def b64(text):
    return base64.b64encode(text.encode()).decode()


def send(node, path, body):
    """Calls the JSON gateway, and returns the open response."""
    request = urllib.request.Request(f"http://{node.client}/v3/{path}", json.dumps(body).encode())
    try:
        return urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=DEADLINE_S)
    except urllib.error.HTTPError as e:
        return e


def call(node, path, body):
    with send(node, path, body) as r:
        return json.loads(r.readline())


def is_refused(response):
    text = json.dumps(response)
    return "repl.single_endpoint" in text and f'code": {FAILED_PRECONDITION}' in text


def compare(key, target="MOD", **more):
    return {"compare": [{"key": b64(key), "target": target, "result": "EQUAL", **more}]}


def watch(node, key, start):
    """Creates a watch, and returns the response stream after the confirmation."""
    stream = send(node, "watch", {"create_request": {"key": b64(key), "start_revision": start}})
    result = json.loads(stream.readline())["result"]
    assert result.get("created") and not result.get("canceled"), result
    assert len(result["header"]["revision"]) <= 14, result
    return stream


def next_result(stream):
    return json.loads(stream.readline())["result"]


def coordination(a):
    assert WARNING in a.log_text()
    name, leader = {"name": b64("n")}, {"leader": {"name": b64("n"), "key": b64("n/1"), "rev": 1}}
    for path, body in (("lock/lock", name), ("lock/unlock", {"key": b64("n/1")}), ("election/campaign", name),
                       ("election/proclaim", leader), ("election/leader", name), ("election/observe", name),
                       ("election/resign", leader)):
        assert is_refused(r := call(a, path, body)), (path, r)
    for txn in (compare("k"), compare("k", "CREATE"), {"failure": [{"request_txn": compare("k")}]},
                compare("/local/", range_end=b64("/m")), compare("/local/shared/k")):
        assert is_refused(r := call(a, "kv/txn", txn)), (txn, r)
    for txn in (compare("k", "VALUE"), compare("/local/k"), compare("/local/a", range_end=b64("/local/b"))):
        assert "header" in (r := call(a, "kv/txn", txn)), (txn, r)
    r = a.etcdctl("lock", "mutex", "echo", "held", check=False)
    assert r.returncode != 0 and "repl.single_endpoint" in r.stderr, r

    a.extra["repl"] = "{single_endpoint: true}"
    a.write_config()
    a.ctl("reload")
    assert "held" in a.etcdctl("lock", "mutex", "echo", "held").stdout
    assert "key" in call(a, "lock/lock", name)


def watches(a, b):
    revision = b.revision()
    with watch(b, "k", revision + 2) as stream:
        r = next_result(stream)
        assert r.get("canceled") and int(r["compact_revision"]) == revision, r
    with watch(b, "k", revision + 1) as stream:
        b.etcdctl("put", "k", "v")
        assert next_result(stream)["events"]

    # A consumer's revision is unrelated to the store's, and its watch still resumes at the other node.
    consumer = f"/q/jobs/c/{uuid.uuid4()}"
    with watch(a, consumer, 0) as first:
        a.etcdctl("put", "/q/jobs/p/one", "one")
        delivered = next_result(first)["events"][0]["kv"]
        assert 0 < int(delivered["mod_revision"]) < 10**14, delivered
        b.wait_dispatcher("jobs", DEADLINE_S)
        with watch(b, consumer, delivered["mod_revision"]) as second:
            assert next_result(second)["events"][0]["kv"]["key"] == delivered["key"]


def large_values(a, b):
    value = b64("x" * (6 << 20))
    assert "header" in (r := call(a, "kv/put", {"key": b64("large"), "value": value})), r
    wait_until("the large key is replicated", DEADLINE_S,
               lambda: call(b, "kv/range", {"key": b64("large")})["kvs"][0]["value"] == value)
    assert "too large" in call(a, "kv/put", {"key": b64("/q/jobs/p/large"), "value": value})["message"]
    assert "too large" in call(a, "kv/put", {"key": b64("large"), "value": b64("x" * (8 << 20))})["message"]


def single_node(binaries):
    """One node is not restricted, starts above its previous run, and refuses options that would do nothing."""
    with Cluster(binaries, nodes=1) as c:
        a = c.nodes[0]
        wait_until("the node is ready", DEADLINE_S, a.ready)
        assert "held" in a.etcdctl("lock", "mutex", "echo", "held").stdout and WARNING not in a.log_text()
        with watch(a, "k", a.revision() + 2) as stream:
            a.etcdctl("put", "k", "skipped")
            a.etcdctl("put", "k", "seen")
            assert next_result(stream)["events"][0]["kv"]["value"] == b64("seen")
        before = a.revision()
        a.stop()
        r = subprocess.run([f"{c.bin}/ringpostd/ringpostd", "--config", "config.yml",
                            "--initial-cluster=a=http://127.0.0.1:2380"], cwd=a.dir,
                           capture_output=True, text=True, timeout=DEADLINE_S, check=False)
        assert r.returncode != 0 and "set data_dir" in r.stderr, r
        a.start()
        wait_until("the node is ready again", DEADLINE_S, a.ready)
        assert before < a.revision() < 10**14


def main():
    need("etcdctl")
    with Cluster(sys.argv[1], config={"local_prefix": "/local/", "local_prefix_except": "/local/shared/",
                                      "max_request_bytes": "8 MiB"}) as c:
        c.join()
        watches(*c.nodes)
        coordination(c.nodes[0])
        large_values(*c.nodes)
    single_node(sys.argv[1])


main()

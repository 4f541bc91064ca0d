# SPDX-License-Identifier: Apache-2.0
"""Tests the limits that broadcast replication puts on etcd clients: refused locks and elections, watch revisions
from another node, the size of revisions, and large values.
"""
import http.client
import json

import pytest

from harness import build
from harness.cluster import consumer_key
from harness.common import MIB, WAIT_S, b64, run, wait_until
from integration.cluster.keys import put, wait_record, wait_value

pytestmark = pytest.mark.core

FAILED_PRECONDITION = 9
WARNING = "replicates keys by broadcast"


def send(node, path, body):
    """Calls the JSON gateway, and returns the open response."""
    connection = http.client.HTTPConnection(node.client, timeout=WAIT_S)
    connection.request("POST", f"/v3/{path}", json.dumps(body))
    return connection.getresponse()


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
    result = next_result(stream)
    assert result.get("created") and not result.get("canceled")
    assert len(result["header"]["revision"]) <= 14
    return stream


def next_result(stream):
    return json.loads(stream.readline())["result"]


def coordination(a):
    assert WARNING in a.log_text()
    name, leader = {"name": b64("n")}, {"leader": {"name": b64("n"), "key": b64("n/1"), "rev": 1}}
    for path, body in (("lock/lock", name), ("lock/unlock", {"key": b64("n/1")}), ("election/campaign", name),
                       ("election/proclaim", leader), ("election/leader", name), ("election/observe", name),
                       ("election/resign", leader)):
        assert is_refused(call(a, path, body)), path
    for txn in (compare("k"), compare("k", "CREATE"), {"failure": [{"request_txn": compare("k")}]},
                compare("/local/", range_end=b64("/m")), compare("/local/shared/k")):
        assert is_refused(call(a, "kv/txn", txn))
    for txn in (compare("k", "VALUE"), compare("/local/k"), compare("/local/a", range_end=b64("/local/b"))):
        assert "header" in call(a, "kv/txn", txn)
    r = a.etcdctl("lock", "mutex", "echo", "held", check=False)
    assert r.returncode != 0 and "repl.single_endpoint" in r.stderr

    a.reload(repl="{single_endpoint: true}")
    assert "held" in a.etcdctl("lock", "mutex", "echo", "held").stdout
    assert "key" in call(a, "lock/lock", name)


def watches(a, b):
    revision = b.revision()
    with watch(b, "k", revision + 2) as stream:
        r = next_result(stream)
        assert r.get("canceled") and int(r["compact_revision"]) == revision
    with watch(b, "k", revision + 1) as stream:
        put(b, "k", "v")
        assert next_result(stream)["events"]

    # A consumer's revision is unrelated to the store's, and its watch still resumes at the other node.
    consumer = consumer_key("jobs")
    with watch(a, consumer, 0) as first:
        put(a, "/q/jobs/p/one", "one")
        delivered = next_result(first)["events"][0]["kv"]
        assert 0 < int(delivered["mod_revision"]) < 10**14
        wait_record([b], "/q/jobs", a)
        with watch(b, consumer, delivered["mod_revision"]) as second:
            assert next_result(second)["events"][0]["kv"]["key"] == delivered["key"]


def large_values(a, b):
    value = "x" * (6 * MIB)
    assert "header" in call(a, "kv/put", {"key": b64("large"), "value": b64(value)})
    wait_value(b, "large", value)
    assert "too large" in call(a, "kv/put", {"key": b64("/q/jobs/p/large"), "value": b64(value)})["message"]
    assert "too large" in call(a, "kv/put", {"key": b64("large"), "value": b64("x" * (8 * MIB))})["message"]


@pytest.mark.cluster(config={"local_prefix": "/local/", "local_prefix_except": "/local/shared/", "max_request_bytes": "8 MiB",
                             "limits": {"message_bytes": "4 MiB"}}, in_memory=True)
def test_two_nodes(cluster):
    watches(*cluster.nodes)
    coordination(cluster.nodes[0])
    large_values(*cluster.nodes)


@pytest.mark.cluster(in_memory=True)
def test_single_node(node):
    """One node is not restricted, starts above its previous run, and refuses options that would do nothing."""
    assert "held" in node.etcdctl("lock", "mutex", "echo", "held").stdout
    assert WARNING not in node.log_text()
    with watch(node, "k", node.revision() + 2) as stream:
        put(node, "k", "skipped")
        put(node, "k", "seen")
        assert next_result(stream)["events"][0]["kv"]["value"] == b64("seen")
    before = node.revision()
    node.stop()
    r = run(build.program("ringpostd"), "--config", "config.yml", "--initial-cluster=a=http://127.0.0.1:2380",
            cwd=node.dir, status=None)
    assert r.returncode != 0 and "set data_dir" in r.stderr
    node.start()
    wait_until("the node is ready again", node.ready)
    assert before < node.revision() < 10**14

# SPDX-License-Identifier: Apache-2.0
"""Tests the two stores of a Raft member: the one that Raft replicates, and the one for queues and local keys."""
import re
import uuid

import pytest

from harness.cluster import Cluster, consumer_key
from harness.common import b64, wait_until
from harness.members import EXIT_START, SmallCluster
from harness.nats_wire import connect


def wait_output(watch, text):
    wait_until(f"the watch of {watch.key} reports {text!r}", lambda: text in " ".join(watch.lines()))


def span(prefix):
    return {"key": b64(prefix), "range_end": b64(prefix[:-1] + "0")}


def test_queues(start):
    """Queues and local keys use the second store, and work without a Raft quorum."""
    c = start(SmallCluster(local_prefix="/local/"))
    a, b, last = c.nodes
    a.define("jobs", durability="memory")
    revision = a.put("k", "v")
    # ringpostctl reaches another node through the peer port.
    a.run_ctl("--node", b.id(), "links", endpoints=a.client)
    consumer = a.watch(consumer_key("jobs"))
    b.wait_dispatcher("jobs")
    b.put("/q/jobs/producer/1", "one")
    a.etcdctl("del", consumer.wait("one"))
    assert "/q/jobs" in b.keys("/q/")
    lease = a.post("lease/grant", {"TTL": 600})["ID"]
    b.put("/local/x", "here", lease=lease)
    assert [n.get("/local/x") for n in c.nodes] == [None, "here", None]
    assert a.put("k", "v") == revision + 1
    both = {"success": [{"request_put": {"key": b64(k)}} for k in ("k", "/local/x")]}
    assert "cannot mix" in a.post("kv/txn", both)["message"]
    guarded = {"compare": [{"key": b64("k"), "target": "VALUE", "value": b64("v")}],
               "success": [{"request_put": {"key": b64("/q/jobs/producer/2"), "value": b64("two")}}]}
    assert last.post("kv/txn", guarded)["succeeded"]
    a.etcdctl("del", consumer.wait("two"))
    last.post("lease/revoke", {"ID": lease})
    wait_until("the local key ends with its lease", lambda: b.get("/local/x") is None)

    # etcdctl requires a leader for all its watches, but only a watch of the Raft store ends without one.
    keys = a.watch("k", "--rev", "1")
    keys.wait("v")
    c.kill(b, last)
    wait_output(keys, "no leader")
    wait_output(a.watch("k"), "no leader")
    put = {"key": b64("/q/jobs/producer/3"), "value": b64("three")}
    wait_until("a put succeeds", lambda: "header" in a.post("kv/put", put, **{"Grpc-Metadata-hasleader": "true"}))
    consumer.wait("three")


def check_ranges(a):
    for key in "/app/name", "/app/host/id", "/app/host/shared/x", "/zone/a/x":
        a.put(key, "1")
    for keys in span("/app/"), span("/app/host/"), {"key": b64("\0"), "range_end": b64("\0")}:
        for method, request in (("range", keys), ("deleterange", keys), ("txn", {"compare": [{**keys, "target": "VERSION"}]}),
                                ("txn", {"failure": [{"request_range": keys}]}),
                                ("txn", {"success": [{"request_txn": {"success": [{"request_delete_range": keys}]}}]})):
            assert "keys under /app/host/" in a.post(f"kv/{method}", request)["message"]
    wait_output(a.watch("/app/", "--prefix"), "keys under /app/host/")
    assert a.get("/app/name") == a.get("/app/host/id") == "1"
    assert a.post("kv/range", span("/app/host/shared/"))["count"] == "1"
    # A prefix of queues has no ordinary keys, so the prefix divides no range.
    assert a.post("kv/range", {"key": b64("/b"), "range_end": b64("\0")})["count"] == "1"


def check_shared_lease(nodes):
    """Each member holds a key with the same lease, so only one of them has created the lease in the second store."""
    lease = nodes[0].post("lease/grant", {"TTL": 600})["ID"]
    for n in nodes:
        n.put("/app/host/leased", "1", lease=lease)
        n.put(consumer_key("jobs"), ";prefetch=1", lease=lease)
        wait_until("the record has reached all members",
                   lambda: len({m.post("kv/range", span("/q/jobs/c/")).get("count") for m in nodes}) == 1)
    assert b64("/app/host/leased") in nodes[1].post("lease/timetolive", {"ID": lease, "keys": True})["keys"]
    nodes[2].post("lease/revoke", {"ID": lease})
    for n in nodes:
        # The linearizable read makes the member apply the revocation.
        assert n.get("/app/name") == "1" and n.get("/app/host/leased") is None


def check_new_prefix(b, revision):
    """Raft has replicated /zone/a/x before the prefix was set."""
    watches = b.watch("/zone/", "--prefix", "--rev", "1"), b.watch("/zone/a/x", "--rev", "1")
    for watch in watches:
        watch.wait("1")
    b.reload(zone="west", zone_prefix="/zone/a/")
    for request in span("/zone/"), {**span("/zone/"), "revision": revision}:
        assert "keys under /zone/a/" in b.post("kv/range", request)["message"]
    assert b.get("/zone/a/x") is None
    assert "keys under /zone/a/ that Raft has already replicated are hidden" in b.log_text()
    for watch in watches:
        wait_output(watch, "canceled")


def test_two_stores(start):
    """No request succeeds with the keys of only one store. The stores share the leases and the revision of a message."""
    c = start(SmallCluster(local_prefix=["/app/host/", "/q/mine-"], local_prefix_except=["/app/host/shared/"]))
    a, b, last = c.nodes
    check_ranges(a)
    check_shared_lease(c.nodes)
    for _ in range(50):
        revision = a.put("/app/name", "2")
    assert a.put("/q/orders/producer/1", "one") == revision
    batch = {"success": [{"request_put": {"key": b64(f"/q/orders/producer/{i}")}} for i in (2, 3)]}
    assert int(a.post("kv/txn", batch)["header"]["revision"]) == revision
    check_new_prefix(b, revision)

    for match in "*", "mine-1", "m?ne*", "*-7":
        with pytest.raises(AssertionError, match="under local_prefix"):
            a.reload(queues={"policies": [{"match": match, "durability": "disk"}]})
    a.reload(queues={"policies": [{"match": "mine-*", "durability": "memory"}, {"match": "*", "durability": "disk"}]})
    a.reload(queues={"policies": [{"match": "mine", "durability": "disk"}, {"match": "other*", "durability": "disk"}]})

    last.stop()
    last.extra["postgres"] = {"url": "host=/nonexistent", "upsert": "/app/=public.app:name"}
    last.start()
    assert last.exit_status() != 0 and "only some keys under /app/ are also under /app/host/" in last.log_text()
    last.extra["postgres"]["upsert"] = "/conf/=public.app:name"
    c.start(last)
    client = connect(last.nats)
    for durable in {"storage": "file"}, {"num_replicas": 3}:
        assert "under local_prefix" in client.add_stream("mine-1", **durable)["error"]["description"]
    assert "config" in client.add_stream("mine-1")
    # The reload would move the keys of the sink.
    with pytest.raises(AssertionError, match="restart the node"):
        last.reload(local_prefix="/conf/")


def test_foreign_snapshot(start, etcd, tmp_path):
    """A snapshot with keys that a node cannot serve is refused, unless an option accepts the loss."""
    def save(server, name):
        server.etcdctl("snapshot", "save", tmp_path / name)
        return tmp_path / name

    def restore(file, local_prefix=()):
        node.stop()
        node.restore(file)
        node.extra.update(restore_accept_loss=False, local_prefix=local_prefix)
        node.start()

    def put(key):
        assert etcd.post("/v3/kv/put", {"key": b64(key), "value": b64("v")})[0] == 200

    put("/app/k")
    put("/q/deleted")
    etcd.etcdctl("del", "/q/deleted")
    clean = save(etcd, "clean.db")
    for key in "/queue/builds/0001", "/queue/builds/0001", "/q/count":
        put(key)
    # The value is the name of the node that restores the snapshot.
    etcd.etcdctl("put", "/_ringpost/do/drain", "n0")
    lossy = save(etcd, "lossy.db")

    c = start(SmallCluster(1))
    node, = c.nodes
    restore(lossy)
    assert node.exit_status() == EXIT_START and re.search("has 3 keys under .* set restore_accept_loss", node.log_text())
    node.extra["restore_accept_loss"] = True
    c.start()
    assert node.get("/app/k") == "v" and "3 keys of the snapshot are not restored" in node.log_text()
    restore(clean, local_prefix="/app/")
    assert node.exit_status() == EXIT_START and "such as /app/k" in node.log_text()

    plain, = start(Cluster(nodes=1, in_memory=True)).nodes
    assert "has 3 keys under" in plain.run_ctl("restore", lossy, endpoints=plain.client, status=1).stderr
    assert not plain.value("/app/k")
    assert "3 keys were not restored" in plain.run_ctl("restore", "--accept-loss", lossy).stdout
    assert plain.name == "n0" and "drain" not in plain.ctl_json("status")["state"]

    # Neither deleted keys nor the records in a node's own snapshot are a loss.
    who = uuid.uuid4()
    plain.watch(f"/q/jobs/consumer/{who}")
    plain.wait_consumer("jobs", who)
    plain.wait_dispatcher("jobs")
    for file in clean, save(plain, "own.db"):
        restore(file)
        c.wait_ready()
        assert node.get("/app/k") == "v"

# SPDX-License-Identifier: Apache-2.0
"""Tests the definitions of queues with real daemons."""
import concurrent.futures
import contextlib
import json
import pathlib
import re
import threading

import psutil
import pytest

from harness import durable, queue_client, timing
from harness.bulk import durable_queues
from harness.cluster import consumer_key
from harness.common import b64, wait_until
from harness.members import DEFINITIONS as PREFIX
from harness.members import SmallCluster
from harness.nats_wire import API, MS, Client, connect, frame, make_cluster
from harness.users import User, nats_login


@pytest.fixture
def node(request, start):
    """A single member with the options in the marker `cluster`."""
    marker = request.node.get_closest_marker("cluster")
    return start(SmallCluster(1, **(marker.kwargs if marker else {}))).nodes[0]


def put_op(name, value):
    return {"requestPut": {"key": b64(PREFIX + name), "value": b64(json.dumps(value))}}


def delete_op(name, end=None):
    return {"requestDeleteRange": {"key": b64(PREFIX + name), **({} if end is None else {"range_end": b64(PREFIX + end)})}}


def txn_refusal(node, *ops, **headers):
    return node.post("kv/txn", {"success": ops}, **headers).get("message", "")


def group(name, **config):
    return {"config": {"durable_name": name, "ack_policy": "explicit", **config}}


def reported(client, stream, *names):
    config = client.must(f"{API}STREAM.INFO.{stream}")["config"]
    return tuple(config.get(name) for name in names)


def edit(client, stream, **changes):
    """Does what `nats stream edit` does."""
    config = client.must(f"{API}STREAM.INFO.{stream}")["config"]
    return client.request(f"{API}STREAM.UPDATE.{stream}", {**config, **changes})


def at_once(function, items):
    """Calls a function for all items at the same time, and returns the results."""
    with concurrent.futures.ThreadPoolExecutor(len(items)) as pool:
        return list(pool.map(function, items))


def durability_in_force(node, name):
    return durable_queues(node).get(name, {}).get("durability", "memory")


INVALID = [
    ("q", "ttl_ms=5", "expected a JSON object"),
    ("q", {"ttl": 5}, "ttl: no such field"),
    ("q", {"priority": 10}, "priority: expected a whole number from 0 to 9"),
    ("q", {"dead_letter": "q"}, "dead_letter: name a queue other"),
    ("q", {"delay_ms": 5, "ttl_ms": 5}, "delay_ms: every message would expire"),
    ("q", {"envelope": "never", "reply_to": "r"}, "reply_to: no value is a job"),
    ("q", {"copies": 3, "durability": "memory"}, "copies: a memory queue has no copies"),
    ("q", {"min_copies": 2, "durability": "memory"}, "min_copies: a memory queue has no copies"),
    ("q", {"reply_to": "q"}, "reply_to: name a queue other"),
    ("b", {"dead_letter": "a"}, "dead_letter: the dead-letter queues form a cycle"),
    ("b*", {"dead_letter": "a"}, "dead_letter: the dead-letter queues form a cycle"),
    ("here-1", {"durability": "disk"}, "durability: the queue \"here-1\" is under local_prefix"),
    ("*", {"durability": "disk"}, "is under local_prefix"),
    ("q", {"subjects": ["a.x"]}, "subjects: subjects overlap"),
    ("q", {"subjects": ["$JS.API.>"]}, "subjects: "),
    ("q.1", {"subjects": ["q"]}, "the name of a NATS stream"),
    ("q", {"stream": {"max_age": 1}}, "stream: max_age belongs in another field"),
    ("q", {"stream": {"sealed": True}}, "sealed is not supported"),
    ("a/groups/h", group("h"), "the filter overlaps"),
    ("a/groups/h", group("i"), "the last part of the key"),
    ("a/other", {}, "is for definitions")]


def store_unchecked(node, values):
    """Stores keys as a restore does, which is one way in which the values of another version arrive."""
    ops = [{"requestPut": {"key": b64(key), "value": b64(json.dumps(value))}} for key, value in values.items()]
    assert "header" in node.post("kv/txn", {"success": ops}, **{"Grpc-Metadata-ringpost-restore": "1"})


def test_stored_definition_keeps_its_known_settings(node):
    def ctl(*words, status=0):
        return node.run_ctl(*words, endpoints=node.client, status=status).stdout

    queues = {"name": {"newer": 1, "durability": "disk"}, "range": {"priority": 99, "durability": "disk"},
              "conflict": {"delay_ms": 9_000_000, "ttl_ms": 9_000_000, "durability": "disk"}, "choice": {"durability": "tape"}}
    store_unchecked(node, {PREFIX + name: value for name, value in queues.items()})
    store_unchecked(node, {"/ringpost/quotas/t-": {"newer": 1, "queues": 0}})
    for name in queues:
        ctl("publish", name, "kept")
    node.cluster.kill(node)
    node.cluster.start(node)
    for name in queues:
        wait_until(f"{name} has its message", lambda: "kept" in ctl("queue", "peek", name, status=None))
    assert "allows no more" in node.refusal(PREFIX + "t-1", {})
    findings = ctl("doctor", status=None)
    assert findings.count("setting_ignored") == 5 and '{"priority":99}' in findings

    ctl("queue", "set", "name", "prefetch=2")
    assert "newer: no such field" in node.refusal(PREFIX + "name", {"newer": 2})
    assert "newer: no such field" in node.refusal(PREFIX + "other", {"newer": 1})
    node.define("name", durability="disk")
    assert ctl("doctor", status=None).count("setting_ignored") == 4


def test_stored_stream_keeps_its_known_options(node):
    consumer = {"config": {**group("g")["config"], "newer": 1}, "newest": 1}
    store_unchecked(node, {PREFIX + "s": {"subjects": ["s"], "newer": 1, "stream": {"newer": 1, "description": "kept"}},
                           PREFIX + "s/groups/g": consumer})
    client = connect(node.nats)
    assert client.must(f"{API}STREAM.INFO.s")["config"]["description"] == "kept"
    assert client.must(f"{API}CONSUMER.INFO.s.g")["name"] == "g"
    findings = node.run_ctl("doctor", endpoints=node.client, status=None).stdout
    assert '"stream":{"newer":1}' in findings and '"config":{"newer":1}' in findings
    assert client.must(f"{API}STREAM.DELETE.s")["success"]


@pytest.mark.cluster(local_prefix=["/q/here-"])
def test_validation(node):
    """An invalid definition fails, names its field, and changes nothing."""
    node.define("a", dead_letter="b", subjects=["a.>"])
    node.define("a/groups/g", **group("g"))
    revision = node.status()["header"]["revision"]
    for name, value, cause in INVALID:
        text = node.refusal(PREFIX + name, value)
        assert cause in text and PREFIX + name in text
    assert "is for definitions" in node.refusal("/ringpost/other")
    lease = node.post("lease/grant", {"TTL": 600})["ID"]
    assert "cannot have a lease" in node.refusal(PREFIX + "q", {}, lease=lease)
    assert "cannot have a lease" in node.post("lock/lock", {"name": b64(PREFIX + "q"), "lease": lease})["message"]
    # The second put of each txn is wrong only together with the first.
    for first, second in (({"dead_letter": "y"}, {"dead_letter": "x"}), ({"subjects": ["s"]}, {"subjects": ["s"]})):
        x, y = put_op("x", first), put_op("y", second)
        for ops in ([x, {"requestTxn": {"success": [y]}}], [{"requestTxn": {"success": [x]}}, y]):
            assert PREFIX + "y" in txn_refusal(node, {"requestPut": {"key": b64("plain")}}, *ops)
    # A delete that removes nothing does not make room for a put.
    for op in ({"requestTxn": {"failure": [delete_op("a")]}}, delete_op("a", end="")):
        assert "overlap" in txn_refusal(node, op, put_op("y", {"subjects": ["a.x"]}))
    assert node.status()["header"]["revision"] == revision


@pytest.mark.cluster(queues={"policies": [{"match": "o*", "depth_max": 4, "ttl_ms": 900000}]})
def test_precedence(node):
    """Each field has its own source, and every protocol obeys and reports the result."""
    client, kv = Client(node.nats), queue_client.Client(node)

    def capacity():
        client.must(f"{API}STREAM.PURGE.orders")
        count = sum("is full" not in node.refusal("/q/orders/p/k") for _ in range(6))
        assert "error" in client.request("orders.x", "v") and reported(client, "orders", "max_msgs") == (count,)
        return count

    assert "config" in client.add_stream("orders")
    assert capacity() == 4
    node.define("*", depth_max=3)
    assert capacity() == 3
    node.define("ord*", depth_max=2, bytes_max=100000)
    assert capacity() == 2
    # An edit stores only what it changes, and the program's own creation stays idempotent.
    assert "config" in edit(client, "orders", description="d") and "config" in client.add_stream("orders", description="d")
    assert set(node.definition("orders")) == {"subjects", "stream"}
    assert edit(client, "orders", max_msgs=1)["config"]["max_bytes"] == 100000 and capacity() == 1
    assert set(node.definition("orders")) == {"subjects", "stream", "depth_max"}
    assert edit(client, "orders", max_msgs=-1)["config"]["max_msgs"] == 2 and capacity() == 2
    kv.delete(PREFIX + "ord*")
    kv.delete(PREFIX + "*")
    assert capacity() == 4 and reported(client, "orders", "max_age") == (900000 * MS,)

    # A queue without subjects is a stream too, and a program that creates the stream keeps the other fields.
    node.define("plain", durability="disk", priority=3)
    assert edit(client, "plain", max_age=60000 * MS)["config"]["storage"] == "file"
    assert {**node.definition("plain"), "stream": 0} == {"durability": "disk", "priority": 3, "ttl_ms": 60000, "stream": 0}
    assert client.must(f"{API}STREAM.NAMES")["streams"] == ["orders"]
    assert client.add_stream("plain")["config"]["max_age"] == 60000 * MS
    assert "config" in client.add_consumer("plain") and node.definition("plain/groups/w")["config"]["name"] == "w"
    client.must("plain.x", "kept")
    # Deleting a definition keeps the messages, and deleting a stream deletes its consumers.
    kv.delete(PREFIX + "plain")
    assert "config" in client.add_stream("plain", storage="file") and client.depth("plain") == 1
    assert "config" in client.add_consumer("plain") and client.must(f"{API}STREAM.DELETE.plain")
    assert not node.keys(PREFIX + "plain")

    assert "config" in client.add_stream("last", max_msgs=2, discard="old") and "config" in client.add_consumer("last")
    for value in "123":
        node.put("/q/last/p/last.x", value)
    assert [m.data for m in client.fetch("last", 2)] == [b"2", b"3"]


@pytest.mark.long
def test_confirmation(start, freeze):
    """A confirmed change is in force on every node, and on a node that returns with a snapshot."""
    c = start(SmallCluster(snapshot_count=16))
    for i in range(30):
        c.nodes[i % 3].define(f"q{i}" + "*" * (i % 2), fail_fast=True)
        assert "no consumer" in c.nodes[(i + 1) % 3].refusal(f"/q/q{i}/p/k"), i
    c.nodes[0].define("S", subjects=["s"])
    leader, (late, _) = c.leader(), c.followers()
    with freeze(late):
        # The frozen member would find the entries in its sockets, until the leader has closed those.
        leader.wait_stat("repl_peers_online", 1)
        leader.define("missed", fail_fast=True)
        leader.etcdctl("del", PREFIX + "S")
        for i in range(300):
            leader.put("k", str(i))
    wait_until("the member has caught up", lambda: late.get("k", serializable=True) == "299")
    assert late.stat("raft_snapshots_installed") >= 1
    wait_until("the deletion has arrived", lambda: connect(late.nats).must(f"{API}STREAM.NAMES")["total"] == 0)
    assert connect(late.nats).must(f"{API}STREAM.INFO.missed")

    late.kill()
    leader.define("D", durability="disk", copies=1, subjects=["d"])
    late.start()
    client = connect(late.nats)
    client.must("d", "v")
    assert reported(client, "D", "storage") == ("file",)


def test_races(start):
    """Clients of different nodes change one definition at the same time, and no change is lost."""
    def create(i):
        client = Client(c.nodes[i % 3].nats)
        assert "config" in client.add_stream("S", storage="file")
        assert "config" in client.add_consumer("S", f"c{i}", filter_subject=f"S.{i}")
        c.nodes[i % 3].put("/q/S", f";reply_to=r{i}")

    c = start(SmallCluster())
    at_once(create, range(9))
    assert Client(c.nodes[0].nats).must(f"{API}CONSUMER.NAMES.S")["total"] == 9
    assert set(c.nodes[0].definition("S")) == {"subjects", "stream", "durability", "reply_to"}


def test_conflicts(start):
    """Writes that race on different nodes, and through different protocols, store no conflict."""
    def refusals(puts):
        return at_once(lambda i: c.nodes[i % 3].refusal(*puts[i]), range(len(puts)))

    c = start(SmallCluster())
    c.nodes[0].put("/ringpost/quotas/t-", '{"queues":10}')
    texts = refusals([(f"{PREFIX}t-{i}", {}) for i in range(45)])
    assert texts.count("") == 10 and sum("no more definitions" in text for text in texts) == 35
    c.nodes[0].define("few", subjects=["few.>"], stream={"max_consumers": 2})
    assert refusals([(f"{PREFIX}few/groups/g{i}", group(f"g{i}", filter_subject=f"few.{i}")) for i in range(9)]).count("") == 2
    clients = [Client(node.nats) for node in c.nodes]
    for i in range(5):
        assert refusals([(f"{PREFIX}r{i}-{k}", {"dead_letter": f"r{i}-{(k + 1) % 3}"}) for k in range(3)]).count("") == 2
        assert refusals([(f"/ringpost/quotas/u{i}" + "x" * k, {}) for k in range(3)]).count("") == 1
        replies = at_once(lambda k: clients[k].add_stream(f"s{i}-{k}", subjects=[f"s{i}.>"]), range(3))
        assert sorted(r.get("error", {}).get("err_code", 0) for r in replies) == [0, 10065, 10065]
        # The delete uncovers the pattern, which closes a cycle together with the put.
        c.nodes[0].define(f"p{i}-a*", dead_letter=f"p{i}-b")
        c.nodes[0].define(f"p{i}-a", dead_letter="")
        texts = at_once(lambda call: call(), [lambda: txn_refusal(c.nodes[1], delete_op(f"p{i}-a")),
                                              lambda: c.nodes[2].refusal(f"{PREFIX}p{i}-b", {"dead_letter": f"p{i}-a"})])
        assert texts.count("") == 1

    # A busy leader lets the other nodes write too.
    leader, followers = c.leader(), c.followers()
    with concurrent.futures.ThreadPoolExecutor() as pool:
        def write_slowly(node):
            for k in range(10):
                node.define("slow", dead_letter=f"d{k}")

        def write_busily(i):
            while not all(writer.done() for writer in writers):
                leader.define(f"busy{i}")

        writers = [pool.submit(write_slowly, node) for node in followers]
        at_once(write_busily, range(4))
    assert not any(writer.exception() for writer in writers)


def test_branches(node):
    """The check follows the branches that a txn takes, and its work is bounded."""
    def either(compare):
        return {"requestTxn": {"compare": [compare], "success": [put_op("a", {"dead_letter": "b"})],
                               "failure": [put_op("a", {})]}}

    node.put("flag", "on")
    closing = put_op("b", {"dead_letter": "a"})
    assert "cycle" in txn_refusal(node, either({"key": b64("flag"), "target": "VALUE", "value": b64("on")}), closing)
    for compare in ({"key": b64("flag"), "target": "VALUE", "value": b64("off")}, {"key": b64("absent"), "target": "VALUE"},
                    {"key": b64("f"), "range_end": b64("g"), "target": "VERSION", "version": 7}):
        reply = node.post("kv/txn", {"success": [either(compare), closing]})
        assert reply["succeeded"] and "succeeded" not in reply["responses"][0]["response_txn"]

    # The result of the whole txn counts, so two streams can exchange their subjects.
    assert not txn_refusal(node, put_op("x", {"subjects": ["1"]}), put_op("y", {"subjects": ["2"]}))
    assert not txn_refusal(node, put_op("x", {"subjects": ["2"]}), put_op("y", {"subjects": ["1"]}))
    # A change that uncovers another dead_letter is checked too.
    node.define("c-1*", dead_letter="")
    node.define("c*", dead_letter="d")
    node.define("d", dead_letter="c-1")
    assert "cycle" in node.refusal(PREFIX + "c-1*", {})
    assert "cycle" in txn_refusal(node, delete_op("c-", end="c."))
    assert not txn_refusal(node, delete_op("c", end="d"))

    streams = [put_op(f"long{i}", {"subjects": ["l." * 123 + f"{i}x{k}" for k in range(32)]}) for i in range(48)]
    assert "split the txn" in txn_refusal(node, *streams)
    assert not txn_refusal(node, *streams[:24])
    wild = ["l." * 122 + f"{k}.*" for k in range(16)]
    # Each of these subjects resembles all 768 others up to its last token.
    wilder = ["l." * 122 + f"*.*.{k}" for k in range(16)]
    client = Client(node.nats)
    assert "fewer wildcards" in node.refusal(PREFIX + "wild", {"subjects": wilder})
    assert "fewer wildcards" in client.add_stream("wild", subjects=wilder)["error"]["description"]
    assert "config" in client.add_stream("wild", subjects=wild)


def test_subjects(node):
    """A stream needs permission for its subjects, and a reply reaches a stream only with the requester's permission."""
    node.define("mine-old", subjects=["granted.once"])
    node.define("theirs", subjects=["both.theirs"])
    token = User(node).enable_auth().tenant(
        "team", readwrite=["/q/mine-", "/nats/both."], read=["/nats/read"], write=["/nats/write"]).token
    team, root = nats_login(node, "team"), nats_login(node, "root")
    for subject in ("other", "other.>", "read", "write", "both", "_INBOX.>", "min.x", "miner.x", "mine-?.x"):
        assert team.add_stream("mine-1", subjects=["mine-1.a", subject])["error"]["code"] == 403, subject
        assert "permission denied" in node.refusal(PREFIX + "mine-1", {"subjects": [subject]}, token), subject
    assert "config" in team.add_stream("mine-1", subjects=["mine-1.>", "mine-2", "mine.x", "both.mine.*"])
    assert not node.refusal(PREFIX + "mine-3", {"subjects": ["mine-3.>", "both.3"]}, token)
    # A stream keeps the subjects that it has, but gains no others.
    assert "config" in edit(team, "mine-old", subjects=["granted.once", "mine-old"])
    assert edit(team, "mine-old", subjects=["granted.once", "granted.twice"])["error"]["code"] == 403
    assert not node.refusal(PREFIX + "mine-old", {"subjects": ["granted.once"]}, token)

    # Only root can skip the checks, as a restore does.
    headers = {"Authorization": token, "Grpc-Metadata-ringpost-restore": "1"}
    assert "overlap" in txn_refusal(node, put_op("mine-4", {"subjects": ["mine-1.x"]}), **headers)

    root.subscribe("both.service")
    for reply, stream, stored in (("both.theirs", "theirs", 0), ("both.3", "mine-3", 1)):
        team.send(frame("both.service", "question", reply))
        root.send(frame(root.take("sub").reply, "answer"))
        root.flush()
        assert root.depth(stream) == stored


def test_reply_to(node):
    """The record of a queue and its definition show the same reply_to, which survives a restart."""
    node.put("/q/work", ";reply_to=results")
    assert node.definition("work") == {"reply_to": "results"} and "reply_to=results" in node.get("/q/work")
    node.put("/q/work", ";pinned")
    assert node.definition("work") == {"reply_to": "results"}
    node.define("work", reply_to="others")
    assert "reply_to=others" in node.get("/q/work")
    node.stop()
    node.cluster.start()
    node.put("/q/work/p/k", "v")
    wait_until("the record shows the reply queue", lambda: "reply_to=others" in node.get("/q/work"))
    node.put("/q/work", ";reply_to=")
    assert node.definition("work") is None and "reply_to" not in node.get("/q/work")
    node.define("kept", durability="disk")
    assert "cannot be pinned" in node.refusal("/q/kept", ";pinned;reply_to=r")
    assert node.definition("kept") == {"durability": "disk"}
    node.put("/q/kept", ";pinned=0")
    assert "storage must be" in Client(node.nats).add_stream("S", storage="disk")["error"]["description"]


def test_permissions(node):
    """The permission for a queue's record covers its definition, but neither patterns nor other queues."""
    node.define("mine-2", dead_letter="audit")
    team = User(node).enable_auth().tenant("team", readwrite=["/q/mine-"], write=["/nats/mine"])
    for name, value, allowed in [
            ("mine-1", {"ttl_ms": 5, "dead_letter": "mine-dead"}, True), ("theirs", {}, False), ("mine-*", {}, False),
            ("mine-1", {"dead_letter": "theirs"}, False), ("mine-1", {"reply_to": "theirs"}, False),
            ("mine-2", {"dead_letter": "audit", "ttl_ms": 5}, True),
            ("mine-1/groups/g", group("g", deliver_subject="theirs"), False),
            ("mine-1/groups/g", group("g", deliver_subject="_INBOX.mine"), True),
            ("mine-1/groups/g", group("g", deliver_subject="mine"), True)]:
        for put in team.put, team.txn_put:
            assert put(PREFIX + name, json.dumps(value)).error == ("" if allowed else "etcdserver: permission denied")
    assert "kvs" in team.get(PREFIX + "mine-1")
    assert "denied" in team.post("kv/deleterange", key=b64(PREFIX + "mine-1"), range_end=b64("/ringpost0")).error


def test_broadcast(start):
    """Without data_dir the definitions reach every node too, and durability is refused."""
    a, b = start(make_cluster(nodes=2, in_memory=True)).nodes
    writer, client = User(a), connect(b.nats)
    assert "needs Raft mode" in writer.put(PREFIX + "q", '{"durability":"disk"}').error
    assert "has no copies" in writer.put(PREFIX + "q*", '{"copies":2}').error
    for i in range(1, 6):
        assert not writer.put(PREFIX + "q", json.dumps({"subjects": ["q"], "depth_max": i})).error
        assert reported(client, "q", "max_msgs") == (i,)
    assert edit(client, "q", max_age=1000 * MS)["config"]["max_age"] == 1000 * MS
    assert json.loads(a.value(PREFIX + "q"))["ttl_ms"] == 1000
    assert not writer.put("/ringpost/quotas/t-", '{"queues":3}').error
    assert at_once(lambda i: writer.put(f"{PREFIX}t-{i}", "{}").error, range(8)).count("") == 3


@pytest.mark.cluster(queues={"policies": [{"match": "q", "priority": 2}]})
def test_cli(node):
    """ringpostctl changes single fields without losing concurrent changes, and shows the source of each value."""
    def settings():
        shown = node.ctl_json("queue", "show", "q", "-d", "0")["settings"]
        return {name: (s["value"], s["source"]) for name, s in shown.items() if s["source"] != "default"}

    changes = ["bytes_max=2.0 MiB", "fail_fast=false", "dead_letter=007", "subjects=q.a,q.b", "overflow=drop-oldest"]
    at_once(lambda change: node.ctl("queue", "set", "q", change), changes)
    node.ctl("queue", "set", "q*", "ttl_ms=60000")
    own = {"bytes_max": 2 << 20, "fail_fast": False, "dead_letter": "007", "subjects": ["q.a", "q.b"], "overflow": "drop-oldest"}
    inherited = {"priority": (2, "configuration"), "ttl_ms": (60000, "pattern q*")}
    assert node.definition("q") == own and settings() == {**{k: (v, "definition") for k, v in own.items()}, **inherited}
    assert reported(Client(node.nats), "q", "max_bytes", "max_age", "discard") == (2 << 20, 60000 * MS, "old")
    node.put("/q/007/p/k", "v")
    wait_until("doctor knows the dead-letter queue", lambda: "dead_letters" in node.run_ctl("doctor", "-j", status=None).stdout)
    node.put("/q/q/p/k", "v")
    assert re.search(r"^ttl_ms +60000 +pattern q\*$", node.ctl("queue", "show", "q", "-d", "0"), re.M)
    for verb, argument, cause in (("set", "priority=high", "priority: expected a whole number"),
                                  ("set", "ttl_ms=1kB", "ttl_ms: expected a whole number"),
                                  ("set", "ttl_ms=2min", "such as 10s, 2m or 128M"),
                                  ("set", "ttl", "expected FIELD=VALUE"), ("unset", "ttl", "ttl: no such field")):
        assert cause in node.run_ctl("queue", verb, "q", argument, status=None).stderr
    node.ctl("queue", "unset", "q", *own)
    assert node.definition("q") is None and settings() == {**inherited, "bytes_max": (256 << 20, "limits.queue_bytes")}
    assert "ack_timeout_ms" in node.ctl("queue", "set", "--help")


def test_durability(start):
    """A definition moves an idle backlog to disk, and a removal reaches a node that is down."""
    c = start(SmallCluster())
    a, b, other = c.nodes
    names = ("kept", "stream", "removed")
    for name in names:
        a.define(name, subjects=[name])
        for i in range(20):
            a.put(f"/q/{name}/p/{i}", "v" * 20000 * (i % 2))
        b.define(name, subjects=[name], durability="disk", copies=3 if name == "kept" else 1)
    for name in names:
        assert durable.wait_state(c, name)["durability"] == "disk"
    c.kill()
    c.start(b, other)
    client = connect(b.nats)
    assert wait_until("a copy takes over", lambda: client.request(f"{API}STREAM.INFO.kept")["state"])["messages"] == 20
    assert client.must(f"{API}STREAM.DELETE.stream")["success"]
    assert b.ctl("queue", "remove", "removed", "--accept-loss") == "queue removed removed\n"
    assert b.definition("removed") is None
    c.start(a)
    for name in ("stream", "removed"):
        b.define(name, subjects=[name], durability="disk", copies=1)
        a.put(f"/q/{name}/p/new", "v")
        assert Client(a.nats).depth(name) == 1


@pytest.mark.cluster(local_prefix=["/q/here-"])
def test_dead_letters(node):
    """Dead letters follow the durability of their source, and survive a crash."""
    def wait_letters(count):
        wait_until("the dead letters are there", lambda: len(node.ctl_json("dead-letters", "list", "dead")["messages"]) == count)

    def make_letter(number):
        client.must("orders.a", "v")
        client.ack(client.fetch("orders")[0], "+TERM")
        wait_letters(number)

    assert "local_prefix" in node.refusal(PREFIX + "q", {"durability": "disk", "dead_letter": "here-dead"})
    client = Client(node.nats)
    client.add_queue("orders")
    node.ctl("queue", "set", "orders", "dead_letter=dead")
    make_letter(1)
    node.ctl("queue", "set", "ord*", "durability=disk")
    wait_until("the dead letters are on disk", lambda: durability_in_force(node, "dead") == "disk")
    assert re.search(r"durability +disk +inherited", node.ctl("queue", "show", "dead"))
    make_letter(2)
    node.cluster.restart()
    wait_letters(2)

    # A txn with more steps along dead-letter queues than a shard follows still reaches the last heir.
    node.put("/q/heir/p/1", "v")
    assert not txn_refusal(node, *(put_op(f"link{i}", {"dead_letter": f"link{i + 1}"}) for i in range(30)),
                           put_op("z", {"durability": "disk", "dead_letter": "heir"}))
    wait_until("the heir is on disk", lambda: durability_in_force(node, "heir") == "disk")

    # A dead-letter queue that its own pattern matches drops its overflow, which would otherwise circulate.
    node.define("team-*", dead_letter="team-dead", depth_max=1, overflow="drop-oldest")
    for i in range(4):
        node.put(f"/q/team-a/p/{i}", "v")
    wait_until("one dead letter is left", lambda: {("team-a", 1), ("team-dead", 1)} <= {
        (row["name"], row["messages"]) for row in node.ctl_json("queues")["queues"]})


@contextlib.contextmanager
def retrying_producers(c, stream, id_count=1000000):
    """Publishes the same ids again and again at every node, and checks that no id is stored twice."""
    stored, stop = [], threading.Event()

    def produce(node):
        client, count = Client(node.nats), 0
        while not stop.wait(0.005):
            count += 1
            ids = [f"{node.name}-{i % id_count}" for i in (0, count // 2, *range(count, count + 20))]
            for name, sid in [(name, client.start(f"{stream}.a", "v", {"Nats-Msg-Id": name})) for name in ids]:
                reply = json.loads(client.take(sid).data or "{}")
                client.end(sid)
                if reply.get("seq") and not reply.get("duplicate"):
                    stored.append(name)

    pool = concurrent.futures.ThreadPoolExecutor()
    producers = [pool.submit(produce, node) for node in c.nodes]
    wait_until("the producers run", lambda: len(stored) > 100)
    yield
    stop.set()
    for producer in producers:
        producer.result()
    assert len(stored) == len(set(stored))


def test_busy_streams(start):
    """A deletion and a change of the durability are exact while producers publish and retry."""
    def create():
        assert "config" in client.add_stream("s", storage="file", num_replicas=3)
        assert client.depth("s") == 0

    def has_durability(name):
        client.request(f"{API}STREAM.PURGE.s")
        return durability_in_force(a, "s") == name

    c = start(SmallCluster())
    a, b, _ = c.nodes
    client = Client(a.nats)
    for delete in (lambda: client.must(f"{API}STREAM.DELETE.s"), lambda: b.ctl("queue", "remove", "s", "--accept-loss")) * 2:
        create()
        with retrying_producers(c, "s"):
            delete()

    # A deletion that was interrupted stops the publishes until somebody repeats it.
    create()
    b.define("s", **b.definition("s"), removing=True)
    assert client.request("s.a", "v") == {"status": 503}
    assert "being deleted" in client.add_stream("s", storage="file", num_replicas=3)["error"]["description"]
    client.must(f"{API}STREAM.DELETE.s")

    create()
    with retrying_producers(c, "s", id_count=50):
        for name in ("replicated", "memory", "disk", "memory", "replicated", "disk"):
            b.ctl("queue", "set", "s", f"durability={name}")
            wait_until(f"the queue is {name}", lambda: has_durability(name))


@pytest.mark.cluster(quota_backend_bytes="1MiB")
def test_refused_mark(node):
    """A stream can be deleted although its definition has no room for the mark, or the store is full."""
    def delete(by_nats, by_ctl):
        client.must(f"{API}STREAM.DELETE.{by_nats}")
        node.ctl("queue", "remove", by_ctl, "--accept-loss")
        for name in (by_nats, by_ctl):
            assert node.definition(name) is None and name not in node.ctl("copies")

    client = Client(node.nats)
    for name in ("large1", "large2", "full1", "full2"):
        assert "config" in client.add_stream(name, storage="file")
        client.must(f"{name}.a", "v")
    for name in ("large1", "large2"):
        value = node.definition(name)
        value["stream"]["metadata"] = {"a": ""}
        value["stream"]["metadata"]["a"] = "x" * (16384 - len(json.dumps(value, separators=(",", ":"))))
        node.put(PREFIX + name, json.dumps(value, separators=(",", ":")))
    delete("large1", "large2")
    assert any("space exceeded" in node.refusal(f"/key{i}", "x" * 100000) for i in range(20))
    delete("full1", "full2")


@pytest.mark.cluster(shards={"idle": "adaptive", "cpus": "0,1,0"}, dpdk={"hugepages": "off"})
def test_quotas(node):
    """A quota limits each resource over all shards and protocols, frees what is no longer used, and spares other prefixes."""
    def quota(**limits):
        node.put("/ringpost/quotas/t-", json.dumps(limits))

    def used(resource):
        line = rf'^ringpost_quota_used{{prefix="t-",resource="{resource}"}} (\d+)'
        return int(re.search(line, node.ctl("stats", "ringpost_quota"), re.M)[1])

    def fill(queues):
        for count in range(100):
            if text := node.refusal(f"/q/{queues[count % len(queues)]}/p/k", value):
                return count, text
        return 100, ""

    node.define("?-?", durability="memory")
    # A new quota counts what exists already.
    client, value = Client(node.nats), "v" * 10000
    client.add_queue("t-1")
    node.put("/q/t-1/p/t-1.x", value)
    node.put(consumer_key("t-1"), ";prefetch=1")
    assert len(client.fetch("t-1")) == 1
    quota(queues=4, consumers=1, consumer_records=2, memory_bytes=1000000, disk_bytes=50000)
    assert "overlaps" in node.refusal("/ringpost/quotas/t-a", {})
    assert "no such field" in node.refusal("/ringpost/quotas/u", {"q": 1})
    wait_until("the quota has the message", lambda: used("memory_bytes") > 10000)
    assert (used("queues"), used("consumers"), used("consumer_records")) == (1, 1, 1)

    count, text = fill(["t-1", "t-2", "t-3"])
    assert 70 <= count < 100 and 'prefix "t-"' in text and "memory_bytes" in text
    assert 'prefix "t-"' in client.request("t-1.x", value)["error"]["description"]
    assert fill(["other"])[0] == 100
    node.ctl("queue", "purge", "t-2")
    wait_until("the purged messages no longer count", lambda: not node.refusal("/q/t-3/p/k", value))

    node.define("t-disk", durability="disk", copies=1)
    count, text = fill(["t-disk"])
    assert count == 4 and "disk_bytes" in text
    assert "raise `queues`" in node.refusal("/q/t-5/p/k")
    assert [bool(node.refusal(f"{PREFIX}t-d{i}", {})) for i in range(3)] == [False, False, True]
    assert "no more definitions" in txn_refusal(node, delete_op("/t-"), put_op("t-d2", {}))
    assert not node.refusal(consumer_key("t-2"), ";prefetch=1")
    assert "/ringpost/quotas/t- allows no more records" in node.refusal(consumer_key("t-3"), ";prefetch=1")
    second = Client(node.nats)
    assert second.fetch("t-1") == [] and second.ended == 400
    client.close()
    wait_until("the consumer no longer counts", lambda: used("consumers") == 0)
    assert re.search(r"^t- +queues +4 +4 +[1-9]", node.ctl("quotas"), re.M)

    node.etcdctl("del", "/ringpost/quotas/t-")
    assert fill(["t-5", "t-disk"])[0] == 100
    quota()
    for queue in ("t-1", "t-3", "t-5", "t-disk"):
        node.ctl("queue", "purge", queue)
    wait_until("no message is charged", lambda: used("memory_bytes") < 50000 and used("disk_bytes") == 0)
    assert used("queues") == 5


def test_a_quota_counts_message_groups(node):
    """Groups take far more memory than their messages, and the quota counts all of it."""
    limit = 1 << 20
    node.put("/ringpost/quotas/t-", json.dumps({"memory_bytes": limit}))
    client = Client(node.nats)
    sids = [client.start("$RP.PUB.t-q", headers={"Ringpost-Group": f"{group}"}) for group in range(4000)]
    refused = sum(b"OVERLOADED" in client.take(sid).headers for sid in sids)
    assert 0 < refused < 3500
    assert node.stat("queue_memory_bytes") < 2 * limit
    assert not node.refusal("/q/other/p/k", "v" * 100000)


@pytest.mark.long
@timing.has_bounds
def test_scale(node):
    """100,000 definitions take at most 100 MB, and a change costs about as much processor time as with ten."""
    def anonymous_bytes():
        memory = psutil.Process(node.process.pid).memory_info()
        return memory.rss - memory.shared

    def cpu_ns():
        paths = pathlib.Path(f"/proc/{node.process.pid}").glob("task/*/schedstat")
        return sum(int(path.read_text().split()[0]) for path in paths)

    def cost_of_changes_ns():
        before = cpu_ns()
        for i in range(300):
            node.define("orders-5", ttl_ms=1000 + i)
        return cpu_ns() - before

    def fill(numbers):
        value = json.dumps({"deliveries_max": 5, "dead_letter": "orders-dead", "ttl_ms": 60000})
        client.put_batch([(f"{PREFIX}orders-{i}", value) for i in numbers])

    client = queue_client.Client(node)
    fill(range(10))
    with_ten_ns, before = cost_of_changes_ns(), anonymous_bytes()
    for first in range(10, 100000, 100):
        fill(range(first, first + 100))
    with_all_ns = cost_of_changes_ns()
    if timing.is_checked():
        assert with_all_ns < 10 * with_ten_ns
    wait_until("the definitions take at most 100 MB", lambda: anonymous_bytes() - before <= 100e6)

#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Tests the definitions of queues with real daemons: definitions.py APP_FOLDER SCENARIO."""
import concurrent.futures
import contextlib
import json
import os
import re
import signal
import sys
import threading
import time
import uuid

sys.path.insert(0, os.path.join(os.path.dirname(os.path.realpath(__file__)), "..", "harness"))
from members import RaftCluster, b64, free_port, wait_until

from nats_wire import API, MS, Client, connect, frame, make_cluster

APP, SCENARIO = sys.argv[1:3]
PREFIX = "/ringpost/queues/"


def cluster(nodes, **config):
    c = RaftCluster(APP, nodes, config)
    for n in c.nodes:
        n.nats = f"127.0.0.1:{free_port()}"
        n.extra["nats"] = {"listen": n.nats}
    return c


def put_op(key, value, **fields):
    return {"key": b64(key), "value": b64(value if isinstance(value, str) else json.dumps(value)), **fields}


def define(node, name, **fields):
    node.put(PREFIX + name, json.dumps(fields))


def definition(node, name):
    return json.loads(node.get(PREFIX + name) or "null")


def refusal(node, key, value, token=None, **fields):
    """Returns the error of a put, or ""."""
    return node.post("kv/put", put_op(key, value, **fields), **({"Authorization": token} if token else {})).get("message", "")


def reported(client, stream, *names):
    config = client.must(f"{API}STREAM.INFO.{stream}")["config"]
    return tuple(config.get(name) for name in names)


def edit(client, stream, **changes):
    """Does what `nats stream edit` does."""
    return client.request(f"{API}STREAM.UPDATE.{stream}", {**client.must(f"{API}STREAM.INFO.{stream}")["config"], **changes})


def validation():
    """An invalid definition fails, names its field, and changes nothing."""
    with cluster(1, local_prefix=["/q/here-"]) as c:
        c.wait_ready()
        node, = c.nodes
        define(node, "a", dead_letter="b", subjects=["a.>"])
        define(node, "a/groups/g", config={"durable_name": "g", "ack_policy": "explicit"})
        revision = node.status()["header"]["revision"]
        for name, value, cause in [
                ("q", "ttl_ms=5", "expected a JSON object"),
                ("q", {"ttl": 5}, "ttl: no such field"),
                ("q", {"priority": 10}, "priority: expected a whole number from 0 to 9"),
                ("q", {"dead_letter": "q"}, "dead_letter: name a queue other"),
                ("q", {"delay_ms": 5, "ttl_ms": 5}, "delay_ms: every message would expire"),
                ("q", {"envelope": "never", "reply_to": "r"}, "reply_to: no value is a job"),
                ("q", {"copies": 3}, "copies: a memory queue has no copies"),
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
                ("a/groups/h", {"config": {"durable_name": "h", "ack_policy": "explicit"}}, "the filter overlaps"),
                ("a/groups/h", {"config": {"durable_name": "i", "ack_policy": "explicit"}}, "the last part of the key"),
                ("a/other", {}, "is for definitions")]:
            text = refusal(node, PREFIX + name, value)
            assert cause in text and PREFIX + name in text, (name, value, text)
        assert "is for definitions" in refusal(node, "/ringpost/other", "x")
        lease = node.post("lease/grant", {"TTL": 600})["ID"]
        assert "cannot have a lease" in refusal(node, PREFIX + "q", {}, lease=lease)
        assert "cannot have a lease" in node.post("lock/lock", {"name": b64(PREFIX + "q"), "lease": lease})["message"]
        # The second put of each txn is wrong only together with the first.
        for first, second in (({"dead_letter": "y"}, {"dead_letter": "x"}), ({"subjects": ["s"]}, {"subjects": ["s"]})):
            x, y = {"requestPut": put_op(PREFIX + "x", first)}, {"requestPut": put_op(PREFIX + "y", second)}
            for ops in ([x, {"requestTxn": {"success": [y]}}], [{"requestTxn": {"success": [x]}}, y]):
                assert PREFIX + "y" in node.post("kv/txn", {"success": [{"requestPut": put_op("plain", "v")}, *ops]})["message"]
        # A delete that removes nothing does not make room for a put.
        delete = {"requestDeleteRange": {"key": b64(PREFIX + "a")}}
        for op in ({"requestTxn": {"failure": [delete]}}, {"requestDeleteRange": {"key": b64(PREFIX + "a"), "range_end": b64(PREFIX)}}):
            ops = [op, {"requestPut": put_op(PREFIX + "y", {"subjects": ["a.x"]})}]
            assert "overlap" in (text := node.post("kv/txn", {"success": ops})["message"]), text
        assert node.status()["header"]["revision"] == revision


def precedence():
    """Each field has its own source, and every protocol obeys and reports the result."""
    with cluster(1, queues={"policies": [{"match": "o*", "depth_max": 4, "ttl_ms": 900000}]}) as c:
        c.wait_ready()
        node, = c.nodes
        client = Client(node.nats)

        def capacity():
            client.must(f"{API}STREAM.PURGE.orders")
            count = sum("is full" not in refusal(node, "/q/orders/p/k", "v") for _ in range(6))
            assert "error" in client.request("orders.x", "v") and reported(client, "orders", "max_msgs") == (count,)
            return count

        assert "config" in client.add_stream("orders")
        assert capacity() == 4
        define(node, "*", depth_max=3)
        assert capacity() == 3
        define(node, "ord*", depth_max=2, bytes_max=100000)
        assert capacity() == 2
        # An edit stores only what it changes, and the program's own creation stays idempotent.
        assert "config" in edit(client, "orders", description="d") and "config" in client.add_stream("orders", description="d")
        assert set(definition(node, "orders")) == {"subjects", "stream"}
        assert edit(client, "orders", max_msgs=1)["config"]["max_bytes"] == 100000 and capacity() == 1
        assert set(definition(node, "orders")) == {"subjects", "stream", "depth_max"}
        assert edit(client, "orders", max_msgs=-1)["config"]["max_msgs"] == 2 and capacity() == 2
        node.etcdctl("del", PREFIX + "ord*")
        node.etcdctl("del", PREFIX + "*")
        assert capacity() == 4 and reported(client, "orders", "max_age") == (900000 * MS,)

        # A queue without subjects is a stream too, and a program that creates the stream keeps the other fields.
        define(node, "plain", durability="disk", priority=3)
        assert edit(client, "plain", max_age=60000 * MS)["config"]["storage"] == "file"
        assert {**definition(node, "plain"), "stream": 0} == {"durability": "disk", "priority": 3, "ttl_ms": 60000, "stream": 0}
        assert client.must(f"{API}STREAM.NAMES")["streams"] == ["orders"]
        assert client.add_stream("plain")["config"]["max_age"] == 60000 * MS
        assert "config" in client.add_consumer("plain") and definition(node, "plain/groups/w")["config"]["name"] == "w"
        client.must("plain.x", "kept")
        # Deleting a definition keeps the messages, and deleting a stream deletes its consumers.
        node.etcdctl("del", PREFIX + "plain")
        assert "config" in client.add_stream("plain", storage="file") and client.depth("plain") == 1
        assert "config" in client.add_consumer("plain") and client.must(f"{API}STREAM.DELETE.plain")
        assert node.etcdctl("get", "--prefix", "--keys-only", PREFIX + "plain").stdout.strip() == ""

        assert "config" in client.add_stream("last", max_msgs=2, discard="old") and "config" in client.add_consumer("last")
        for value in "123":
            node.put("/q/last/p/last.x", value)
        assert [m.data for m in client.fetch("last", 2)] == [b"2", b"3"]


def confirmation():
    """A confirmed change is in force on every node, and on a node that returns with a snapshot."""
    with cluster(3, snapshot_count=16) as c:
        c.wait_ready()
        for i in range(30):
            writer, other = c.nodes[i % 3], c.nodes[(i + 1) % 3]
            define(writer, f"q{i}" + "*" * (i % 2), fail_fast=True)
            assert "no consumer" in refusal(other, f"/q/q{i}/p/k", "v"), i
        define(c.nodes[0], "S", subjects=["s"])
        leader, (late, _) = c.leader(), c.followers()
        late.process.send_signal(signal.SIGSTOP)
        define(leader, "missed", fail_fast=True)
        leader.etcdctl("del", PREFIX + "S")
        for i in range(3000):
            leader.put("k", str(i))
        late.process.send_signal(signal.SIGCONT)
        wait_until("the member has caught up", 60, lambda: late.get("k", serializable=True) == "2999")
        assert late.stats()["raft_snapshots_installed"] >= 1
        wait_until("the deletion has arrived", 60, lambda: connect(late.nats).must(f"{API}STREAM.NAMES")["total"] == 0)
        assert connect(late.nats).must(f"{API}STREAM.INFO.missed")

        late.kill()
        define(leader, "D", durability="disk", copies=1, subjects=["d"])
        late.start()
        client = connect(late.nats)
        client.must("d", "v")
        assert reported(client, "D", "storage") == ("file",)


def races():
    """Clients of different nodes change one definition at the same time, and no change is lost."""
    with cluster(3) as c:
        c.wait_ready()
        results = []

        def create(node, i):
            client = Client(node.nats)
            results.append(client.add_stream("S", storage="file"))
            results.append(client.add_consumer("S", f"c{i}", filter_subject=f"S.{i}"))
            node.put("/q/S", f";reply_to=r{i}")

        threads = [threading.Thread(target=create, args=(c.nodes[i % 3], i)) for i in range(9)]
        for t in threads:
            t.start()
        for t in threads:
            t.join()
        assert len(results) == 18 and all("config" in r for r in results), results
        assert Client(c.nodes[0].nats).must(f"{API}CONSUMER.NAMES.S")["total"] == 9
        assert set(definition(c.nodes[0], "S")) == {"subjects", "stream", "durability", "copies", "reply_to"}


def at_once(calls):
    """Runs functions at the same time, and returns their results."""
    with concurrent.futures.ThreadPoolExecutor(len(calls)) as pool:
        return list(pool.map(lambda call: call(), calls))


def put_request(name, value):
    return {"requestPut": put_op(PREFIX + name, value)}


def txn_refusal(node, *ops):
    return node.post("kv/txn", {"success": ops}).get("message", "")


def conflicts():
    """Writes that race on different nodes, and through different protocols, store no conflict."""
    with cluster(3) as c:
        c.wait_ready()

        def refusals(puts):
            return at_once([lambda i=i, put=put: refusal(c.nodes[i % 3], *put) for i, put in enumerate(puts)])

        c.nodes[0].put("/ringpost/quotas/t-", '{"queues":10}')
        texts = refusals([(f"{PREFIX}t-{i}", {}) for i in range(45)])
        assert texts.count("") == 10 and sum("no more definitions" in text for text in texts) == 35, texts
        define(c.nodes[0], "few", subjects=["few.>"], stream={"max_consumers": 2})
        texts = refusals([(f"{PREFIX}few/groups/g{i}", {"config": {"name": f"g{i}", "ack_policy": "explicit", "filter_subject": f"few.{i}"}})
                          for i in range(9)])
        assert texts.count("") == 2, texts
        clients = [Client(node.nats) for node in c.nodes]
        for i in range(5):
            texts = refusals([(f"{PREFIX}r{i}-{k}", {"dead_letter": f"r{i}-{(k + 1) % 3}"}) for k in range(3)])
            assert texts.count("") == 2, texts
            assert refusals([(f"/ringpost/quotas/u{i}" + "x" * k, {}) for k in range(3)]).count("") == 1
            replies = at_once([lambda k=k: clients[k].add_stream(f"s{i}-{k}", subjects=[f"s{i}.>"]) for k in range(3)])
            assert sorted(r.get("error", {}).get("err_code", 0) for r in replies) == [0, 10065, 10065], replies
            # The delete uncovers the pattern, which closes a cycle together with the put.
            define(c.nodes[0], f"p{i}-a*", dead_letter=f"p{i}-b")
            define(c.nodes[0], f"p{i}-a", dead_letter="")
            texts = at_once([lambda: txn_refusal(c.nodes[1], {"requestDeleteRange": {"key": b64(f"{PREFIX}p{i}-a")}}),
                             lambda: refusal(c.nodes[2], f"{PREFIX}p{i}-b", {"dead_letter": f"p{i}-a"})])
            assert texts.count("") == 1, texts

        # A busy leader lets the other nodes write too.
        leader, followers, finished = c.leader(), c.followers(), []

        def write_busily(name):
            while len(finished) < len(followers):
                define(leader, name)

        def write_on(node):
            try:
                for k in range(10):
                    define(node, "slow", dead_letter=f"d{k}")
            finally:
                finished.append(node)

        at_once([*(lambda i=i: write_busily(f"busy{i}") for i in range(4)), *(lambda n=n: write_on(n) for n in followers)])


def branches():
    """The check follows the branches that a txn takes, and its work is bounded."""
    with cluster(1) as c:
        c.wait_ready()
        node, = c.nodes
        node.put("flag", "on")

        def either(compare):
            return {"requestTxn": {"compare": [compare], "success": [put_request("a", {"dead_letter": "b"})], "failure": [put_request("a", {})]}}

        closing = put_request("b", {"dead_letter": "a"})
        assert "cycle" in txn_refusal(node, either({"key": b64("flag"), "target": "VALUE", "value": b64("on")}), closing)
        for compare in ({"key": b64("flag"), "target": "VALUE", "value": b64("off")}, {"key": b64("absent"), "target": "VALUE"},
                        {"key": b64("f"), "range_end": b64("g"), "target": "VERSION", "version": 7}):
            reply = node.post("kv/txn", {"success": [either(compare), closing]})
            assert reply["succeeded"] and "succeeded" not in reply["responses"][0]["response_txn"], reply

        # The result of the whole txn counts, so two streams can exchange their subjects.
        assert not txn_refusal(node, put_request("x", {"subjects": ["1"]}), put_request("y", {"subjects": ["2"]}))
        assert not txn_refusal(node, put_request("x", {"subjects": ["2"]}), put_request("y", {"subjects": ["1"]}))
        # A change that uncovers another dead_letter is checked too.
        define(node, "c-1*", dead_letter="")
        define(node, "c*", dead_letter="d")
        define(node, "d", dead_letter="c-1")
        assert "cycle" in refusal(node, PREFIX + "c-1*", {})
        assert "cycle" in txn_refusal(node, {"requestDeleteRange": {"key": b64(PREFIX + "c-"), "range_end": b64(PREFIX + "c.")}})
        assert not txn_refusal(node, {"requestDeleteRange": {"key": b64(PREFIX + "c"), "range_end": b64(PREFIX + "d")}})

        def streams(first, end):
            return [put_request(f"long{i}", {"subjects": ["l." * 123 + f"{i}x{k}" for k in range(32)]}) for i in range(first, end)]

        assert "split the txn" in txn_refusal(node, *streams(0, 48))
        assert not txn_refusal(node, *streams(0, 24))
        wild = ["l." * 122 + f"{k}.*" for k in range(16)]
        # Each of these subjects resembles all 768 others up to its last token.
        wilder = ["l." * 122 + f"*.*.{k}" for k in range(16)]
        client = Client(node.nats)
        assert "fewer wildcards" in refusal(node, PREFIX + "wild", {"subjects": wilder})
        assert "fewer wildcards" in client.add_stream("wild", subjects=wilder)["error"]["description"]
        assert "config" in client.add_stream("wild", subjects=wild)


def subjects():
    """A stream needs permission for its subjects, and a reply reaches a stream only with the requester's permission."""
    with cluster(1) as c:
        c.wait_ready()
        node, = c.nodes
        define(node, "mine-old", subjects=["granted.once"])
        define(node, "theirs", subjects=["both.theirs"])
        for command in ("user add root:p", "user grant-role root root", "user add team:p", "role add team",
                        "role grant-permission team readwrite /q/mine- --prefix", "role grant-permission team readwrite /nats/both. --prefix",
                        "role grant-permission team read /nats/read", "role grant-permission team write /nats/write",
                        "user grant-role team team", "auth enable"):
            node.etcdctl(*command.split())
        token = node.post("auth/authenticate", {"name": "team", "password": "p"})["token"]
        team, root = (Client(node.nats, **{"user": user, "pass": "p"}) for user in ("team", "root"))
        for subject in ("other", "other.>", "read", "write", "both", "_INBOX.>", "mine.x", "mine-?.x"):
            assert team.add_stream("mine-1", subjects=["mine-1.a", subject])["error"]["code"] == 403, subject
            assert "permission denied" in refusal(node, PREFIX + "mine-1", {"subjects": [subject]}, token), subject
        assert "config" in team.add_stream("mine-1", subjects=["mine-1.>", "mine-2", "both.mine.*"])
        assert not refusal(node, PREFIX + "mine-3", {"subjects": ["mine-3.>", "both.3"]}, token)
        # A stream keeps the subjects that it has, but gains no others.
        assert "config" in edit(team, "mine-old", subjects=["granted.once", "mine-old"])
        assert edit(team, "mine-old", subjects=["granted.once", "granted.twice"])["error"]["code"] == 403
        assert not refusal(node, PREFIX + "mine-old", {"subjects": ["granted.once"]}, token)

        # Only root can skip the checks, as a restore does.
        txn = {"success": [put_request("mine-4", {"subjects": ["mine-1.x"]})]}
        assert "overlap" in node.post("kv/txn", txn, **{"Authorization": token, "Grpc-Metadata-ringpost-restore": "1"})["message"]

        root.subscribe("both.service")
        for reply, stream, stored in (("both.theirs", "theirs", 0), ("both.3", "mine-3", 1)):
            team.send(frame("both.service", "question", reply))
            root.send(frame(root.take("sub").reply, "answer"))
            root.flush()
            assert root.depth(stream) == stored


def reply_to():
    """The record of a queue and its definition show the same reply_to, which survives a restart."""
    with cluster(1) as c:
        c.wait_ready()
        node, = c.nodes
        node.put("/q/work", ";reply_to=results")
        assert definition(node, "work") == {"reply_to": "results"} and "reply_to=results" in node.get("/q/work")
        node.put("/q/work", ";pinned")
        assert definition(node, "work") == {"reply_to": "results"}
        define(node, "work", reply_to="others")
        assert "reply_to=others" in node.get("/q/work")
        node.stop()
        node.start()
        c.wait_ready()
        node.put("/q/work/p/k", "v")
        wait_until("the record shows the reply queue", 30, lambda: "reply_to=others" in (node.get("/q/work") or ""))
        node.put("/q/work", ";reply_to=")
        assert definition(node, "work") is None and "reply_to" not in node.get("/q/work")
        define(node, "kept", durability="disk")
        assert "cannot be pinned" in node.post("kv/put", {"key": b64("/q/kept"), "value": b64(";pinned;reply_to=r")})["message"]
        assert definition(node, "kept") == {"durability": "disk"}
        node.put("/q/kept", ";pinned=0")
        assert "storage must be" in Client(node.nats).request(
            f"{API}STREAM.CREATE.S", {"name": "S", "retention": "workqueue", "storage": "disk"})["error"]["description"]


def permissions():
    """The permission for a queue's record covers its definition, but neither patterns nor other queues."""
    with cluster(1) as c:
        c.wait_ready()
        node, = c.nodes
        define(node, "mine-2", dead_letter="audit")
        for command in ("user add root:p", "user grant-role root root", "user add team:p", "role add team",
                        "role grant-permission team readwrite /q/mine- --prefix", "role grant-permission team write /nats/mine",
                        "user grant-role team team", "auth enable"):
            node.etcdctl(*command.split())
        token = node.post("auth/authenticate", {"name": "team", "password": "p"})["token"]
        for name, value, allowed in [
                ("mine-1", {"ttl_ms": 5, "dead_letter": "mine-dead"}, True), ("theirs", {}, False), ("mine-*", {}, False),
                ("mine-1", {"dead_letter": "theirs"}, False), ("mine-1", {"reply_to": "theirs"}, False),
                ("mine-2", {"dead_letter": "audit", "ttl_ms": 5}, True),
                *(("mine-1/groups/g", {"config": {"durable_name": "g", "ack_policy": "explicit", "deliver_subject": subject}},
                   subject != "theirs") for subject in ("theirs", "_INBOX.mine", "mine"))]:
            expected = "" if allowed else "etcdserver: permission denied"
            assert refusal(node, PREFIX + name, value, token) == expected, (name, value)
            txn = {"success": [{"requestPut": put_op(PREFIX + name, value)}]}
            assert node.post("kv/txn", txn, Authorization=token).get("message", "") == expected
        assert "kvs" in node.post("kv/range", {"key": b64(PREFIX + "mine-1")}, Authorization=token)
        everything = {"key": b64(PREFIX + "mine-1"), "range_end": b64("/ringpost0")}
        assert "denied" in node.post("kv/deleterange", everything, Authorization=token)["message"]


def broadcast():
    """Without data_dir the definitions reach every node too, and durability is refused."""
    with make_cluster(APP, nodes=2) as c:
        c.join()
        a, b = c.nodes
        assert "needs Raft mode" in a.etcdctl("put", PREFIX + "q", '{"durability":"disk"}', check=False).stderr
        assert "has no copies" in a.etcdctl("put", PREFIX + "q*", '{"copies":2}', check=False).stderr
        for i in range(1, 6):
            a.etcdctl("put", PREFIX + "q", json.dumps({"subjects": ["q"], "depth_max": i}))
            assert reported(connect(b.nats), "q", "max_msgs") == (i,)
        assert edit(connect(b.nats), "q", max_age=1000 * MS)["config"]["max_age"] == 1000 * MS
        assert json.loads(a.etcdctl("get", "--print-value-only", PREFIX + "q").stdout)["ttl_ms"] == 1000
        a.etcdctl("put", "/ringpost/quotas/t-", '{"queues":3}')
        results = at_once([lambda i=i: a.etcdctl("put", f"{PREFIX}t-{i}", "{}", check=False).returncode for i in range(8)])
        assert results.count(0) == 3


def cli():
    """ringpostctl changes single fields without losing concurrent changes, and shows the source of each value."""
    with cluster(1, queues={"policies": [{"match": "q", "priority": 2}]}) as c:
        c.wait_ready()
        node, = c.nodes

        def settings():
            shown = json.loads(node.ctl("queue", "show", "q", "-j", "-d", "0"))["settings"]
            return {name: (s["value"], s["source"]) for name, s in shown.items() if s["source"] != "default"}

        changes = ["bytes_max=2.0 MiB", "fail_fast=false", "dead_letter=007", "subjects=q.a,q.b", "overflow=drop-oldest"]
        threads = [threading.Thread(target=node.ctl, args=("queue", "set", "q", change)) for change in changes]
        for t in threads:
            t.start()
        for t in threads:
            t.join()
        node.ctl("queue", "set", "q*", "ttl_ms=60000")
        own = {"bytes_max": 2 << 20, "fail_fast": False, "dead_letter": "007", "subjects": ["q.a", "q.b"], "overflow": "drop-oldest"}
        inherited = {"priority": (2, "configuration"), "ttl_ms": (60000, "pattern q*")}
        assert definition(node, "q") == own and settings() == {**{k: (v, "definition") for k, v in own.items()}, **inherited}
        assert reported(Client(node.nats), "q", "max_bytes", "max_age", "discard") == (2 << 20, 60000 * MS, "old")
        node.put("/q/007/p/k", "v")
        wait_until("doctor knows the dead-letter queue", 30, lambda: "dead_letters" in ctl_output(node, "doctor", "-j"))
        node.put("/q/q/p/k", "v")
        assert re.search(r"^ttl_ms +60000 +pattern q\*$", node.ctl("queue", "show", "q", "-d", "0"), re.M)
        for arguments, cause in ((("set", "q", "priority=high"), "priority: expected a whole number"),
                                 (("set", "q", "ttl_ms=1kB"), "ttl_ms: expected a whole number"),
                                 (("set", "q", "ttl"), "expected FIELD=VALUE"), (("unset", "q", "ttl"), "ttl: no such field")):
            assert cause in ctl_output(node, "queue", *arguments)
        node.ctl("queue", "unset", "q", *own)
        assert definition(node, "q") is None and settings() == inherited
        assert "ack_timeout_ms" in node.ctl("queue", "set", "--help")


def durability():
    """A definition moves an idle backlog to disk, and a removal reaches a node that is down."""
    with cluster(3) as c:
        c.wait_ready()
        a, b, other = c.nodes

        def depth(node, name):
            return Client(node.nats).must(f"{API}STREAM.INFO.{name}")["state"]["messages"]

        def views():
            return {q["name"]: q for q in json.loads(ctl_output(a, "copies", "--json"))["queues"]}

        for name in ("kept", "stream", "removed"):
            define(a, name, subjects=[name])
            for i in range(20):
                a.put(f"/q/{name}/p/{i}", "v" * 20000 * (i % 2))
            define(b, name, subjects=[name], durability="disk", copies=3 if name == "kept" else 1)
        wait_until("the backlogs are on disk", 60,
                   lambda: [(q["durability"], q["state"]) for q in views().values()] == [("disk", "ok")] * 3)
        for n in c.nodes:
            n.kill()
        b.start()
        other.start()
        wait_until("a copy takes over", 60, lambda: Client(b.nats).request(f"{API}STREAM.INFO.kept").get("state"))
        assert depth(b, "kept") == 20
        assert Client(b.nats).must(f"{API}STREAM.DELETE.stream")["success"]
        assert ctl_output(b, "queue", "remove", "removed", "--accept-loss") == "queue removed removed\n"
        assert definition(b, "removed") is None
        a.start()
        c.wait_ready()
        for name in ("stream", "removed"):
            define(b, name, subjects=[name], durability="disk", copies=1)
            a.put(f"/q/{name}/p/new", "v")
            assert depth(a, name) == 1


def durability_in_force(node, name):
    queues = json.loads(node.ctl("copies", "--json"))["queues"]
    return next((q["durability"] for q in queues if q["name"] == name), "memory")


def dead_letters():
    """Dead letters follow the durability of their source, and survive a crash."""
    with cluster(1, local_prefix=["/q/here-"]) as c:
        c.wait_ready()
        node = c.nodes[0]
        assert "local_prefix" in refusal(node, PREFIX + "q", {"durability": "disk", "dead_letter": "here-dead"})
        client = Client(node.nats)

        def letters():
            return len(json.loads(node.ctl("dead-letters", "list", "dead", "--json"))["messages"])

        def make_letter(number):
            client.must("orders.a", "v")
            client.ack(client.fetch("orders")[0], "+TERM")
            wait_until("the dead letter has arrived", 60, lambda: letters() == number)

        client.add_queue("orders")
        node.ctl("queue", "set", "orders", "dead_letter=dead")
        make_letter(1)
        node.ctl("queue", "set", "ord*", "durability=disk")
        wait_until("the dead letters are on disk", 60, lambda: durability_in_force(node, "dead") == "disk")
        assert re.search(r"durability +disk +inherited", node.ctl("queue", "show", "dead"))
        make_letter(2)
        node.kill()
        node.start()
        c.wait_ready()
        wait_until("the dead letters are back", 60, lambda: letters() == 2)

        # A txn with more steps along dead-letter queues than a shard follows still reaches the last heir.
        node.put("/q/heir/p/1", "v")
        assert not txn_refusal(node, *(put_request(f"link{i}", {"dead_letter": f"link{i + 1}"}) for i in range(30)),
                               put_request("z", {"durability": "disk", "dead_letter": "heir"}))
        wait_until("the heir is on disk", 60, lambda: durability_in_force(node, "heir") == "disk")

        # A dead-letter queue that its own pattern matches drops its overflow, which would otherwise circulate.
        define(node, "team-*", dead_letter="team-dead", depth_max=1, overflow="drop-oldest")
        for i in range(4):
            node.put(f"/q/team-a/p/{i}", "v")

        def has_settled():
            rows = {row["name"]: row for row in json.loads(node.ctl("queues", "--json"))["queues"]}
            return all(rows.get(name, {}).get("messages") == 1 for name in ("team-a", "team-dead"))

        wait_until("one dead letter is left", 60, has_settled)


@contextlib.contextmanager
def retrying_producers(c, stream, id_count=1000000):
    """Publishes the same ids again and again at every node. Yields the ids that were stored, once for each time."""
    stored, stop = [], threading.Event()

    def produce(node):
        client, count = Client(node.nats), 0
        while not stop.is_set():
            count += 1
            ids = [f"{node.name}-{i % id_count}" for i in (0, count // 2, *range(count, count + 20))]
            for name, sid in [(name, client.start(f"{stream}.a", "v", {"Nats-Msg-Id": name})) for name in ids]:
                reply = json.loads(client.take(sid).data or "{}")
                client.end(sid)
                if reply.get("seq") and not reply.get("duplicate"):
                    stored.append(name)

    with concurrent.futures.ThreadPoolExecutor() as pool:
        producers = [pool.submit(produce, node) for node in c.nodes]
        try:
            wait_until("the producers run", 60, lambda: len(stored) > 100)
            yield stored
        finally:
            stop.set()
        for producer in producers:
            producer.result()


def busy_streams():
    """A deletion and a change of the durability are exact while producers publish and retry."""
    with cluster(3) as c:
        c.wait_ready()
        a, b, _ = c.nodes
        client = Client(a.nats)

        def create():
            assert "config" in client.add_stream("s", storage="file", num_replicas=3)
            assert client.depth("s") == 0

        for delete in (lambda: client.must(f"{API}STREAM.DELETE.s"), lambda: b.ctl("queue", "remove", "s", "--accept-loss")) * 2:
            create()
            with retrying_producers(c, "s") as stored:
                delete()
            assert len(stored) == len(set(stored))

        # A deletion that was interrupted stops the publishes until somebody repeats it.
        create()
        define(b, "s", **definition(b, "s"), removing=True)
        assert client.request("s.a", "v") == {"status": 503}
        assert "being deleted" in client.add_stream("s", storage="file", num_replicas=3)["error"]["description"]
        client.must(f"{API}STREAM.DELETE.s")

        create()

        def has_durability(name):
            client.request(f"{API}STREAM.PURGE.s")
            return durability_in_force(a, "s") == name

        with retrying_producers(c, "s", id_count=50) as stored:
            for name in ("replicated", "memory", "disk", "memory", "replicated", "disk"):
                b.ctl("queue", "set", "s", f"durability={name}")
                wait_until(f"the queue is {name}", 60, lambda name=name: has_durability(name))
        assert len(stored) == len(set(stored))


def refused_mark():
    """A stream can be deleted although its definition has no room for the mark, or the store is full."""
    with cluster(1, quota_backend_bytes="1MiB") as c:
        c.wait_ready()
        node, = c.nodes
        client = Client(node.nats)
        for name in ("large1", "large2", "full1", "full2"):
            assert "config" in client.add_stream(name, storage="file")
            client.must(f"{name}.a", "v")

        def delete(by_nats, by_ctl):
            client.must(f"{API}STREAM.DELETE.{by_nats}")
            node.ctl("queue", "remove", by_ctl, "--accept-loss")
            for name in (by_nats, by_ctl):
                assert definition(node, name) is None
                assert name not in node.ctl("copies")

        for name in ("large1", "large2"):
            value = definition(node, name)
            value["stream"]["metadata"] = {"a": ""}
            value["stream"]["metadata"]["a"] = "x" * (16384 - len(json.dumps(value, separators=(",", ":"))))
            node.put(PREFIX + name, json.dumps(value, separators=(",", ":")))
        delete("large1", "large2")

        assert any("space exceeded" in refusal(node, f"/key{i}", "x" * 100000) for i in range(20))
        delete("full1", "full2")


def ctl_output(node, *arguments):
    """Returns the output of a command that may fail."""
    try:
        return node.ctl(*arguments)
    except AssertionError as e:
        return str(e)


def quotas():
    """A quota limits each resource over all shards and protocols, frees what is no longer used, and spares other prefixes."""
    with cluster(1, shards={"idle": "adaptive", "cpus": "0,1,0"}, dpdk={"hugepages": "off", "memory_mib": 320}) as c:
        c.wait_ready()
        node, = c.nodes
        client = Client(node.nats)

        def quota(**limits):
            node.put("/ringpost/quotas/t-", json.dumps(limits))

        def used(resource):
            return int(re.search(rf'^ringpost_quota_used{{prefix="t-",resource="{resource}"}} (\d+)', node.ctl("stats", "ringpost_quota"), re.M)[1])

        def fill(queues):
            for count in range(100):
                if text := refusal(node, f"/q/{queues[count % len(queues)]}/p/k", "v" * 10000):
                    return count, text
            return 100, ""

        # A new quota counts what exists already.
        client.add_queue("t-1")
        node.put("/q/t-1/p/t-1.x", "v" * 10000)
        node.put(f"/q/t-1/c/{uuid.uuid4()}", ";prefetch=1")
        assert len(client.fetch("t-1")) == 1
        quota(queues=4, consumers=1, consumer_records=2, memory_bytes=100000, disk_bytes=50000)
        assert "overlaps" in refusal(node, "/ringpost/quotas/t-a", {}) and "no such field" in refusal(node, "/ringpost/quotas/u", {"q": 1})
        wait_until("the quota has the message", 30, lambda: used("memory_bytes") > 10000)
        assert (used("queues"), used("consumers"), used("consumer_records")) == (1, 1, 1)

        count, text = fill(["t-1", "t-2", "t-3"])
        assert count == 8 and 'prefix "t-"' in text and "memory_bytes" in text, (count, text)
        assert 'prefix "t-"' in client.request("t-1.x", "v" * 10000)["error"]["description"]
        assert fill(["other"])[0] == 100
        node.ctl("queue", "purge", "t-2")
        wait_until("the purged messages no longer count", 30, lambda: not refusal(node, "/q/t-3/p/k", "v" * 10000))

        define(node, "t-disk", durability="disk", copies=1)
        count, text = fill(["t-disk"])
        assert count == 4 and "disk_bytes" in text, (count, text)
        assert "raise `queues`" in refusal(node, "/q/t-5/p/k", "v")
        assert [bool(refusal(node, f"{PREFIX}t-d{i}", {})) for i in range(3)] == [False, False, True]
        ops = [{"requestDeleteRange": {"key": b64(PREFIX + "/t-")}}, {"requestPut": put_op(PREFIX + "t-d2", {})}]
        assert "no more definitions" in node.post("kv/txn", {"success": ops})["message"]
        assert not refusal(node, f"/q/t-2/c/{uuid.uuid4()}", ";prefetch=1")
        assert "/ringpost/quotas/t- allows no more records" in refusal(node, f"/q/t-3/c/{uuid.uuid4()}", ";prefetch=1")
        second = Client(node.nats)
        assert second.fetch("t-1") == [] and second.ended == 400
        client.close()
        wait_until("the consumer no longer counts", 30, lambda: used("consumers") == 0)
        assert re.search(r"^t- +queues +4 +4 +[1-9]", node.ctl("quotas"), re.M)

        node.etcdctl("del", "/ringpost/quotas/t-")
        assert fill(["t-5", "t-disk"])[0] == 100
        quota()
        for queue in ("t-1", "t-3", "t-5", "t-disk"):
            node.ctl("queue", "purge", queue)
        wait_until("nothing is charged", 30, lambda: (used("queues"), used("memory_bytes"), used("disk_bytes")) == (5, 0, 0))


def scale():
    """100,000 definitions take at most 100 MB, and a change costs as much processor time as with ten."""
    with cluster(1) as c:
        c.wait_ready()
        node, = c.nodes

        def usage():
            with open(f"/proc/{node.process.pid}/status", encoding="ascii") as f:
                return next(int(line.split()[1]) * 1024 for line in f if line.startswith("RssAnon"))

        def fill(first, end):
            for start in range(first, end, 100):
                value = {"deliveries_max": 5, "dead_letter": "orders-dead", "ttl_ms": 60000}
                ops = [{"requestPut": put_op(f"{PREFIX}orders-{i}", value)} for i in range(start, min(start + 100, end))]
                assert "header" in node.post("kv/txn", {"success": ops})

        def change_ns():
            def spent():
                folder = f"/proc/{node.process.pid}/task"
                return sum(int(open(f"{folder}/{t}/schedstat", encoding="ascii").read().split()[0]) for t in os.listdir(folder))
            before = spent()
            for i in range(1000):
                define(node, "orders-5", ttl_ms=1000 + i)
            return (spent() - before) // 1000

        fill(0, 10)
        few, before = change_ns(), usage()
        fill(10, 100000)
        time.sleep(1)
        grown = usage() - before
        print(f"100,000 definitions take {grown / 1e6:.0f} MB; a change takes {change_ns()} ns, and {few} ns with ten")
        assert grown <= 100e6


{f.__name__: f for f in (validation, precedence, confirmation, races, conflicts, branches, subjects, reply_to, permissions, broadcast, cli,
                         durability, dead_letters, busy_streams, refused_mark, quotas, scale)}[SCENARIO]()

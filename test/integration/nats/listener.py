#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Tests the NATS listener of real nodes at the level of the protocol.

usage: listener.py BINARIES SCENARIO

SCENARIO is the name of a function in this file. test/clients/jetstream.py runs the client libraries.
"""
import base64
import concurrent.futures
import contextlib
import hmac
import json
import os
import re
import resource
import shutil
import signal
import socket
import subprocess
import sys
import time
import urllib.request
import uuid

sys.path.insert(0, os.path.join(os.path.dirname(os.path.realpath(__file__)), "..", "harness"))
from nats_wire import (API, MS, PASSWORD, THREE_SHARDS, WAIT_S, Client, Closed, as_user, connect, exchange, frame, header_block,
                       hello, make_cluster, with_auth)
from cluster import Cluster, free_port, need, skip, wait_until
from authority import Authority

BINARIES, SCENARIO = sys.argv[1:3]
MIB = 1 << 20
SIZES = [0, 1, 600, 4096, 4097, 70000, 1500000] + [64] * 700


@contextlib.contextmanager
def one_node(options="", **config):
    with make_cluster(BINARIES, 1, options, **config) as c:
        yield c.nodes[0], connect(c.nodes[0].nats)


def data_of(messages):
    return [m.data.decode() for m in messages]


def refused(reply, text, code=None):
    error = reply.get("error", {})
    assert text in error.get("description", "") and code in (None, error["code"]), reply


def stat(node, name):
    return node.stats("ringpost_" + name)[name]


def dial(node, source="127.0.0.1"):
    host, port = node.nats.split(":")
    return socket.create_connection((host, int(port)), WAIT_S, (source, 0))


def rest_of(sock):
    """Returns what the server sends until it closes the connection."""
    out = b""
    with contextlib.suppress(ConnectionResetError):
        while data := sock.recv(MIB):
            out += data
    return out


def login_error(address, **options):
    try:
        Client(address, **options)
    except (Closed, OSError) as e:
        return str(e)
    raise AssertionError(f"the login has succeeded with {options}")


def check_rivals(node):
    """Shards that create conflicting streams at the same time must agree on one of them."""
    rivals = [Client(node.nats) for _ in range(12)]
    with concurrent.futures.ThreadPoolExecutor(12) as pool:
        replies = list(pool.map(lambda i: rivals[i].add_stream(f"r{i}", subjects=[f"r.{i % 4}"]), range(12)))
    assert sorted(r.get("error", {}).get("err_code", 0) for r in replies) == [0] * 4 + [10065] * 8, replies


def messages():
    """Messages of all sizes cross between shards, and every kind of ack does what the reference says."""
    policies = "{policies: [{match: acks, dead_letter: dead}, {match: small, depth_max: 10}]}"
    with one_node(queues=policies) as (node, c):
        clients = [c, Client(node.nats), Client(node.nats)]
        for i in range(6):
            c.add_queue(f"s{i}")
            exchange(clients[i % 3], clients[i // 2], f"s{i}", SIZES if i == 0 else SIZES[7:])
        with urllib.request.urlopen(f"http://{node.client}/metrics") as page:
            by_shard = re.findall(r"^ringpost_nats_deliveries_total\{.*\} (\d+)", page.read().decode(), re.M)
        assert len(by_shard) == 3 and "0" not in by_shard, by_shard

        # A consumer gets only what it asks for, and a closed connection's messages return at once.
        c.add_queue("acks", max_deliver=3)
        c.add_queue("dead")
        for text in "abc":
            c.must("acks.k", text)
        assert data_of(clients[1].fetch("acks")) == ["a"] and data_of(c.fetch("acks", 5, no_wait=True)) == ["b", "c"]
        assert c.ended == 404
        clients[1].close()
        a, = c.fetch("acks")
        assert a.data == b"a" and a.meta[0] == 2 and abs(a.meta[3] / 1e9 - time.time()) < 600
        start = time.monotonic()
        clients[2].ack(a, '-NAK {"delay": 200000000}')
        a, = c.fetch("acks")
        assert time.monotonic() - start >= 0.2 and a.meta[0] == 3
        c.ack(a, "-NAK")
        c.must("acks.k", "d")
        c.ack(c.fetch("acks")[0], "+TERM no such customer")
        heads = [json.loads(m.data.split(b"\n")[0])["dead_letter"] for m in c.fetch("dead", 2)]
        assert [(h["reason"], h.get("detail")) for h in heads] == [("deliveries", None), ("rejected", "no such customer")]

        # An update of ack_wait applies to the messages that the connection already has.
        assert "config" in c.add_consumer("acks", ack_wait=100 * MS)
        assert [(m.data, m.meta[0]) for m in c.fetch("acks", 2)] == [(b"b", 2), (b"c", 2)]

        # A message that does not fit its request, or whose inbox is gone, does not count as delivered.
        c.add_queue("back")
        c.must("back.k", "x" * 1000)
        assert not c.fetch("back", max_bytes=100) and c.ended == 409
        m, = c.fetch("back")
        assert m.meta[0] == 1
        c.end(c.pull("back", batch=10))
        c.must("back.k", "y")
        assert [(m.data, m.meta[0]) for m in clients[2].fetch("back")] == [(b"y", 1)]
        sid = c.start(m.reply, "+NXT 1")
        c.must("back.k", "z")
        assert c.take(sid).data == b"z" and c.depth("back") == 2
        sid = c.pull("back", idle_heartbeat=50 * MS)
        assert [c.take(sid).status for _ in range(2)] == [100, 100]
        c.must(f"{API}CONSUMER.DELETE.back.w")
        while (status := c.take(sid).status) == 100:
            pass
        assert status == 409

        # After a batch was too large for a queue, the queue fills with single messages.
        c.add_queue("small")
        for _ in range(20):
            sid = c.inbox()
            c.send(frame("small.k", "x", f"_INBOX.{sid}") * 30)
            replies = [json.loads(c.take(sid).data) for _ in range(30)]
            refused(replies[-1], "maximum messages exceeded", 503)
        assert c.depth("small") == 10

        # A purge takes several commands.
        c.send(frame("s1.k", "x") * 10000)
        assert c.must(f"{API}STREAM.PURGE.s1")["purged"] == 10000
        check_rivals(node)


def crashes():
    """A closed connection counts towards max_deliver only for a message that it had alone, unless the limit is 1."""
    with one_node() as (node, c):
        def fill(name, count, **consumer):
            c.add_queue(name, ack_wait=3600000 * MS, **consumer)
            for i in range(count):
                c.must(f"{name}.k", str(i))

        def crash(name, count):
            """Lets a worker take `count` messages and exit, and returns the messages."""
            worker = Client(node.nats)
            sid = worker.pull(name, batch=100)
            taken = [worker.take(sid) for _ in range(count)]
            worker.close()
            wait_until("the worker has left", WAIT_S, lambda: not json.loads(node.ctl("consumers", name, "-j"))["consumers"])
            return data_of(taken)

        def parked(name):
            return json.loads(node.ctl("parked", "list", name, "-j"))["messages"]

        c.send(b"SUB $JS.EVENT.ADVISORY.CONSUMER.MAX_DELIVERIES.s.* advisories\r\n")
        fill("s", 100, max_deliver=3)
        crash("s", 100)
        for count in (0, 0, 1):
            assert crash("s", 1) == ["0"] and len(parked("s")) == count
        event = json.loads(c.take("advisories").data)
        assert (event["stream"], event["consumer"], event["deliveries"]) == ("s", "w", 4)
        for i in range(1, 100):
            m, = c.fetch("s")
            assert (int(m.data), m.meta[0]) == (i, 2)
            c.ack(m)

        fill("once", 3, max_deliver=1)
        crash("once", 3)
        assert c.depth("once") == 3 and not c.fetch("once", no_wait=True)
        ids = [str(m["id"]) for m in parked("once")]
        assert node.ctl("parked", "drop", "once", ids[1]) == "1 parked message removed\n"
        assert node.ctl("parked", "requeue", "once") == "2 parked messages requeued\n"
        assert data_of(c.fetch("once", 2)) == ["0", "2"]

        # Requeueing many messages takes several commands.
        c.add_queue("many", max_deliver=1, max_ack_pending=5000)
        c.send(frame("many.k", "x") * 5000)
        c.send(b"".join(frame(m.reply, "-NAK") for m in c.fetch("many", 5000)))
        assert c.depth("many") == 5000 and not c.fetch("many", no_wait=True)
        assert node.ctl("parked", "requeue", "many") == "5000 parked messages requeued\n"

        fill("deleted", 3, max_deliver=1)
        assert len(c.fetch("deleted", 3)) == 3
        c.must(f"{API}CONSUMER.DELETE.deleted.w")
        c.add_consumer("deleted")
        assert data_of(c.fetch("deleted", 3, expires=WAIT_S * 500 * MS)) == ["0", "1", "2"]


def groups():
    """The connections of a consumer share max_ack_pending and the advisory across nodes, also after a drain."""
    with make_cluster(BINARIES, 3) as cluster:
        clients = [connect(n.nats) for n in cluster.nodes]
        wait_until("all nodes are online", WAIT_S, lambda: all(
            [x["state"] for x in json.loads(n.ctl("nodes", "-j"))["nodes"]] == ["online"] * 3 for n in cluster.nodes))
        clients[2].send(b"SUB $JS.EVENT.ADVISORY.> advisories\r\n")
        clients[2].flush()
        clients[0].add_queue("s", max_ack_pending=2, max_deliver=2, ack_wait=3600000 * MS)
        for c in clients:
            wait_until("the consumer is known", WAIT_S, lambda c=c: "config" in c.request(f"{API}CONSUMER.INFO.s.w"))
        for text in "abcd":
            clients[0].must("s.k", text)
        a, b = clients[0].fetch("s", 2)
        assert (a.meta[4], b.meta[4]) == (3, 2)
        clients[0].ack(a, f'-NAK {{"delay": {3600000 * MS}}}')
        clients[0].ack(b, "-NAK")
        b, = clients[1].fetch("s")
        assert not clients[2].fetch("s", no_wait=True)
        clients[1].ack(b, "-NAK")
        assert json.loads(clients[2].take("advisories").data)["stream_seq"] == b.meta[1]

        clients[0].close()
        cluster.nodes[0].ctl("drain")
        assert data_of(clients[1].fetch("s")) == ["c"] and not clients[2].fetch("s", no_wait=True)
        info = clients[2].must(f"{API}CONSUMER.INFO.s.w")
        assert (info["num_ack_pending"], info["num_pending"], clients[2].depth("s")) == (2, 1, 4)


def ack_wait():
    """A consumer without ack_wait gets nats.ack_wait_ms, and can be created again after that option has changed."""
    with one_node() as (node, c):
        def set_default(ms):
            node.extra["nats"] = f'{{listen: "{node.nats}", ack_wait_ms: {ms}}}'
            node.write_config()
            node.ctl("reload")
            wait_until("the default has changed", WAIT_S, lambda: c.add_consumer("s")["config"].get("ack_wait", 0) == ms * MS)

        c.add_queue("s")
        assert c.must(f"{API}CONSUMER.INFO.s.w")["config"]["ack_wait"] == 30000 * MS
        set_default(0)
        c.add_queue("old")
        set_default(100)
        assert "ack_wait" not in c.add_consumer("old", action="create")["config"]
        c.must("s.k", "x")
        assert [m.meta[0] for m in c.fetch("s", 2)] == [1, 2]


def refusals():
    """A missing feature is named in its error, and a protocol error closes only its own connection."""
    with one_node() as (node, c):
        c.add_queue("s")
        for config, text in (({"retention": "limits"}, "work-queue"), ({"mirror": {"name": "s"}}, "mirror"),
                             ({"max_age": 1}, "100ms"), ({"subjects": ["a/b"]}, "slash"), ({"subjects": [">"]}, "API"),
                             ({"metadata": {str(i): "" for i in range(33)}}, "32 entries"),
                             ({"subjects": "a"}, "wrong type"), ({"republish": {"dest": "x"}}, "republish")):
            refused(c.add_stream("t", **config), text)
        for config, text in (({"headers_only": True}, "headers_only"), ({"rate_limit_bps": 1}, "rate_limit_bps"),
                             ({"backoff": [1] * 65}, "backoff"), ({"filter_subject": "s.a;prefetch=0"}, "semicolon")):
            refused(c.add_consumer("s", "v", **config), text)
        refused(c.request(f"{API}STREAM.SNAPSHOT.s"), "STREAM.SNAPSHOT")
        refused(c.request("s.k", "x", {"Nats-Expected-Last-Sequence": 1}), "Nats-Expected-Last-Sequence")
        refused(c.request("s." + "k" * 254), "255 bytes")
        assert c.request("nowhere") == {"status": 503}

        for data, text in ((b"POST / HTTP/1.1\r\n", b"must be CONNECT"), (b"CONNECT [\r\n", b"JSON object"),
                           (hello() + b"x" * 5000, b"maximum control line"), (hello() + b"PUB a 9999999\r\n", b"Maximum Payload"),
                           (hello() + b"PUB a -1\r\n", b"Parser Error"), (hello() + b"HPUB a 5 4\r\n", b"Parser Error"),
                           (hello() + b"PUB a 1\r\nxyz\r\n", b"announced size"), (hello() * 2, b"Unknown Protocol")):
            with dial(node) as sock:
                sock.sendall(data)
                assert text in rest_of(sock), data
        # A client may send everything at once and close its side, as a shell script does.
        with dial(node) as sock:
            sock.sendall(b"CONNECT {}\r\nsub _r 1\r\n" + frame("s.k", "x", "_r"))
            sock.shutdown(socket.SHUT_WR)
            assert re.search(rb'(\+OK\r\n){3}MSG _r 1 \d+\r\n\{"stream":"s"', rest_of(sock))
        assert c.depth("s") == 1


def headers():
    """No spelling of Nats-Request-Info reaches a consumer, and the other headers and the payload stay intact."""
    forged = (b"Nats-Request-Info: x", b"nats-request-INFO:x", b" Nats-Request-Info\t: x", b"Nats-Request-Info: x\r\n\tmore",
              b"Nats-Request-Info\r\n : x", b"A: 1\nNats-Request-Info: x", b"A: 1\rNats-Request-Info: x",
              b"Nats-Request-Info: x\r\nNats-Request-Info: " + b"y" * 9000)
    before, after = b"Nats-Request-Info-2: a\r\n", b"B: Nats-Request-Info: b\r\n"
    with one_node() as (node, c):
        c.add_queue("s")
        for i, line in enumerate(forged):
            named = b"Nats-Msg-Id: %d\r\n" % i
            for first, last in ((b"", b""), (before, b""), (b"", after), (before, named)):
                for payload in (b"", b"Nats-Request-Info: payload\r\n" * 200):
                    sid = c.inbox()
                    c.send(frame("s.k", payload, f"_INBOX.{sid}", b"NATS/1.0\r\n" + first + line + b"\r\n" + last + b"\r\n"))
                    if last == named and payload:
                        assert json.loads(c.take(sid).data)["duplicate"]
                        continue
                    m, = c.fetch("s")
                    assert (m.headers, m.data) == (first + last and b"NATS/1.0\r\n" + first + last + b"\r\n", payload), m
        check_header_forms(c)


def check_header_forms(c):
    """Headers keep their order and repetitions, and a block that a list cannot hold is refused."""
    def publish(lines, payload=b"v", stream="s"):
        sid = c.inbox()
        c.send(frame(f"{stream}.k", payload, f"_INBOX.{sid}", b"NATS/1.0\r\n" + lines + b"\r\n"))
        return json.loads(c.take(sid).data)

    same = (b"B: 1\r\na: 2\r\nB: 3\r\nB: 1\r\n", b"Empty: \r\nA: x: \xc3\xa4\0 \r\n", b"A: " + b"x" * 65518 + b"\r\n", b"")
    changed = ((b"A:1\r\nB: \t 2\r\nC:\r\n", b"A: 1\r\nB: 2\r\nC: \r\n"), (b"A: 1\r\n\r\n", b"A: 1\r\n"),
               (b"A: 1\r\n\t2\r\n  3\r\nB:\r\n 4\r\n", b"A: 1 2 3\r\nB: 4\r\n"), (b"A:\r\n" * 13107, b"A: \r\n" * 13107))
    for sent, received in (*zip(same, same), *changed):
        for payload in (b"", b"v", os.urandom(MIB)):
            assert "error" not in (reply := publish(sent, payload)), reply
            m, = c.fetch("s")
            assert m.headers == (received and b"NATS/1.0\r\n" + received + b"\r\n") and m.data == payload, sent[:80]
            c.ack(m)
    for lines in (b"A\r\n", b": 1\r\n", b"A B: 1\r\n", b" A: 1\r\n", b"\xc3\xa4: 1\r\n", b"A: 1\n2\r\n", b"A: 1\r\n 2\r3\r\n",
                  b"A: 1\r\n\r\nB: 2\r\n"):
        refused(publish(lines), "header line", 400)
    for lines in (b"A: " + b"x" * 65519 + b"\r\n", b"A:\r\n" * 13108):
        refused(publish(lines), "header size exceeds", 400)
    c.add_stream("small", max_msg_size=20)
    assert "error" not in publish(b"A:1\r\n", b"123", "small")
    refused(publish(b"A:1\r\n", b"1234", "small"), "message size exceeds", 400)


def ids():
    """The message ids of an empty stream leave memory for other queues, and end with their stream."""
    with one_node(limits=f"{{queue_memory_bytes: {8 * MIB}}}") as (node, c):
        c.add_stream("s", duplicate_window=86400000 * MS)
        sid = c.inbox()
        for first in range(0, 32000, 1000):
            c.send(b"".join(frame("s.k", "", f"_INBOX.{sid}", header_block({"Nats-Msg-Id": f"{i:0254}"}))
                            for i in range(first, first + 1000)))
            for _ in range(1000):
                assert b"error" not in (reply := c.take(sid).data), reply
            c.must(f"{API}STREAM.PURGE.s")
        c.add_queue("other")
        exchange(c, c, "other", [100000] * 10)
        last = {"Nats-Msg-Id": f"{31999:0254}"}
        assert c.must("s.k", "x", last).get("duplicate")
        c.must(f"{API}STREAM.DELETE.s")
        c.add_stream("s")
        assert not c.must("s.k", "x", last).get("duplicate") and c.depth("s") == 1


def permissions():
    """One set of permissions covers NATS, the etcd API and libringpost, and messages cross between the protocols."""
    need("etcdctl")
    import libringpost
    cluster = with_auth(make_cluster(BINARIES))
    node, socket_path = cluster.nodes[0], os.path.join(cluster.dir, "client.sock")
    node.extra["shm"] = f"{{socket: {socket_path}}}"
    with cluster:
        root = connect(node.nats, **as_user("root"))

        def etcdctl(user, *args, **options):
            return node.etcdctl("--user", f"{user}:{PASSWORD}", *args, **options)

        for user, access, prefix in (("producer", "write", "/q/s/p/s.eu."), ("worker", "readwrite", "/q/s/c/")):
            etcdctl("root", "user", "add", f"{user}:{PASSWORD}")
            etcdctl("root", "role", "add", user)
            etcdctl("root", "role", "grant-permission", user, "--prefix", access, prefix)
            etcdctl("root", "user", "grant-role", user, user)
        assert root.infos[0]["auth_required"]
        for options in ({}, {"user": "worker", "pass": "wrong"}, {"auth_token": "wrong"}):
            assert "Authorization Violation" in login_error(node.nats, **options)
        producer, worker = (Client(node.nats, **as_user(name)) for name in ("producer", "worker"))
        root.add_stream("s")
        root.add_queue("other")
        assert "config" in worker.add_consumer("s")
        assert worker.must(f"{API}STREAM.NAMES")["streams"] == ["s"]
        for reply in (worker.add_stream("t"), worker.request(f"{API}STREAM.PURGE.s"), worker.request("s.eu.1"),
                      worker.request(f"{API}STREAM.DELETE.s"), worker.request(f"{API}STREAM.INFO.other"),
                      worker.add_consumer("other"), producer.add_consumer("s"), producer.request("s.us.1"),
                      producer.request(f"{API}CONSUMER.DELETE.s.w"),
                      producer.request("s.eu.1", '{"v":1,"dead_letter":{"queue":"other","key":"k"}}\nx')):
            refused(reply, "permission denied", 403)
        assert not producer.fetch("s") and producer.ended == 403
        assert etcdctl("producer", "put", "/q/s/p/s.us.1", "x", check=False).returncode != 0

        # A key from the etcd API cannot inject a line, and only a consumer of the queue can ack.
        etcdctl("producer", "put", "/q/s/p/s.eu.a b\r\nPING", "from etcd")
        m, = worker.fetch("s")
        assert (m.subject, m.data) == ("s.eu.a_b__PING", b"from etcd"), m
        for kind in ("+ACK", "+TERM", "-NAK", "+WPI"):
            assert producer.request(m.reply, kind) == {"status": 503}
        info = root.must(f"{API}CONSUMER.INFO.s.w")
        assert (info["num_ack_pending"], info["num_pending"]) == (1, 0) and "worker" in node.ctl("consumers", "s", "-x", "-j")
        worker.ack(m)

        local_producer, local_worker = (
            libringpost.Client(socket_path, user=name, password=PASSWORD) for name in ("producer", "worker"))
        local_producer.put("s", "x", "s.us.1", "DENIED")
        local_producer.put("s", "from libringpost", "s.eu.1")
        m, = worker.fetch("s")
        assert (m.subject, m.data) == ("s.eu.1", b"from libringpost"), m
        worker.ack(m)
        local_worker.subscribe("s")
        producer.must("s.eu.1", "from nats", {"Trace": "1"})
        local_worker.ack(local_worker.take("MESSAGE", key=b"s.eu.1", value=b"from nats"))
        local_worker.close()
        wait_until("libringpost's consumer has left", WAIT_S, lambda: (
            len(json.loads(node.ctl("consumers", "s", "-j"))["consumers"]) == 1))

        watch = node.watch(f"/q/s/c/{uuid.uuid4()}", "--user", f"worker:{PASSWORD}")
        producer.must("s.eu.2", "from nats", {"Trace": "1"})
        key = watch.wait("from nats", WAIT_S)
        assert key.endswith("/s.eu.2") and etcdctl("worker", "del", key).stdout.strip() == "1" and root.depth("s") == 0

        # Changes reach open connections.
        sid = worker.pull("s")
        worker.flush()
        etcdctl("root", "user", "revoke-role", "worker", "worker")
        assert worker.take(sid).status == 403
        etcdctl("root", "user", "delete", "producer")
        assert "Authorization Violation" in producer.wait_closed()


def expiry():
    """NATS and shared-memory connections end when their JWT expires. Other logins and etcd streams continue."""
    import libringpost
    cluster, key = with_auth(make_cluster(BINARIES)), b"k" * 32
    node, socket_path, key_path = cluster.nodes[0], os.path.join(cluster.dir, "client.sock"), os.path.join(cluster.dir, "jwt")
    with open(os.open(key_path, os.O_CREAT | os.O_WRONLY, 0o600), "wb") as f:
        f.write(key)
    node.extra["auth"] = node.extra["auth"][:-1] + f", token: jwt-hs256, jwt_private_key: {key_path}}}"
    node.extra["shm"] = f"{{socket: {socket_path}}}"

    def post(path, body, token=""):
        request = urllib.request.Request(f"http://{node.client}/v3/{path}", json.dumps(body).encode(),
                                         {"Authorization": token} if token else {})
        return urllib.request.urlopen(request, timeout=WAIT_S)

    def expiring(token, at):
        """Returns a copy of a JWT with another expiry."""
        head, claims, _ = token.encode().split(b".")
        claims = {**json.loads(base64.urlsafe_b64decode(claims + b"==")), "exp": at}
        text = head + b"." + base64.urlsafe_b64encode(json.dumps(claims).encode()).rstrip(b"=")
        return (text + b"." + base64.urlsafe_b64encode(hmac.digest(key, text, "sha256")).rstrip(b"=")).decode()

    with cluster:
        by_password = connect(node.nats, **as_user("root"))
        lasting = json.load(post("auth/authenticate", {"name": "root", "password": PASSWORD}))["token"]
        by_token = Client(node.nats, auth_token=lasting)
        # On a slow machine, a token may expire before all clients have logged in.
        for lifetime_s in (2, 8, 32):
            at = int(time.time()) + lifetime_s
            token = expiring(lasting, at)
            with contextlib.suppress(Closed, OSError):
                watch = post("watch", {"create_request": {"key": "aw=="}}, token)
                watch.readline()
                local, remote = libringpost.Client(socket_path, token=token), Client(node.nats, auth_token=token)
                break
        assert "User Authentication Expired" in remote.wait_closed() and time.time() >= at
        wait_until("libringpost is disconnected", WAIT_S, lambda: local.poll(100) and any(
            e.type == "DISCONNECTED" and "expired" in e.reason for e in local.events))
        assert "Authorization Violation" in login_error(node.nats, auth_token=token)
        for client in (by_password, by_token):
            client.add_queue("s")
        post("kv/put", {"key": "aw==", "value": "aw=="}, lasting)
        assert json.loads(watch.readline())["result"]["events"]


def https():
    """An https client URL gives the listener TLS and the same rules for certificates, unless nats.tls is false."""
    cluster = with_auth(make_cluster(BINARIES))
    node, ca = cluster.nodes[0], Authority(cluster)
    node.extra["listen_client_urls"] = f"http://{node.client},https://127.0.0.1:{free_port()}"
    node.extra["tls"] = ca.section(f"crl_file: {ca.revoke('nobody')}")
    with cluster:
        c = connect(node.nats, tls=ca.context("root"), **as_user("root"))
        assert c.infos[0]["tls_required"] and "nats.tls" not in node.log_text()
        for context in (None, ca.context(), ca.context("nobody")):
            login_error(node.nats, tls=context, **as_user("root"))
        # Without tls.client_cert_auth, a certificate does not name a user.
        assert "Authorization Violation" in login_error(node.nats, tls=ca.context("root"))

        node.stop()
        node.extra["nats"] = f'{{listen: "{node.nats}", tls: false}}'
        node.start()
        assert not connect(node.nats, **as_user("root")).infos[0]["tls_required"]
        assert re.search(r"warning.*nats\.tls.*plaintext", node.log_text())


def tls():
    """TLS is mandatory, a client certificate names a user, and new connections get a replaced certificate."""
    cluster = with_auth(make_cluster(BINARIES, options=f"tls: true, memory_bytes: {48 * MIB}"))
    node, ca = cluster.nodes[0], Authority(cluster)
    context = ca.context
    node.extra["tls"] = ca.section("client_cert_auth: true")
    with cluster:
        c = connect(node.nats, tls=context("root"))
        assert c.infos[0]["tls_required"]
        c.add_queue("s")
        with concurrent.futures.ThreadPoolExecutor(8) as pool:
            others = list(pool.map(lambda _: Client(node.nats, tls=context("root")), range(8)))
        exchange(c, others[0], "s", SIZES)
        login_error(node.nats, **as_user("root"))
        login_error(node.nats, tls=context(), **as_user("root"))
        assert "Authorization Violation" in login_error(node.nats, tls=context("nobody"))

        # The TLS sessions of strangers exceed nats.memory_bytes, and only strangers are closed for that.
        for client in (c, *others):
            client.send(b"PUB s.k 100000\r\n" + bytes(50000))
        with contextlib.ExitStack() as stack:
            silent = [stack.enter_context(dial(node, "127.0.0.5")) for _ in range(600)]
            for sock in silent:
                sock.recv(1)
            rest_of(silent[0])
        for client in (c, *others):
            client.send(bytes(50000) + b"\r\n")
            client.must(f"{API}STREAM.PURGE.s")

        ca.certify("node", "second")
        wait_until("the new certificate is in use", WAIT_S, lambda: "second" in str(
            Client(node.nats, tls=context("root")).sock.getpeercert()["subject"]))
        assert c.depth("s") == 0


def limits():
    """Each limit refuses or closes the client that reaches the limit, and the other clients continue."""
    options = f"connections: 12, connections_per_address: 8, definitions: 3, memory_bytes: {16 * MIB}"
    with one_node(options, shards="{idle: adaptive}") as (node, c):
        c.add_queue("s", max_waiting=5000)
        assert "config" in c.add_stream("t")
        refused(c.add_stream("u"), "nats.definitions")

        def idle():
            return stat(node, "nats_connections") == 1

        held = [Client(node.nats, source="127.0.0.2") for _ in range(8)]
        assert "connections_per_address" in login_error(node.nats, source="127.0.0.2")
        held += [Client(node.nats, source="127.0.0.3") for _ in range(3)]
        assert "raise nats.connections'" in login_error(node.nats, source="127.0.0.3")
        greedy = held.pop()
        for client in held:
            client.close()
        sid = greedy.inbox()
        greedy.send(frame(f"{API}CONSUMER.MSG.NEXT.s.w", "1", f"_INBOX.{sid}") * 1025)
        assert greedy.take(sid).status == 409
        while not greedy.errors:
            assert greedy.serial < 50000
            for _ in range(1000):
                greedy.inbox()
            greedy.flush()
        assert "maximum subscriptions exceeded" in greedy.errors[0]
        greedy.close()
        wait_until("the connections have closed", WAIT_S, idle)

        # Silent connections displace only those of their own address.
        with dial(node, "127.0.0.4") as patient:
            silent = [dial(node, "127.0.0.5") for _ in range(600)]
            assert b"-ERR" not in rest_of(silent[0])
            patient.sendall(hello() + b"PING\r\n")
            patient.shutdown(socket.SHUT_WR)
            assert rest_of(patient).endswith(b"PONG\r\n")
        for sock in silent:
            sock.close()

        # Unfinished messages exhaust the memory, and so does output that nobody reads.
        held = [Client(node.nats, source=f"127.0.0.{6 + i % 2}") for i in range(11)]
        for client in held:
            with contextlib.suppress(OSError):
                client.send(b"PUB s.k 1570000\r\n" + bytes(1400000))
        wait_until("a connection is closed for its memory", WAIT_S, lambda: stat(node, "nats_slow_clients") > 0)
        for client in held:
            client.close()
        wait_until("the connections have closed", WAIT_S, idle)
        deaf = Client(node.nats)
        deaf.sock.settimeout(0.5)
        with contextlib.suppress(OSError):
            for _ in range(256):
                deaf.send(b"PING\r\n" * (MIB // 6))
        assert stat(node, "nats_received_bytes") < 128 * MIB
        exchange(c, c, "s", [64] * 100)
        deaf.close()


def consumers():
    """A pull request beyond a limit on consumers or queues gets a status that client libraries report."""
    with one_node(limits="{queues: 16}", shards="{idle: adaptive}") as (node, c):
        c.add_stream("s")
        bare = Client(node.nats, headers=False)
        for i in range(257):
            assert "config" in c.add_consumer("s", f"w{i}", filter_subject=f"s.{i}")
            sid = c.pull("s", f"w{i}")
            bare.pull("s", f"w{i}")
        refusal = c.take(sid)
        assert refusal.status == 400 and b"256 consumers" in refusal.headers, refusal
        bare.flush()
        assert len(bare.errors) == 1 and "256 consumers" in bare.errors[0], bare.errors
        wait_until("the refusal is logged", WAIT_S, lambda: "s.w256" in node.log_text())
        # As in nats-server, a client without headers cannot be told that a request has no responders.
        sid = bare.start("nowhere")
        bare.flush()
        assert not bare.mail[sid] and len(bare.errors) == 1
        c.must(f"{API}CONSUMER.DELETE.s.w0")
        wait_until("the connection has space again", WAIT_S, lambda: c.fetch("s", 1, "w256", no_wait=True) or c.ended == 404)

        other, statuses = Client(node.nats), set()
        for i in range(20):
            other.add_stream(f"q{i}")
            other.add_consumer(f"q{i}")
            other.fetch(f"q{i}", no_wait=True)
            statuses.add(other.ended)
        assert statuses == {404, 400}, statuses


def timeouts():
    """A client that does not log in, or does not read, is closed. +WPI postpones a redelivery."""
    with one_node(keepalive="{timeout_s: 0}") as (node, c):
        silent, deaf = dial(node), Client(node.nats)
        c.add_queue("s")
        for _ in range(40):
            c.must("s.k", bytes(MIB))
        deaf.pull("s", batch=40)
        wait_until("the deaf client has messages", WAIT_S, lambda: stat(node, "nats_deliveries") > 0)
        assert len(c.fetch("s", 40)) == 40 and stat(node, "nats_slow_clients") == 1
        assert b"Authentication Timeout" in rest_of(silent)

        c.add_queue("slow", ack_wait=5000 * MS)
        c.must("slow.k")
        m, = c.fetch("slow")
        time.sleep(0.5)
        start = time.monotonic()
        c.ack(m, "+WPI")
        assert c.fetch("slow")[0].meta[0] == 2 and time.monotonic() - start >= 4.99


def cluster():
    """Definitions reach every node, a drain repeats no message, and streams outlive their dispatcher."""
    with make_cluster(BINARIES, 3, links={"dead_after_ms": 3000}) as three:
        three.join()
        a, b, c = three.nodes
        worker, producer = connect(a.nats), connect(b.nats)
        worker.add_queue("s")
        assert not worker.fetch("s", no_wait=True)
        wait_until("the stream has replicated", WAIT_S, lambda: "config" in producer.request(f"{API}CONSUMER.INFO.s.w"))
        exchange(producer, worker, "s", SIZES)
        wait_until("the client knows all nodes", WAIT_S, lambda: worker.flush() or (
            sorted(worker.infos[-1]["connect_urls"]) == sorted(n.nats for n in three.nodes)))
        first = producer.must("s.k", "one", {"Nats-Msg-Id": "1"})
        producer.must("s.k", "two")
        m, = worker.fetch("s")

        with concurrent.futures.ThreadPoolExecutor(1) as pool:
            drain = pool.submit(a.ctl, "drain")
            while not worker.infos[-1]["ldm"]:
                worker.read()
            assert a.nats not in worker.infos[-1]["connect_urls"]
            # The ack counts at either node, whether or not the old connection has closed by now.
            other = connect(c.nats)
            other.ack(m)
            assert worker.wait_closed() == "" and login_error(a.nats) is not None
            drain.result()
        wait_until("the queue has moved", WAIT_S, lambda: stat(a, "queue_messages") == 0)
        assert producer.must("s.k", "one", {"Nats-Msg-Id": "1"}) == {**first, "duplicate": True}
        m, = other.fetch("s", 5, no_wait=True)
        assert (m.data, m.meta[0]) == (b"two", 1)

        wait_until("the queue has followed its consumer", WAIT_S,
                   lambda: (stat(b, "queue_messages"), stat(c, "queue_messages")) == (0, 1))
        dead, survivor = c, producer
        sid = survivor.pull("s")
        dead.stop(signal.SIGKILL)
        wait_until("the stream has a new dispatcher", WAIT_S, lambda: survivor.depth("s") == 0)
        survivor.must("s.k", "three")
        # An ack for a message of the dead dispatcher must not remove a message of the new one.
        survivor.request(m.reply, "+ACK")
        assert survivor.take(sid).data == b"three" and survivor.depth("s") == 1


def handshake():
    """A client learns of a change that happens during its handshake, but only after the PONG that ends the handshake."""
    with make_cluster(BINARIES, 2) as two:
        two.join()
        a, b = two.nodes
        witness = connect(a.nats)
        wait_until("node 0 lists its peer", WAIT_S, lambda: witness.flush() or witness.infos[-1]["connect_urls"])
        greeted, logged_in = (dial(a).makefile("rwb", buffering=0) for _ in range(2))
        assert b.nats.encode() in greeted.readline() and b.nats.encode() in logged_in.readline()
        logged_in.write(hello(verbose=True))
        assert logged_in.readline() == b"+OK\r\n"

        b.stop(signal.SIGKILL)
        while witness.infos[-1]["connect_urls"]:
            witness.read()
        greeted.write(hello())
        for client in greeted, logged_in:
            client.write(b"PING\r\n")
            assert client.readline() == b"PONG\r\n"
            assert json.loads(client.readline().removeprefix(b"INFO "))["connect_urls"] == []
            client.write(b"PING\r\n")
            assert client.readline() == b"PONG\r\n"


def raft():
    """With data_dir, definitions are written through Raft and survive a crash."""
    one = make_cluster(BINARIES)
    node = one.nodes[0]
    node.extra["data_dir"] = os.path.join(node.dir, "data")
    with one:
        connect(node.nats).add_queue("s")
        check_rivals(node)
        node.stop(signal.SIGKILL)
        node.start()
        c = connect(node.nats)
        assert c.must(f"{API}STREAM.NAMES")["total"] == 5
        exchange(c, c, "s", [64])


def tap():
    """A kernel client reaches a node through the userspace TCP stack, also while others hold its buffers."""
    if "RP_INSIDE" not in os.environ:
        need("ip", "unshare")
        if os.geteuid() != 0 or not os.path.exists("/dev/net/tun"):
            skip("a tap port needs root and /dev/net/tun")
        os.environ["RP_INSIDE"] = "1"
        os.execv(shutil.which("unshare"), ["unshare", "-n", sys.executable, *sys.argv])

    def ip(*args):
        return subprocess.run(["ip", *args], check=True, capture_output=True)

    ip("link", "set", "lo", "up")
    config = {"shards": THREE_SHARDS, "nats": '{listen: "10.79.0.1:4222"}', "keepalive": "{timeout_s: 0}",
              "ports": "[{device: 'net_tap0,iface=tap0', ipv4: 10.79.0.1/24}]"}
    with Cluster(BINARIES, nodes=1, config=config) as one:
        node = one.nodes[0]
        node.nats = "10.79.0.1:4222"
        wait_until("the node is ready", WAIT_S, lambda: "ready:" in node.log_text())
        # The kernel's end of a tap starts with the port's own MAC address.
        ip("link", "set", "tap0", "address", "02:00:00:00:79:09", "up")
        ip("addr", "add", "10.79.0.9/24", "dev", "tap0")
        producer, consumer = connect(node.nats), connect(node.nats)
        for name in ("s", "t", "u"):
            producer.add_queue(name)
            exchange(producer, consumer, name, SIZES)
        assert stat(node, "tcp_tx_bytes") >= 3 * sum(SIZES) <= stat(node, "tcp_rx_bytes")

        producer.must("s.k", "again")
        assert consumer.fetch("s")
        consumer.close()
        assert producer.fetch("s")[0].meta[0] == 2
        with dial(node, "10.79.0.9") as sock:
            sock.sendall(b"GET / HTTP/1.1\r\n")
            assert b"must be CONNECT" in rest_of(sock)

        deaf = []
        for _ in range(120):
            deaf.append(socket.socket())
            deaf[-1].setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
            deaf[-1].connect(("10.79.0.1", 4222))
            deaf[-1].sendall(hello() + b"SUB %s 1\r\n" % (b"x" * 256) * 700)
        wait_until("the deaf clients hold send buffers", WAIT_S, lambda: stat(node, "nats_sent_bytes") > 3 * sum(SIZES) + 5 * MIB)
        exchange(producer, producer, "t", SIZES[:6])
        for sock in deaf:
            sock.close()
        wait_until("the connections have closed", WAIT_S, lambda: stat(node, "nats_connections") == 1)


resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
globals()[SCENARIO]()

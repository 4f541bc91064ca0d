#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Tests push consumers, inactive consumers, requests for single messages and nats.as_workqueue against real nodes.

usage: consumers.py BINARIES SCENARIO

SCENARIO is the name of a function in this file. test/clients/jetstream_differential.py compares the responses with
those of nats-server.
"""
import base64
import contextlib
import os
import signal
import sys
import time

sys.path.insert(0, os.path.join(os.path.dirname(os.path.realpath(__file__)), "..", "harness"))
from nats_wire import API, MS, PASSWORD, WAIT_S, as_user, connect, frame, make_cluster, with_auth
from cluster import need, wait_until

BINARIES, SCENARIO = sys.argv[1:]
KIB = 1024


@contextlib.contextmanager
def nodes(count=1, options=""):
    with make_cluster(BINARIES, count, options) as cluster:
        cluster.join()
        yield cluster.nodes


def info(client, stream, name="w"):
    return client.request(f"{API}CONSUMER.INFO.{stream}.{name}")


def error_of(reply):
    return reply.get("error", {}).get("err_code")


def ephemeral(client, stream, **config):
    """Creates a consumer without a name, and returns the name that the node has chosen."""
    return client.must(f"{API}CONSUMER.CREATE.{stream}",
                       {"stream_name": stream, "config": {"ack_policy": "explicit", **config}})["name"]


def publish_all(client, subject, values):
    sid = client.inbox()
    client.send(b"".join(frame(subject, value, f"_INBOX.{sid}") for value in values))
    assert all(b"error" not in client.take(sid).data for _ in values)
    client.end(sid)


def push():
    """The members of a queue group share a push consumer's messages, on all shards of two nodes."""
    with nodes(2) as (near, far):
        admin = connect(near.nats)
        workers = [connect(node.nats) for node in (near, near, far, far)]
        # A subscription may precede its consumer. Those outside of the group get nothing.
        workers[0].subscribe("to.s", "g", "early")
        for sid, subject, group in (("plain", "to.s", ""), ("other", "to.s", "h"), ("wild", "to.*", "g")):
            admin.subscribe(subject, group, sid)
        admin.add_queue("s", deliver_subject="to.s", deliver_group="g", ack_wait=3600000 * MS)
        admin.must("s.k", "first", {"Trace": 1})
        m = workers[0].take("early")
        assert (m.subject, m.data, m.meta[0]) == ("s.k", b"first", 1) and b"Trace: 1" in m.headers, m
        workers[0].ack(m, "-NAK")
        m = workers[0].take("early")
        assert m.meta[0] == 2
        workers[0].ack(m)
        wait_until("the other node sees the subscriber", WAIT_S, lambda: info(workers[2], "s").get("push_bound"))
        workers[0].end("early")
        wait_until("the consumer is unbound", WAIT_S, lambda: "push_bound" not in info(workers[2], "s"))

        members = [(w, w.subscribe("to.s", "g", sid)) for w in workers for sid in ("a", "b")]
        received, published, unacked = {member: [] for member in members}, [], []

        def collect():
            for w, sid in members:
                w.flush()
                while w.mail[sid]:
                    m = w.mail[sid].popleft()
                    received[w, sid].append(m.data)
                    unacked.append((w, m))
            # The dispatcher would prefer the idle workers of its own node, so acks wait until all are busy.
            while unacked and all(received.values()):
                w, m = unacked.pop()
                w.send(frame(m.reply, "+ACK"))
            return sum(map(len, received.values())) >= len(published)

        def publish(count):
            values = [b"%d" % (len(published) + i) for i in range(count)]
            published.extend(values)
            publish_all(admin, "s.k", values)
            wait_until("the members have all messages", WAIT_S, collect)

        wait_until("every member has got a message", WAIT_S, lambda: publish(1) or all(received.values()))
        # That is more than the credit of a subscription, and than max_ack_pending.
        publish(12000)
        assert sorted(sum(received.values(), [])) == sorted(published)
        wait_until("the stream is empty", WAIT_S, lambda: admin.depth("s") == 0)
        assert not any(admin.mail[sid] for sid in ("plain", "other", "wild"))

        # The message of a closed connection goes to another member.
        for w in workers[:3]:
            w.close()
        admin.must("s.k", "last")
        wait_until("the last worker has the message", WAIT_S,
                   lambda: workers[3].flush() or workers[3].mail["a"] or workers[3].mail["b"])
        workers[3].close()
        assert admin.take(admin.subscribe("to.s", "g", "late")).data == b"last"

        # Another group takes over after an update, and a subscription outlasts its consumer.
        admin.must(f"{API}STREAM.PURGE.s")
        assert "config" in admin.add_consumer("s", deliver_subject="to.s", deliver_group="h")
        admin.must("s.k", "regrouped")
        admin.ack(admin.take("other"))
        admin.must(f"{API}CONSUMER.DELETE.s.w")
        admin.must("s.k", "again")
        assert "config" in admin.add_consumer("s", "v", deliver_subject="to.s")
        assert admin.take("plain").data == b"again" and not admin.mail["late"]


def flow():
    """Flow control stops a subscriber that does not respond, and heartbeats repeat the request."""
    with nodes() as (node,):
        c = connect(node.nats)
        c.add_queue("s", deliver_subject="to.s", idle_heartbeat=100 * MS, flow_control=True, ack_wait=3600000 * MS)
        values = [os.urandom(64 * KIB) for _ in range(100)]
        publish_all(c, "s.k", values)
        sid, received, requests = c.subscribe("to.s"), [], []

        def take():
            m = c.take(sid)
            if not m.status:
                received.append(m.data)
            elif m.reply:
                assert b"100 FlowControl Request" in m.headers and m.subject == "to.s", m
                requests.append(m.reply)
            else:
                assert b"Nats-Last-Consumer: %d\r\n" % len(received) in m.headers, m
            return m

        def stalled():
            return b"Nats-Consumer-Stalled: " in take().headers and len(received) >= 32

        while not (stalled() and stalled()):
            pass
        assert len(requests) == 1 and requests[0].encode() in take().headers and len(received) <= 34
        while len(received) < len(values):
            c.send(frame(requests.pop()) if requests else b"")
            take()
        assert received == values


def inactive():
    """A consumer stays while any node uses it, and goes when none has for its inactive_threshold."""
    threshold = {"inactive_threshold": 2000 * MS}
    with nodes(2) as (near, far):
        admin, worker = connect(near.nats), connect(far.nats)
        for stream in ("pull", "push", "work", "idle"):
            admin.add_stream(stream)
            admin.must(f"{stream}.k", "kept")
        admin.add_queue("lasting")
        wait_until("the streams have replicated", WAIT_S, lambda: "config" in info(worker, "lasting"))
        names = {"pull": ephemeral(worker, "pull", filter_subject="pull.none", **threshold)}
        pull = worker.pull("pull", names["pull"])
        push_sid = worker.subscribe("_INBOX.push")
        names["push"] = ephemeral(worker, "push", deliver_subject="_INBOX.push", **threshold)
        names["work"] = worker.add_consumer("work", ack_wait=3600000 * MS, **threshold)["name"]
        held, = worker.fetch("work")

        # The deletion of an unused consumer shows that the threshold of the others has passed too.
        start = time.monotonic()
        unused = ephemeral(admin, "idle", inactive_threshold=4000 * MS)
        wait_until("the unused consumer is deleted", WAIT_S, lambda: error_of(info(admin, "idle", unused)) == 10014)
        assert time.monotonic() - start >= 4
        assert all("config" in info(admin, *item) for item in names.items())

        worker.ack(held)
        worker.ack(worker.take(push_sid), "-NAK")
        worker.end(pull)
        worker.end(push_sid)
        start = time.monotonic()
        wait_until("a consumer is deleted", WAIT_S, lambda: any(error_of(info(admin, *item)) for item in names.items()))
        assert time.monotonic() - start >= 1
        wait_until("all nodes have deleted all of them", WAIT_S, lambda: all(
            error_of(info(c, *item)) == 10014 for c in (admin, worker) for item in names.items()))
        assert "config" in info(admin, "lasting")
        assert [admin.depth(stream) for stream in ("pull", "push", "idle")] == [1, 1, 1]


def messages():
    """Get and delete find a message anywhere in a long stream, at any node, and after the queue has moved."""
    with nodes(2) as (near, far):
        a, b = connect(near.nats), connect(far.nats)

        def get(**request):
            reply = b.request(f"{API}STREAM.MSG.GET.s", request)
            return base64.b64decode(reply["message"]["data"]) if "message" in reply else error_of(reply)

        a.add_stream("s", allow_direct=True)
        a.add_consumer("s")
        large = os.urandom(1000 * KIB)
        first = a.must("s.large", large)["seq"]
        publish_all(a, "s.k", [b"%d" % i for i in range(1, 10000)])
        rare = a.must("s.rare", "rare")["seq"]
        wait_until("the consumer has replicated", WAIT_S, lambda: "config" in info(b, "s"))
        assert get(seq=first) == large and b.take(b.start(f"{API}DIRECT.GET.s.s.large")).data == large
        assert get(next_by_subj="s.rare") == b"rare" and get(last_by_subj="s.k") == b"9999"
        assert get(last_by_subj="s.large") == large and get(next_by_subj="s.none") == 10037

        # The transfer starts a new epoch, so the queue then has ids of two epochs.
        near.ctl("drain")
        last = b.must("s.k", "last")["seq"]
        assert [get(seq=n) for n in (first + 5000, rare, last, last + 1)] == [b"5000", b"rare", b"last", 10037]
        held, = b.fetch("s")
        assert held.data == large and get(seq=first) == large
        for n in (first, first + 1, last):
            assert b.must(f"{API}STREAM.MSG.DELETE.s", {"seq": n})["success"] and get(seq=n) == 10037
        assert b.fetch("s")[0].data == b"2" and b.depth("s") == 9999
        assert get(seq=first, next_by_subj=">") == b"2" and get(last_by_subj=">") == b"rare"


def restart():
    """After a crash, messages are read from disk, a push consumer continues, and an inactive consumer still expires."""
    cluster = make_cluster(BINARIES)
    node = cluster.nodes[0]
    node.extra["data_dir"] = os.path.join(node.dir, "data")
    values = [os.urandom(4 * KIB) for _ in range(2000)]
    with cluster:
        c = connect(node.nats)
        wait_until("the stream exists", WAIT_S, lambda: "config" in c.add_stream("s", storage="file"))
        c.add_consumer("s", deliver_subject="to", filter_subject="s.k")
        c.subscribe("brief")
        name = ephemeral(c, "s", deliver_subject="brief", filter_subject="s.none", inactive_threshold=1000 * MS)
        first = c.must("s.k", "deleted")["seq"]
        publish_all(c, "s.k", values)
        c.must("s.rare", "rare")
        c.must(f"{API}STREAM.MSG.DELETE.s", {"seq": first})
        node.stop(signal.SIGKILL)
        node.start()
        c = connect(node.nats)
        wait_until("the stream is back", WAIT_S, lambda: c.depth("s") == len(values) + 1)
        for request, value in (({"seq": first + 1000}, values[999]), ({"next_by_subj": "s.rare"}, b"rare"),
                               ({"last_by_subj": "s.k"}, values[-1])):
            assert base64.b64decode(c.must(f"{API}STREAM.MSG.GET.s", request)["message"]["data"]) == value
        sid = c.subscribe("to")
        for value in values:
            m = c.take(sid)
            assert m.data == value
            c.send(frame(m.reply, "+ACK"))
        wait_until("the ephemeral consumer is deleted", WAIT_S, lambda: error_of(info(c, "s", name)) == 10014)


def as_workqueue():
    """Only a listed stream is converted, and the errors explain the option."""
    with nodes(1, 'as_workqueue: [other, "jobs-*"]') as (node,):
        c = connect(node.nats)
        assert "nats.as_workqueue" in c.add_stream("events", retention="limits")["error"]["description"]
        for name, retention in (("jobs-1", "limits"), ("jobs-1", "limits"), ("jobs-2", "interest"), ("other", None)):
            assert c.add_stream(name, retention=retention)["config"]["retention"] == "workqueue"
        assert node.log_text().count("nats.as_workqueue makes stream jobs-1 ") == 1
        assert "error" in c.add_stream("jobs-kv", retention="limits", max_msgs_per_subject=1, allow_rollup_hdrs=True)
        c.add_consumer("jobs-1")
        for reply in (c.add_consumer("jobs-1", "second"), c.add_consumer("jobs-2", deliver_policy="last"),
                      c.add_consumer("jobs-2", ack_policy="none", deliver_subject="to")):
            assert "cannot replay" in reply["error"]["description"], reply
        c.must("jobs-1.k", "x")
        c.ack(c.fetch("jobs-1")[0])
        assert c.depth("jobs-1") == 0


def permissions():
    """Knowing the deliver subject or a sequence number does not replace the permission to consume."""
    need("etcdctl")
    with with_auth(make_cluster(BINARIES)) as cluster:
        node = cluster.nodes[0]
        root = connect(node.nats, **as_user("root"))

        def etcdctl(*args):
            node.etcdctl("--user", f"root:{PASSWORD}", *args)

        for user in ("worker", "stranger"):
            etcdctl("user", "add", f"{user}:{PASSWORD}")
        etcdctl("role", "add", "worker")
        etcdctl("role", "grant-permission", "worker", "--prefix", "readwrite", "/q/s/c/")
        etcdctl("user", "grant-role", "worker", "worker")
        worker, stranger = (connect(node.nats, **as_user(name)) for name in ("worker", "stranger"))
        root.add_stream("s", allow_direct=True)
        assert worker.add_consumer("s", deliver_subject="theirs")["error"]["code"] == 403
        assert "config" in worker.add_consumer("s", deliver_subject="_INBOX.to")
        request = {"seq": root.must("s.k", "secret")["seq"]}
        stolen = stranger.subscribe("_INBOX.to")
        assert "Permissions Violation for Subscription" in stranger.errors.pop()
        for verb in ("GET", "DELETE"):
            assert stranger.request(f"{API}STREAM.MSG.{verb}.s", request)["error"]["code"] == 403
        assert stranger.request(f"{API}DIRECT.GET.s", request) == {"status": 403} and not stranger.mail[stolen]
        assert worker.take(worker.subscribe("_INBOX.to")).data == b"secret"
        etcdctl("user", "revoke-role", "worker", "worker")
        wait_until("the worker has lost the consumer", WAIT_S, lambda: worker.flush() or worker.errors)


globals()[SCENARIO]()

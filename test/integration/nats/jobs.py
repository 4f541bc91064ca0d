#!/usr/bin/python3
# SPDX-License-Identifier: Apache-2.0
"""Tests jobs over NATS at the level of the protocol (docs/reference/nats-jobs.md).

usage: jobs.py BINARIES SCENARIO

SCENARIO is the name of a function in this file. test/clients/sdk runs the SDKs.
"""
import base64
import contextlib
import json
import os
import signal
import struct
import sys
import uuid

sys.path.insert(0, os.path.join(os.path.dirname(os.path.realpath(__file__)), "..", "harness"))
from nats_wire import PASSWORD, WAIT_S, Client, as_user, connect, frame, header_block, make_cluster, with_auth
from cluster import need, wait_until

BINARIES, SCENARIO = sys.argv[1:3]
MIB = 1 << 20
TIMEOUT = "Ringpost-Timeout-Ms"


def headers_of(message):
    return dict(line.split(": ", 1) for line in message.headers.decode().split("\r\n")[1:] if line)


def outcome(client, sid):
    """Returns the payload of a reply, or its error as "CODE: REASON"."""
    reply = client.take(sid)
    h = headers_of(reply)
    return f"{h['Nats-Service-Error-Code']}: {h['Nats-Service-Error']}" if h else reply.data


def call(client, subject, data=b"", headers=None):
    return outcome(client, client.start(subject, data, headers))


class Worker(Client):
    """A subscriber in a queue group."""

    def __init__(self, address, queue, **options):
        super().__init__(address, **options)
        self.send(f"SUB $RP.JOB.{queue} workers w\r\n".encode())
        self.flush()

    def job(self):
        return self.take("w")

    def reply(self, job, data=b"", headers=None):
        self.send(frame(job.reply, data, headers=header_block(headers)))
        self.flush()


class Session(Client):
    """A connection with one session of the full protocol."""

    def __init__(self, address, login=None, token=None, **options):
        super().__init__(address, **(login or {}))
        self.token = token or uuid.uuid4().hex
        self.send(b"SUB $RP.E.> e\r\n")
        self.command("open", {"token": self.token, **options})
        self.opened = self.event()
        self.inbox_name = json.loads(self.opened[1]).get("inbox") if self.opened[0] == ["open"] else None

    def command(self, subject, data=b"", headers=None):
        self.send(frame(f"$RP.C.1.{subject}", data, headers=header_block(headers)))

    def event(self, skip=("mark", "confirmed")):
        """Returns the tokens after the session's number, and the payload. A skipped mark stays unanswered."""
        while True:
            m = self.take("e")
            self.headers, tokens = headers_of(m), m.subject.split(".")[3:]
            if tokens[0] not in skip:
                return tokens, m.data

    def job(self):
        """Returns the id and the data of the next job, and notes the revision for a resume."""
        (verb, id_, event, *_), data = self.event()
        assert verb == "job", verb
        self.revision = int(event) + 1
        return id_, data


def requester(address, **options):
    return Session(address, role="requester", **options)


def worker(address, queue, **options):
    return Session(address, role="worker", queue=queue, **options)


def packed(*chunks):
    return b"".join(struct.pack(">I", len(c)) + c for c in chunks[:-1]) + chunks[-1]


@contextlib.contextmanager
def two_nodes(**config):
    with make_cluster(BINARIES, 2, **config) as c:
        c.join()
        yield c.nodes


def requests():
    """A request is a job, and a subscriber in a queue group is a worker."""
    policies = "{policies: [{match: brief, job_ttl_ms: 50}, {match: two, prefetch: 2}]}"
    with two_nodes(queues=policies) as (a, b):
        c, w, spy = Client(a.nats), Worker(b.nats, "eu%20a.b"), Client(b.nats)
        spy.send(b"SUB $RP.JOB.eu%20a.b 1\r\nSUB $RP.JOB.> g 2\r\nSUB > 3\r\n")
        for data in (b"", b"x", os.urandom(MIB)):
            sid = c.start("$RP.JOB.eu%20a%2Eb", data, {"traceparent": "00-ab", "ringpost-priority": "3"})
            job = w.job()
            h = headers_of(job)
            assert job.data == data and 0 < int(h.pop(TIMEOUT)) <= 30000 and h == {"traceparent": "00-ab"}, h
            w.reply(job, data[::-1])
            assert outcome(c, sid) == data[::-1]
        spy.flush()
        assert not any(spy.mail.values())

        sid = c.start("$RP.JOB.eu%20a.b")
        w.reply(w.job(), headers={"Nats-Service-Error": "out of memory", "Nats-Service-Error-Code": "507"})
        assert outcome(c, sid) == "507: out of memory"
        for subject, headers, error in (
                ("JOB.brief", {}, "DEADLINE_EXCEEDED"), ("JOB.none", {TIMEOUT: 20}, "DEADLINE_EXCEEDED"),
                ("JOB.none", {"Ringpost-Fail-Fast": "true"}, "NO_WORKER"),
                ("JOB.none", {"Ringpost-Need": "gpu"}, "NO_WORKER"),
                ("JOB.none", {"Ringpost-Need": "gpu", "Ringpost-Wait": "true", TIMEOUT: 20}, "DEADLINE_EXCEEDED"),
                ("JOB.none", {TIMEOUT: "soon"}, "INVALID_ARGUMENT: the header Ringpost-Timeout-Ms must"),
                ("JOB.none", {"Ringpost-Colour": "red"}, "INVALID_ARGUMENT: the header Ringpost-Colour"),
                ("PUB.none", {TIMEOUT: 20}, "INVALID_ARGUMENT"), ("JOB.a%2", {}, "INVALID_ARGUMENT"),
                ("JOB.a%2Fb", {}, "INVALID_ARGUMENT"), ("OTHER.x", {}, "INVALID_ARGUMENT")):
            assert call(c, f"$RP.{subject}", b"", headers).startswith(error), (subject, headers)

        assert 'no worker of queue "none" took it' in call(c, "$RP.JOB.none", b"", {TIMEOUT: 500})
        assert 'queue "none": there is no worker' in call(c, "$RP.JOB.none", b"", {"Ringpost-Fail-Fast": "true"})

        # The reply has the joined chunks, up to the size limit.
        s = worker(b.nats, "joined")
        size = json.loads(s.opened[1])["message_bytes"]
        for chunks, expected in (([b"a", b"", b"bc"], b"abc"), ([bytes(size), b"x"], "TOO_LARGE")):
            sid = c.start("$RP.JOB.joined")
            id_, _ = s.job()
            for i, chunk in enumerate(chunks):
                s.command(f"chunks.{id_}.{i}.1", chunk)
            s.command(f"final.{id_}.{len(chunks)}.1")
            assert outcome(c, sid).startswith(expected)

        # The queue's prefetch applies, and UNSUB stops a worker without failing or losing a job.
        first = Worker(b.nats, "two")
        sids = [c.start("$RP.JOB.two", str(i)) for i in range(3)]
        jobs = [first.job(), first.job()]
        first.send(b"UNSUB w\r\n")
        for job in jobs:
            first.reply(job, b"first")
        second = Worker(a.nats, "two")
        second.reply(second.job(), b"second")
        assert [outcome(c, sid) for sid in sids] == [b"first", b"first", b"second"]

        # A plain message is retried after an error, and acked by a reply.
        assert int(json.loads(call(c, "$RP.PUB.plain", b"m", {"k": "v"}))["id"]) > 0
        w = Worker(b.nats, "plain")
        w.reply(w.job(), headers={"Nats-Service-Error": "later"})
        m = w.job()
        assert (m.data, headers_of(m)) == (b"m", {"k": "v"})
        w.reply(m)
        wait_until("the queues are empty", WAIT_S, lambda: not any(n.stats().get("queue_messages") for n in (a, b)))


def disconnects():
    """A job of a plain subscriber runs once, and keeps its slot until the reply."""
    with two_nodes() as (a, b):
        c, w = Client(a.nats), Worker(a.nats, "q")
        sid = c.start("$RP.JOB.q")
        job = w.job()
        w.close()
        w = Worker(b.nats, "q")
        w.reply(job, b"elsewhere")
        assert outcome(c, sid) == b"elsewhere"

        sid = c.start("$RP.JOB.q", b"once")
        w.job()
        w.close()
        w = Worker(a.nats, "q")
        assert outcome(c, sid).startswith("WORKER_LOST")

        r = requester(b.nats)
        r.command("submit.1.60000.q", b"cancelled")
        job = w.job()
        assert job.data == b"cancelled"
        r.command("cancel.1")
        assert r.event()[1].startswith(b"CANCELLED\n")
        assert call(c, "$RP.JOB.q", b"", {TIMEOUT: 500}).startswith("DEADLINE_EXCEEDED")
        w.flush()
        assert not w.mail["w"]
        sid = c.start("$RP.JOB.q", b"next")
        w.reply(job)
        w.reply(w.job(), b"done")
        assert outcome(c, sid) == b"done"

        s = worker(b.nats, "s")
        c.start("$RP.JOB.s")
        id_, _ = s.job()
        c.close()
        assert s.event()[0][:2] == ["revoked", id_]


def sessions():
    """Requesters and workers resume at another node, and a resent submission starts no second job."""
    with two_nodes() as (a, b):
        r, w = requester(a.nats), worker(a.nats, "q", slots=4, capabilities=["gpu"])
        ids = {}
        for n in (1, 2, 3):
            r.command(f"submit.{n}.60000.q", str(n), {"k": "v", "Ringpost-Need": "gpu", "Ringpost-Wait": "true"})
            ids[n], _ = w.job()
            assert w.headers == {"k": "v"}
        w.command(f"sync.{ids[1]}.0.2", packed(b"a", b"b"))
        assert w.event(()) == (["confirmed"], f"{ids[1]} 2".encode())
        assert r.event() == (["chunks", "1", "0", "2"], packed(b"a", b"b"))
        w.command(f"chunks.{ids[1]}.3.1", b"gap")
        assert w.event()[0] == ["resend", ids[1]]
        r.close()
        w.command(f"final.{ids[2]}.0.1", b"unseen")
        assert w.event(()) == (["confirmed"], f"{ids[2]} end".encode())
        w.close()

        # Job 1 streams, job 2 has ended unseen, job 3 runs, and job 4 has never arrived.
        r = requester(b.nats, token=r.token, inbox=r.inbox_name, jobs=[[1, 1], [2, 0], [3, 0], [4, 0]])
        w = worker(b.nats, "q", slots=4, capabilities=["gpu"], token=w.token, revision=w.revision)
        r.send(b"".join(frame(f"$RP.C.1.submit.{n}.60000.q", str(n)) for n in (2, 3, 4, 4)))
        ids[4], data = w.job()
        assert data == b"4"
        w.command(f"sync.{ids[1]}.0.0")
        assert w.event(()) == (["confirmed"], f"{ids[1]} 2".encode())
        w.command(f"final.{ids[1]}.1.2", packed(b"b", b"c"))
        w.command(f"error.{ids[3]}.0", b"NO_GPU\nthe card is gone")
        w.command(f"final.{ids[4]}.0.1")
        assert sorted(r.event() for _ in range(5)) == [
            (["chunks", "1", "1", "1"], b"b"), (["error", "3"], b"NO_GPU\nthe card is gone"),
            (["final", "1", "2", "1"], b"c"), (["final", "2", "0", "1"], b"unseen"), (["final", "4", "0", "1"], b"")]

        # A paused job gets no confirmation, and another job does.
        for n in (5, 6):
            r.command(f"submit.{n}.60000.q", str(n))
            ids[n], data = w.job()
            assert data == str(n).encode()
            r.command("pause.5")
        for n in (5, 6):
            w.command(f"sync.{ids[n]}.0.1", b"x")
        while not (text := w.event(())[1]).endswith(f"{ids[6]} 1".encode()):
            assert ids[5].encode() not in text
        r.command("continue.5")
        assert w.event(()) == (["confirmed"], f"{ids[5]} 1".encode())

        # A malformed command closes only its session.
        w.command(f"chunks.{ids[5]}.1.2", b"\xff\xff\xff\xffx")
        assert w.event()[0] == ["closed", "INVALID_ARGUMENT", "0"]
        w.flush()
        for options in ({"role": "nobody"}, {"role": "worker", "queue": "q", "slots": -1}, {"role": "worker", "token": "x"},
                        {"role": "worker", "queue": "q", "capabilities": ["a;b"]}, {"role": "requester", "jobs": [[1, 0]]}):
            assert Session(a.nats, **options).opened[0][:2] == ["closed", "INVALID_ARGUMENT"], options

        # A resume of an inbox that no longer exists must not start the job again.
        r, w = requester(a.nats), worker(a.nats, "once")
        r.command("close")
        assert r.event()[0][:2] == ["closed", "left"]
        r = requester(b.nats, token=r.token, inbox=r.inbox_name, jobs=[[1, 0]])
        r.command("submit.1.60000.once", b"again")
        assert r.event()[0] == ["closed", "lost", "1"]
        c = Client(b.nats)
        c.start("$RP.JOB.once", b"other")
        assert w.job()[1] == b"other"


def subscriptions():
    """A sid is free again after UNSUB, and a job that was on its way keeps neither the worker nor the node waiting."""
    with two_nodes(queues="{policies: [{match: two, prefetch: 2}]}") as (a, b):
        c, w = Client(a.nats), Client(b.nats)
        for i in range(2):
            c.send(frame("$RP.JOB.two", str(i), headers=header_block({TIMEOUT: 3600000})))
        wait_until("the jobs are queued", WAIT_S, lambda: a.stats("ringpost_queue_messages")["queue_messages"] == 2)
        w.send(b"SUB $RP.JOB.two workers w\r\nUNSUB w 1\r\n")
        first = w.take("w")
        w.send(b"SUB $RP.JOB.two workers w\r\n")
        second = w.take("w")
        assert (first.data, second.data) == (b"0", b"1")
        w.send(frame(first.reply) + frame(second.reply) + b"UNSUB w\r\n")
        wait_until("the workers have left", WAIT_S, lambda: not json.loads(a.ctl("consumers", "two", "-x", "-j"))["consumers"])

        w.send(b"SUB $RP.E.> e\r\nUNSUB e\r\nSUB news e\r\nUNSUB e\r\n" + frame("news") + frame("$RP.C.1.open"))
        w.flush()
        assert not w.mail["e"] and "subscribe to $RP.E.> first" in w.errors[0]

        # Without a reply subject, the client still learns of a refusal.
        c.send(frame("$RP.JOB.none", headers=header_block({"Ringpost-Fail-Fast": "true"})))
        assert c.read() == "-ERR" and "NO_WORKER" in c.errors[0]


def limits():
    """The size limit counts only the body, and a connection pays for the replies that wait for another node."""
    with two_nodes(links={"dead_after_ms": 60000}) as (a, b):
        c, w = Client(a.nats), Worker(a.nats, "q")
        data = os.urandom(c.infos[0]["max_payload"])
        sid = c.start("$RP.JOB.q", data, {"k": "v"})
        job = w.job()
        w.reply(job, job.data, headers_of(job))
        assert outcome(c, sid) == data
        c.send(f"HPUB $RP.JOB.q 12 {len(data) + 13}\r\n".encode())
        assert "Maximum Payload Violation" in c.wait_closed()

        c = Client(b.nats)
        assert json.loads(call(c, "$RP.PUB.q"))["id"]
        a.process.send_signal(signal.SIGSTOP)
        try:
            c.sock.settimeout(1)
            with contextlib.suppress(TimeoutError):
                for _ in range(64):
                    c.send(frame(job.reply, data))
                raise AssertionError("the node has taken 64 MiB of replies")
        finally:
            a.process.send_signal(signal.SIGCONT)


def stream():
    """A job that is the first message of a stream has the stream's storage, and survives the first publish."""
    cluster = make_cluster(BINARIES)
    node = cluster.nodes[0]
    node.extra["data_dir"] = os.path.join(node.dir, "data")
    with cluster:
        c = connect(node.nats)
        wait_until("the stream exists", WAIT_S, lambda: "config" in c.add_stream("s", storage="file"))
        w = Worker(node.nats, "s")
        sid = c.start("$RP.JOB.s", b"job")
        job = w.job()
        c.must("s.x", b"plain")
        m = w.job()
        assert (job.data, m.data) == (b"job", b"plain")
        w.reply(job, b"done")
        w.reply(m)
        assert outcome(c, sid) == b"done"


def etcd():
    """An etcd requester uses NATS workers of both levels, and the reverse."""
    import queue_client

    def envelope(**members):
        return json.dumps({"v": 1, "ttl_ms": 60000, "reply_to": "replies", **members})

    def chunk():
        return json.loads(replies.take().value)

    with two_nodes() as (a, b):
        keys, replies = queue_client.Client(a), queue_client.Consumer("replies").start(a)
        w, s = Worker(b.nats, "basic"), worker(b.nats, "full")
        keys.put("/q/basic/p/1", envelope(data_base64="/wA=", headers={"k": "v"}))
        job = w.job()
        assert job.data == b"\xff\x00" and headers_of(job)["k"] == "v"
        w.reply(job, b"\xff")
        assert chunk() == {"v": 1, "final": True, "data_base64": "/w=="}

        # The late reply to a cancelled job must not answer the next job with the same key.
        keys.put("/q/basic/p/2", envelope(data="old"))
        job = w.job()
        assert keys.delete("/q/basic/p/2") == 1 and chunk()["error"]["code"] == "CANCELLED"
        keys.put("/q/basic/p/2", envelope(data="new"))
        w.reply(job, b"old")
        w.reply(w.job(), headers={"Nats-Service-Error": "out of memory", "Nats-Service-Error-Code": "507"})
        assert chunk()["error"] == {"code": "507", "reason": "out of memory"}

        keys.put("/q/full/p/3", envelope(data={"a": 1}, headers={"k": "v"}))
        id_, data = s.job()
        assert (data, s.headers) == (b'{"a":1}', {"k": "v"})
        s.command(f"chunks.{id_}.0.1", b'{"final":true}')
        assert chunk() == {"v": 1, "data": '{"final":true}'}
        keys.delete("/q/full/p/3")
        assert s.event()[0][:2] == ["revoked", id_] and chunk()["error"]["code"] == "CANCELLED"

        c, r, jobs = Client(b.nats), requester(b.nats), queue_client.Consumer("keys").start(a)
        data = os.urandom(MIB)
        sid = c.start("$RP.JOB.keys", data, {"k": "v"})
        job = jobs.take()
        members = json.loads(job.value)
        assert base64.b64decode(members["data_base64"]) == data and members["headers"] == {"k": "v"}
        keys.put(job.key + b"/0", '{"v":1,"data":"a"}')
        keys.put(job.key + b"/1", '{"v":1,"final":true,"data_base64":"/w=="}')
        assert outcome(c, sid) == b"a\xff"

        r.command("submit.1.60000.keys")
        keys.put(jobs.take().key + b"/0", '{"v":1,"final":true,"error":{"code":"NO_GPU","reason":"the card is gone"}}')
        assert r.event() == (["error", "1"], b"NO_GPU\nthe card is gone")
        r.command("submit.2.60000.keys")
        job = jobs.take()
        r.command("cancel.2")
        assert jobs.take(queue_client.DELETE).key == job.key


def stop():
    """A stopping node waits for the jobs that cannot resume, also those of sessions if it is the last node."""
    with two_nodes(stop="{grace_ms: 60000}") as (a, b):
        c, w, s = Client(a.nats), Worker(a.nats, "q"), requester(a.nats)
        sid = c.start("$RP.JOB.q")
        job = w.job()
        a.process.send_signal(signal.SIGTERM)
        assert s.event()[0] == ["closed", "retry", "0"]
        s.wait_closed()
        w.reply(job, b"late")
        assert outcome(c, sid) == b"late"
        assert a.stop(0) == 0

        r, w = requester(b.nats), worker(b.nats, "last")
        wait_until("the node is alone", WAIT_S, lambda: not Client(b.nats).infos[0].get("connect_urls"))
        r.command("submit.1.60000.last")
        id_, _ = w.job()
        idle = Client(b.nats)
        b.process.send_signal(signal.SIGTERM)
        idle.wait_closed()
        r.command("submit.2.60000.last")
        assert r.event()[1].startswith(b"UNAVAILABLE\n")
        w.command(f"final.{id_}.0.1", b"late")
        assert r.event() == (["final", "1", "0", "1"], b"late")
        assert b.stop(0) == 0


def permissions():
    """The permissions are those of the queue, and a token or a reply subject serves only its user."""
    need("etcdctl")
    with with_auth(make_cluster(BINARIES)) as cluster:
        node = cluster.nodes[0]
        connect(node.nats, **as_user("root"))

        def etcdctl(*args):
            node.etcdctl("--user", f"root:{PASSWORD}", *args)

        for user, prefix in (("producer", "/q/q/p/"), ("worker", "/q/q/c/"), ("other", "/q/q/c/")):
            etcdctl("user", "add", f"{user}:{PASSWORD}")
            etcdctl("role", "add", user)
            etcdctl("role", "grant-permission", user, "--prefix", "readwrite", prefix)
            etcdctl("user", "grant-role", user, user)
        c, w = Client(node.nats, **as_user("producer")), Worker(node.nats, "q", **as_user("worker"))
        forged = {"v": 1, "ttl_ms": 1000, "reply_to": "victim"}
        for client, subject, data in ((c, "JOB.r", b""), (c, "PUB.r", b""), (w, "JOB.q", b""), (c, "PUB.q", forged),
                                      (c, "JOB.q", forged)):
            assert call(client, f"$RP.{subject}", data).startswith("PERMISSION_DENIED"), subject
        assert '"producer" needs write permission on the prefix /q/r/p/' in call(c, "$RP.JOB.r")
        assert "Permissions Violation" in Worker(node.nats, "q", **as_user("producer")).errors[0]
        assert worker(node.nats, "q", login=as_user("producer")).opened[0][1] == "PERMISSION_DENIED"

        sid = c.start("$RP.JOB.q")
        job, other = w.job(), Client(node.nats, **as_user("other"))
        other.send(frame(job.reply, b"forged"))
        other.flush()
        w.reply(job, b"real")
        assert outcome(c, sid) == b"real"

        s = worker(node.nats, "q", login=as_user("other"))
        etcdctl("user", "revoke-role", "other", "other")
        assert s.event()[0][:2] == ["closed", "PERMISSION_DENIED"]


globals()[SCENARIO]()

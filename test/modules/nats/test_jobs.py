# SPDX-License-Identifier: Apache-2.0
"""Jobs over NATS across nodes and protocols. test/modules/nats has the rules, and test/clients/sdk runs the SDKs."""
import base64
import json
import os
import signal
import time

import pytest

from harness import queue_client
from harness.cluster import LONG_RESUME_MS
from harness.common import MIB, wait_until
from harness.faults import frozen
from harness.nats_wire import Client, frame, make_cluster
from modules.nats.job_clients import Worker, call, headers_of, outcome, requester, worker


def check_requests(a, b):
    """A request is a job for a subscriber at another node. The job runs once, whatever happens to the worker."""
    c, w = Client(a.nats), Worker(b.nats, "q")
    for data in (b"", os.urandom(c.infos[0]["max_payload"])):
        sid = c.start("$RP.JOB.q", data, {"k": "v"})
        job = w.job()
        assert job.data == data and headers_of(job)["k"] == "v"
        w.reply(job, data[::-1])
        assert outcome(c, sid) == data[::-1]

    sid = c.start("$RP.JOB.q")
    job = w.job()
    w.close()
    Worker(a.nats, "q").reply(job, b"elsewhere")
    assert outcome(c, sid) == b"elsewhere"

    w = Worker(b.nats, "lost")
    sid = c.start("$RP.JOB.lost")
    w.job()
    w.close()
    assert outcome(c, sid).startswith("WORKER_LOST")
    assert call(c, "$RP.JOB.brief").startswith("DEADLINE_EXCEEDED")

    s = worker(b.nats, "revoked")
    c.start("$RP.JOB.revoked")
    id_, _ = s.job()
    c.close()
    assert s.event()[0][:2] == ["revoked", id_]


def check_resume(a, b):
    """Requesters and workers resume at another node, and a resent submission starts no second job."""
    r, w, ids = requester(a.nats), worker(a.nats, "s", slots=4), {}
    for n in (1, 2, 3):
        r.command(f"submit.{n}.600000.s", str(n))
        ids[n], _ = w.job()
    w.command(f"sync.{ids[1]}.0.2", b"\0\0\0\1ab")
    assert w.event(()) == (["confirmed"], f"{ids[1]} 2".encode())
    r.close()
    w.command(f"final.{ids[2]}.0.1", b"unseen")
    assert w.event(()) == (["confirmed"], f"{ids[2]} end".encode())
    w.close()

    # Job 1 streams, job 2 has ended unseen, job 3 runs, and job 4 has never arrived.
    r = requester(b.nats, token=r.token, inbox=r.inbox_name, jobs=[[1, 1], [2, 0], [3, 0], [4, 0]])
    w = worker(b.nats, "s", slots=4, token=w.token, revision=w.revision)
    r.send(b"".join(frame(f"$RP.C.1.submit.{n}.600000.s", str(n)) for n in (2, 3, 4, 4)))
    ids[4], data = w.job()
    assert data == b"4"
    w.command(f"sync.{ids[1]}.0.0")
    assert w.event(()) == (["confirmed"], f"{ids[1]} 2".encode())
    w.command(f"final.{ids[1]}.1.2", b"\0\0\0\1bc")
    w.command(f"error.{ids[3]}.0", b"NO_GPU\nthe card is gone")
    w.command(f"final.{ids[4]}.0.1")
    assert sorted(r.event() for _ in range(5)) == [
        (["chunks", "1", "1", "1"], b"b"), (["error", "3"], b"NO_GPU\nthe card is gone"),
        (["final", "1", "2", "1"], b"c"), (["final", "2", "0", "1"], b"unseen"), (["final", "4", "0", "1"], b"")]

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
    c.close()


def check_backpressure(a, b):
    """A connection pays for the replies that wait for another node."""
    c, w, replier = Client(a.nats), Worker(a.nats, "paid"), Client(b.nats)
    sid = c.start("$RP.JOB.paid")
    job = w.job()
    w.reply(job)
    assert outcome(c, sid) == b"" and json.loads(call(replier, "$RP.PUB.paid"))["id"]
    replier.sock.settimeout(1)
    with frozen(a.process), pytest.raises(TimeoutError):
        for _ in range(64):
            replier.send(frame(job.reply, bytes(MIB)))


def check_etcd(a, b):
    """An etcd requester uses NATS workers of both levels, and the reverse."""
    def envelope(**members):
        return json.dumps({"v": 1, "ttl_ms": 60000, "reply_to": "replies", **members})

    def chunk():
        return json.loads(replies.take().value)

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


def test_jobs_cross_nodes(start):
    policies = [{"match": "brief", "job_ttl_ms": 50}, {"match": "lost", "resume_ms": 100}]
    cluster = make_cluster(2, resume_ms=LONG_RESUME_MS, links={"dead_after_ms": 60000}, queues={"policies": policies},
                           stop={"grace_ms": 100}, in_memory=True)
    a, b = start(cluster).nodes
    for check in (check_requests, check_resume, check_etcd, check_backpressure):
        check(a, b)


def test_a_poison_job_kills_three_workers_and_spares_its_neighbour(start):
    """A worker that restarts gets both idempotent jobs twice. The third worker gets only the poison job, which then fails."""
    node, = start(make_cluster(1)).nodes
    c = Client(node.nats)
    w = worker(node.nats, "q", slots=4, abilities=["at_most_once"])
    headers = {"Ringpost-Timeout-Ms": "600000", "Ringpost-Idempotent": "true"}
    poison, innocent = (c.start("$RP.JOB.q", data, headers) for data in (b"poison", b"innocent"))
    for expected in ([b"poison", b"innocent"], [b"poison", b"innocent"], [b"poison"]):
        assert [w.job()[1] for _ in expected] == expected
        w.close()
        w = worker(node.nats, "q", slots=4, abilities=["at_most_once"])

    id_, data = w.job()
    assert data == b"innocent"
    w.command(f"final.{id_}.0.1", b"done")
    assert outcome(c, innocent) == b"done"
    failure = outcome(c, poison)
    assert failure.startswith("WORKER_LOST") and "crash its workers" in failure


def test_only_an_idempotent_job_outlives_a_plain_worker(start):
    a, b = start(make_cluster(2, in_memory=True)).nodes
    c = Client(a.nats)
    assert "must be true or false" in outcome(c, c.start("$RP.JOB.q", b"", {"Ringpost-Idempotent": "yes"}))
    first = Worker(b.nats, "q")
    once = c.start("$RP.JOB.q", b"once", {"Ringpost-Timeout-Ms": "600000", "Ringpost-Idempotent": "false"})
    assert "Ringpost-Idempotent" not in headers_of(first.job())
    first.close()
    assert outcome(c, once).startswith("WORKER_LOST")

    second = Worker(b.nats, "q")
    again = c.start("$RP.JOB.q", b"again", {"Ringpost-Timeout-Ms": "600000", "k": "v", "Ringpost-Idempotent": "true"})
    second.job()
    second.close()
    third = Worker(b.nats, "q")
    job = third.job()
    assert (job.data, headers_of(job)["Ringpost-Idempotent"], headers_of(job)["k"]) == (b"again", "true", "v")
    third.reply(job, b"done")
    assert outcome(c, again) == b"done"


def test_a_stopping_node_waits_for_the_jobs_that_cannot_resume(start):
    a, b = start(make_cluster(2, stop={"grace_ms": 60000}, in_memory=True)).nodes
    c, w, s = Client(a.nats), Worker(a.nats, "q"), requester(a.nats)
    sid = c.start("$RP.JOB.q")
    job = w.job()
    a.process.send_signal(signal.SIGTERM)
    assert s.event()[0] == ["closed", "retry", "0"]
    s.wait_closed()
    w.reply(job, b"late")
    assert outcome(c, sid) == b"late"
    assert a.stop(0) == 0

    # The last node also waits for the jobs of sessions.
    r, w = requester(b.nats), worker(b.nats, "last")
    wait_until("the node is alone", lambda: not Client(b.nats).infos[0].get("connect_urls"))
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


def test_tokens_share_a_mark_and_survive_a_resume(start):
    node, = start(make_cluster(resume_ms=LONG_RESUME_MS)).nodes
    r, w = requester(node.nats), worker(node.nats, "llm")
    r.command("submit.1.60000.llm")
    id_, _ = w.job()
    began, marks = time.monotonic(), 0
    for number in range(20):
        w.command(f"chunks.{id_}.{number}.1", b"token")
        while r.event(skip=())[0][0] == "mark":
            marks += 1
        time.sleep(0.01)
    assert marks <= time.monotonic() - began

    # The requester has confirmed nothing, and claims to have only the first 19 tokens.
    r.close()
    r = requester(node.nats, token=r.token, inbox=r.inbox_name, jobs=[[1, 19]])
    assert r.event() == (["chunks", "1", "19", "1"], b"token")
    assert r.event(skip=())[0][0] == "mark"

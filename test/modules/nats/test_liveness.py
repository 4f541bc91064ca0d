# SPDX-License-Identifier: Apache-2.0
"""Frozen workers and requesters that do not read, with real processes. test/modules/nats has the rules."""
import os
import subprocess
import sys

import pytest

from harness.cluster import LONG_RESUME_MS
from harness.common import wait_until
from harness.faults import frozen
from harness.nats_wire import Client, frame, header_block, make_cluster
from modules.nats.job_clients import call, outcome, requester, worker

# A worker that answers every job with "child", except that it keeps the job "keep".
CHILD = """
import sys
from modules.nats.job_clients import worker
w = worker(sys.argv[1], "q", slots=100)
print("ready", flush=True)
while True:
    (_, id_, *_), data = w.event(skip=("confirmed", "revoked"))
    print(data.decode(), flush=True)
    if data != b"keep":
        w.command(f"final.{id_}.0.1", b"child")
"""
LONG = {"Ringpost-Timeout-Ms": 600000}


@pytest.fixture
def start_child():
    children = []

    def start(node):
        """Returns a worker whose session is open. A client that waited for a slow start would miss its PINGs."""
        environment = {**os.environ, "PYTHONPATH": os.pathsep.join(sys.path)}
        children.append(subprocess.Popen([sys.executable, "-c", CHILD, node.nats], stdout=subprocess.PIPE, env=environment))
        assert children[-1].stdout.readline() == b"ready\n"
        return children[-1]
    yield start
    for child in children:
        child.kill()
        child.communicate()


def test_a_frozen_worker_gets_no_jobs_until_it_wakes_up(start, start_child):
    a, b = start(make_cluster(2, in_memory=True)).nodes
    child, c = start_child(b), Client(a.nats)
    assert call(c, "$RP.JOB.q", headers=LONG) == b"child"
    with frozen(child):
        wait_until("no worker takes a job", lambda: "no worker" in call(c, "$RP.JOB.q", headers={"Ringpost-Timeout-Ms": 500}))
        sid = c.start("$RP.JOB.q", headers=LONG)
        c.flush()
    assert outcome(c, sid) == b"child"


def test_the_job_of_a_stale_worker_goes_to_no_other_worker(start, start_child):
    config = {"keepalive": "{ping_interval_s: 1}", "queues": {"policies": [{"match": "q", "resume_ms": 100}]}}
    node, = start(make_cluster(**config)).nodes
    child, c = start_child(node), Client(node.nats)
    sid = c.start("$RP.JOB.q", b"keep", LONG)
    assert child.stdout.readline() == b"keep\n"
    with frozen(child):
        # The requester's own connection is the second worker, so reading answers the PINGs for both.
        c.subscribe("$RP.JOB.q", "workers", "w")
        assert outcome(c, sid).startswith("WORKER_LOST")
    assert not c.mail["w"]
    assert "Stale Connection" in node.log_text()


def test_a_pause_moves_with_the_inbox_and_ends_a_job_that_keeps_others_waiting(start):
    policies = [{"match": "q", "ack_timeout_ms": 500}]
    a, b = start(make_cluster(2, resume_ms=LONG_RESUME_MS, queues={"policies": policies}, in_memory=True)).nodes
    r, w = requester(a.nats), worker(b.nats, "q", slots=1)
    r.command("submit.1.600000.q")
    id_, _ = w.job()
    w.command(f"sync.{id_}.0.1", b"x")
    assert w.event(()) == (["confirmed"], f"{id_} 1".encode())
    r.command("pause.1")
    r.flush()

    # The requester does not repeat the pause.
    r.close()
    r = requester(b.nats, token=r.token, inbox=r.inbox_name, jobs=[[1, 1]])
    assert a.stop() == 0
    w.command(f"sync.{id_}.1.1", b"y")
    r.command("submit.2.600000.q")
    assert w.event(())[0][:2] == ["revoked", id_]
    assert r.event() == (["chunks", "1", "1", "1"], b"y")
    event, text = r.event()
    assert event == ["error", "1"] and text.startswith(b"CANCELLED\n") and b"did not read" in text
    w.job()


def announce(sender, receiver):
    """Publishes to "ready", and returns true once such a message has arrived."""
    sender.send(frame("ready"))
    receiver.flush()
    return bool(receiver.mail["sub"])


def test_errors_from_another_node_earn_no_more_than_an_equal_share(start):
    a, b = start(make_cluster(2, in_memory=True)).nodes
    c, busy, broken = Client(a.nats), Client(a.nats), Client(b.nats)
    busy.subscribe("work", "g")
    broken.subscribe("work", "g")
    broken.subscribe("sync", sid="sync")
    c.subscribe("ready")
    # The subscriptions of a connection reach the other node before its later messages.
    wait_until("the nodes know the subscriptions", lambda: announce(broken, c))
    error = header_block({"Nats-Service-Error-Code": 500})
    failed = 0
    for _ in range(20):
        sid = c.start("work")
        # Messages from one connection stay in order, so the request precedes this one.
        c.send(frame("sync"))
        broken.take("sync")
        if broken.mail["sub"]:
            broken.send(frame(broken.take("sub").reply, headers=error))
            c.take(sid)
            failed += 1
    assert failed == 10


def test_signs_of_life_while_a_large_put_waits(start):
    """The node reads nothing meanwhile, not even the PINGs with which an SDK decides whether the node is dead."""
    near, far = start(make_cluster(2, links={"dead_after_ms": 600000}, in_memory=True)).nodes
    Client(far.nats).must("$RP.PUB.q", "first")
    near.wait_dispatcher("q")
    client = Client(near.nats)
    client.subscribe("$RP.E.>")
    with frozen(far.process):
        sid = client.start("$RP.PUB.q", bytes(2 << 20))
        for _ in range(3):
            while client.read() != "PING":
                pass
    assert b"error" not in client.take(sid).data

# SPDX-License-Identifier: Apache-2.0
"""Tasks as plain NATS requests and in sessions, across shards and nodes. test/modules/nats/task_test.c has the rules."""
import json
import os
import time

import pytest

from harness import durable
from harness.cluster import LONG_RESUME_MS
from harness.common import MIB, WAIT_S, wait_until
from harness.nats_wire import Client, connect, frame, header_block, make_cluster, with_listeners
from harness.users import AuthCluster, User, nats_login
from modules.nats.job_clients import Worker, headers_of, outcome, worker
from modules.nats.test_raft import make_raft_cluster

LONG_WAIT = {"Ringpost-Timeout-Ms": 10 * WAIT_S * 1000}
REPEATABLE = ("UNAVAILABLE", "OUTCOME_UNKNOWN")


def error_of(reply):
    return headers_of(reply).get("Nats-Service-Error-Code")


def ask(client, verb, data, headers=None, queue="q"):
    """Returns the reply to a request, which is repeated as docs/reference/tasks.md permits."""
    def attempt():
        reply = client.take(client.start(f"$RP.TASK.{verb}.{queue}", data, headers))
        return None if error_of(reply) in REPEATABLE else reply
    return wait_until(f"{verb} has an answer", attempt)


def submit(client, id_, data=b"", **options):
    return ask(client, "SUBMIT", data, {"Ringpost-Task-Id": id_}, **options)


def status(client, id_):
    """Returns a status without its history, which test_history.py checks."""
    fields = json.loads(ask(client, "STATUS", id_).data)
    del fields["history"]
    return fields


def start_wait(client, id_):
    return client.start("$RP.TASK.RESULT.q", id_, LONG_WAIT)


def test_a_task_crosses_nodes_with_data_and_a_result_of_the_largest_size(start):
    a, b = start(make_cluster(2, in_memory=True)).nodes
    submitter, reader, w = connect(a.nats), connect(b.nats), Worker(b.nats, "q")
    data = os.urandom(submitter.infos[0]["max_payload"])
    assert json.loads(submit(submitter, "large", data).data) == {"id": "large", "created": True}
    waits = [(client, start_wait(client, "large")) for client in (submitter, reader)]
    task = w.job()
    assert task.data == data
    assert status(reader, "large") == {"id": "large", "state": "running", "attempt": 1}

    w.reply(task, data[::-1])
    for client, sid in waits:
        reply = client.take(sid)
        assert headers_of(reply) == {"Ringpost-Task-State": "succeeded", "Ringpost-Task-Attempt": "1"}
        assert reply.data == data[::-1]
    assert json.loads(submit(reader, "large").data) == {"id": "large", "created": False}


def test_a_slow_reader_gets_more_results_than_fit_into_memory(start):
    node, = start(make_cluster(options=f"memory_bytes: {32 * MIB}")).nodes
    reader, w, result = connect(node.nats), Worker(node.nats, "q"), os.urandom(MIB)
    submit(reader, "a")
    sid = reader.inbox()
    reader.send(frame("$RP.TASK.RESULT.q", "a", f"_INBOX.{sid}", header_block(LONG_WAIT)) * 100)
    reader.flush()
    w.reply(w.job(), result)
    assert ask(Client(node.nats), "RESULT", "a").data == result
    for _ in range(100):
        assert reader.take(sid).data == result


def test_a_blank_error_does_not_look_like_a_success(start):
    node, = start(make_cluster()).nodes
    reader, session = connect(node.nats), worker(node.nats, "q", abilities=["tasks"])
    for id_, error, expected in (("a", b" \nwhy", "WORKER_ERROR: why"), ("b", b"BAD\n\n", "BAD: BAD")):
        submit(reader, id_)
        delivery = wait_until("the task is delivered", lambda: (words := session.event()[0])[0] == "task" and words[1])
        session.command(f"fail.{delivery}", error)
        assert outcome(reader, start_wait(reader, id_)) == expected


def test_outcomes_fill_no_backlog_and_stop_no_job(start):
    node, = start(make_cluster(limits={"queue_memory_bytes": "512 MiB"}, in_memory=True)).nodes
    node.etcdctl("put", "/ringpost/queues/q", json.dumps({"depth_max": 3}))
    client, w = connect(node.nats), Worker(node.nats, "q")
    for number in range(300):
        if refusal := error_of(submit(client, str(number))):
            break
        w.reply(w.job(), bytes(MIB))
        ask(client, "RESULT", str(number))
    assert (number, refusal) == (256, "OVERLOADED")

    sid = client.start("$RP.JOB.q", bytes(MIB))
    w.reply(w.job(), b"done")
    assert client.take(sid).data == b"done"


def test_a_queue_with_waiting_tasks_and_a_finished_job_leaks_nothing(start):
    node, = start(make_raft_cluster(1)).nodes
    node.etcdctl("put", "/ringpost/queues/q", json.dumps({"durability": "disk", "prefetch": 1}))
    client, w = connect(node.nats), Worker(node.nats, "q")
    for _ in range(10):
        assert not error_of(ask(client, "SUBMIT", b"task", {"Ringpost-Group": "a"}))
    sid = client.start("$RP.JOB.q", b"job", {"Ringpost-Group": "b"})
    assert not error_of(submit(client, "after-the-job"))
    while (delivery := w.job()).data != b"job":
        w.reply(delivery, b"done")
    w.reply(delivery, b"done")
    assert client.take(sid).data == b"done"
    assert node.stop() == 0


def test_a_stopping_node_answers_its_waits(start):
    node, = start(make_cluster()).nodes
    reader, w = connect(node.nats), Worker(node.nats, "q")
    submit(reader, "a")
    w.job()
    sid = start_wait(reader, "a")
    reader.flush()
    node.stop()
    assert error_of(reader.take(sid)) == "UNAVAILABLE"


def test_reading_an_unknown_task_changes_nothing(start):
    policies = [{"match": "*", "durability": "disk"}]
    cluster = start(make_raft_cluster(3, queues={"policies": policies}))
    leader = cluster.leader()
    follower = cluster.others(leader)[0]
    writer, reader = connect(leader.nats), connect(follower.nats)
    for client in (writer, reader):
        for verb in ("STATUS", "RESULT", "CANCEL"):
            assert error_of(ask(client, verb, "a")) == "NOT_FOUND"
    assert leader.keys("/q/") == [] and leader.ctl_json("copies")["queues"] == []

    # A node that may not have the record of a new queue yet still finds a confirmed task.
    for queue in (f"new-{n}" for n in range(5)):
        assert not error_of(submit(writer, "a", queue=queue))
        assert not error_of(ask(reader, "STATUS", "a", queue=queue))


def test_rights(start):
    node, = start(with_listeners(AuthCluster())).nodes
    admin = User(node, "root")
    for name in ("alice", "bob"):
        admin.add_user(name, write=["/q/q/p/"])
    admin.add_user("auditor", read=["/q/q/"])
    admin.add_user("worker", readwrite=["/q/q/c/"])
    alice, bob, auditor, stranger = (nats_login(node, name) for name in ("alice", "bob", "auditor", "worker"))
    assert json.loads(submit(alice, "a").data)["created"]
    for client in (bob, stranger):
        assert error_of(submit(client, "a")) == "PERMISSION_DENIED"
        for verb in ("STATUS", "RESULT", "CANCEL"):
            assert error_of(ask(client, verb, "a")) == "PERMISSION_DENIED"
    assert error_of(submit(auditor, "b")) == "PERMISSION_DENIED"
    assert status(alice, "a")["state"] == status(auditor, "a")["state"] == "waiting"

    submit(alice, "b")
    assert error_of(ask(auditor, "CANCEL", "b")) == "PERMISSION_DENIED"
    admin.add_user("operator", readwrite=["/q/q/t/"])
    assert json.loads(ask(nats_login(node, "operator"), "CANCEL", "b").data)["state"] == "cancelled"

    # A wait does not outlast the right with which it began.
    own, foreign = start_wait(alice, "a"), start_wait(auditor, "a")
    auditor.flush()
    admin.revoke("auditor", "/q/q/")
    wait_until("the auditor has lost the right", lambda: error_of(ask(auditor, "STATUS", "a")))
    stranger.subscribe("$RP.JOB.q", "workers", "w")
    stranger.send(frame(stranger.take("w").reply, "secret"))
    assert alice.take(own).data == b"secret"
    assert error_of(auditor.take(foreign)) == "PERMISSION_DENIED"


class TaskWorker:
    """A session that runs two tasks and a plain message, as an SDK does."""

    def __init__(self, node):
        self.session = worker(node.nats, "q", slots=3, abilities=["tasks"])
        self.ids, self.revision = {}, 0
        while len(self.ids) < 3:
            (verb, id_, event, *rest), _ = self.session.event()
            self.revision = int(event) + 1
            if verb != "revoked":
                self.ids[rest[-1]] = id_

    def resume(self, node):
        self.session.close()
        self.session = worker(node.nats, "q", slots=3, abilities=["tasks"], token=self.session.token, revision=self.revision)
        for id_ in self.ids.values():
            self.session.command(f"progress.{id_}")

    def next_event(self, skip=("resend",)):
        """Returns the verb and the first argument of the next event that concerns a delivery."""
        while True:
            (verb, *arguments), payload = self.session.event(skip=skip)
            id_ = payload.split()[0].decode() if verb == "confirmed" else arguments[0]
            if id_ != "0":
                return verb, id_

    def answer_roll_call(self):
        """Waits until a new dispatcher has asked for every delivery, and names them."""
        unasked = set(self.ids.values())
        while unasked:
            verb, id_ = self.next_event(skip=())
            assert verb == "resend"
            unasked.discard(id_)
        for id_ in self.ids.values():
            self.session.command(f"progress.{id_}")
        # The answer about an unknown id shows that the dispatcher has the earlier reports.
        self.session.command("progress.1")
        assert self.next_event() == ("revoked", "1")


def kill_after_recording(dispatcher, client):
    """A delivery is recorded in the background within a second. A confirmed write commits the earlier records."""
    time.sleep(1)
    for id_ in ("first", "second"):
        ask(client, "SUBMIT", b"", {"Ringpost-Task-Id": id_, "Ringpost-Delay-Ms": 3600000})
    dispatcher.kill()


def test_a_failover_takes_the_tasks_that_no_worker_names(start):
    policy = {"match": "q", "durability": "disk", "ack_timeout_ms": 1800000}
    cluster = start(make_raft_cluster(3, queues={"policies": [policy], "rebalance_s": 0}))
    first = connect(cluster.nodes[0].nats)
    for id_ in "abcdef":
        submit(first, id_)
    dispatcher = durable.dispatcher(cluster, "q")
    near, far = cluster.others(dispatcher)
    connected, lost = TaskWorker(near), TaskWorker(dispatcher)
    connected.session.command("stop")
    rival = worker(far.nats, "q", slots=6, abilities=["tasks"])
    kill_after_recording(dispatcher, connect(far.nats))

    taken = {rival.event(skip=("revoked",))[0][-1] for _ in range(6)}
    assert taken == {*connected.ids, *lost.ids}


@pytest.mark.repetition(keep=["drain", "failover and resume"])
@pytest.mark.parametrize("disruption", ["failover", "drain", "resume", "failover and resume"])
def test_a_worker_keeps_what_it_runs(start, disruption):
    queues = {"policies": [{"match": "q", "durability": "disk"}], "resume_ms": LONG_RESUME_MS, "rebalance_s": 0}
    cluster = start(make_raft_cluster(3, queues=queues))
    first = connect(cluster.nodes[0].nats)
    submit(first, "finished")
    submit(first, "cancelled")
    first.must("$RP.PUB.q", b"", {"Ringpost-Key": "plain"})
    first.close()
    dispatcher = durable.dispatcher(cluster, "q")
    near, far = (node for node in cluster.nodes if node is not dispatcher)
    reader = connect(far.nats)
    w = TaskWorker(near if disruption == "failover" else dispatcher)
    rival = worker(far.nats, "q", slots=3, abilities=["tasks"])
    wait = start_wait(reader, "finished")

    if disruption == "drain":
        assert dispatcher.stop() == 0
    elif disruption != "resume":
        kill_after_recording(dispatcher, reader)
    if disruption != "failover":
        w.resume(near)
    if "failover" in disruption:
        w.answer_roll_call()

    # The rival gets a new message, and would have got any older one before.
    wait_until("the queue serves", lambda: not error_of(submit(reader, "probe")))
    assert status(reader, "finished") == {"id": "finished", "state": "running", "attempt": 1}
    assert rival.event(skip=("revoked",))[0][-1] == "probe"
    ask(reader, "CANCEL", "cancelled")
    assert w.next_event() == ("revoked", w.ids["cancelled"])
    w.session.command(f"ack.{w.ids['plain']}")
    assert w.next_event() == ("confirmed", w.ids["plain"])
    w.session.command(f"result.{w.ids['finished']}", b"once")
    reply = reader.take(wait)
    if error_of(reply) in REPEATABLE:
        reply = ask(reader, "RESULT", "finished", LONG_WAIT)
    assert (reply.data, headers_of(reply)["Ringpost-Task-Attempt"]) == (b"once", "1")

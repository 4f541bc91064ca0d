# SPDX-License-Identifier: Apache-2.0
"""Tests the queues whose durability nobody has named. test_power_failures.py cuts the power under them."""
import json
import os
import pathlib

import pytest

from harness import bulk, faults
from harness.common import KIB, MIB, wait_until
from harness.durable import body, dispatcher, drain, fill, view, wait_state
from harness.members import SmallCluster
from harness.nats_wire import connect
from harness.queue_client import Client, Consumer, pb, refusal_of
from integration.tasks.test_nats import ask, error_of, status, submit
from modules.nats.job_clients import Worker, headers_of, outcome

SMALL_RESERVE = {"disk_reserve_bytes": faults.RESERVE_BYTES}
REMEDY = "durability=memory"


def make_cluster(nodes, queues=None, **config):
    return SmallCluster(nodes, queues={**SMALL_RESERVE, **(queues or {})}, **config)


def run_job(client, worker, data=b"job"):
    sid = client.start("$RP.JOB.q", data)
    worker.reply(worker.job(), data)
    assert outcome(client, sid) == data


def run_task(client, worker, id_):
    assert not error_of(submit(client, id_))
    worker.reply(worker.job(), b"result")
    assert ask(client, "RESULT", id_).data == b"result"


def is_in_files(c, data):
    return any(data in path.read_bytes() for n in c.nodes for path in pathlib.Path(n.data).rglob("*") if path.is_file())


@pytest.mark.core
def test_a_message_and_a_task_survive_the_crash_of_a_lone_node(start, tmp_path):
    c = start(make_cluster(1))
    node, = c.nodes
    fill(node, "messages", 3)
    submit(connect(node.nats), "order")
    c.restart()
    assert status(connect(node.nats), "order")["state"] == "waiting"
    assert wait_state(c, "messages")["messages"] == 3

    node.ctl("backup", tmp_path / "backup")
    restored = start(make_cluster(1))
    restored.nodes[0].run_ctl("restore", tmp_path / "backup")
    restored.restart()
    assert status(connect(restored.nodes[0].nats), "order")["state"] == "waiting"
    assert drain(restored, "messages") == [0, 1, 2]


def test_the_first_put_waits_for_the_founding_and_survives_its_dispatcher(start):
    c = start(make_cluster(3))
    fill(c.nodes[0], "q", 30)
    c.kill(c.nodes[0])
    assert drain(c, "q") == list(range(30))


def test_a_put_without_a_majority_is_not_confirmed_in_memory(start):
    c = start(make_cluster(3))
    c.join()
    c.kill(*c.nodes[1:])
    assert REMEDY in refusal_of(Client(c.nodes[0]).put, "/q/q/p/0", body(0, 16))
    c.start()
    wait_until("a put is confirmed", lambda: not refusal_of(Client(c.nodes[0]).put, "/q/q/p/1", body(1, 16)))
    assert drain(c, "q") == [1]


def start_slow_dead_letter(start, durability):
    """Returns a cluster whose queue "dead" shows its first dead letter, which a slow disk has yet to store."""
    c = make_cluster(1)
    node, = c.nodes
    faults.allow_slow_disk(node)
    start(c)
    node.define("q", durability=durability, dead_letter="dead")
    fill(node, "q", 1)
    faults.slow_down_disk(node, 200)
    node.ctl("queue", "set", "q", "ttl_ms=1")
    wait_until("the dead letter has arrived", lambda: view(c, "dead").get("messages") == 1)
    return c


def test_a_dead_letter_converts_its_queue(start):
    c = start_slow_dead_letter(start, "memory")
    node, = c.nodes
    # A view includes uncommitted messages. The source counts a dead letter only after the commit.
    node.wait_stat("queue_dead_letters", 1)
    with c.crashed():
        faults.slow_down_disk(node, 0)
    assert wait_state(c, "dead")["messages"] == 1


@pytest.mark.parametrize("durability, ending", [("disk", "kill"), ("memory", "stop")])
def test_an_uncommitted_dead_letter_is_as_safe_as_its_source(start, durability, ending):
    c = start_slow_dead_letter(start, durability)
    node, = c.nodes
    getattr(node, ending)()
    faults.slow_down_disk(node, 0)
    c.start()
    wait_until("the dead letter is back", lambda: view(c, "dead").get("messages"))


def test_a_backlog_goes_to_disk_when_its_queue_loses_the_named_durability(start):
    c = start(make_cluster(1))
    node, = c.nodes
    node.define("q", durability="memory")
    fill(node, "q", 5)
    assert not view(c, "q")
    node.ctl("queue", "unset", "q", "durability")
    wait_until("the queue is on disk", lambda: wait_state(c, "q")["durability"] == "disk")
    c.restart()
    assert drain(c, "q") == list(range(5))


def test_the_exceptions_stay_in_memory(start):
    c = start(make_cluster(1, {"policies": [{"match": "configured", "durability": "memory"}]},
                           local_prefix=["/q/here"], zone_prefix=["/q/near"], zone="a"))
    node, = c.nodes
    node.define("defined-*", durability="memory")
    client = bulk.Client(node)
    client.create("stream", storage="memory")
    client.fill("stream", 1)
    for name in "configured", "defined-1", "here", "near", "automatic":
        fill(node, name, 1)
    assert list(bulk.durable_queues(node)) == ["automatic"]


def test_a_forgotten_queue_cannot_fill_the_disk(start):
    node, = start(make_cluster(1, limits={"queue_bytes": "2 MiB"})).nodes
    node.define("named", durability="disk")
    fill(node, "named", 30, 100 * KIB)
    fill(node, "q", 20, 100 * KIB)
    assert "limits.queue_bytes" in refusal_of(Client(node).put, "/q/q/p/k", bytes(100 * KIB))


def test_a_team_without_a_disk_quota_runs_jobs_but_stores_nothing(start):
    c = start(make_cluster(1))
    node, = c.nodes
    node.put("/ringpost/quotas/q", json.dumps({"disk_bytes": 0}))
    refusal = refusal_of(Client(node).put, "/q/q/p/k", "v")
    assert "disk_bytes" in refusal and REMEDY in refusal
    client = connect(node.nats)
    assert REMEDY in headers_of(submit(client, "order"))["Nats-Service-Error"]
    run_job(client, Worker(node.nats, "q"))
    assert not view(c, "q")


@pytest.mark.repetition(keep=["converted"])
@pytest.mark.parametrize("is_converted", [False, True], ids=["in memory", "converted"])
def test_jobs_go_on_while_a_full_disk_refuses_tasks(start, is_converted):
    c = make_cluster(1)
    node, = c.nodes
    faults.limit_disk(node, 64 * MIB)
    start(c)
    client, worker = connect(node.nats), Worker(node.nats, "q")
    if is_converted:
        run_task(client, worker, "early")
    filler = faults.fill_disk(node, faults.RESERVE_BYTES * 3 // 8)
    node.wait_condition("disk_full")
    error = headers_of(submit(client, "late"))["Nats-Service-Error"]
    assert "the disk of data_dir is full" in error and REMEDY in error
    for _ in range(20):
        run_job(client, worker, bytes(MIB))

    os.unlink(filler)
    wait_until("a task is accepted", lambda: not error_of(submit(client, "late")))


def test_jobs_beside_task_results_touch_no_disk_and_no_other_node(start):
    c = make_cluster(3, election_timeout=2000)
    for n in c.nodes:
        faults.allow_slow_disk(n)
    start(c)
    node, marker = c.nodes[0], os.urandom(16).hex().encode()
    client, worker = connect(node.nats), Worker(node.nats, "q")
    run_job(client, worker, marker)
    assert not view(c, "q")
    run_task(client, worker, "first")
    assert dispatcher(c, "q") is node
    # The last copy can join after the confirmation. That change needs the disks, and its commit can still be open when
    # the queue's state is "ok". A job waits for all open commits, so none is left after this job.
    run_job(client, worker, marker)
    with faults.hung_disks(*c.nodes):
        for size in 1, 1000, 30000:
            run_job(client, worker, marker * size)
    # The task's sync would take along whatever the jobs have left in a log.
    run_task(client, worker, "second")
    assert not is_in_files(c, marker)


def test_short_jobs_keep_the_fast_path_after_a_task(start):
    def has_run_fast_job():
        run_job(client, worker)
        return node.stat("queue_jobs_fast") > node.stat("queue_jobs_promoted")

    c = start(make_cluster(1))
    node, = c.nodes
    client, worker = connect(node.nats), Worker(node.nats, "q")
    run_task(client, worker, "task")
    assert view(c, "q")
    wait_until("a job has ended on the fast path", has_run_fast_job)


def test_a_conversion_keeps_the_running_and_the_waiting_jobs(start):
    node, = start(make_cluster(1)).nodes
    client, worker = connect(node.nats), Worker(node.nats, "q")
    sids = [client.start("$RP.JOB.q", data) for data in (b"running", b"waiting")]
    running = worker.job()
    assert not error_of(submit(client, "task", b"task"))
    worker.reply(running, running.data)
    for _ in range(2):
        job = worker.job()
        worker.reply(job, job.data)
    assert [outcome(client, sid) for sid in sids] == [b"running", b"waiting"]
    assert ask(client, "RESULT", "task").data == b"task"


def test_a_drain_hands_over_the_jobs(start):
    c = start(make_cluster(3))
    home, away, _ = c.nodes
    home.ctl("task", "submit", "q", "later", "--delay", "1h")
    assert dispatcher(c, "q") is home
    client, worker = connect(away.nats), Worker(away.nats, "q")
    values = [bytes([number]) * MIB for number in range(6)]
    sids = [client.start("$RP.JOB.q", value) for value in values]
    job = worker.job()
    wait_until("all jobs are in the queue", lambda: view(c, "q")["messages"] == 1 + len(values))
    home.ctl("drain")
    for value in values:
        assert job.data == value
        worker.reply(job, value)
        job = value is not values[-1] and worker.job()
    assert [outcome(client, sid) for sid in sids] == values


def test_a_crash_fails_the_jobs_and_repeats_none(start):
    c = start(make_cluster(3))
    home, away, _ = c.nodes
    home.ctl("task", "submit", "q", "later", "--delay", "1h", "--id", "task")
    assert dispatcher(c, "q") is home
    client, worker = connect(away.nats), Worker(away.nats, "q")
    sids = [client.start("$RP.JOB.q", data) for data in (b"running", b"waiting")]
    running = worker.job()
    wait_until("both jobs are in the queue", lambda: view(c, "q")["messages"] == 3)
    c.restart(home)
    assert [outcome(client, sid).split(":")[0] for sid in sids] == ["WORKER_LOST"] * 2
    worker.reply(running)
    assert status(client, "task")["state"] == "delayed"
    run_job(client, worker, b"next")


def test_a_converted_queue_refuses_a_pin(start):
    node, = start(make_cluster(1)).nodes
    Consumer("q").start(node)
    assert not node.refusal("/q/q", ";pinned")
    fill(node, "q", 1)
    assert REMEDY in node.refusal("/q/q", ";pinned")


def test_empty_queues_make_way_at_the_limit(start):
    c = start(make_cluster(1, {"durable_max": 4}))
    node, = c.nodes
    fill(node, "kept", 1)
    for number in range(7):
        fill(node, f"q{number}", 1)
        assert drain(c, f"q{number}") == [0]
    for number in range(3):
        fill(node, f"full{number}", 1)
    refusal = refusal_of(Client(node).put, "/q/surplus/p/k", "v")
    assert "queues.durable_max" in refusal and REMEDY in refusal
    run_job(connect(node.nats), Worker(node.nats, "q"))
    assert drain(c, "kept") == [0]


@pytest.mark.long
@pytest.mark.parametrize("nodes", [1, 3])
def test_ten_thousand_queues_keep_a_message_each(start, nodes):
    c = start(SmallCluster(nodes))
    put, names = Client(c.nodes[0]).kv.Put, [f"q{number}" for number in range(10000)]
    for first in range(0, len(names), 100):
        requests = [pb.PutRequest(key=f"/q/{name}/p/0".encode(), value=body(0, 16)) for name in names[first:first + 100]]
        for call in [put.future(request) for request in requests]:
            call.result()
    c.restart()
    for name in names[::500]:
        assert drain(c, name) == [0]


@pytest.mark.repetition(keep=["full"])
@pytest.mark.parametrize("fault", ["full", "slow"])
def test_one_sick_disk_of_three_fails_no_first_put(start, fault):
    """The queue with the worker begins on the sick node, and so do the new queues."""
    c = start(bulk.make_cluster_with_faulty_disks(tmpfs=fault == "full", election_timeout=1000, heartbeat_interval=100))
    sick, sound, _ = c.nodes
    sound.define("named-*", durability="disk")
    fill(sound, "old", 1)
    wait_state(c, "old")
    client, worker = connect(sick.nats), Worker(sick.nats, "q")
    run_job(client, worker)
    if fault == "full":
        faults.fill_disk(sick, free_bytes=0)
    else:
        faults.slow_down_disk(sick, 300)

    def is_known():
        fill(sound, "old", 1)
        return {"full": "disk_full", "slow": "slow_disk"}[fault] in sick.conditions() and view(c, "old")["state"] == "degraded"
    wait_until("the cluster has noticed the disk", is_known)
    run_task(client, worker, "task")
    run_job(client, worker)
    for name in "new", *(f"named-{i}" for i in range(5)):
        fill(sick, name, 1)
        assert drain(c, name) == [0]
    for name in "q", "new":
        assert c.member(wait_state(c, name, "degraded")["dispatcher"]) is not sick
    assert sick.stat("queue_transfers_in") == 0

# SPDX-License-Identifier: Apache-2.0
"""Tests the ejection of a worker, and what an operator sees of workers. test/unit/queue/health_test.c has the rules."""
import json
import re

from harness import schemas
from harness.common import wait_until
from harness.nats_wire import Client, make_cluster
from modules.nats.job_clients import Worker, outcome, worker

# A job must outlast several runs of ringpostctl.
LONG_JOBS = {"policies": [{"match": "llm", "job_ttl_ms": 600000}]}


def ask(node, schema, *words):
    return schemas.validate(schema, json.loads(node.run_ctl(*words, "-j", endpoints=node.client, status=None).stdout))


def rows(node):
    return {row["name"]: row for row in ask(node, "consumers", "consumers", "llm")["consumers"]}


def findings(node, check):
    return [f for f in ask(node, "doctor", "doctor", "--seconds", "0.1")["findings"] if f["check"] == check]


def fail_job(w):
    id_, _ = w.job()
    w.command(f"error.{id_}.0", b"WORKER_ERROR\nthe backend is down")


def is_ejected_soon(node, name):
    """Waits until a held worker is ejected or gets a probe, and returns true after an ejection."""
    wait_until("the hold has ended", lambda: rows(node)[name]["state"] != "held")
    return rows(node)[name]["ejections"] > 0


def test_a_failing_worker_is_ejected(start):
    a, b = start(make_cluster(2, queues=LONG_JOBS, in_memory=True)).nodes
    healthy, requester = Worker(b.nats, "llm"), Client(a.nats)
    wait_until("the healthy worker has attached", lambda: rows(a))
    first = requester.start("$RP.JOB.llm")
    running = healthy.job()
    address, = rows(a)
    assert re.fullmatch(r"[\d.]+:\d+", address)
    assert not findings(a, "consumer_stuck")

    # A backlog arrives before any job has succeeded.
    sick = worker(b.nats, "llm", slots=1, name="gpu3:<b>")
    backlog = [requester.start("$RP.JOB.llm") for _ in range(12)]
    for _ in range(5):
        fail_job(sick)
    assert all(outcome(requester, sid).startswith("WORKER_ERROR") for sid in backlog[:5])
    healthy.reply(running, b"done")
    assert outcome(requester, first) == b"done"
    # The worker must also fail a probe, or several after a stall.
    failures = 5
    while not is_ejected_soon(a, "gpu3:<b>"):
        fail_job(sick)
        failures += 1
        wait_until("the probe has failed", lambda: rows(a)["gpu3:<b>"]["failures"] == failures)
        healthy.reply(healthy.job(), b"done")

    finding, = wait_until("the doctor names the worker", lambda: findings(a, "worker_ejected"))
    assert "gpu3:<b>" in finding["message"]
    assert rows(a)["gpu3:<b>"]["failures"] == failures and rows(a)[address]["run_mean_ns"] > 0
    assert a.stat("queue_ejections") + b.stat("queue_ejections") == 1
    assert (a.log_text() + b.log_text()).count("ejected worker gpu3:<b>") == 1

    # The worker returns when it is the only one.
    healthy.close()
    sick.job()
    assert "gpu3:<b>" in a.run_ctl("job", "list", "llm", endpoints=a.client).stdout


def test_the_doctor_accepts_a_long_job_after_many_short_ones(start):
    node, = start(make_cluster(queues=LONG_JOBS)).nodes
    healthy, requester = Worker(node.nats, "llm"), Client(node.nats)
    for _ in range(20):
        sid = requester.start("$RP.JOB.llm")
        healthy.reply(healthy.job(), b"done")
        assert outcome(requester, sid) == b"done"
    requester.start("$RP.JOB.llm")
    healthy.job()
    wait_until("the job has run far longer than the others", lambda: any(row["silent_ns"] for row in rows(node).values()))
    assert not findings(node, "worker_slow") + findings(node, "consumer_stuck")


def test_the_doctor_names_one_stuck_slot(start):
    node, = start(make_cluster()).nodes
    hung = worker(node.nats, "llm", slots=4, name="gpu4", abilities=["exact_slots"])
    hung.command("slots.4.1.0")
    finding, = wait_until("the doctor names the slot", lambda: findings(node, "slot_stuck"))
    assert "gpu4" in finding["message"] and "1 slot " in finding["message"]

    hung.command("slots.4.0.0")
    wait_until("the handler has ended", lambda: not findings(node, "slot_stuck"))


def test_the_doctor_names_a_worker_whose_handlers_hang(start):
    node, = start(make_cluster()).nodes
    hung = worker(node.nats, "llm", slots=2, name="gpu4", abilities=["exact_slots"])
    hung.command("slots.2.2.0")
    finding, = wait_until("the doctor names the worker", lambda: findings(node, "worker_busy"))
    assert "gpu4" in finding["message"] and rows(node)["gpu4"]["state"] == "busy"

    hung.command("slots.0.0.0")
    wait_until("the worker is not ready", lambda: rows(node)["gpu4"]["state"] == "not ready")
    assert not findings(node, "worker_busy")

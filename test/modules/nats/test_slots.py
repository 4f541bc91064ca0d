# SPDX-License-Identifier: Apache-2.0
"""Workers with exact slots on real nodes. test/unit/queue/slots_test.c has the rules."""
import json

import pytest

from harness.cluster import LONG_RESUME_MS
from harness.durable import dispatcher, fill, wait_state
from harness.nats_wire import make_cluster
from integration.durable.clusters import make_cluster as make_durable_cluster
from modules.nats.job_clients import requester, worker


def exact_worker(node, **options):
    return worker(node.nats, "q", abilities=["exact_slots"], **options)


def take_job(w):
    """Returns the id, the event number, the attempt and the data of the next job."""
    (verb, id_, event, attempt, *_), data = w.event()
    assert verb == "job", verb
    return id_, int(event), int(attempt), data


def check_busy_slot(a, b):
    """A cancelled job's slot stays taken while its handler runs, also after a resume at another node."""
    r, w = requester(a.nats), exact_worker(b, slots=1, name="gpu3:4711")
    assert json.loads(w.opened[1])["abilities"] == ["exact_slots", "at_most_once", "tasks", "backoff", "recovery", "history",
                                                    "reruns_jobs", "limits"]
    r.command("submit.1.600000.q", "hangs")
    take_job(w)
    r.command("cancel.1")
    (verb, _, event), _ = w.event()
    assert verb == "revoked"
    assert r.event()[0] == ["error", "1"]

    r.command("submit.2.300.q", "finds no slot")
    assert b"no worker" in r.event()[1]
    w.close()
    w = exact_worker(a, token=w.token, slots=1, busy=1, revision=int(event) + 1)
    r.command("submit.3.300.q", "finds no slot")
    assert b"no worker" in r.event()[1]

    r.command("submit.4.600000.q", "runs")
    w.command(f"slots.1.0.{event}")
    id_, _, _, data = take_job(w)
    assert data == b"runs"
    w.command(f"final.{id_}.0.1", "done")
    assert r.event() == (["final", "4", "0", "1"], b"done")
    w.command("close")
    assert w.event()[0][:2] == ["closed", "left"]


def check_return_and_reject(a, b):
    """A returned job is no attempt, and a rejected job waits for a worker that is not ready."""
    r, first, second = requester(a.nats), exact_worker(a, slots=1), exact_worker(b, slots=0)
    r.command("submit.1.600000.q")
    id_, event, _, _ = take_job(first)
    first.command(f"slots.0.0.{event}")
    first.command(f"return.{id_}.{event}")
    assert first.event(()) == (["confirmed"], f"{id_} end".encode())

    second.command("slots.1.0.0")
    assert take_job(second)[2] == 1
    second.command(f"reject.{id_}", "no backend")
    assert second.event(()) == (["confirmed"], f"{id_} end".encode())

    first.command(f"slots.1.0.{event}")
    assert take_job(first)[2] == 2
    first.command(f"fault.{id_}")
    first.command(f"final.{id_}.0.1", "degraded")
    assert r.event() == (["final", "1", "0", "1"], b"degraded")
    for w in (first, second):
        w.command("close")
        assert w.event()[0][:2] == ["closed", "left"]


def check_many_cancellations(a, b):
    """Reports that follow each other closely lose no slot and no event, wherever the dispatcher is."""
    slots, rounds = 50, 4
    for node in (a, b):
        r, w = requester(a.nats), exact_worker(node, slots=slots)
        for n in range(1, slots * rounds + 1):
            r.command(f"submit.{n}.600000.q", str(n))
        revoked = last_event = 0
        while revoked < slots * rounds:
            (verb, id_, event, *_), data = w.event()
            assert int(event) > last_event
            last_event = int(event)
            if verb == "job":
                r.command(f"cancel.{int(data)}")
            else:
                revoked += id_ != "0"
                w.command(f"slots.{slots}.1.{event}")
                w.command(f"slots.{slots}.0.{event}")
        w.command("close")
        assert w.event()[0][:2] == ["closed", "left"]


def test_a_worker_says_what_it_can_take(start):
    a, b = start(make_cluster(2, resume_ms=LONG_RESUME_MS, in_memory=True)).nodes
    check_busy_slot(a, b)
    check_return_and_reject(a, b)
    check_many_cancellations(a, b)


def test_a_job_does_not_survive_the_crash_of_its_worker_by_default(start):
    a, b = start(make_cluster(2, in_memory=True)).nodes
    r, other = requester(a.nats), worker(a.nats, "q", slots=0, abilities=["exact_slots", "reruns_jobs"])
    b.wait_dispatcher("q")
    w = exact_worker(b, slots=3)
    for number, data in enumerate(["rejected", "returned", "lost"], 1):
        r.command(f"submit.{number}.600000.q", data)
    rejected, returned, _ = (take_job(w) for _ in range(3))
    w.command(f"slots.0.0.{returned[1]}")
    w.command(f"reject.{rejected[0]}")
    w.command(f"return.{returned[0]}.{returned[1]}")
    w.flush()
    other.command("slots.3.0.0")
    assert {take_job(other)[3] for _ in range(2)} == {b"rejected", b"returned"}

    w.close()
    tokens, error = r.event()
    assert tokens == ["error", "3"] and error.startswith(b"WORKER_LOST")

    # With `reruns_jobs`, a job that has no chunk goes to another worker. Without that ability, `close` still passes a job on.
    other.close()
    w = worker(b.nats, "q", slots=2, abilities=["at_most_once"])
    assert {take_job(w)[3] for _ in range(2)} == {b"rejected", b"returned"}
    w.command("close")
    last = exact_worker(b, slots=2)
    assert {take_job(last)[3] for _ in range(2)} == {b"rejected", b"returned"}


@pytest.mark.long
def test_a_busy_slot_survives_the_failover_of_a_durable_queue(start):
    c = start(make_durable_cluster(3))
    fill(c.nodes[0], "disk", 2)
    wait_state(c, "disk")
    old = dispatcher(c, "disk")
    node = next(n for n in c.nodes if n is not old)
    w = worker(node.nats, "disk", abilities=["exact_slots"], slots=1)
    (verb, id_, event, *_), _ = w.event()
    assert verb == "message"
    w.command(f"slots.1.1.{event}")
    w.command(f"ack.{id_}")
    assert w.event(()) == (["confirmed"], f"{id_} end".encode())

    with c.crashed(old):
        tokens, _ = w.event()
        while tokens[0] == "closed":
            w = worker(node.nats, "disk", token=w.token, abilities=["exact_slots"], slots=1, busy=1, revision=int(event) + 1)
            tokens, _ = w.event()
        verb, greeting, event = tokens
        assert (verb, greeting) == ("revoked", "0")
        # The new dispatcher confirms this command after any delivery that it had credit for.
        w.command(f"return.{id_}.0")
        assert w.event(()) == (["confirmed"], f"{id_} end".encode())
        w.command(f"slots.1.0.{event}")
        assert w.event()[0][0] == "message"

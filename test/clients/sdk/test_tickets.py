# SPDX-License-Identifier: Apache-2.0
"""A forged, replayed or foreign ticket starts nothing and reads nothing. The workers are those of the SDKs."""
import itertools

import pytest

from clients.programs import DOWNLOADS
from clients.sdk.drivers import DRIVERS, Gate, Worker, chunk
from harness.nats_wire import with_listeners
from harness.users import PASSWORD, AuthCluster, User
from modules.nats.job_clients import requester

pytestmark = DOWNLOADS

# The answers to a rejoin whose worker is unknown: in the first 25 s of a node, and afterwards.
WORKER_ABSENT = "UNAVAILABLE", "NO_WORKER"


@pytest.mark.parametrize("sdk", ["python", "go"])
def test_only_the_requester_can_rejoin(enter, start, sdk):
    def log_in(user):
        return requester(node.nats, login={"user": user, "pass": PASSWORD}, abilities=["recovery"])

    def rejoin(session, token, ticket, job=1, leg=1, position=0, queue="q"):
        """Returns the code of the error, or the verb of another answer."""
        session.command(f"rejoin.{next(numbers)}.{job}.{leg}.{position}.0.60000.{queue}", f"{token} {ticket}")
        (verb, *_), data = session.event()
        return data.decode().partition("\n")[0] if verb == "error" else verb

    node, = start(with_listeners(AuthCluster())).nodes
    root, gate, numbers = User(node, "root"), Gate(), itertools.count(2)
    for user, queue in ("alice", "q"), ("eve", "q"), ("stranger", "other"):
        root.add_user(user, write=[f"/q/{queue}/p/"])
    worker = enter(Worker(DRIVERS[sdk](), f"nats://{node.nats}", "q", slots=4, user="root", password=PASSWORD))
    first, alice, eve, stranger = map(log_in, ("alice", "alice", "eve", "stranger"))
    first.command("submit.1.60000.q", f"job chunks:1:16:0 {gate.step} chunks:1:16:0 {Gate().step}\n")
    token, ticket = first.token, first.event()[1].decode()

    # Forged: the secret, the worker, the token, the job and the position.
    assert rejoin(alice, token, ticket[:32] + "0" * 32) == "WORKER_LOST"
    assert rejoin(alice, token, "0" * 32 + ticket[32:]) in WORKER_ABSENT
    assert rejoin(alice, alice.token, ticket) == "WORKER_LOST"
    assert rejoin(alice, token, ticket, job=2) == "WORKER_LOST"
    assert rejoin(alice, token, ticket, position=5) == "WORKER_LOST"
    # Foreign: other users have stolen both the ticket and the token.
    assert rejoin(eve, token, ticket) == "WORKER_LOST"
    assert rejoin(stranger, token, ticket) == "PERMISSION_DENIED"
    assert rejoin(stranger, token, ticket, queue="other") in WORKER_ABSENT
    # Replayed: the same rejoin works only once, and its repetition leaves the job alone.
    assert rejoin(alice, token, ticket, position=1) == "ticket"
    assert rejoin(log_in("alice"), token, ticket, position=1) == "WORKER_LOST"

    gate.open()
    assert alice.event()[1] == chunk(1, 16)
    assert [line[1] for line in worker.lines if line[0] == "start"] == ["job"]

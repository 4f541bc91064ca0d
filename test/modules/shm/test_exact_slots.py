# SPDX-License-Identifier: Apache-2.0
"""Tests that a failover never gives a libringpost worker more deliveries than its exact slots."""
import pytest

from harness.common import wait_until
from harness.durable import dispatcher, fill, wait_state
from harness.libringpost import Client, api
from harness.members import SmallCluster


@pytest.mark.repetition(keep=["own prefetch"])
@pytest.mark.parametrize("slots, subscription, definition", [(2, {"prefetch": 2}, {}), (2, {}, {"prefetch": 2}), (1, {}, {})],
                         ids=["own prefetch", "queue's prefetch", "one job by default"])
def test_the_library_returns_the_surplus(start, slots, subscription, definition):
    def deliveries():
        worker.poll(10)
        return [event for event in worker.events if event.type == "MESSAGE"]

    def submit(data):
        for _ in range(slots):
            requester.submit("q", data)

    c = start(SmallCluster(3))
    c.nodes[0].define("q", **definition)
    fill(c.nodes[0], "q", 1)
    victim = dispatcher(c, "q")
    home = c.others(victim)[0]
    worker, requester = Client(home.socket), Client(home.socket)
    worker.subscribe("q", exact_slots=True, **subscription)
    worker.ack(worker.take("MESSAGE"))
    submit("before")
    running = [worker.take("MESSAGE", value=b"before") for _ in range(slots)]

    # The new dispatcher fills the slots before the worker has read of the failover.
    delivered = home.stat("shm_delivered")
    c.kill(victim)
    wait_state(c, "q", "degraded")
    submit("after")
    home.wait_stat("shm_delivered", delivered + slots)
    wait_until("the jobs are back", lambda: deliveries() or sum(n.stat("queue_returns") for n in c.running()) >= slots)
    assert not deliveries()
    assert api.pending(worker.handle) == 0 and "SETTLED" not in [event.type for event in worker.events]

    for job in running:
        api.release(job.consumer, job.id)
        api.flush(worker.handle)
        worker.take("MESSAGE", value=b"after", count=1)


def test_a_late_ack_frees_no_slot_of_a_redelivery(start):
    """The new dispatcher takes the acks of the first deliveries for those of its own, and sends further messages."""
    def count_deliveries():
        worker.poll(10)
        return sum(event.type == "MESSAGE" for event in worker.events)

    c = start(SmallCluster(3))
    fill(c.nodes[0], "q", 4)
    victim = dispatcher(c, "q")
    home = c.others(victim)[0]
    worker = Client(home.socket)
    worker.subscribe("q", exact_slots=True, prefetch=2)
    running = [worker.take("MESSAGE") for _ in range(2)]
    c.kill(victim)
    home.wait_stat("shm_delivered", 4)
    for message in running:
        assert api.ack(message.consumer, message.id) == 0
    api.flush(worker.handle)
    home.wait_stat("shm_delivered", 6)
    wait_until("the surplus is back", lambda: count_deliveries() > 2 or sum(n.stat("queue_returns") for n in c.running()) >= 2)
    assert count_deliveries() == 2

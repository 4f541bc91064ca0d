# SPDX-License-Identifier: Apache-2.0
"""Tests that a member with a wrong wall clock changes the age of no stored message."""
import time
import urllib.error
import urllib.request

import pytest

from harness import build, durable
from harness.common import wait_until
from harness.faults import FalseClock
from harness.members import SmallCluster

HOURS = pytest.mark.parametrize("offset_s", [7200, -7200], ids=["ahead", "behind"])
TTL_MS = 3600 * 1000
COUNT = 5


class Orders:
    """A queue on disk with a TTL of an hour, whose first messages are put at once."""

    def __init__(self, c, name="orders", **definition):
        self.c, self.name, self.count = c, name, 0
        c.nodes[0].define(name, ttl_ms=TTL_MS, **durable.DISK, **definition)
        self.began = time.monotonic()
        self.put(c.nodes[0])
        self.first_put = time.monotonic()

    def put(self, node):
        durable.fill(node, self.name, COUNT, first=self.count)
        self.count += COUNT

    def dispatcher(self):
        return self.c.member(durable.wait_state(self.c, self.name, "ok", "degraded")["dispatcher"])

    def wait_copy(self, node, state):
        def states():
            return [copy["state"] for copy in durable.view(self.c, self.name)["copies"] if self.c.member(copy["node"]) is node]
        wait_until(f"the copy on {node.name} is {state}", lambda: states() == [state])

    def move_to(self, node):
        others = self.c.others(node)
        durable.wait_state(self.c, self.name)
        for other in others:
            other.run_ctl("drain", "--force", "--seconds", "0", status=None)
        wait_until(f"{node.name} dispatches the queue", lambda: self.dispatcher() is node)
        for other in others:
            other.ctl("undrain")

    def check_ages(self):
        """Checks that all messages are there, and that the first has its true age."""
        least_s = time.monotonic() - self.first_put
        peeked = wait_until("the queue is served", lambda: self.dispatcher().ctl_json("queue", "peek", self.name, "-n", "1000"))
        ages_s = [message["age_ns"] / 1e9 for message in peeked["messages"]]
        assert len(ages_s) == self.count
        assert least_s - 0.5 < max(ages_s) < time.monotonic() - self.began + 0.5


def is_ready(node):
    try:
        return urllib.request.urlopen(f"http://{node.client}/readyz").status == 200
    except urllib.error.HTTPError:
        return False


def start_with_clocks(start, nodes):
    c = SmallCluster(nodes)
    clocks = {node: FalseClock(node) for node in c.nodes}
    return start(c), clocks


def wait_healthy(c):
    for node in c.running():
        wait_until(f"{node.name} is healthy", lambda: is_ready(node) and not node.conditions())


@pytest.mark.repetition(keep=["behind"])
@HOURS
def test_a_member_that_starts_with_a_wrong_clock_waits_for_its_correction(start, offset_s):
    c, clocks = start_with_clocks(start, 3)
    shared, single = Orders(c), Orders(c, "single", copies=1)
    host = single.dispatcher()
    durable.wait_state(c, shared.name)
    c.kill(host)
    clocks[host].set(offset_s)
    c.start(host)

    assert not is_ready(host)
    host.wait_log(f"s {'ahead of' if offset_s > 0 else 'behind'} the clocks of a majority")
    assert "error: wrong_clock" in host.run_ctl("--local", "doctor", status=None).stdout
    for other in c.others(host):
        other.wait_condition("clock_skew")
        assert "wrong_clock" not in other.conditions()
    wait_until("another member dispatches the queue", lambda: shared.dispatcher() in c.others(host))
    shared.put(c.others(host)[0])

    clocks[host].set(0)
    wait_healthy(c)
    single.check_ages()
    shared.move_to(host)
    shared.check_ages()


@pytest.mark.repetition(keep=["ahead"])
@pytest.mark.parametrize("offset_s", [7200, -7200, 90], ids=["ahead", "behind", "slightly"])
def test_a_leader_whose_clock_jumps_gives_up_its_copies(start, offset_s):
    """The member leads both Raft and the queue, and messages are put before anyone has noticed the jump."""
    c, clocks = start_with_clocks(start, 3)
    orders, host = Orders(c), c.leader()
    orders.move_to(host)
    clocks[host].set(offset_s)
    while orders.dispatcher() is host:
        assert orders.count < 1000, "the member keeps the queue"
        orders.put(host)
        time.sleep(0.2)

    host.wait_condition("wrong_clock")
    orders.wait_copy(host, "wrong clock")
    orders.put(c.others(host)[0])
    orders.check_ages()

    clocks[host].set(0)
    wait_healthy(c)
    orders.move_to(host)
    orders.check_ages()


def test_the_service_starts_after_time_synchronization():
    unit = (build.ROOT / "tools/packaging/debian/ringpost.service").read_text()
    assert any(line.startswith("After=") and "time-sync.target" in line for line in unit.splitlines())


def test_two_members_only_warn(start):
    c, clocks = start_with_clocks(start, 2)
    orders = Orders(c, copies=2, min_copies=1)
    durable.wait_state(c, orders.name)
    host, = c.others(orders.dispatcher())
    c.kill(host)
    clocks[host].set(7200)
    c.start(host)

    host.wait_log("no majority says which is right")
    for node in c.nodes:
        node.wait_condition("clock_skew")
        assert "wrong_clock" not in node.conditions()

    clocks[host].set(0)
    host.wait_log("the ages in this node's copies have been corrected")
    wait_healthy(c)
    orders.move_to(host)
    orders.check_ages()

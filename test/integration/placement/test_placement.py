# SPDX-License-Identifier: Apache-2.0
"""Tests the placement of durable queues with real processes."""
import collections
import concurrent.futures
import contextlib
import json
import os
import signal
import threading
import time

import pytest

from harness import bulk, faults, schemas
from harness.common import MIB
from integration.placement.shares import ctl, rows, shares, wait_even, wait_slowly


def moves(c):
    return sum(n.stats("ringpost_durable_moves").get("durable_moves", 0) for n in c.running())


def create(c, count):
    """Creates streams at the first node, half of them in memory, and returns their counts of one message each."""
    names, client = [f"S{i}" for i in range(count)], bulk.Client(c.nodes[0])
    for i, name in enumerate(names):
        client.create(name, "memory" if i % 2 else "file", 3)
        client.fill(name, 1)
    bulk.wait_served(c, names)
    return collections.Counter(names)


@contextlib.contextmanager
def load(node, confirmed, size):
    """Publishes to all streams in turn, and counts the confirmed messages."""
    def publish():
        client = bulk.Client(node)
        while not stop.is_set():
            for name in confirmed:
                confirmed[name] += client.try_publish([(f"{name}.x".encode(), bytes(size))])[0]
                time.sleep(0.02)

    stop = threading.Event()
    publisher = concurrent.futures.ThreadPoolExecutor().submit(publish)
    yield
    stop.set()
    publisher.result()


def check_messages(c, confirmed):
    client = bulk.Client(c.nodes[0])
    for name, count in confirmed.items():
        assert client.depth(name) >= count, name


def restart(c, node, queues):
    node.stop()
    c.start(node)
    wait_slowly("the copies are back", lambda: sum(shares(c)[1]) == 3 * len(queues))


def add_member(c, **config):
    node = c.create(initial_cluster_state="existing", **config)
    wait_slowly("the member is added", lambda: "member" in c.nodes[0].post("cluster/member/add", {"peerURLs": [node.peer_url]}))
    c.start(node)
    return node


def test_rebalance(start):
    """A restart piles the dispatchers up. The command spreads them from any node, and a dry run changes nothing."""
    c = start(bulk.make_cluster(3, 64 * MIB, queues={"rebalance_s": 0}))
    confirmed = create(c, 12)
    restart(c, c.nodes[0], confirmed)
    assert shares(c)[0][0] == 0
    wait_slowly("the plan has a move to n0", lambda: " n0 " in ctl(c.followers()[0], "rebalance", "--dry-run"))
    plan = schemas.validate("rebalance", json.loads(ctl(c.followers()[0], "rebalance", "--dry-run", "-j")))
    assert plan["total"] == len(plan["moves"]) and moves(c) == 0
    with load(c.nodes[1], confirmed, 100):
        wait_slowly("the dispatchers are spread",
                    lambda: "no move" in ctl(c.followers()[0], "rebalance") and shares(c)[0] == [4, 4, 4])
    check_messages(c, confirmed)


@pytest.mark.long
@pytest.mark.timeout(900)
def test_growth(start):
    """The cluster becomes even by itself after rolling restarts and after growing to five nodes, and then rests."""
    c = start(bulk.make_cluster(3, 256 * MIB, queues={"rebalance_s": 3}))
    confirmed = create(c, 30)
    for name in "S0", "S1":
        bulk.Client(c.nodes[0]).fill(name, 20, 1000000)
        confirmed[name] += 20
    for size in (3, 5):
        with load(c.nodes[0], confirmed, 2000):
            while len(c.nodes) < size:
                add_member(c)
            wait_even(c, confirmed)
        for i, node in enumerate(c.nodes):
            with load(c.nodes[i - 1], confirmed, 2000):
                restart(c, node, confirmed)
        wait_even(c, confirmed)
    before = moves(c)
    time.sleep(10)
    assert moves(c) == before
    check_messages(c, confirmed)
    # Each stop would move the copies to the remaining nodes.
    c.kill()


@pytest.mark.long
def test_racks(start):
    """The doctor reports copies that share a rack, until a node in another rack takes a copy."""
    def findings():
        return [f["check"] for f in json.loads(ctl(c.nodes[1], "doctor", "-j"))["findings"]]

    def is_spread():
        copies = shares(c)[1]
        return copies[2:] == [4, 4] and sum(copies) == 12

    c = bulk.make_cluster(3, 64 * MIB, queues={"rebalance_s": 1})
    for node, rack in zip(c.nodes, "aab"):
        node.extra["rack"] = rack
    create(start(c), 4)
    wait_slowly("the doctor reports the rack", lambda: "shared_rack" in findings())
    new = add_member(c, rack="b")
    new.extra["rack"] = "c"
    new.write_config()
    new.process.send_signal(signal.SIGHUP)
    wait_slowly("each rack has a copy", is_spread)
    wait_slowly("the finding is gone", lambda: "shared_rack" not in findings())


def test_planned_stop(start):
    """The queues wait for a node that exits at once after SIGTERM, although a spare node could take the copies."""
    def waits_for_a_follower():
        bulk.wait_served(c, names)
        node = max(zip(shares(c)[1][1:], c.nodes[1:]), key=lambda pair: pair[0])[1]
        assert node.stop() == 0
        time.sleep(3)
        waited = any(row["state"] == "degraded" for row in rows(c).values())
        c.start(node)
        return waited

    c = start(bulk.make_cluster(4, 64 * MIB, queues={"rebalance_s": 0}))
    names = list(create(c, 4))
    # On a busy machine, a dispatcher can lose the link before it has learned of the intent to stop.
    assert any(waits_for_a_follower() for _ in range(3))


@pytest.mark.repetition
@pytest.mark.parametrize("role, state", [("follower", "slow"), *(pytest.param(*case, marks=pytest.mark.long) for case in [
    ("dispatcher", "slow"), ("follower", "full"), ("dispatcher", "full")])])
def test_impaired_disk(start, role, state):
    """A queue does without a node whose disk is slow or full, and takes the copy back after the repair."""
    def state_of_node():
        return next(copy["state"] for copy in rows(c)["S0"]["copies"] if int(copy["node"], 16) == int(node.id(), 16))

    c = start(bulk.make_cluster_with_faulty_disks(tmpfs=True, election_timeout=1000, heartbeat_interval=100))
    confirmed, node = create(c, 1), c.nodes[0 if role == "dispatcher" else 2]
    with load(c.nodes[1], confirmed, 100):
        if state == "slow":
            faults.slow_down_disk(node, 200)
        else:
            ballast = faults.fill_disk(node)
        wait_slowly("the node reports its disk", lambda: {"slow": "slow_disk", "full": "disk_full"}[state] in node.conditions())
        wait_slowly("the queue does without the node", lambda: state_of_node() == state)
        wait_slowly("another node names the disk as the obstacle to its stop",
                    lambda: " disk" in c.nodes[1].run_ctl("safe-to-stop", status=1).stdout)
        before = confirmed["S0"]
        wait_slowly("publishes succeed", lambda: confirmed["S0"] > before + 10)
    if state == "slow":
        faults.slow_down_disk(node, 0)
    else:
        os.remove(ballast)
    # A slow node counts as fast only after 30 s, which the case in the long tier covers.
    if (role, state) != ("follower", "slow"):
        wait_slowly("the copy returns", lambda: state_of_node() == "in sync")
    check_messages(c, confirmed)

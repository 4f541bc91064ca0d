#!/usr/bin/python3
# SPDX-License-Identifier: Apache-2.0
"""Tests the placement of durable queues with real processes. Usage: placement.py APP_DIR SCENARIO SLOW_SYNC_LIBRARY"""
import collections
import concurrent.futures
import contextlib
import json
import os
import signal
import subprocess
import sys
import threading
import time

sys.path.insert(0, os.path.join(os.path.dirname(os.path.realpath(__file__)), "..", "harness"))
import bulk
import disks
from bulk import MIB
from cluster import skip
from members import wait_until
from ports import free_port

try:
    import jsonschema
except ImportError:
    skip("python3-jsonschema is not installed")

APP = sys.argv[1]
SCHEMA = os.path.join(os.path.dirname(os.path.realpath(__file__)), "../../../docs/reference/schema/rebalance.schema.json")
WAIT_S = 120


def ctl(node, *args):
    """Runs ringpostctl for the whole cluster."""
    return subprocess.run([os.path.join(APP, "ringpostctl", "ringpostctl"), "--endpoints", f"unix:{node.admin}", *args],
                          capture_output=True, text=True, timeout=60, check=False).stdout


def rows(c):
    """Returns the dispatchers' own descriptions of the queues that are served."""
    return {name: row for n in c.running() for name, row in bulk.durable_queues(n).items() if row["state"] in ("ok", "degraded")}


def shares(c):
    """Returns the numbers of dispatchers and of copies in sync, each in the order of the nodes."""
    found, ids = rows(c).values(), [int(n.id(), 16) for n in c.nodes]
    counts = [collections.Counter(int(copy["node"], 16) for row in found for copy in row["copies"] if copy["state"] in states)
              for states in (["dispatcher"], ["dispatcher", "in sync"])]
    return [[count[i] for i in ids] for count in counts]


def moves(c):
    return sum(n.stats("ringpost_durable_moves").get("durable_moves", 0) for n in c.running())


def wait_even(c, names):
    def is_even():
        return all(sum(counts) == total and all(abs(n * len(counts) - total) <= total / 5 for n in counts)
                   for counts, total in zip(shares(c), (len(names), 3 * len(names))))
    wait_until("every node has its share", WAIT_S, lambda: "no move" in ctl(c.nodes[0], "rebalance", "--dry-run") and is_even())


def create(c, count):
    """Creates streams with one message each, half of them in memory, whose dispatcher is the first node."""
    names, client = [f"S{i}" for i in range(count)], bulk.Client(c.nodes[0])
    for i, name in enumerate(names):
        client.create(name, "memory" if i % 2 else "file", 3)
        client.fill(name, 1)
    bulk.wait_served(c, names)
    return names


@contextlib.contextmanager
def load(node, names, size, confirmed):
    """Publishes to all streams in turn, and counts the confirmed messages. Yields the list of the refusals."""
    stop, refused = threading.Event(), []

    def publish():
        client = bulk.Client(node)
        while not stop.is_set():
            for name in names:
                stored, refusals = client.try_publish([(f"{name}.x".encode(), bytes(size))])
                confirmed[name] += stored
                refused.extend(refusals)
                time.sleep(0.02)
    with concurrent.futures.ThreadPoolExecutor() as pool:
        future = pool.submit(publish)
        try:
            yield refused
        finally:
            stop.set()
        future.result()


def expect_messages(c, confirmed):
    client = bulk.Client(c.nodes[0])
    for name, count in confirmed.items():
        assert client.depth(name) >= count, (name, client.depth(name), count)


def restart(c, node, names):
    node.stop()
    node.start()
    c.wait_ready()
    wait_until("the copies are back", WAIT_S, lambda: sum(shares(c)[1]) == 3 * len(names))


def rebalance():
    """A restart piles the dispatchers up. The command spreads them from any node, and a dry run changes nothing."""
    with bulk.make_cluster(APP, 3, 64 * MIB, queues={"rebalance_s": 0}) as c:
        c.join()
        names = create(c, 12)
        confirmed = collections.Counter(names)
        restart(c, c.nodes[0], names)
        assert shares(c)[0][0] == 0
        wait_until("the plan has a move to the first node", WAIT_S,
                   lambda: f" {c.nodes[0].name} " in ctl(c.followers()[0], "rebalance", "--dry-run"))
        plan = json.loads(ctl(c.followers()[0], "rebalance", "--dry-run", "-j"))
        with open(SCHEMA, encoding="utf-8") as schema:
            jsonschema.validate(plan, json.load(schema))
        assert plan["total"] == len(plan["moves"]) and moves(c) == 0
        with load(c.nodes[1], names, 100, confirmed):
            wait_until("the dispatchers are spread", WAIT_S,
                       lambda: "no move" in ctl(c.followers()[0], "rebalance") and shares(c)[0] == [4, 4, 4])
        expect_messages(c, confirmed)


def add_member(c, **config):
    node = c.create(initial_cluster_state="existing", **config)
    node.nats = f"127.0.0.1:{free_port()}"
    node.extra["nats"] = {"listen": node.nats}
    wait_until("the member is added", WAIT_S, lambda: "member" in c.nodes[0].post("cluster/member/add", {"peerURLs": [node.peer_url]}))
    node.start()
    c.wait_ready()


def growth():
    """The cluster becomes even by itself after rolling restarts and after growing to five nodes, and then rests."""
    with bulk.make_cluster(APP, 3, 256 * MIB, queues={"rebalance_s": 3}) as c:
        c.join()
        names = create(c, 30)
        confirmed = collections.Counter(names)
        for name in names[:2]:
            bulk.Client(c.nodes[0]).fill(name, 20, 1000000)
            confirmed[name] += 20
        for size in (3, 5):
            with load(c.nodes[0], names, 2000, confirmed):
                while len(c.nodes) < size:
                    add_member(c)
                wait_even(c, names)
            print(f"{size} nodes:", shares(c))
            for i, node in enumerate(c.nodes):
                with load(c.nodes[i - 1], names, 2000, confirmed):
                    restart(c, node, names)
            wait_even(c, names)
            print("after a rolling restart:", shares(c))
        before = moves(c)
        time.sleep(10)
        assert moves(c) == before
        expect_messages(c, confirmed)


def racks():
    """The doctor reports copies that share a rack, until a node in another rack takes a copy."""
    def findings():
        return [f["check"] for f in json.loads(ctl(c.nodes[1], "doctor", "-j"))["findings"]]
    c = bulk.make_cluster(APP, 3, 64 * MIB, queues={"rebalance_s": 1})
    for node, rack in zip(c.nodes, "aab"):
        node.extra["rack"] = rack
    with c:
        c.join()
        create(c, 4)
        wait_until("the doctor reports the rack", WAIT_S, lambda: "shared_rack" in findings())
        add_member(c, rack="b")
        c.nodes[3].extra["rack"] = "c"
        c.nodes[3].write_config()
        c.nodes[3].process.send_signal(signal.SIGHUP)
        wait_until("each rack has a copy", WAIT_S, lambda: (counts := shares(c)[1])[2:] == [4, 4] and sum(counts) == 12)
        wait_until("the finding is gone", WAIT_S, lambda: "shared_rack" not in findings())


def planned_stop():
    """The queues wait for a node that exits at once after SIGTERM, although a spare node could take the copies."""
    def waits_for_a_follower():
        bulk.wait_served(c, names)
        node = max(zip(shares(c)[1][1:], c.nodes[1:]), key=lambda pair: pair[0])[1]
        assert node.stop() == 0
        time.sleep(3)
        waited = any(row["state"] == "degraded" for row in rows(c).values())
        node.start()
        c.wait_ready()
        return waited
    with bulk.make_cluster(APP, 4, 64 * MIB, queues={"rebalance_s": 0}) as c:
        c.join()
        names = create(c, 4)
        # On a busy machine, a dispatcher can lose the link before it has learned of the intent to stop.
        assert any(waits_for_a_follower() for _ in range(3))


def impair(index, harm, condition, state, repair=None):
    """Harms the disk of the dispatcher (index 0) or of a follower. The queue must do without that node."""
    def state_of_node():
        copies = rows(c).get("S0", {}).get("copies", [])
        return next((copy["state"] for copy in copies if int(copy["node"], 16) == int(node.id(), 16)), None)
    with disks.make_cluster(APP, sys.argv[3], True, election_timeout=1000, heartbeat_interval=100) as c:
        c.join()
        names, node = create(c, 1), c.nodes[index]
        confirmed = collections.Counter(names)
        with load(c.nodes[1], names, 100, confirmed):
            result = harm(node)
            wait_until("the node reports its disk", WAIT_S, lambda: condition in node.conditions())
            wait_until("the queue does without the node", WAIT_S, lambda: state_of_node() == state)
            before = confirmed["S0"]
            wait_until("publishes succeed", WAIT_S, lambda: confirmed["S0"] > before + 10)
        if repair:
            repair(node, result)
            wait_until("the copy returns", WAIT_S, lambda: state_of_node() == "in sync")
        expect_messages(c, confirmed)


def slow_follower():
    impair(2, lambda node: disks.slow_down(node, 200), "slow_disk", "slow")


def slow_dispatcher():
    impair(0, lambda node: disks.slow_down(node, 200), "slow_disk", "slow", lambda node, _: disks.slow_down(node, 0))


def full_follower():
    impair(2, disks.fill, "disk_full", "full", lambda _, path: os.remove(path))


def full_dispatcher():
    impair(0, disks.fill, "disk_full", "full", lambda _, path: os.remove(path))


SCENARIOS = (rebalance, growth, racks, planned_stop, slow_follower, slow_dispatcher, full_follower, full_dispatcher)
if __name__ == "__main__":
    {f.__name__: f for f in SCENARIOS}[sys.argv[2]]()

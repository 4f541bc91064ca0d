# SPDX-License-Identifier: Apache-2.0
"""Tests queues on disk after an orderly shutdown of the whole cluster, and while a member is being added."""
import os
import shutil
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from harness.common import wait_until
from harness.durable import dispatcher, drain, fill, view, wait_state
from harness.queue_client import Client
from integration.durable.clusters import make_cluster

GRACE = {"stop": {"grace_ms": 1000}}


def stop_at_once(nodes):
    for n in nodes:
        n.process.terminate()
    assert [n.exit_status() for n in nodes] == [0] * len(nodes)


def put_to_each(node, names):
    """Waits until each of the queues has confirmed a message."""
    client = Client(node)

    def put(name):
        wait_until(f"{name} takes a message", lambda: client.put(f"/q/{name}/p/0", "") or True)
    with ThreadPoolExecutor(64) as pool:
        list(pool.map(put, names))


def start_without(c, missing):
    c.start(*(n for n in c.nodes if n is not missing))


def shrunk_cluster(start):
    """Returns three nodes, of which the first has stopped and lacks the last 10 of the queue's 20 messages."""
    c = start(make_cluster(3, **GRACE))
    fill(c.nodes[0], "disk", 10)
    wait_state(c, "disk")
    assert c.nodes[0].stop() == 0
    wait_state(c, "disk", "degraded")
    fill(c.nodes[1], "disk", 10, first=10)
    return c


@pytest.mark.repetition(keep=["1"])
@pytest.mark.parametrize("missing", [1, 2])
def test_stop_in_turn(start, missing):
    """Either of the last two nodes resumes the queue, although the very last one could not write to Raft."""
    c = shrunk_cluster(start)
    for n in c.running():
        assert n.stop() == 0
    start_without(c, c.nodes[missing])
    wait_state(c, "disk", "degraded")
    fill(c.nodes[0], "disk", 10, first=20)
    assert drain(c, "disk") == list(range(30))


@pytest.mark.long
def test_stop_five_in_turn(start):
    """The third node's position resumes the queue, because the last two nodes have not dropped that node's copy."""
    c = start(make_cluster(5, **GRACE))
    c.nodes[0].define("wide", durability="disk", copies=5, min_copies=2)
    fill(c.nodes[0], "wide", 10)
    last = dispatcher(c, "wide")
    first, second, third, fourth = c.others(last)
    for n in first, second:
        assert n.stop() == 0
    wait_until("three copies are left", lambda: len(view(c, "wide").get("copies", [])) == 3)
    for n in third, fourth, last:
        assert n.stop() == 0
    c.start(first, second, last)
    assert drain(c, "wide") == list(range(10))


@pytest.mark.repetition
def test_old_image(start, tmp_path):
    """An image from an earlier orderly stop does not pass for the copy that has stopped last."""
    c = shrunk_cluster(start)
    first, second, last = c.nodes
    second.stop()
    image = shutil.copytree(f"{second.data}/queues", tmp_path / "image")
    c.start(second)
    wait_state(c, "disk", "degraded")
    fill(second, "disk", 10, first=20)
    second.stop()
    last.stop()
    shutil.rmtree(f"{second.data}/queues")
    shutil.copytree(image, f"{second.data}/queues")
    start_without(c, last)
    wait_state(c, "disk", "offline")
    c.start(last)
    assert drain(c, "disk") == list(range(30))


def test_forced_cluster(start):
    """The position of a survivor does not count in a forced cluster, because the lost nodes may have gone on."""
    c = shrunk_cluster(start)
    survivor = c.nodes[1]
    survivor.stop()
    c.kill()
    survivor.flags = ["--force-new-cluster"]
    c.start(survivor)
    wait_state(c, "disk", "offline")
    assert "or a forced cluster has forgotten" in survivor.run_ctl("recover", "disk", "--dry-run").stdout


@pytest.mark.repetition
@pytest.mark.parametrize("nodes, queues", [
    (3, 20), pytest.param(5, 20, marks=pytest.mark.long), pytest.param(3, 3000, marks=pytest.mark.long)])
def test_stop_at_once(start, nodes, queues):
    """All nodes get SIGTERM under load, and the node that exits last does not return."""
    c = start(make_cluster(nodes))
    names, confirmed = [f"disk{i}" for i in range(queues)], []
    put_to_each(c.nodes[0], names)
    fill(c.nodes[0], "disk", 1)

    def publish():
        # The publisher ends with the first failure.
        for number in range(1, 100000):
            try:
                fill(c.nodes[-1], "disk", 1, first=number)
            except Exception:  # pylint: disable=broad-except
                return
            confirmed.append(number)
    publisher = threading.Thread(target=publish)
    publisher.start()
    wait_until("the publisher runs", lambda: confirmed)
    stop_at_once(c.nodes)
    publisher.join()

    start_without(c, max(c.nodes, key=lambda n: os.path.getmtime(n.log.name)))
    put_to_each(c.running()[0], names)
    assert set(confirmed) <= set(drain(c, "disk"))


@pytest.mark.repetition(keep=["2-copies1"])
@pytest.mark.parametrize("founders, copies", [(1, {}), (2, {"copies": 3})])
def test_adding_a_member(start, founders, copies):
    """A queue confirms writes while a new voter has not started, and until that voter has its copy."""
    c = start(make_cluster(founders))
    founder = c.nodes[0]
    founder.define("grows", durability="disk", **copies)
    fill(founder, "grows", 10)
    new = c.create(initial_cluster_state="existing")
    founder.etcdctl("member", "add", new.name, "--peer-urls", new.peer_url)
    # The shards learn of the member within a second.
    until = time.monotonic() + 2
    count = 10
    while time.monotonic() < until:
        fill(founder, "grows", 1, first=count)
        count += 1
    new.start()

    def has_grown():
        nonlocal count
        fill(founder, "grows", 1, first=count)
        count += 1
        row = view(c, "grows")
        return row.get("state") == "ok" and len(row["copies"]) == founders + 1 and row["min_copies"] == 2
    wait_until("the new member has a copy that counts", has_grown)
    assert drain(c, "grows") == list(range(count))


@pytest.mark.long
def test_half_of_six_is_no_shutdown(start):
    """Raft has at most five voters, so three of six members still change records."""
    c = start(make_cluster(6, **GRACE))
    # The founder with the highest id does not vote.
    by_id = sorted(c.nodes, key=lambda n: int(n.id(), 16))
    for n in by_id[3:]:
        assert n.stop() == 0
    put_to_each(by_id[0], ["disk"])

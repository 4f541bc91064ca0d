# SPDX-License-Identifier: Apache-2.0
"""Tests the limit on durable queues, and nodes with many queues that nobody reads."""
import os
import pathlib
import time

import pytest

from harness import bulk
from harness.common import wait_until
from harness.durable import drain, fill, view
from harness.queue_client import Client, Consumer, refusal_of
from harness.wiring import findings, wait_finding
from integration.durable.test_automatic import make_cluster

THREE_SHARDS = {"shards": {"idle": "adaptive", "cpus": "0,1,0"}, "dpdk": {"hugepages": "off"}}


def start_limited(start, limit, nodes=1, **config):
    return start(make_cluster(nodes, {"durable_max": limit}, **config))


def forget(node, count, prefix="session-"):
    """Leaves one message in each of `count` new queues."""
    bulk.Client(node).publish((f"$RP.PUB.{prefix}{number}".encode(), b"welcome") for number in range(count))


def put_refusal(node, queue):
    return refusal_of(Client(node).put, f"/q/{queue}/p/k", "v")


def pass_message(node, consumer):
    fill(node, consumer.name, 1)
    assert Client(node).delete(consumer.take().key)


def test_a_queue_with_a_consumer_keeps_its_place(start):
    c = start_limited(start, 4)
    node, = c.nodes
    worker = Consumer("orders").start(node)
    pass_message(node, worker)
    forget(node, 3)
    assert "queues.durable_max" in put_refusal(node, "surplus")
    pass_message(node, worker)


def test_a_full_cluster_has_a_place_for_a_worker_that_returns(start):
    c = start_limited(start, 16)
    node, = c.nodes
    fill(node, "orders", 1)
    assert drain(c, "orders") == [0]
    forget(node, 15)
    fill(node, "latecomer", 1)
    assert not view(c, "orders")

    pass_message(node, Consumer("orders").start(node))
    Consumer("surplus").start(node)
    assert "queues.durable_max" in put_refusal(node, "surplus")


def test_the_shards_share_the_limit(start, tmp_path):
    """A full node, even with a queue beyond the limit, fits into a node with other shards."""
    node, = start_limited(start, 30, **THREE_SHARDS).nodes
    forget(node, 30)
    assert "queues.durable_max" in put_refusal(node, "surplus")
    Consumer("orders").start(node)
    fill(node, "orders", 1)
    node.ctl("backup", tmp_path / "backup")

    for config in THREE_SHARDS, {}:
        restored, = start_limited(start, 30, **config).nodes
        restored.run_ctl("restore", tmp_path / "backup")
        assert [row["messages"] for row in bulk.durable_queues(restored).values()] == [1] * 31


def test_existing_queues_load_beyond_a_lowered_limit(start):
    c = start_limited(start, 8)
    node, = c.nodes
    forget(node, 8)
    node.reload(queues={"durable_max": 2})
    c.restart()
    bulk.wait_served(c, [f"session-{number}" for number in range(8)])
    assert not put_refusal(node, "session-7")
    assert "queues.durable_max" in put_refusal(node, "surplus")


def test_doctor_names_the_commonest_prefix(start):
    node, = start_limited(start, 20).nodes
    forget(node, 4, "cart.")
    forget(node, 10)
    fill(node, "orders", 1)
    node.wait_stat("durable_queues", 15)
    assert "too_many_queues" not in findings(node)
    assert node.stat("durable_crowding_queues") == 0

    fill(node, "session-f3a9-77", 1)
    found = wait_finding(node, "too_many_queues")
    assert found["severity"] == "warning" and 'prefix is "session-", with 11' in found["message"]
    assert 'ringpost_durable_crowding_queues{prefix="session-"} 11' in node.ctl("stats", "ringpost_durable_crowding")

    forget(node, 4, "mail")
    wait_until("the finding is an error", lambda: findings(node)["too_many_queues"]["severity"] == "error")
    assert "`ringpostctl queue set 'PREFIX*' ttl_ms=MS`" in found["remedy"]
    node.ctl("queue", "set", "session-*", "ttl_ms=1")
    wait_until("a new queue has a place", lambda: not put_refusal(node, "new"))


def test_the_highest_limit_takes_effect(start):
    node, = start_limited(start, 262144).nodes
    node.wait_stat("durable_queues_max", 262144)


def test_remove_claims_only_what_it_has_removed(start):
    c = start(make_cluster(1))
    node, = c.nodes
    node.define("q1*", prefetch=1)
    for name in "q1", "q10", "q2*":
        fill(node, name, 1)
    refusal = node.run_ctl("queue", "remove", "q1*", "--accept-loss", status=1)
    assert not refusal.stdout and "takes no pattern" in refusal.stderr
    assert node.ctl("queue", "remove", "q3", "--accept-loss") == "queue q3 is neither in use nor defined\n"
    assert node.ctl("queue", "remove", "q2*", "--accept-loss") == "queue q2* removed\n"
    assert sorted(bulk.durable_queues(node)) == ["q1", "q10"]


def test_reports_cover_more_queues_than_one_loop_iteration_visits(start):
    count = 700
    c = start(make_cluster(3))
    first, second, _ = c.nodes
    forget(first, count)
    names = [f"session-{number}" for number in range(count)]
    bulk.wait_served(c, names)
    for node in c.nodes:
        node.wait_stat("durable_messages", count)
    depths = [line for line in first.ctl("stats", "ringpost_queue_depth").splitlines() if "session-" in line]
    assert len(set(depths)) == len(depths) > 128

    first.ctl("drain")
    assert {row["dispatcher"] for row in bulk.durable_queues(second).values()} <= {n.id() for n in c.others(first)}
    assert "would keep" in second.run_ctl("safe-to-stop", status=1).stdout


def test_a_start_does_not_wait_for_the_deletion_of_many_files(start):
    c = start(make_cluster(1))
    node, = c.nodes
    fill(node, "q", 1)
    c.kill()
    folder = pathlib.Path(node.data, "queues/copies")
    unfinished = [folder / f"{number:08x}-{number:016x}-{number:012}.index" for number in range(1000, 1300)]
    for path in unfinished:
        path.touch()
    c.start()
    node.wait_log("will be deleted in the background")
    assert drain(c, "q") == [0]
    wait_until("the files are gone", lambda: not any(path.exists() for path in unfinished))
    assert node.stat("durable_files_set_aside") == 0


def shard_thread(node):
    tasks = pathlib.Path(f"/proc/{node.process.pid}/task")
    thread, = (int(task.name) for task in tasks.iterdir() if "worker" in (task / "comm").read_text())
    return thread


@pytest.mark.timing
def test_idle_queues_do_not_stall_their_shard(start):
    node, = start(make_cluster(1)).nodes
    forget(node, 16000)
    node.wait_stat("durable_queues", 16000)
    wait_until("the messages are in the files of their queues", lambda: node.stat("durable_checkpoints") > 0)
    # Another program that preempts the shard would cause a slow iteration too.
    os.sched_setscheduler(shard_thread(node), os.SCHED_FIFO, os.sched_param(1))
    before = node.stat("shard_slow_loops")
    for _ in range(10):
        node.ctl("safe-to-stop")
        node.stats()
        time.sleep(1)
    assert node.stat("shard_slow_loops") - before <= 4


@pytest.mark.timing
@pytest.mark.timeout(1800)
def test_the_time_of_a_recovery_is_linear_in_the_queues(start):
    def recovery_s(count):
        c = start_limited(start, 65536, limits={"queue_memory_bytes": "2 GiB"})
        node, = c.nodes
        forget(node, count)
        c.kill()
        began = time.monotonic()
        c.start()
        wait_until("the last queue serves", lambda: not put_refusal(node, f"session-{count - 1}"), 600)
        seconds = time.monotonic() - began
        node.wait_stat("durable_messages", count + 1)
        c.kill()
        return seconds

    assert recovery_s(65536) <= 5 * recovery_s(16384)

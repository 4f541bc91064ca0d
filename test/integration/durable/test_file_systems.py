# SPDX-License-Identifier: Apache-2.0
"""Tests queues on real file systems: syncs that are ignored or fail for others, and each kind of limit."""
import contextlib
import os

import pytest

from harness import bulk, faults, volumes
from harness.common import KIB, MIB, need, run, wait_until
from harness.durable import body, drain, fill, wait_state
from harness.nats_wire import connect
from harness.queue_client import Client, refusal_of
from harness.users import User
from harness.wiring import findings
from integration.durable.test_automatic import run_job, run_task
from integration.tasks.test_nats import error_of, submit
from modules.nats.job_clients import Worker

MESSAGE_BYTES = 64 * KIB
# A checkpoint of these queues writes more files than a worker keeps open.
QUEUES = [f"q{i}" for i in range(12)]


def make_cluster(*folders, reserve="16 MiB"):
    c = bulk.make_cluster(len(folders), 64 * MIB, queues={"disk_reserve_bytes": reserve})
    for node, folder in zip(c.nodes, folders):
        node.data = str(folder / f"{node.name}.data")
    return c


def fill_many_queues(node):
    """Returns the number of messages in each queue, once a checkpoint has dropped the first of them from the log."""
    for count in range(1, 100):
        for name in QUEUES:
            fill(node, name, 1, MESSAGE_BYTES, first=count - 1)
        if node.stat("durable_checkpoints") >= 2:
            return count
    raise AssertionError("the node has made no checkpoint")


@contextlib.contextmanager
def through_fuse(volume):
    need("bindfs")
    top = volume.with_suffix(".fuse")
    top.mkdir()
    run("bindfs", volume, top)
    try:
        yield top
    finally:
        run("umount", "--lazy", top)


def test_a_checkpoint_on_fuse_outlasts_a_power_failure(enter, start, tmp_path):
    volume = volumes.create(tmp_path / "volume", "ext4", 200)
    c = start(make_cluster(enter(through_fuse(volume))))
    node, = c.nodes
    count = fill_many_queues(node)
    with c.crashed():
        node.data = str(volumes.after_power_failure(volume, tmp_path / "later") / "n0.data")
    for name in QUEUES:
        assert drain(c, name, MESSAGE_BYTES) == list(range(count))


def test_an_error_of_another_program_fails_no_checkpoint(start, tmp_path):
    c = make_cluster(volumes.create(tmp_path / "volume", "ext4", 200))
    node, = c.nodes
    faults.allow_failing_syncs(node)
    start(c)
    with faults.failing_syncs(node, path="syncfs"):
        fill_many_queues(node)
    assert node.stat("durable_disk_failed") == 0


def put_until_refused(node):
    """Returns the numbers of the confirmed messages."""
    client = Client(node)
    for number in range(10000):
        if refusal := refusal_of(client.put, f"/q/q/p/{number}", body(number, MESSAGE_BYTES)):
            assert "disk" in refusal
            return list(range(number))
    raise AssertionError("the node has refused no put")


def check_full_but_serving(node):
    wait_until("doctor reports the disk", lambda: "disk_full" in findings(node))
    assert [User(node).http("GET", path).status for path in ("/livez", "/readyz")] == [200, 200]


def wait_puts_work(node):
    wait_until("a put is confirmed", lambda: not node.refusal("/q/q/p/again"))
    wait_until("the node is healthy", lambda: "disk_full" not in findings(node))


@pytest.mark.parametrize("limit", ["space", "quota", pytest.param("inodes", marks=pytest.mark.long)])
def test_a_backlog_reaches_a_limit(start, tmp_path, limit):
    """The node crashes at the limit. A consumer then drains the backlog, which alone lets puts work again."""
    volume = {"space": lambda: volumes.create(tmp_path / "volume", "ext4", 80),
              "quota": lambda: volumes.create_with_quota(tmp_path / "volume", 60),
              "inodes": lambda: volumes.create(tmp_path / "volume", "ext4", 400, "-N", 48)}[limit]()
    c = start(make_cluster(volume))
    node, = c.nodes
    numbers = put_until_refused(node)
    assert len(numbers) > 100
    check_full_but_serving(node)
    c.restart()
    assert drain(c, "q", MESSAGE_BYTES) == numbers
    wait_puts_work(node)


@pytest.mark.repetition
@pytest.mark.parametrize("takes", ["bytes", pytest.param("inodes", marks=pytest.mark.long)])
def test_another_program_takes_all_that_becomes_free(start, tmp_path, takes):
    """Acks and jobs work through several crashes, although clients have also tried to fill the Raft log."""
    volume = volumes.create(tmp_path / "volume", "ext4", 100, "-N", 256)
    c = start(make_cluster(volume))
    node, = c.nodes
    fill(node, "backlog", 200, MESSAGE_BYTES)
    run_task(connect(node.nats), Worker(node.nats, "q"), "task")
    with volumes.flooded(volume, takes):
        check_full_but_serving(node)
        assert "disk" in node.refusal("/q/q/p/0")
        if takes == "bytes":
            wait_until("the Raft log is full", lambda: node.refusal("padding", "x" * 100000))
        for _ in range(3):
            c.restart()
            wait_state(c, "q")
            run_job(connect(node.nats), Worker(node.nats, "q"))
        assert drain(c, "backlog", MESSAGE_BYTES) == list(range(200))
    wait_puts_work(node)


@pytest.mark.long
def test_tasks_finish_under_a_quota(start, tmp_path):
    c = start(make_cluster(volumes.create_with_quota(tmp_path / "volume", 60)))
    node, = c.nodes
    client = connect(node.nats)
    count = next(i for i in range(10000) if error_of(submit(client, f"task-{i}", os.urandom(MESSAGE_BYTES))))
    check_full_but_serving(node)
    worker = Worker(node.nats, "q")
    for _ in range(count):
        worker.reply(worker.job(), b"result")
    wait_puts_work(node)


@pytest.mark.long
def test_a_queue_does_without_one_quota_of_three(start, tmp_path):
    c = start(make_cluster(volumes.create_with_quota(tmp_path / "volume", 60), tmp_path, tmp_path))
    sick, sound, _ = c.nodes
    client = Client(sound)
    for i in range(1000):
        wait_until("a put is confirmed", lambda: not refusal_of(client.put, f"/q/q/p/{i}", body(i, MESSAGE_BYTES)))
    check_full_but_serving(sick)
    c.restart(sick)
    assert drain(c, "q", MESSAGE_BYTES) == list(range(1000))
    wait_state(c, "q")

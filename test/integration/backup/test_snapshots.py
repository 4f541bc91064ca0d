# SPDX-License-Identifier: Apache-2.0
"""Tests that neither an etcd snapshot nor a folder of etcd passes for more than it is."""
import os
import pathlib
import shutil

import pytest

from harness.common import run, wait_until
from harness.durable import DISK, dispatcher, drain, fill, wait_state
from harness.members import EXIT_START, SmallCluster
from harness.nats_wire import connect
from harness.standalone import Etcd
from harness.wiring import findings, wait_finding
from integration.durable.test_automatic import run_task
from integration.tasks.test_nats import submit
from modules.nats.job_clients import Worker

WARNING = "the last etcd snapshot lacks"


@pytest.fixture
def snapshot(tmp_path):
    return tmp_path / "snapshot.db"


def restore_all(c, snapshot):
    c.kill()
    for n in c.nodes:
        n.restore(snapshot)


def check_refusal(text, option):
    assert 'of the queues "orders"' in text and "`ringpostctl backup`" in text and option in text


@pytest.mark.parametrize("nodes", [1, 3])
def test_a_snapshot_without_the_messages_is_refused(start, snapshot, nodes):
    c = start(SmallCluster(nodes))
    first, last = c.nodes[0], c.nodes[-1]
    first.put("colour", "blue")
    # The node that saves the snapshot need not have a copy.
    first.define("orders", **DISK, copies=1)
    fill(first, "orders", 5)
    fill(first, "drained", 1)
    drain(c, "drained")
    last.etcdctl("snapshot", "save", snapshot)
    assert WARNING in last.log_text() and "drained" not in wait_finding(last, "snapshots_only")["message"]

    restore_all(c, snapshot)
    for n in c.nodes:
        n.extra["restore_accept_loss"] = True
        n.start()
    for n in c.nodes:
        assert n.exit_status() == EXIT_START
        check_refusal(n.log_text().splitlines()[-1], "restore_without_messages")
    last.extra["restore_without_messages"] = True
    c.start()
    assert first.get("colour") == "blue"


def test_ringpostctl_refuses_a_snapshot_without_the_tasks(start, snapshot):
    node, = start(SmallCluster(1)).nodes
    node.put("colour", "blue")
    submit(connect(node.nats), "task", queue="orders")
    node.etcdctl("snapshot", "save", snapshot)
    target, = start(SmallCluster(1)).nodes
    check_refusal(target.run_ctl("restore", "--accept-loss", snapshot, status=1).stderr, "--without-messages")
    assert target.get("colour") is None
    target.run_ctl("restore", "--without-messages", snapshot)
    assert target.get("colour") == "blue"

    etcd = Etcd()
    run("etcdctl", "snapshot", "restore", snapshot, "--data-dir", etcd.data)
    with etcd:
        assert "blue" in etcd.etcdctl("get", "colour").stdout


def test_outcomes_and_running_jobs_are_no_omission(start, snapshot):
    c = start(SmallCluster(1))
    node, = c.nodes
    client, worker = connect(node.nats), Worker(node.nats, "q")
    run_task(client, worker, "task")
    client.start("$RP.JOB.q", b"job")
    worker.job()
    node.etcdctl("snapshot", "save", snapshot)
    assert WARNING not in node.log_text()
    restore_all(c, snapshot)
    c.start()


def test_a_backup_at_any_node_ends_the_warning(start, snapshot, tmp_path):
    c = start(SmallCluster(3))
    a, b, third = c.nodes
    fill(a, "orders", 1)
    a.etcdctl("snapshot", "save", snapshot)
    wait_finding(a, "snapshots_only")
    c.restart(a)
    wait_finding(a, "snapshots_only")
    b.ctl("backup", tmp_path / "backup")
    wait_until("the warning has ended", lambda: "snapshots_only" not in findings(a))
    a.put("key", "after the backup")
    assert third.get("key")
    third.etcdctl("snapshot", "save", snapshot)
    assert WARNING not in b.log_text() + third.log_text()


def test_the_files_of_one_member_bring_the_messages_back(start, snapshot, tmp_path):
    c = start(SmallCluster(3))
    node = c.nodes[1]
    fill(node, "orders", 5)
    dispatcher(c, "orders")
    node.etcdctl("snapshot", "save", snapshot)
    c.kill()
    saved = shutil.copytree(f"{node.data}/queues", tmp_path / "queues")
    restore_all(c, snapshot)
    shutil.copytree(saved, f"{node.data}/queues")
    c.start()
    wait_until("the loss is accepted", lambda: node.run_ctl("recover", "orders", "--accept-loss"))
    wait_state(c, "orders")
    assert drain(c, "orders") == list(range(5))


def move_member_folder_in(node, snapshot):
    """Restores elsewhere, as scripts do whose data directory is a mount point."""
    data, node.data = node.data, os.path.join(node.dir, "elsewhere")
    os.makedirs(node.data, exist_ok=True)
    node.restore(snapshot)
    shutil.move(f"{node.data}/member", data)
    node.data = data


@pytest.mark.parametrize("nodes", [1, 3])
def test_a_member_folder_beside_data_is_refused(start, snapshot, nodes):
    c = start(SmallCluster(nodes))
    node = c.nodes[0]
    # The second round has a cluster that has itself come from a snapshot.
    for colour in "blue", "green":
        node.put("colour", colour)
        node.etcdctl("snapshot", "save", snapshot)
        node.put("colour", "damaged")
        c.check_equal()
        c.kill()
        for n in c.nodes:
            move_member_folder_in(n, snapshot)
            assert n.check_config()[0] == EXIT_START
            n.start()
            assert n.exit_status() == EXIT_START and "move everything else out of data_dir" in n.log_text().splitlines()[-1]
            for path in set(pathlib.Path(n.data).iterdir()) - {pathlib.Path(n.data, "member")}:
                run("rm", "-r", path)
        c.start()
        c.restart()
        assert node.get("colour") == colour
        assert all(os.path.exists(f"{n.data}/member.imported") for n in c.nodes)


def test_the_member_folder_of_an_earlier_release_is_renamed(start, snapshot):
    c = start(SmallCluster(1))
    node, = c.nodes
    node.etcdctl("snapshot", "save", snapshot)
    node.put("colour", "blue")
    with c.crashed():
        move_member_folder_in(node, snapshot)
        os.remove(f"{node.data}/import-ended")
        assert node.check_config()[0] == 0 and os.path.exists(f"{node.data}/member")
    assert node.get("colour") == "blue" and not os.path.exists(f"{node.data}/member")
    assert "warning: raft: " + node.data + "/member counts as imported earlier" in node.log_text()


@pytest.mark.parametrize("history", ["new", "restored", "log elsewhere"])
def test_the_directory_of_etcd_is_refused(enter, start, snapshot, tmp_path, history):
    c = start(SmallCluster(1))
    node, = c.nodes
    etcd = Etcd(*(["--wal-dir", tmp_path / "wal"] if history == "log elsewhere" else ["--backend-batch-interval", "1h"]))
    if history == "restored":
        node.etcdctl("snapshot", "save", snapshot)
        run("etcdctl", "snapshot", "restore", snapshot, "--data-dir", etcd.data)
    enter(etcd).etcdctl("put", "colour", "blue")
    if history == "log elsewhere":
        etcd.stop()
    else:
        etcd.kill()
        assert "etcdctl snapshot save" in node.run_ctl("restore", f"{etcd.data}/member/snap/db", status=1).stderr
    c.kill()
    node.data = etcd.data
    node.start()
    assert node.exit_status() == EXIT_START
    assert "`etcdctl snapshot save FILE` and `etcdutl snapshot restore" in node.log_text()
    assert not os.path.exists(f"{etcd.data}/identity")

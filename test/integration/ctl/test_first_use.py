# SPDX-License-Identifier: Apache-2.0
"""Tests that ringpostctl needs no preparation, leaves nothing behind, and does not take etcd for a node."""
import json
import signal
import subprocess
import uuid

import pytest

from harness import build
from harness.cluster import consumer_key
from harness.common import WAIT_S, run, wait_until
from harness.members import SmallCluster
from harness.shell import Shell, wait_for_exit
from harness.standalone import Etcd

IS_ETCD = "instead of Ringpost"


def queue_names(node):
    return [q["name"] for q in node.ctl_json("queues")["queues"]]


def wait_no_reply_queue(nodes):
    for n in nodes:
        wait_until(f"node {n.index} has no record of a reply queue", lambda: not n.keys("/q/reply"))


@pytest.mark.core
@pytest.mark.cluster(config={"queues": {"idle_s": 1}})
def test_commands_use_a_queue_that_has_been_idle(node):
    sh = Shell(node.cluster)
    sh.ctl("publish", "mail", "first")
    assert sh.ctl("consume", "mail", "-n", "1") == b"first\n"
    wait_until("the node has forgotten the queue", lambda: not queue_names(node))
    sh.ctl("publish", "mail", "second")
    assert sh.ctl("consume", "mail", "-n", "1") == b"second\n"
    sh.ctl("task", "submit", "reports", "x", "--id", "a")
    assert b"waiting" in sh.ctl("task", "status", "reports", "a")
    sh.ctl("consume", "unused", "--seconds", "0.1")
    assert "not in use" in node.run_ctl("queue", "pause", "mial").stderr


def test_run_leaves_no_queue(cluster):
    """The worker is at another node than the requester, which finishes, is interrupted or is killed."""
    a, b = cluster.nodes
    workers, sh = Shell(cluster), Shell(cluster)
    workers.options, sh.options = ["--endpoints", a.client], ["--endpoints", b.client]
    workers.work("sh", "--", "sh")
    b.wait_dispatcher("sh")
    for _ in range(3):
        assert sh.run("sh", "echo hello") == b"hello\n"
    wait_no_reply_queue(cluster.nodes)
    for number in (signal.SIGTERM, signal.SIGKILL):
        requester = sh.start("run", "sh", "-t", "1h", "echo $$; while echo more; do sleep 0.05; done")
        pid = requester.stdout.readline()
        assert b.keys("/q/reply") and queue_names(a) + queue_names(b) in (["sh"], ["sh", "sh"])
        assert "reply." not in b.ctl("stats")
        requester.send_signal(number)
        wait_for_exit(pid)
        wait_no_reply_queue(cluster.nodes)


def test_a_temporary_queue_keeps_nothing(node):
    """A worker that responds too late on the reply queue must not revive that queue."""
    name = f"reply.temp:{uuid.uuid4()}"
    for key, value in ((f"/q/{name}/p/late", "chunk"), (f"/q/{name}/t/id", "task"), (f"/ringpost/queues/{name}", "{}"),
                       ("/ringpost/queues/mail", json.dumps({"dead_letter": name}))):
        assert node.etcdctl("put", key, value, check=False).returncode != 0, key
    wait_no_reply_queue([node])

    # A name that only resembles a temporary one belongs to the user.
    ordinary = [f"reply.{uuid.uuid4()}", "reply.temp:" + "x" * 36]
    for queue in ordinary:
        node.etcdctl("put", f"/q/{queue}/p/k", "kept")
        node.watch(consumer_key(queue)).wait("kept")
    assert sorted(queue_names(node)) == ordinary


@pytest.mark.parametrize("source", ["pattern", "policy"])
def test_a_reply_queue_is_never_durable(start, source):
    policies = [{"match": "*", "durability": "disk"}] if source == "policy" else []
    cluster = start(SmallCluster(nodes=1, queues={"policies": policies}))
    node, = cluster.nodes
    if source == "pattern":
        node.define("*", durability="disk")
    sh = Shell(cluster)
    sh.work("sh", "--", "sh")
    job = sh.hold("sh", "go")
    assert node.keys("/q/reply") and [q["name"] for q in node.ctl_json("copies")["queues"]] == ["sh"]
    sh.release("go", job)
    wait_no_reply_queue([node])


def test_etcd_is_not_a_node(node, etcd):
    for words in (["status"], ["doctor"], ["queues"], ["publish", "q", "x"], ["task", "submit", "q", "x"], ["run", "q", "x"],
                  ["consume", "q"], ["work", "q", "--", "cat"], ["queue", "set", "q", "priority=1"],
                  ["--user", "ann:secret", "publish", "q", "x"]):
        errors = node.run_ctl(*words, endpoints=etcd.client, status=1).stderr
        assert IS_ETCD in errors and etcd.client in errors and errors.count("\n") == 1, words
    assert IS_ETCD in node.run_ctl("publish", "q", "x", endpoints=f"{etcd.client},{node.client}").stderr
    assert queue_names(node) == ["q"]
    assert not etcd.etcdctl("get", "--prefix", "/").stdout


def test_a_worker_does_not_resume_at_etcd(node, tmp_path):
    """etcd takes the node's port for a while, as after a reboot."""
    log = tmp_path / "log"
    with open(log, "w") as errors:
        worker = subprocess.Popen(node.ctl_command("work", "cat", "--", "cat", endpoints=node.client), stderr=errors)
    node.wait_registered("cat")
    node.kill()
    etcd = Etcd()
    etcd.port, etcd.client, etcd.url = node.port, node.client, f"http://{node.client}"
    with etcd:
        wait_until("the worker has noticed etcd", lambda: IS_ETCD in log.read_text())
        assert not etcd.etcdctl("get", "--prefix", "/").stdout
    node.start()
    node.cluster.join()
    assert run(build.program("ringpostctl"), "--endpoints", node.client, "run", "cat", "x", "-t", f"{WAIT_S}s").stdout == "x"
    assert worker.poll() is None

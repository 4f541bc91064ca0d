# SPDX-License-Identifier: Apache-2.0
"""Tests that the remedies of `ringpostctl doctor` work in the situations in which the command gives them."""
import json
import re

import pytest

from harness import bulk
from harness.common import wait_until
from harness.durable import dispatcher, fill
from harness.members import SmallCluster
from integration.durable.clusters import make_cluster
from modules.nats.job_clients import requester, worker


def findings(node):
    report = node.run_ctl("doctor", "-j", "--seconds", "0", status=None).stdout
    return json.loads(report)["findings"]


def remedy(node, check, text=""):
    """Waits for a finding whose remedy contains `text`, and returns the remedy."""
    def found():
        every = findings(node)
        remedies = [f["remedy"] for f in every if f["check"] == check and text in f["remedy"]]
        assert remedies, every
        return remedies[0]
    return wait_until(f"doctor reports {check}", found)


def follow(node, check, command, **placeholders):
    """Runs the ringpostctl command of a remedy that begins with `command`."""
    words = re.search(f"`ringpostctl ({command}.*?)`", remedy(node, check, command))[1].split()
    node.run_ctl(*(placeholders.get(word.rstrip("."), word) for word in words))


def wait_resolved(node, check):
    wait_until(f"{check} has ended", lambda: check not in [f["check"] for f in findings(node)])


@pytest.fixture
def single(start):
    return start(SmallCluster(1, quota_backend_bytes="256 KiB", stop={"grace_ms": 0})).nodes[0]


def test_lost_members(start):
    """The cluster loses a minority, and then its majority with the only copy of a queue."""
    c = start(make_cluster(3))
    fill(c.nodes[0], "single", 1)
    holder = dispatcher(c, "single")
    survivor, other = c.others(holder)
    c.kill(other)
    follow(survivor, "peer_unreachable", "member remove", NAME=other.name)
    wait_resolved(survivor, "no_answer")

    c.kill(holder)
    remedy(survivor, "no_leader")
    assert not re.search("member remove|member replace|recover|queue set", str(findings(survivor)))
    follow(survivor, "no_leader", "force-new-cluster", SURVIVOR=survivor.name)
    follow(survivor, "queue_offline", "recover --all --accept-loss")
    wait_until("doctor finds nothing", lambda: not findings(survivor))


def test_full_store(single):
    """The finding lasts for as long as the store refuses puts."""
    single.etcdctl("put", "first", data=b"x" * 150000)
    assert single.etcdctl("put", "second", data=b"x" * 150000, check=False).returncode != 0
    remedy(single, "store_full", "etcdctl compact REVISION")
    single.etcdctl("del", "first")
    single.etcdctl("compact", str(single.ctl_json("status")["revision"]))
    remedy(single, "store_full", "etcdctl alarm disarm")
    single.etcdctl("alarm", "disarm")
    wait_resolved(single, "store_full")
    single.etcdctl("put", "second", data=b"x" * 150000)


def test_jobs_that_no_worker_has_seen(single):
    single.ctl("queue", "set", "q", "wait_max_ms=1")
    r = requester(single.nats)
    for i in range(3):
        r.command(f"submit.{i + 1}.600000.q", "x")
        assert b"OVERLOADED" in r.event()[1]
    assert "logs" not in remedy(single, "jobs_failing", "add workers")
    single.ctl("queue", "pause", "q")
    # An empty queue without clients soon becomes idle, and then reports none of its settings.
    single.ctl("publish", "q", "x")
    follow(single, "jobs_failing", "queue resume")
    assert "capabilities" in single.run_ctl("run", "q", "x", "--need", "gpu", status=1).stderr


def test_jetstream_consumer(single):
    """A consumer keeps the only message of a full queue, and later fails that message again and again."""
    client = bulk.Client(single)
    client.create("q")
    client.add_consumer("q")
    single.ctl("queue", "set", "q", "depth_max=1")
    client.fill("q", 1)
    client.fetch("q", 1)
    assert "purge" not in remedy(single, "queue_full", "ack sooner")
    single.ctl("queue", "set", "q", "depth_max=100")
    assert "consumer remove" not in remedy(single, "consumer_stuck", "restart the client")
    client.close()
    client = bulk.Client(single)
    wait_resolved(single, "consumer_stuck")

    for _ in range(5):
        client.settle(client.fetch("q", 1), "-NAK")
    client.fetch("q", 1)
    follow(single, "poison_message", "queue remove", ID=single.ctl_json("queue", "peek", "q")["messages"][0]["id"])
    wait_resolved(single, "poison_message")


def test_stuck_worker(single):
    w = worker(single.nats, "q", slots=1)
    single.ctl("publish", "q", "x")
    w.event()
    assert "consumer remove" not in remedy(single, "consumer_stuck", "ack_timeout_ms")
    single.ctl("queue", "set", "q", "ack_timeout_ms=100", "paused=true")
    wait_resolved(single, "consumer_stuck")

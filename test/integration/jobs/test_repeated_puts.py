# SPDX-License-Identifier: Apache-2.0
"""Tests that an etcd library which repeats a put, because the response was lost, does not repeat the job."""
import json

import pytest

from harness.common import wait_until
from harness.members import SmallCluster
from integration.jobs.test_keys import Watch, connect, consumers, envelope, error_of, failed

KEY, JOB = "/q/pay/p/charge-17", envelope(data="charge the card")


@pytest.fixture
def node(start):
    return start(SmallCluster(1)).nodes[0]


def run_job(client, jobs, replies):
    client.put(jobs.next()[0] + "/0", '{"v":1,"final":true,"data":"paid"}')
    assert json.loads(replies.next()[1])["data"] == "paid"


def test_a_repeated_put_is_refused(node):
    client, jobs, replies = connect(node), Watch(node, "pay"), Watch(node, "replies")
    client.put(KEY, JOB)
    run_job(client, jobs, replies)
    refusal = error_of(client.put, KEY, JOB)
    assert refusal.startswith("ALREADY_EXISTS") and "has already run" in refusal and '"replies"' in refusal
    jobs.none()
    replies.none()


def test_other_data_or_another_key_or_queue_makes_a_new_job(node):
    client, jobs, replies = connect(node), Watch(node, "pay"), Watch(node, "replies")
    other = envelope(data="charge the cart")
    for key, job in (KEY, JOB), (KEY, other), ("/q/pay/p/charge-18", other):
        client.put(key, job)
        run_job(client, jobs, replies)
    audits = Watch(node, "audit")
    client.put("/q/audit/p/charge-18", other)
    run_job(client, audits, replies)


def test_a_job_that_has_failed_at_its_worker_is_not_repeated(node):
    client, jobs, replies = connect(node), Watch(node, "pay"), Watch(node, "replies")
    client.put(KEY, JOB)
    jobs.next()
    client.delete(jobs.key)
    failed(replies, "WORKER_LOST")
    assert "has already run" in error_of(client.put, KEY, JOB)


def test_a_job_that_has_reached_no_worker_may_be_put_again(node):
    client, replies = connect(node), Watch(node, "replies")
    brief = envelope(ttl_ms=100)
    client.put(KEY, brief)
    failed(replies, "DEADLINE_EXCEEDED")
    client.put(KEY, brief)
    failed(replies, "DEADLINE_EXCEEDED")

    # The reply queue itself cancels the job of a requester that has left.
    client.put(KEY, JOB)
    client.delete(replies.key)
    wait_until("the job is cancelled", lambda: not node.ctl_json("job", "list", "pay")["jobs"])
    client.put(KEY, JOB)


def test_any_node_refuses_the_repetition_after_a_drain(start):
    c = start(SmallCluster(3))
    c.join()
    home, first, second = c.nodes
    replies = Watch(home, "replies")
    consumers(first, "replies", 1)
    jobs = Watch(first, "pay")
    connect(first).put(KEY, JOB)
    run_job(connect(first), jobs, replies)
    assert "has already run" in error_of(connect(second).put, KEY, JOB)
    Watch(second, "replies")
    home.ctl("drain")
    assert "has already run" in error_of(connect(second).put, KEY, JOB)
    jobs.none()

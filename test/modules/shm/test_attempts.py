# SPDX-License-Identifier: Apache-2.0
"""A retry that a node repeats for a libringpost program does not end the next attempt."""
from harness import durable, faults
from harness.common import wait_until
from harness.libringpost import Client, api
from harness.members import SmallCluster


def test_a_repeated_retry_leaves_the_next_attempt_alone(start):
    """The dispatcher crashes after its copies have got the retry and the next delivery, but before its answer."""
    def has_answer():
        client.poll(100)
        return any(event.type == "SETTLED" for event in client.events)

    cluster = SmallCluster()
    cluster.resume_ms = 60000
    for node in cluster.nodes:
        faults.allow_slow_disk(node)
    start(cluster).nodes[0].define("q", durability="disk")
    cluster.nodes[0].run_ctl("task", "submit", "q", "--id", "t", "--attempts", "3", "data")
    durable.wait_state(cluster, "q", "ok")
    old = durable.dispatcher(cluster, "q")
    home = cluster.others(old)[0]
    client = Client(home.socket)
    client.subscribe("q")
    task = client.take("MESSAGE", count=1)
    assert api.retry(task.consumer, task.id, 0, b"first") == 0
    task = client.take("MESSAGE", count=2)
    client.take("SETTLED")

    with faults.hung_disks(old):
        retries = old.stat("queue_retries")
        assert api.retry(task.consumer, task.id, 0, b"second") == 0
        client.poll()
        wait_until("the dispatcher has the retry", lambda: old.stat("queue_retries") > retries)
        cluster.kill(old)
    task = client.take("MESSAGE", count=3)
    wait_until("the repeated retry has its answer", has_answer)
    client.events.clear()
    client.ack(task)
    assert "succeeded" in home.run_ctl("task", "status", "q", "t").stdout

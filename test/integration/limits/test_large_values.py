# SPDX-License-Identifier: Apache-2.0
"""Tests that etcd clients get tasks, jobs and chunks of the largest size, and that the node converts them in slices.

test_slices.py describes the measurement.
"""
import base64
import json

import pytest

from harness import nats_wire
from harness import queue_client as etcd
from harness import timing
from harness.cluster import Cluster
from harness.common import MIB, b64, wait_until
from harness.queue_client import pb
from integration.limits.test_slices import measure_iterations, post, sliced, waiting

# Nine bytes, so that the ends of slices meet each character at each position.
TEXT = 'a"\n\u00e9\U0001f600'.encode() * (8 * MIB // 9)
JOB = {"Ringpost-Timeout-Ms": 600000}


def start_node(start, in_memory=False, **config):
    cluster = nats_wire.with_listeners(Cluster(nodes=1, config=config, in_memory=in_memory))
    measure_iterations(cluster.nodes[0])
    node, = start(cluster).nodes
    return node, nats_wire.connect(node.nats), etcd.Client(node)


def finish_task(nats, result):
    """Completes the task "t" of the queue "tasks"."""
    worker = nats.subscribe("$RP.JOB.tasks", "workers")
    nats.must("$RP.TASK.SUBMIT.tasks", b"input", {"Ringpost-Task-Id": "t"})
    nats.send(nats_wire.frame(nats.take(worker).reply, result))
    wait_until("the task has succeeded", lambda: nats.must("$RP.TASK.STATUS.tasks", b"t")["state"] == "succeeded")


def member_of(value, name):
    """Returns the bytes in a member of a JSON object, or in the member's form for base64."""
    members = json.loads(value)
    return members[name].encode() if name in members else base64.b64decode(members[f"{name}_base64"])


@timing.has_bounds
def test_task_result(start):
    node, nats, client = start_node(start)
    finish_task(nats, TEXT)
    with sliced(node, "a task"):
        value = client.get("/q/tasks/t/t")
    task = json.loads(value)
    assert task.pop("history")["attempts"][0]["cause"] == "succeeded"
    assert task == {"id": "t", "state": "succeeded", "attempt": 1, "result": TEXT.decode()}
    with sliced(node, "a task as JSON"):
        body = post(node, "kv/range", {"key": b64("/q/tasks/t/t")}).read()
    assert json.loads(body)["kvs"][0]["value"] == b64(value)


def test_a_read_takes_one_buffer(start):
    """The session, the frame and the ring share that buffer. Each further copy would delay the shard's other queues."""
    # A result on disk takes a further buffer, into which it is read.
    node, nats, client = start_node(start, in_memory=True)
    finish_task(nats, TEXT)
    before = node.stat("buffer_allocations")
    client.get("/q/tasks/t/t")
    assert node.stat("buffer_allocations") == before + 1


def test_many_reads_take_the_memory_of_few(start):
    """The results of all reads together exceed the budget, which would cost the client its connection."""
    node, nats, client = start_node(start, limits={"client_memory_bytes": 64 * MIB})
    result = TEXT[:9 * 100000]
    finish_task(nats, result)
    for read in [client.start_get("/q/tasks/t/t") for _ in range(80)]:
        # A client that reads too slowly is refused, as for any other response.
        if read.exception():
            assert "too many bytes of responses" in read.details()
        else:
            assert read.result().kvs[0].value.endswith('\U0001f600"}'.encode())

    # The client leaves while its reads wait.
    reads = [client.start_get("/q/tasks/t/t") for _ in range(80)]
    reads[0].exception()
    client.channel.close()
    wait_until("the memory is free", lambda: waiting(node) == 0 and node.stat("grpc_client_memory_bytes") < MIB)


@pytest.mark.parametrize("data", [TEXT, TEXT[:-1]], ids=["text", "binary at the end"])
@timing.has_bounds
def test_job(start, data):
    node, nats, client = start_node(start)
    worker = etcd.Consumer("jobs", ";prefetch=2").start(node)
    with sliced(node, "a job"):
        nats.start("$RP.JOB.jobs", data, JOB)
        nats.start("$RP.JOB.jobs", b"next", JOB)
        job = worker.take()
    assert member_of(job.value, "data") == data and job.lease != 0
    assert member_of(worker.take().value, "data") == b"next"

    with sliced(node, "a get of the job"):
        value = client.get(job.key)
    assert member_of(value, "data") == data
    ack = pb.RequestOp(request_delete_range=pb.DeleteRangeRequest(key=job.key, prev_kv=True))
    with sliced(node, "a txn that acks the job"):
        response = client.kv.Txn(pb.TxnRequest(success=[ack]))
    assert response.responses[0].response_delete_range.prev_kvs[0].value == value


@timing.has_bounds
def test_chunk(start):
    node, nats, client = start_node(start)
    replies, worker = etcd.Consumer("replies").start(node), nats.subscribe("$RP.JOB.jobs", "workers")
    client.put("/q/jobs/p/k", '{"v":1,"ttl_ms":600000,"reply_to":"replies","data":"x"}')
    with sliced(node, "a chunk"):
        nats.send(nats_wire.frame(nats.take(worker).reply, TEXT))
        chunk = replies.take()
    assert json.loads(chunk.value) == {"v": 1, "final": True, "data": TEXT.decode()}


@timing.has_bounds
def test_dead_letter(start):
    """Only a job without a reply queue becomes a dead letter."""
    node, _, client = start_node(start, max_request_bytes=8 * MIB)
    node.ctl("queue", "set", "jobs", "envelope=always", "dead_letter=dead")
    worker, letters = etcd.Consumer("jobs").start(node), etcd.Consumer("dead").start(node)
    data = TEXT[:9 * 700000]
    client.put("/q/jobs/p/k", json.dumps({"v": 1, "data": data.decode(), "ttl_ms": 600000}, ensure_ascii=False))
    job = worker.take()
    with sliced(node, "a dead letter"):
        client.put(job.key, "reject")
        letter = letters.take()
    assert member_of(letter.value.split(b"\n", 1)[1], "data") == data

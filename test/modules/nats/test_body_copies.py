# SPDX-License-Identifier: Apache-2.0
"""Counts the copies that nodes make of large bodies, and the mbufs in which a port sends them."""
import collections
import json
import os
import struct
import subprocess
from pathlib import Path

import pytest

from harness import build
from harness.cluster import Cluster
from harness.common import KIB, MIB, skip, wait_until
from harness.nats_wire import Client, frame, make_cluster
from integration.ringperf.programs import PATIENT, SHARED, command
from modules.nats.job_clients import Worker, outcome, requester, worker

pytestmark = pytest.mark.unsanitized
MB = 1_000_000
SIZES = [32 * KIB, 100_000, 128 * KIB + 1, 250_000, 8 * MIB]
ROUNDS = 2
Counters = collections.namedtuple("Counters", "copied_bytes sent_bytes sent_mbufs")
LAYOUT = struct.Struct("3Q")


@pytest.fixture
def start_counted(start):
    """Returns a function that works as start(), for nodes that have body_counters.c."""
    if build.is_sanitized():
        skip("the sanitizers replace memcpy(), which the test counts")

    def start_cluster(cluster):
        for node in cluster.nodes:
            Path(node.dir, "body-counters").write_bytes(bytes(LAYOUT.size))
            node.launcher = ["env", f"LD_PRELOAD={build.built('test/modules/nats/libbody_counters.so')}"]
        return start(cluster)
    return start_cluster


def counted(cluster, work):
    """Returns what all nodes have done during work()."""
    def read():
        return map(sum, zip(*(LAYOUT.unpack(Path(node.dir, "body-counters").read_bytes()) for node in cluster.nodes)))

    before = list(read())
    work()
    return Counters(*(after - start for start, after in zip(before, read())))


# Each of these functions connects its clients, and returns a function that passes one body from `near` to `far`.

def sdk_job(near, far):
    echo, client, numbers = worker(far.nats, "q"), requester(near.nats), iter(range(1, 1000))

    def run(body):
        client.command(f"submit.{next(numbers)}.60000.q", body)
        job_id, data = echo.job()
        echo.command(f"final.{job_id}.0.1", data)
        assert client.event()[1] == body
        (_, mark), _ = client.event(skip=())
        client.command(f"mark.{mark}")
    return run


def plain_job(near, far):
    echo, client = Worker(far.nats, "q"), Client(near.nats)

    def run(body):
        sid = client.start("$RP.JOB.q", body)
        job = echo.job()
        echo.reply(job, job.data)
        assert outcome(client, sid) == body
    return run


def task(near, far):
    echo, client = Worker(far.nats, "q"), Client(near.nats)

    def run(body):
        task_id = client.must("$RP.TASK.SUBMIT.q", body)["id"]
        job = echo.job()
        echo.reply(job, job.data)
        assert client.take(client.start("$RP.TASK.RESULT.q", task_id)).data == body
    return run


def queued_message(near, far):
    consumer, producer = Client(far.nats), Client(near.nats)
    consumer.add_queue("q")

    def run(body):
        producer.must("$RP.PUB.q", body)
        message, = consumer.fetch("q")
        consumer.ack(message)
        assert message.data == body
    return run


def core_message(near, far):
    subscriber, publisher = Client(far.nats), Client(near.nats)
    subscriber.subscribe("news")
    subscriber.subscribe("probe", sid="probe")

    def is_known():
        sid = publisher.start("probe")
        publisher.flush()
        return not publisher.mail[sid]
    wait_until("the publisher's node knows the subscriptions", is_known)

    def run(body):
        publisher.send(frame("news", body))
        assert subscriber.take("sub").data == body
    return run


@pytest.mark.repetition(keep=["sdk_job-link", "plain_job-shard", "task-link", "queued_message-shard", "core_message-link"])
@pytest.mark.parametrize("nodes, shards", [pytest.param(1, "0", id="shard"), pytest.param(2, "0", id="link"),
                                           pytest.param(1, "0,1,0", id="shards", marks=pytest.mark.long)])
@pytest.mark.parametrize("connect", [sdk_job, plain_job, task, queued_message, core_message])
def test_no_body_is_copied_more_often_than_one_of_1_mb(start_counted, connect, nodes, shards):
    config = {"shards": json.dumps({"idle": "adaptive", "cpus": shards}), "max_request_bytes": 9 * MIB,
              "limits": {"message_bytes": 9 * MIB}}
    cluster = start_counted(make_cluster(nodes, in_memory=True, **config))
    run = connect(cluster.nodes[0], cluster.nodes[-1])

    def copies(size):
        body = os.urandom(size)
        run(body)
        return counted(cluster, lambda: [run(body) for _ in range(ROUNDS)]).copied_bytes / (ROUNDS * size)

    found = {size: round(copies(size), 2) for size in (MB, *SIZES)}
    # The start of a body can arrive together with its line, and is then copied.
    assert all(found[size] < found[MB] + 0.5 + 16 * KIB / size for size in SIZES), found


@pytest.mark.repetition(keep=["30000-tls", "1000000-plain"])
@pytest.mark.parametrize("has_tls", [False, True], ids=["plain", "tls"])
@pytest.mark.parametrize("size", [30_000, MB])
def test_a_port_leaves_the_segments_to_the_device(start_counted, ca, has_tls, size):
    config = {"nats": {"listen": "10.77.0.1:4222", "tls": has_tls}, "tls": ca.server_options()}
    cluster = start_counted(Cluster(nodes=1, port="vhost", config=config))
    fleet = ["fleet", "--peer", "10.77.0.1", "--port", 4222, "--device", cluster.device(1), "--ipv4", "10.77.0.2",
             "--requesters", 4, "--size", size, "--seconds", 600, *SHARED, *PATIENT, *(["--cacert", ca.cert] if has_tls else [])]
    node, = cluster.nodes

    def wait_for_traffic():
        enough = node.stat("port_tx_bytes") + 100 * size + 10 * MB
        wait_until("the port has sent the jobs", lambda: node.stat("port_tx_bytes") > enough)

    with subprocess.Popen(command(*fleet)) as generator:
        try:
            # The port cuts the segments itself until it has noticed its peer.
            wait_until("the device has TSO", lambda: node.stat("port_tx_tso") > 0)
            counters = counted(cluster, wait_for_traffic)
        finally:
            generator.kill()

    assert counters.sent_bytes / counters.sent_mbufs > 2500
    # OpenSSL itself copies a body once in each direction, and the node once to OpenSSL and once from it.
    assert size < MB or counters.copied_bytes / counters.sent_bytes < (4.5 if has_tls else 1.5)

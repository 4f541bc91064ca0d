# SPDX-License-Identifier: Apache-2.0
"""Sends messages of 1 byte to 1 MiB through every protocol at once, to fast and to slow readers.

The program in load/ uses clientv3, grpc-go, Go's HTTP client and nats.go at their default settings. This file uses
libringpost. With `links` and `fallback`, the consumers are on a second node, which is reached over a link or over the
gRPC fallback. The test fails if a message is damaged, or if a stream stalls.
"""
import os
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from clients.programs import DOWNLOADS, HERE
from harness import toolchains
from harness.common import run, wait_until
from harness.libringpost import Client, with_sockets
from harness.nats_wire import API, connect, make_cluster

pytestmark = DOWNLOADS

SCENARIOS = [name + speed for name in ("etcd", "watch", "gateway", "jobs", "nats", "shm") for speed in ("", "-slow")]
STALL_S = 600
# These three have the values of load/main.go.
COUNT, PAUSE_S = 96, 6
SIZES = [1, 65536, 2, 60000, 100, 16384, 1 << 20, 1, 32768, 65536, 1000, 65535, 10, 200000, 4096, 65536]
NOISE = os.urandom(max(SIZES) + COUNT)


def queues_of(scenario):
    return [f"{scenario}-0", f"{scenario}-1"]


def payload(i):
    return NOISE[i:i + SIZES[i % len(SIZES)]]


def shared_memory(scenario, producer, consumer):
    """Does for libringpost what load/main.go does for the other libraries."""
    def produce():
        out = Client(producer.socket)
        for i, queue in messages:
            out.put(queue, payload(i), f"{i} {queue}")
        out.close()

    messages = [(i, queue) for i in range(COUNT) for queue in queues_of(scenario)]
    client, missing = Client(consumer.socket), set(messages)
    for queue in queues_of(scenario):
        client.subscribe(queue)
    with ThreadPoolExecutor() as pool:
        produced = pool.submit(produce)
        while missing:
            if scenario.endswith("-slow"):
                time.sleep(PAUSE_S if len(messages) - len(missing) == COUNT // 4 else 0.002)
            m = client.take("MESSAGE")
            i, queue = m.key.decode().split()
            assert m.value == payload(int(i)), m.key
            missing.discard((int(i), queue))
            client.ack(m)
        produced.result()
    client.close()


def prepare(producer, consumer):
    """Makes the producer's node the first dispatcher of every queue, and creates the NATS streams."""
    admin, reader = connect(producer.nats), connect(consumer.nats)
    local = Client(producer.socket)
    queues = [queue for scenario in SCENARIOS for queue in queues_of(scenario)]
    queues += [f"{queue}-replies" for queue in queues if queue.startswith("jobs")]
    for queue in queues:
        if queue.startswith("nats"):
            admin.add_queue(queue)
            wait_until("the consumer has replicated", lambda: reader.must(f"{API}CONSUMER.INFO.{queue}.w"))
        local.subscribe(queue, prefetch=1)
        local.put(queue, "first")
        local.ack(local.take("MESSAGE"))
    local.close()
    records = {f"/q/{queue}" for queue in queues}
    wait_until("the consumers' node knows the dispatchers", lambda: records <= set(consumer.keys("/q/")))


def uses_only_the_fallback(node):
    streams = node.stats("ringpost_stream_")
    return node.ready() and 0 < streams["stream_open"] == streams["stream_on_fallback"]


@pytest.mark.repetition
@pytest.mark.parametrize("layout", ["links", *(pytest.param(name, marks=pytest.mark.long) for name in ("node", "fallback"))])
def test_mixed_sizes_reach_fast_and_slow_readers(enter, layout):
    def play(scenario):
        if scenario.startswith("shm"):
            shared_memory(scenario, producer, consumer)
        else:
            addresses = [n.nats if scenario.startswith("nats") else n.client for n in (producer, consumer)]
            run(program, scenario, *addresses, timeout=STALL_S)

    program = toolchains.go_build(HERE / "load")
    cluster = with_sockets(make_cluster(nodes=1 if layout == "node" else 2, in_memory=True))
    cluster.resume_ms = None
    producer, consumer = cluster.nodes[0], cluster.nodes[-1]
    for n in cluster.nodes:
        # Nodes with different numbers of links refuse to link.
        n.extra["links"] = {"per_peer": 1 + n.index * (layout == "fallback"), "dead_after_ms": 10000}
    enter(cluster)
    if layout == "fallback":
        wait_until("both nodes use the gRPC fallback", lambda: all(map(uses_only_the_fallback, cluster.nodes)))
    else:
        cluster.join()
    prepare(producer, consumer)
    with ThreadPoolExecutor(len(SCENARIOS)) as pool:
        list(pool.map(play, SCENARIOS))
    for n in cluster.nodes:
        n.wait_stat("queue_messages", 0)

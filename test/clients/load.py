#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Sends messages of 1 byte to 1 MiB through every protocol at once, to fast and to slow readers.

    load.py BINARIES WORK node|links|fallback

The program in load/ uses clientv3, grpc-go, Go's HTTP client and nats.go at their default settings. This file uses
libringpost. With `links` and `fallback`, the consumers are on a second node, which is reached over a link or over the
gRPC fallback. The test fails if a message is damaged, or if a stream stalls.
"""
import os
import pathlib
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor

import run

sys.path.append(str(run.HERE.parent / "integration/harness"))
from nats_wire import API, WAIT_S, connect, make_cluster  # noqa: E402
from cluster import need, skip, wait_until  # noqa: E402
from libringpost import Client  # noqa: E402

SCENARIOS = [name + speed for name in ("etcd", "watch", "gateway", "jobs", "nats", "shm") for speed in ("", "-slow")]
STALL_S = 600
# These three have the values of load/main.go.
COUNT, PAUSE_S = 96, 6
SIZES = [1, 65536, 2, 60000, 100, 16384, 1 << 20, 1, 32768, 65536, 1000, 65535, 10, 200000, 4096, 65536]
NOISE = os.urandom(max(SIZES) + COUNT)


def build(work):
    folder, env = run.copied("load", work), run.go_environment(work)
    run.command("cannot download the modules", ["go", "mod", "download"], run.Skip, run.FETCH_S, cwd=folder, env=env)
    run.command("the program does not build", ["go", "build", "-p", "2", "-buildvcs=false", "-o", "main"], AssertionError,
                run.BUILD_S, cwd=folder, env=env)
    return folder / "main"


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
            wait_until("the consumer has replicated", WAIT_S, lambda q=queue: reader.must(f"{API}CONSUMER.INFO.{q}.w"))
        local.subscribe(queue, prefetch=1)
        local.put(queue, "first")
        local.ack(local.take("MESSAGE"))
    local.close()
    wait_until("the consumers' node knows the dispatchers", WAIT_S, lambda: {
        f"/q/{queue}" for queue in queues
    } <= set(consumer.etcdctl("get", "--prefix", "--keys-only", "/q/").stdout.split()))


def main(binaries, work, layout):
    def play(scenario):
        if scenario.startswith("shm"):
            shared_memory(scenario, producer, consumer)
        else:
            addresses = [n.nats if scenario.startswith("nats") else n.client for n in (producer, consumer)]
            subprocess.run([program, scenario, *addresses], timeout=STALL_S, check=True)
        print(f"{scenario}: done after {time.monotonic() - began:.1f} s", flush=True)

    need("etcdctl")
    try:
        program = build(pathlib.Path(work).resolve())
    except run.Skip as e:
        skip(e)
    cluster = make_cluster(binaries, nodes=1 if layout == "node" else 2)
    cluster.resume_ms = None
    producer, consumer = cluster.nodes[0], cluster.nodes[-1]
    for n in cluster.nodes:
        n.socket = os.path.join(n.dir, "client.sock")
        n.extra["shm"] = f"{{socket: {n.socket}}}"
        # Nodes with different numbers of links refuse to link.
        n.extra["links"] = {"per_peer": 1 + n.index * (layout == "fallback"), "dead_after_ms": 10000}
    with cluster:
        if layout == "fallback":
            wait_until("both nodes use the gRPC fallback", WAIT_S, lambda: all(
                n.ready() and 0 < (s := n.stats("ringpost_stream_"))["stream_open"] == s["stream_on_fallback"]
                for n in cluster.nodes))
        else:
            cluster.join()
        prepare(producer, consumer)
        began = time.monotonic()
        with ThreadPoolExecutor(len(SCENARIOS)) as pool:
            list(pool.map(play, SCENARIOS))
        wait_until("every message is acked", WAIT_S, lambda: all(
            n.stats("ringpost_queue_messages")["queue_messages"] == 0 for n in cluster.nodes))
        print("recalled deliveries:", sum(n.stats("ringpost_queue_returns")["queue_returns"] for n in cluster.nodes))


if __name__ == "__main__":
    main(*sys.argv[1:])

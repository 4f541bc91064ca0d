#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Checks that a delayed nak after the crash of the dispatcher keeps the order of group_limit 1 and max_ack_pending 1.

usage: late_retry.py BINARIES
"""
import os
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.realpath(__file__)), "..", "harness"))
from nats_wire import API, MS, WAIT_S, connect
from cluster import free_port, wait_until

from members import RaftCluster

HOUR_NS = 3600000 * MS
# The max_ack_pending of each stream's consumer. A policy gives the stream "grouped" its group_limit.
STREAMS = {"grouped": 1000, "pending": 1}
VALUES = [b"1", b"2", b"3"]


def has_all_messages(client, stream):
    return client.request(f"{API}STREAM.INFO.{stream}").get("state", {}).get("messages") == len(VALUES)


def fill(client, stream):
    """Creates a durable stream with one message group, and makes the client's node the dispatcher."""
    wait_until("the stream exists", WAIT_S, lambda: "config" in client.add_stream(stream, storage="file", num_replicas=3))
    assert "config" in client.add_consumer(stream, max_ack_pending=STREAMS[stream], ack_wait=HOUR_NS)
    for value in VALUES:
        headers = {"Ringpost-Group": "account", "Nats-Msg-Id": value.decode()}
        wait_until("the message is stored", WAIT_S, lambda: "seq" in client.request(f"{stream}.k", value, headers))


def main(binaries):
    cluster = RaftCluster(binaries, 3, {"shards": {"idle": "adaptive"},
                                        "queues": {"rebalance_s": 0, "policies": [{"match": "grouped", "group_limit": 1}]}})
    for n in cluster.nodes:
        n.nats = f"127.0.0.1:{free_port()}"
        n.extra["nats"] = {"listen": n.nats}
    with cluster:
        cluster.wait_ready()
        dispatcher, survivor, _ = cluster.nodes
        producer, worker, firsts = connect(dispatcher.nats), connect(survivor.nats), {}
        for stream in STREAMS:
            fill(producer, stream)
            wait_until("the consumer is known", WAIT_S, lambda: "config" in worker.request(f"{API}CONSUMER.INFO.{stream}.w"))
            firsts[stream], = worker.fetch(stream)

        dispatcher.kill()
        for stream, first in firsts.items():
            wait_until("another node has taken over", WAIT_S, lambda: has_all_messages(worker, stream))
            worker.ack(first, f'-NAK {{"delay": {HOUR_NS}}}')
            assert not worker.fetch(stream, no_wait=True), stream

            worker.ack(first, "-NAK")
            for value in VALUES:
                message, = worker.fetch(stream)
                assert message.data == value, stream
                worker.ack(message)


main(sys.argv[1])

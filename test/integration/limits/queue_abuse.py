#!/usr/bin/python3
# SPDX-License-Identifier: Apache-2.0
"""Tests that one client of a queue cannot evade the queue's limits, or disturb the clients of other queues.

usage: queue_abuse.py BINARIES [SCENARIO...]
"""
import json
import os
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.realpath(__file__)), "..", "harness"))
from cluster import Cluster, need, wait_until
from queue_client import PATIENCE_S, Client, Consumer, pb, status_of

SMALL_NODE = {"limits": "{queue_memory_bytes: 4194304}"}
# The number of messages that may wait for a dead-letter queue without counting towards the depth.
ENDING_MAX = 4096


def counter(node, name):
    return node.stats("ringpost_" + name)[name]


def policies(*items):
    return {"queues": json.dumps({"policies": items})}


def unacked(binaries):
    """A consumer that never acks does not let its queue use up the reserve."""
    with Cluster(binaries, nodes=1, config=SMALL_NODE) as c:
        c.join()
        client = Client(c.nodes[0])
        consumer = Consumer("hog", ";prefetch=100000").start(c.nodes[0])
        while status_of(client.put, "/q/hog/p/a", bytes(20000)) == "OK":
            consumer.take()
        client.put("/q/small/p/a", bytes(30000))


def chunks(binaries):
    """A worker that ignores backpressure does not use up the reserve."""
    with Cluster(binaries, nodes=1, config=SMALL_NODE) as c:
        c.join()
        node, client = c.nodes[0], Client(c.nodes[0])
        client.put("/q/work/p/job", json.dumps({"v": 1, "ttl_ms": 600000, "reply_to": "replies"}))
        chunk = pb.PutRequest(key=b"/q/replies/p/job", value=bytes(20000))
        puts = []
        for _ in range(250):
            puts.append(client.kv.Put.future(chunk))
            # The dispatcher answers this call after it has accepted or refused the chunk.
            client.delete("/q/replies/p/none")
        assert counter(node, "queue_refused_memory") > 0
        client.put("/q/small/p/a", bytes(30000))


def reads(binaries):
    """Small requests for large messages do not overflow the stream between two nodes."""
    with Cluster(binaries, nodes=2) as c:
        c.join()
        near, far = Client(c.nodes[0]), Client(c.nodes[1])
        consumer = Consumer("large").start(c.nodes[0])
        keys = []
        for _ in range(2):
            near.put("/q/large/p/a", bytes(1500000))
            keys.append(consumer.take().key)
        resets = counter(c.nodes[0], "stream_resets")
        request = pb.RangeRequest(key=keys[0], count_only=True)
        gets = [far.kv.Range.future(request, timeout=PATIENCE_S) for _ in range(400)]
        statuses = [status_of(get.result) for get in gets]
        assert set(statuses) == {"OK"}, {status: statuses.count(status) for status in statuses}
        assert counter(c.nodes[0], "stream_resets") == resets
        acks = [pb.RequestOp(request_delete_range=pb.DeleteRangeRequest(key=key, prev_kv=True)) for key in keys]
        assert status_of(far.kv.Txn, pb.TxnRequest(success=acks)) == "INVALID_ARGUMENT"
        assert far.delete_batch(keys) == [1, 1]


def full_dead_letter_queue(binaries):
    """A queue whose dead letters are refused fills up, and then refuses puts."""
    config = policies({"match": "source", "depth_max": 1024, "ack_timeout_ms": 1, "deliveries_max": 1, "prefetch": 1024,
                       "dead_letter": "dead"}, {"match": "dead", "depth_max": 1})
    with Cluster(binaries, nodes=1, config=config) as c:
        c.join()
        node, client = c.nodes[0], Client(c.nodes[0])
        client.put("/q/dead/p/a")
        Consumer("source").start(node)
        for count in range(1024, ENDING_MAX + 1024 + 1, 1024):
            client.put_batch([(f"/q/source/p/{i}", "") for i in range(128)], times=8)
            wait_until("the messages time out", PATIENCE_S, lambda: counter(node, "queue_ack_timeouts") == count)
        assert status_of(client.put, "/q/source/p/a") == "RESOURCE_EXHAUSTED"


def zero_byte(binaries):
    """A dead letter whose message key has a zero byte can be replayed."""
    with Cluster(binaries, nodes=1, config=policies({"match": "source", "dead_letter": "dead"})) as c:
        c.join()
        node, client = c.nodes[0], Client(c.nodes[0])
        consumer = Consumer("source").start(node)
        client.put(b"/q/source/p/a\0b", "value")
        client.put(consumer.take().key, "reject")
        wait_until("the dead letter is stored", PATIENCE_S, lambda: counter(node, "queue_dead_letters") == 1)
        node.ctl("dead-letters", "replay", "dead")
        kv = consumer.take()
        assert kv.key.endswith(b"/a\0b") and kv.value == b"value", kv


def large_replay(binaries):
    """A replay to another node succeeds although its messages exceed the 64 MiB of a shard's pending commands."""
    count = 100
    config = policies({"match": "source", "dead_letter": "dead", "ttl_ms": 1, "bytes_max": 1 << 30},
                      {"match": "dead", "bytes_max": 1 << 30})
    # The small window makes the link slower than the replay.
    with Cluster(binaries, nodes=2, config=config | {"deliver": "{window_kib: 64}"}) as c:
        c.join()
        near, far = c.nodes
        for queue, home, other in (("source", far, near), ("dead", near, far)):
            Consumer(queue, ";prefetch=0").start(home)
            other.wait_dispatcher(queue, PATIENCE_S)
        client = Client(far)
        for i in range(count):
            client.put(f"/q/source/p/{i}", bytes(1400000))
        wait_until("the dead letters are stored", PATIENCE_S, lambda: counter(far, "queue_dead_letters") == count)
        assert f"{count} messages replayed" in near.ctl("dead-letters", "replay", "dead")


need("etcdctl")
for name in sys.argv[2:] or ("unacked", "chunks", "reads", "full_dead_letter_queue", "zero_byte", "large_replay"):
    globals()[name](sys.argv[1])

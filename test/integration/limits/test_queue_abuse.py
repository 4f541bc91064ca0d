# SPDX-License-Identifier: Apache-2.0
"""Tests that one client of a queue cannot evade the queue's limits, or disturb the clients of other queues."""
import json

import grpc
import pytest

from harness.common import MIB, WAIT_S, wait_until
from harness.queue_client import Client, Consumer, pb, status_of

SMALL_NODE = {"limits": "{queue_memory_bytes: 4194304}", "stop": {"grace_ms": 100}}
# The number of messages that may wait for a dead-letter queue without counting towards the depth.
DISCARDING_MAX = 4096


def policies(*items):
    return {"queues": {"policies": list(items)}, "stop": {"grace_ms": 100}}


@pytest.mark.repetition
@pytest.mark.cluster(config=SMALL_NODE)
def test_unacked(node, kv):
    """A consumer that never acks does not let its queue use up the reserve."""
    consumer = Consumer("hog", ";prefetch=100000").start(node)
    while status_of(kv.put, "/q/hog/p/a", bytes(20000)) == "OK":
        consumer.take()
    kv.put("/q/small/p/a", bytes(30000))


@pytest.mark.cluster(config=SMALL_NODE)
def test_chunks(node, kv):
    """A worker that ignores backpressure does not use up the reserve."""
    kv.put("/q/work/p/job", json.dumps({"v": 1, "ttl_ms": 600000, "reply_to": "replies"}))
    chunk = pb.PutRequest(key=b"/q/replies/p/job", value=bytes(20000))
    puts = []
    for _ in range(250):
        puts.append(kv.kv.Put.future(chunk))
        # The dispatcher answers this call after it has accepted or refused the chunk.
        kv.delete("/q/replies/p/none")
    assert node.stat("queue_refused_memory") > 0
    kv.put("/q/small/p/a", bytes(30000))


@pytest.mark.cluster(config={"stop": {"grace_ms": 100}})
def test_reads(cluster):
    """Small requests for large messages do not overflow the stream between two nodes."""
    near, far = Client(cluster.nodes[0]), Client(cluster.nodes[1])
    consumer = Consumer("large").start(cluster.nodes[0])
    keys = []
    for _ in range(6):
        near.put("/q/large/p/a", bytes(1500000))
        keys.append(consumer.take().key)
    resets = cluster.nodes[0].stat("stream_resets")
    request = pb.RangeRequest(key=keys[0], count_only=True)
    gets = [far.kv.Range.future(request, timeout=WAIT_S) for _ in range(400)]
    statuses = [status_of(get.result) for get in gets]
    assert set(statuses) == {"OK"}, {status: statuses.count(status) for status in statuses}
    assert cluster.nodes[0].stat("stream_resets") == resets
    acks = [pb.RequestOp(request_delete_range=pb.DeleteRangeRequest(key=key, prev_kv=True)) for key in keys]
    assert status_of(far.kv.Txn, pb.TxnRequest(success=acks)) == "INVALID_ARGUMENT"
    assert far.delete_batch(keys) == [1] * len(keys)


@pytest.mark.repetition
@pytest.mark.cluster(config={"max_request_bytes": 8 * MIB + 4096, "stop": {"grace_ms": 100}})
def test_reads_of_several_queues(cluster):
    """Concurrent requests for the largest messages of several queues do not overflow the stream either."""
    near, far = Client(cluster.nodes[0]), Client(cluster.nodes[1])
    consumers = [Consumer(f"large{i}").start(cluster.nodes[0]) for i in range(10)]
    requests = []
    for i, consumer in enumerate(consumers):
        near.put(f"/q/large{i}/p/a", bytes(8 * MIB))
        requests.append(pb.RangeRequest(key=consumer.take().key, count_only=True))
    resets = cluster.nodes[0].stat("stream_resets")
    gets = [far.kv.Range.future(request, timeout=WAIT_S) for request in requests * 5]
    assert {status_of(get.result) for get in gets} == {"OK"}
    assert cluster.nodes[0].stat("stream_resets") == resets


@pytest.mark.cluster(config=policies(
    {"match": "source", "depth_max": 1024, "ack_timeout_ms": 1, "deliveries_max": 1, "prefetch": 1024, "dead_letter": "dead"},
    {"match": "dead", "depth_max": 1}))
def test_full_dead_letter_queue(node, kv):
    """A queue whose dead letters are refused fills up, and then refuses puts."""
    kv.put("/q/dead/p/a")
    Consumer("source").start(node)
    for count in range(1024, DISCARDING_MAX + 1024 + 1, 1024):
        kv.put_batch([(f"/q/source/p/{i}", "") for i in range(128)], times=8)
        node.wait_stat("queue_ack_timeouts", count)
    assert status_of(kv.put, "/q/source/p/a") == "RESOURCE_EXHAUSTED"


@pytest.mark.cluster(config=policies({"match": "source", "dead_letter": "dead"}))
def test_zero_byte(node, kv):
    """A dead letter whose message key has a zero byte can be replayed."""
    consumer = Consumer("source").start(node)
    kv.put(b"/q/source/p/a\0b", "value")
    kv.put(consumer.take().key, "reject")
    node.wait_stat("queue_dead_letters", 1)
    node.ctl("dead-letters", "replay", "dead")
    message = consumer.take()
    assert message.key.endswith(b"/a\0b") and message.value == b"value"


# The small window makes the link slower than the replay.
@pytest.mark.repetition
@pytest.mark.cluster(config={"deliver": {"window_kib": 64}} | policies(
    {"match": "source", "dead_letter": "dead", "ttl_ms": 1, "bytes_max": 1 << 30}, {"match": "dead", "bytes_max": 1 << 30}))
def test_large_replay(cluster):
    """A replay to another node succeeds although its messages exceed the 64 MiB of a shard's pending commands."""
    count = 100
    near, far = cluster.nodes
    for queue, home, other in (("source", far, near), ("dead", near, far)):
        Consumer(queue, ";prefetch=0").start(home)
        other.wait_dispatcher(queue)
    client = Client(far)
    for i in range(count):
        client.put(f"/q/source/p/{i}", bytes(1400000))
    far.wait_stat("queue_dead_letters", count)
    assert f"{count} messages replayed" in near.ctl("dead-letters", "replay", "dead")


def fill(client, queue):
    """Puts messages of 1 MiB until the memory is used up, and returns their number."""
    for i in range(1000):
        try:
            client.put(f"/q/{queue}/producer/t{i}", bytes(MIB))
        except grpc.RpcError as e:
            assert e.code() == grpc.StatusCode.RESOURCE_EXHAUSTED
            assert e.details().startswith(f'queue "{queue}": queue is full: limits.queue_memory_bytes')
            return i
    pytest.fail(f"{queue} takes more than 1000 MiB")


def free_share(node):
    return 1 - node.stat("queue_memory_bytes") / node.stat("queue_memory_limit_bytes")


def pass_messages(source, target, queue, count):
    """Opens a new consumer at `target`, puts messages at `source`, and checks the delivery and ack of each."""
    producer, acker, consumer = Client(source), Client(target), Consumer(queue).start(target)
    for i in range(count):
        producer.put(f"/q/{queue}/producer/m{i}", f"{queue}-{i}")
        message = consumer.take()
        assert message.value.decode() == f"{queue}-{i}" and acker.delete(message.key) == 1
    consumer.disconnect()


@pytest.mark.long
@pytest.mark.cluster(port="vhost", config={"limits": "{queue_bytes: 1 GiB, queue_memory_bytes: 32 MiB}"}, in_memory=True)
def test_memory_full(cluster):
    """Unconsumed queues use up a node's memory. Other queues keep working, consumers connect, and a peer rejoins."""
    a, b = cluster.nodes
    first = fill(Client(a), "hog0")
    assert first >= 24 and fill(Client(a), "hog1") == 0
    assert free_share(a) > 1 / 16
    # The dispatcher's refusal reaches the requester at the other node.
    b.wait_dispatcher("hog0")
    stored = first + fill(Client(b), "hog0")
    assert stored <= 28
    for source, target in ((a, a), (a, b), (b, a), (b, b)):
        pass_messages(source, target, f"busy{source.index}{target.index}", 10)
    b.stop()
    pass_messages(a, a, "alone", 5)
    b.start()
    cluster.join()
    pass_messages(a, b, "again", 5)
    assert a.stat("queue_refused_memory") >= 3

    client, consumer = Client(b), Consumer("hog0").start(b)
    for _ in range(stored):
        assert client.delete(consumer.take().key) == 1
    wait_until("the memory is free again", lambda: free_share(a) > 0.95)
    assert fill(Client(a), "hog3") >= first - 1


@pytest.mark.cluster(config={**SMALL_NODE, "queues": {"resume_ms": 100}})
def test_mass_redelivery(node, kv):
    """Puts leave the memory that unacked messages need when they come back."""
    consumer = Consumer("hog", ";prefetch=100000").start(node)
    for value in b"", bytes(1000):
        batch = [(f"/q/hog/p/{i}", value) for i in range(100)]
        for _ in range(70):
            status_of(kv.put_batch, batch)
    assert node.stat("queue_refused_memory") > 0
    for _ in range(5000):
        consumer.take()
    consumer.disconnect()
    node.wait_stat("queue_unacked", 0)
    assert node.stat("queue_memory_bytes") <= 4 * MIB
    kv.put("/q/small/p/a", bytes(30000))

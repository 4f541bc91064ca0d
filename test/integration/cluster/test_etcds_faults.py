# SPDX-License-Identifier: Apache-2.0
"""Tests that Ringpost does not have the known faults of etcds, the design that it derives from."""
import time
import uuid

import pytest
from etcd3.etcdrpc import rpc_pb2 as pb

from harness.cluster import Cluster, consumer_key
from harness.common import WAIT_S, wait_until
from harness.queue_client import status_of
from integration.cluster.keys import (client, delete, keep_at, put, states, value, wait_consumers, wait_record,
                                      wait_value)


def messages(*nodes):
    return sum(n.stat("queue_messages") for n in nodes)


def serves_a_queue(node):
    w = node.watch(consumer_key("jobs"))
    put(node, "/q/jobs/producer/one", "hello")
    delete(node, w.wait("hello"))


@pytest.mark.cluster(in_memory=True)
def test_forwarded_ack_on_dispatcher(cluster):
    """A forwarded message can be acked on the dispatcher's own node.

    In etcds the message kept the forwarder's id, so the ack found nothing and the message was redelivered.
    """
    a, b = cluster.nodes
    w = b.watch(consumer_key("jobs"))
    wait_record([a], "/q/jobs", b)
    put(a, "/q/jobs/producer/one", "hello")
    assert delete(b, w.wait("hello")) == 1
    assert messages(a, b) == 0
    time.sleep(1.5)
    assert w.lines().count("PUT") == 1


def remote_consumer(queue, dispatcher, node):
    """Returns a consumer on `node` of a queue that stays at `dispatcher`."""
    keep_at(queue, dispatcher)
    w = node.watch(consumer_key(queue))
    wait_consumers(dispatcher, queue, here=1, elsewhere=1)
    return w


@pytest.mark.cluster(in_memory=True)
def test_consumer_dead_before_ack(cluster):
    """The unacked messages of a dead consumer are redelivered. etcds lost them or kept them forever."""
    a, b = cluster.nodes
    for queue in ("dead-consumer", "dead-node"):
        w = remote_consumer(queue, a, b)
        put(a, f"/q/{queue}/producer/one", "hello")
        w.wait("hello")
        victim = w.process if queue == "dead-consumer" else b
        victim.kill()
        assert delete(a, a.watch(consumer_key(queue)).wait("hello")) == 1
        assert messages(*cluster.running()) == 0


@pytest.mark.cluster(nodes=3, in_memory=True)
def test_registry_of_an_unreachable_node(cluster, freeze):
    """A node that was unreachable catches up with the registry's writes and deletes. In etcds it stayed stale."""
    a, b, d = cluster.nodes
    old = b.watch(consumer_key("old"))
    wait_record([a, d], old.key, b)
    with freeze(d):
        for n in (a, b):
            n.wait_stat("repl_peers_online", 1)
        new = b.watch(consumer_key("new"))
        wait_record([a], "/q/new", b)
        old.stop()
        wait_value(a, old.key, "")
    d.wait_stat("repl_peers_online", 2)
    wait_record([d], "/q/new", b)
    wait_record([d], new.key, b)
    wait_value(d, old.key, "")
    put(d, "/q/new/producer/x", "by the one that was away")
    assert delete(b, new.wait("by the one that was away")) == 1


@pytest.mark.cluster(in_memory=True)
def test_ack_after_a_move(cluster):
    """An ack removes the right message after the queue has moved.

    In etcds the ack went to the old dispatcher, or removed another message with the same id at the new one.
    """
    a, b = cluster.nodes
    w = remote_consumer("jobs", a, b)
    for i in range(3):
        put(a, f"/q/jobs/producer/m{i}", f"first {i}")
    keys = [w.wait(f"first {i}") for i in range(3)]
    # The queue moves to B, which assigns the ids of the next messages.
    a.ctl("drain", "--seconds", WAIT_S)
    wait_record([b], "/q/jobs", b)
    for i in range(3):
        put(b, f"/q/jobs/producer/n{i}", f"second {i}")
    late = [w.wait(f"second {i}") for i in range(3)]
    assert delete(b, keys[1]) == 1
    assert delete(a, keys[0]) == 1
    assert messages(a, b) == 4
    assert delete(b, keys[0]) == 0
    for key in (keys[2], *late):
        assert value(b, key), "an ack removed the wrong message"
        assert delete(b, key) == 1
    assert messages(a, b) == 0 and w.lines().count("PUT") == 6


@pytest.mark.cluster(in_memory=True)
def test_delete_that_looks_like_an_ack(node):
    """Deleting an ordinary key never acks a message. etcds took any key ending in /<number>/<key> for an ack."""
    w = node.watch(consumer_key("jobs"))
    put(node, "/q/jobs/producer/one", "hello")
    who, number = w.wait("hello").split("/")[4:6]
    for key in (f"/app/jobs/{number}/one", f"/x/jobs/c/{who}/{number}/one", f"q/jobs/{number}/one", f"//q/jobs/{number}/one"):
        put(node, key, "mine")
        assert delete(node, key) == 1
        assert messages(node) == 1, key
    # Another queue, another message id, another consumer and a range do not ack the message either.
    assert delete(node, f"/q/other/{number}/one") == 0
    assert delete(node, f"/q/jobs/{int(number) + 1}/one") == 0
    assert status_of(delete, node, f"/q/jobs/c/{uuid.uuid4()}/{number}/one") != "OK"
    node.etcdctl("del", "--prefix", f"/q/jobs/{number}", check=False)
    assert messages(node) == 1
    assert delete(node, f"/q/jobs/{number}/one") == 1
    assert messages(node) == 0


@pytest.mark.cluster(config={"readonly_prefix": "locked/"}, in_memory=True)
def test_forged_x_peer(cluster):
    """The x-peer metadata gives a client no privileges.

    etcds treated such a client as a peer, whose writes bypassed all rules and were not replicated.
    """
    a, b = cluster.nodes

    def status(path, body=b""):
        return client(a).channel.unary_unary(path).future(body, metadata=[("x-peer", str(b.node_id))]).code().name

    before = a.stat("etcd_peer_unauthenticated")
    assert status("/etcdserverpb.KV/Put", pb.PutRequest(key=b"forged", value=b"x").SerializeToString()) == "OK"
    wait_value(b, "forged", "x")
    assert status("/etcdserverpb.KV/Put", pb.PutRequest(key=b"locked/key").SerializeToString()) == "PERMISSION_DENIED"
    assert status("/ringpost.v1.Peer/Apply") == "PERMISSION_DENIED"
    assert status("/ringpost.v1.Peer/DeliverOne") == "PERMISSION_DENIED"
    assert a.stat("etcd_peer_unauthenticated") >= before + 3


@pytest.mark.repetition
@pytest.mark.cluster(nodes=3, config={"links": {"dead_after_ms": 15000}, "repl": "{ack_ms: 500}"}, in_memory=True)
def test_hung_peer_and_a_put(cluster, freeze):
    """A hung peer delays a put only by repl.ack_ms. In etcds a put waited for every peer indefinitely."""
    a, b, d = cluster.nodes
    with freeze(b, d):
        put(a, "key", "value")
        assert a.stat("repl_peers_online") == 2, "the put has waited until the peers counted as dead"
        # The claim of a new queue may wait until a hung arbiter counts as dead.
        serves_a_queue(a)
    for n in (b, d):
        wait_value(n, "key", "value")


@pytest.mark.cluster(in_memory=True)
def test_slow_peer_recovers(cluster, freeze):
    """A peer that timed out comes online again by itself. In etcds it stayed down until a restart."""
    a, b = cluster.nodes
    for text in ("first", "second"):
        with freeze(b):
            a.wait_stat("repl_peers_online", 0)
            put(a, "while-it-slept", text)
        for n in (a, b):
            n.wait_stat("repl_peers_online", 1)
    assert states(a) == {"n0": "online", "n1": "online"}
    wait_value(b, "while-it-slept", "second")


def test_first_node_alone():
    """The first node of a cluster serves clients without its peers. In etcds it waited for a peer to sync with."""
    c = Cluster(nodes=3, in_memory=True)
    a, b, d = c.nodes
    a.start()
    wait_until("the node serves alone", a.ready)
    put(a, "first", "alone")
    serves_a_queue(a)
    b.start()
    d.start()
    c.join()
    for n in (b, d):
        wait_value(n, "first", "alone")
    assert not c.stop_all()

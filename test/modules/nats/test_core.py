# SPDX-License-Identifier: Apache-2.0
"""Core NATS between shards and nodes.

A node deals its connections out to the shards in turn, so clients that connect one after the other are on different shards.
"""
import collections
import concurrent.futures
import contextlib
import itertools
import os
import select
import socket
import threading
import time

import pytest

from harness.common import MIB, WAIT_S, wait_until
from harness.nats_wire import Client, Closed, connect, frame, header_block, make_cluster
from modules.nats.core_clients import ask, catch_up, has_responders, publish, received, serials, subscribe

# The ways in which a member joins a queue group and leaves it again. Closing the connection ends what is left.
VISITS = [
    [b"SUB work g 1\r\n", b"UNSUB 1\r\n"] * 10,
    [b"SUB work g 1\r\nPING\r\n", b"UNSUB 1\r\nPING\r\n"] * 10,
    [b"SUB work g %d\r\nUNSUB %d 1\r\n" % (sid, sid) for sid in range(20)],
    [b"SUB work g 1\r\nPING\r\n"],
]


def next_request(workers):
    """Waits for a message at any of the (client, sid) pairs, and returns the index and the message."""
    for _ in range(WAIT_S * 100):
        for i, (client, sid) in enumerate(workers):
            client.flush()
            if client.mail[sid]:
                return i, client.take(sid)
        select.select([client.sock for client, _ in workers], [], [], 0.01)
    raise AssertionError("no worker has got the message")


def check_large_messages(requester, worker):
    """Messages of all sizes arrive intact and in order, also at a worker that reads nothing until all are sent."""
    sid = subscribe(worker, "large", "g")
    catch_up(requester, worker)
    values = [os.urandom(size) for size in [0, 1, 4096, 70000] + [MIB] * 6 + [64] * 500]
    inboxes = [ask(requester, "large", v) for v in values]
    for _ in values:
        m = worker.take(sid)
        worker.send(frame(m.reply, m.data))
    assert [requester.take(inbox).data for inbox in inboxes] == values


def check_least_loaded(requesters, clients):
    """Members that owe an answer get no request while another member owes none, whichever shard asks."""
    workers = [(c, subscribe(c, "pool", "g")) for c in clients]
    for requester, client in itertools.product(requesters, clients):
        catch_up(requester, client)
    held, began = {}, time.monotonic()
    for requester, _ in zip(itertools.cycle(requesters), workers):
        inbox = ask(requester, "pool")
        i, m = next_request(workers)
        held[i] = (requester, inbox, m)
    assert len(held) == len(workers)
    for free in (1, 1, 0, len(workers) - 1) * 3:
        requester, inbox, m = held[free]
        workers[free][0].send(frame(m.reply))
        requester.take(inbox)
        requester = requesters[next(serials) % len(requesters)]
        inbox = ask(requester, "pool")
        i, m = next_request(workers)
        # The first requests stop counting after 10 s.
        assert i == free or time.monotonic() - began >= 10, (i, free)
        held[i] = (requester, inbox, m)
    # Messages without a reply subject go round-robin, whatever the load.
    requesters[0].send(frame("pool") * 5 * len(workers))
    assert set(collections.Counter(next_request(workers)[0] for _ in range(5 * len(workers))).values()) == {5}


@pytest.mark.core
def test_subscriptions_and_queue_groups_span_shards(start):
    node, = start(make_cluster()).nodes
    a, b, c = connect(node.nats), Client(node.nats), Client(node.nats)
    # After PONG, every shard knows a subscription, and knows that a subscription has ended.
    for i in range(200):
        sid = subscribe(a, f"fresh.{i}")
        assert has_responders(b, f"fresh.{i}") and a.take(sid)
        a.end(sid)
        a.flush()
        assert not has_responders(c, f"fresh.{i}")

    # The members of a group may have different patterns, and each group gets a copy.
    members = [(a, subscribe(a, "w.1", "g")), (b, subscribe(b, "w.*", "g")), (c, subscribe(c, "w.>", "h"))]
    block = header_block({"A": "1"})
    c.send(frame("w.1", headers=block) * 10)
    c.flush()
    assert [[m.headers for m in received(*member)] for member in members] == [[block] * 5, [block] * 5, [block] * 10]

    check_large_messages(a, b)
    check_least_loaded([a, b, c], [Client(node.nats) for _ in range(4)])
    assert node.stat("nats_core_dropped") == 0


def test_a_slow_consumer_is_closed_alone_and_subscriptions_end_with_their_connection(start):
    node, = start(make_cluster(options=f"memory_bytes: {1024 * MIB}")).nodes
    publisher, deaf, reader = connect(node.nats), Client(node.nats), Client(node.nats)
    subscribe(deaf, "flood")
    sid = subscribe(reader, "flood")
    for _ in range(80):
        publisher.send(frame("flood", bytes(MIB)))
        assert len(reader.take(sid).data) == MIB
    with contextlib.suppress(Closed, ValueError):
        deaf.wait_closed()
    assert node.stat("nats_slow_clients") == 1

    count = 10000
    reader.send(b"".join(b"SUB one.%d one%d\r\n" % (i, i) for i in range(count)))
    reader.flush()
    assert node.stat("nats_subscriptions") == count + 1
    publish(publisher, f"one.{count - 1}")
    assert reader.take(f"one{count - 1}")
    reader.close()
    node.wait_stat("nats_subscriptions", 0)
    wait_until("every shard knows that", lambda: not has_responders(publisher, f"one.{count - 1}"))


def visit_group(node, done):
    """Joins and leaves a queue group until `done` is set, and returns the payloads that have arrived."""
    payloads = []
    for visit in itertools.takewhile(lambda _: not done.is_set(), itertools.cycle(VISITS)):
        client = Client(node.nats)
        for lines in visit:
            client.send(lines)
            while b"PING" in lines and client.read() != "PONG":
                pass
        client.sock.shutdown(socket.SHUT_WR)
        client.wait_closed()
        client.close()
        payloads += [m.data for box in client.mail.values() for m in box]
    return payloads


def publish_during_churn(publisher, staying, nodes_of_visitors):
    payloads = [b"%d" % i for i in range(10000)]
    done = threading.Event()
    with concurrent.futures.ThreadPoolExecutor(len(nodes_of_visitors)) as pool:
        visitors = [pool.submit(visit_group, node, done) for node in nodes_of_visitors]
        try:
            for first in range(0, len(payloads), 100):
                publisher.send(b"".join(frame("work", p) for p in payloads[first:first + 100]))
                publisher.flush()
                staying.flush()
        finally:
            done.set()
        got = [p for visitor in visitors for p in visitor.result()]

    def has_all():
        got.extend(m.data for m in received(staying, "stays"))
        return len(got) >= len(payloads)

    wait_until("all messages have arrived", has_all)
    assert sorted(got) == sorted(payloads)


def check_churn(one, two):
    """A queue group gets each message once while one member stays, and the others come and go."""
    staying, near, far = connect(one.nats), Client(one.nats), connect(two.nats)
    staying.subscribe("work", "g", "stays")
    catch_up(far, staying)
    publish_during_churn(near, staying, [one] * 6)
    publish_during_churn(far, staying, [one, two] * 3)
    assert one.stat("nats_core_dropped") == two.stat("nats_core_dropped") == 0


def test_interest_follows_churn_zones_silence_restarts_and_drains(start, freeze):
    cluster = make_cluster(2, links={"dead_after_ms": 3000}, local_prefix="[/nats/local.]", in_memory=True)
    one, two = cluster.nodes
    two.extra["shards"] = '{idle: adaptive, cpus: "0,1"}'
    start(cluster)
    here, there = [connect(one.nats) for _ in range(3)], [connect(two.nats) for _ in range(2)]
    publish(here[0], "unwanted")
    assert one.stat("nats_core_forwarded") == 0
    check_churn(one, two)

    # The inbox of each request is new, and another connection answers twice.
    for i, (requester, worker) in enumerate([*itertools.product(here, there), *itertools.product(there, here)]):
        sid = subscribe(worker, f"ask.{i}.>")
        catch_up(requester, worker)
        for _ in range(20):
            inbox = ask(requester, f"ask.{i}.x")
            worker.send(frame(worker.take(sid).reply, "1") * 2)
            assert requester.take(inbox).data == requester.take(inbox).data == b"1"
    check_large_messages(here[0], there[1])
    check_least_loaded(here, [Client(n.nats) for n in (one, two, two, one)])

    local, shared = subscribe(there[0], "local.x"), subscribe(there[0], "shared.x")
    catch_up(here[0], there[0])
    assert not has_responders(here[0], "local.x") and has_responders(there[1], "local.x")
    publish(here[0], "shared.x")
    assert there[0].take(shared) and len(received(there[0], local)) == 1

    # A silent node loses its interest, and regains the interest when the links are back.
    with freeze(two):
        wait_until("the silent node's interest is gone", lambda: not has_responders(here[1], "shared.x"))
    wait_until("the interest is back", lambda: has_responders(here[1], "shared.x"))

    sid = subscribe(here[2], "lasting")
    two.kill()
    wait_until("the dead node's interest is gone", lambda: not has_responders(here[1], "shared.x"))
    two.start()
    cluster.join()
    for client in (connect(two.nats), connect(two.nats)):
        wait_until("the new node knows the interest", lambda c=client: has_responders(c, "lasting"))
        assert here[2].take(sid)

    # A draining node gives new requests to other members, and waits for the answer that its member owes.
    leaving = Client(two.nats)
    old = subscribe(leaving, "drain", "g")
    catch_up(here[0], leaving)
    inbox = ask(here[0], "drain")
    owed = leaving.take(old)
    new = subscribe(here[1], "drain", "g")
    catch_up(leaving, here[1])
    drain = threading.Thread(target=two.ctl, args=["drain"])
    drain.start()
    while not leaving.infos[-1]["ldm"]:
        leaving.read()
    here[0].send(frame("drain") * 4)
    leaving.send(frame(owed.reply, "late"))
    assert here[0].take(inbox).data == b"late" and [here[1].take(new) for _ in range(4)]
    assert leaving.wait_closed() == "" and not leaving.mail[old]
    drain.join()

# SPDX-License-Identifier: Apache-2.0
"""Streams and consumers across the nodes of a cluster, through drains and crashes."""
import base64
import concurrent.futures
import json
import os
import re
import time

import pytest

from harness.common import KIB, wait_until
from harness.nats_wire import API, MS, connect, exchange, frame, make_cluster
from modules.nats.sockets import login_error
from modules.nats.streams import HOUR, SIZES

NO_CONSUMER, NO_MESSAGE = 10014, 10037


def info(client, stream):
    return client.request(f"{API}CONSUMER.INFO.{stream}.w")


def error_of(reply):
    return reply.get("error", {}).get("err_code")


def wait_urls(client, nodes):
    def urls():
        client.flush()
        return sorted(client.infos[-1]["connect_urls"])
    wait_until("the client knows the serving nodes", lambda: urls() == sorted(n.nats for n in nodes))


def test_a_drain_repeats_no_message_and_streams_outlive_their_dispatcher(start):
    a, b, c = start(make_cluster(3, in_memory=True)).nodes
    worker, producer = connect(a.nats), connect(b.nats)
    worker.add_queue("s", ack_wait=HOUR)
    assert not worker.fetch("s", no_wait=True)
    wait_until("the stream has replicated", lambda: "config" in info(producer, "s"))
    exchange(producer, worker, "s", SIZES)
    wait_urls(worker, [a, b, c])
    first = producer.must("s.k", "one", {"Nats-Msg-Id": "1"})
    producer.must("s.k", "two")
    m, = worker.fetch("s")

    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        drain = pool.submit(a.ctl, "drain")
        while not worker.infos[-1]["ldm"]:
            worker.read()
        assert a.nats not in worker.infos[-1]["connect_urls"]
        # The ack counts at either node, whether or not the old connection has closed by now.
        other = connect(c.nats)
        other.ack(m)
        assert worker.wait_closed() == "" and login_error(a.nats) is not None
        drain.result()
    a.wait_stat("queue_messages", 0)
    assert producer.must("s.k", "one", {"Nats-Msg-Id": "1"}) == {**first, "duplicate": True}
    m, = other.fetch("s", 5, no_wait=True)
    assert (m.data, m.meta[0]) == (b"two", 1)

    wait_until("the queue has followed its consumer", lambda: (b.stat("queue_messages"), c.stat("queue_messages")) == (0, 1))
    sid = producer.pull("s")
    c.kill()
    wait_until("the stream has a new dispatcher", lambda: producer.depth("s") == 0)
    wait_urls(producer, [])
    producer.must("s.k", "three")
    # An ack for a message of the dead dispatcher must not remove a message of the new one.
    producer.request(m.reply, "+ACK")
    assert producer.take(sid).data == b"three" and producer.depth("s") == 1


def test_max_ack_pending_and_the_advisory_span_nodes_and_a_drain(start):
    cluster = start(make_cluster(3, in_memory=True))
    clients = [connect(n.nats) for n in cluster.nodes]
    clients[2].subscribe("$JS.EVENT.ADVISORY.>", sid="advisories")
    clients[0].add_queue("s", max_ack_pending=2, max_deliver=2, ack_wait=HOUR)
    wait_until("the consumer is known", lambda: all("config" in info(c, "s") for c in clients))
    for text in "abcd":
        clients[0].must("s.k", text)
    a, b = clients[0].fetch("s", 2)
    assert (a.meta[4], b.meta[4]) == (3, 2)
    clients[0].ack(a, f'-NAK {{"delay": {HOUR}}}')
    clients[0].ack(b, "-NAK")
    b, = clients[1].fetch("s")
    assert not clients[2].fetch("s", no_wait=True)
    clients[1].ack(b, "-NAK")
    assert json.loads(clients[2].take("advisories").data)["stream_seq"] == b.meta[1]

    clients[0].close()
    cluster.nodes[0].ctl("drain")
    assert clients[1].fetch("s")[0].data == b"c" and not clients[2].fetch("s", no_wait=True)
    state = info(clients[2], "s")
    assert (state["num_ack_pending"], state["num_pending"], clients[2].depth("s")) == (2, 1, 4)


def test_sequence_numbers_name_messages_after_the_queue_has_moved(start):
    def get(**request):
        reply = worker.request(f"{API}STREAM.MSG.GET.s", request)
        return base64.b64decode(reply["message"]["data"]) if "message" in reply else error_of(reply)

    near, far = start(make_cluster(2, in_memory=True)).nodes
    producer, worker, stranger = connect(near.nats), connect(far.nats), connect(far.nats)
    producer.add_stream("s", allow_direct=True)
    producer.add_consumer("s", ack_wait=HOUR)
    large = os.urandom(1000 * KIB)
    first = producer.must("s.large", large)["seq"]
    for i in range(1, 6):
        producer.must("s.before", str(i))
    wait_until("the consumer has replicated", lambda: "config" in info(worker, "s"))
    assert get(seq=first) == large and worker.take(worker.start(f"{API}DIRECT.GET.s.s.large")).data == large

    # The transfer starts a new epoch, so the queue then has ids of two epochs.
    producer.close()
    near.ctl("drain")
    later = [worker.must("s.after", str(i))["seq"] for i in range(6, 11)]
    assert [get(seq=n) for n in (first + 3, later[0], later[-1] + 1)] == [b"3", b"6", NO_MESSAGE]
    assert worker.fetch("s")[0].data == large and get(seq=first) == large
    for n in (first, first + 1, later[-1]):
        assert worker.must(f"{API}STREAM.MSG.DELETE.s", {"seq": n})["success"] and get(seq=n) == NO_MESSAGE
    assert (get(seq=first, next_by_subj=">"), get(last_by_subj="s.before"), get(last_by_subj=">")) == (b"2", b"5", b"9")

    # An ack subject has no epoch, and works from any connection.
    messages = worker.fetch("s", 8)
    assert all(len(m.reply.split(".")) == 9 for m in messages)

    worker.ack(messages[0])
    worker.ack(messages[7])
    stranger.send(frame(messages[3].reply, "+ACK") + frame(messages[4].reply, "+ACK"))
    stranger.ack(messages[1], "+TERM")
    stranger.must(messages[6].reply, "+ACK")
    stranger.ack(messages[2], "-NAK")
    stranger.ack(messages[5], "-NAK")
    assert stranger.depth("s") == 2
    assert [m.meta[:2] for m in worker.fetch("s", 2)] == [[2, messages[i].meta[1]] for i in (2, 5)]


def check_push_group(near, far):
    """The members of a queue group on all shards of two nodes share a push consumer's messages."""
    admin = connect(near.nats)
    workers = [connect(node.nats) for node in (near, near, far, far)]
    admin.add_queue("s", deliver_subject="to.s", deliver_group="g", ack_wait=HOUR)
    workers[0].subscribe("to.s", "g", "early")
    wait_until("the other node sees the subscriber", lambda: info(workers[2], "s").get("push_bound"))
    workers[0].end("early")
    wait_until("the consumer is unbound", lambda: "push_bound" not in info(workers[2], "s"))

    members = [(w, w.subscribe("to.s", "g", sid)) for w in workers for sid in ("a", "b")]
    received, published, unacked = {member: [] for member in members}, [], []

    def collect():
        for w, sid in members:
            w.flush()
            while w.mail[sid]:
                m = w.mail[sid].popleft()
                received[w, sid].append(m.data)
                unacked.append((w, m))
        # The dispatcher would prefer the idle workers of its own node, so acks wait until all are busy.
        while unacked and all(received.values()):
            w, m = unacked.pop()
            w.send(frame(m.reply, "+ACK"))
        return sum(map(len, received.values())) >= len(published)

    def publish(count):
        values = [b"%d" % (len(published) + i) for i in range(count)]
        published.extend(values)
        admin.send(b"".join(frame("s.k", value) for value in values))
        wait_until("the members have all messages", collect)

    wait_until("every member has got a message", lambda: publish(1) or all(received.values()))
    # That is more than max_ack_pending.
    publish(3000)
    assert sorted(sum(received.values(), [])) == sorted(published)
    wait_until("the stream is empty", lambda: admin.depth("s") == 0)

    # The message of a closed connection goes to another member.
    for w in workers[:3]:
        w.close()
    admin.must("s.k", "last")
    wait_until("the last worker has the message",
               lambda: workers[3].flush() or workers[3].mail["a"] or workers[3].mail["b"])
    workers[3].close()
    assert admin.take(admin.subscribe("to.s", "g", "late")).data == b"last"
    admin.must(f"{API}STREAM.DELETE.s")


def follow(node, last):
    """Subscribes at a node, waits for a heartbeat that names the last message, and receives the next message.

    Returns the client, and the consumer sequence and the stream sequence of that message.
    """
    def heartbeat():
        return [int(number) for number in re.findall(rb"Nats-Last-(?:Consumer|Stream): (\d+)", client.take(sid).headers)]

    client = connect(node.nats)
    sid = client.subscribe("to.t")
    wait_until("the heartbeat names the last message", lambda: heartbeat() == last)
    client.must("t.k")
    while (message := client.take(sid)).status:
        pass
    client.ack(message)
    assert message.meta[2] == last[0] + 1
    return client, [message.meta[2], message.meta[1]]


def check_push_sequence(near, far):
    """The sequence of a push consumer continues on every shard and node, and starts afresh with a new consumer."""
    admin = connect(far.nats)
    options = {"deliver_subject": "to.t", "idle_heartbeat": 100 * MS}
    admin.add_queue("t", **options)
    last = [0, 0]
    for node in (near, near, near, far, near):
        client, last = follow(node, last)
        client.close()
        wait_until("the subscription has ended", lambda: "push_bound" not in admin.must(f"{API}CONSUMER.INFO.t.w"))

    admin.add_consumer("t", description="updated", **options)
    client, last = follow(near, last)
    near.ctl("drain")
    client, last = follow(far, last)

    admin.must(f"{API}CONSUMER.DELETE.t.w")
    client.close()
    admin.add_consumer("t", **options)
    follow(far, [0, 0])


def test_push_consumers_span_nodes(start):
    near, far = start(make_cluster(2, in_memory=True)).nodes
    check_push_group(near, far)
    check_push_sequence(near, far)


@pytest.mark.long
def test_a_consumer_expires_only_when_no_node_uses_it(start):
    near, far = start(make_cluster(2, in_memory=True)).nodes
    admin, worker = connect(near.nats), connect(far.nats)
    used = ("pull", "push", "work")
    for stream in (*used, "idle"):
        worker.add_stream(stream)
    wait_until("the streams have replicated", lambda: admin.must(f"{API}STREAM.NAMES")["total"] == 4)
    admin.must("work.k")
    # The consumers get their threshold when they are already in use.
    worker.add_consumer("pull")
    worker.add_consumer("work", ack_wait=HOUR)
    unacked, = worker.fetch("work")
    pull, push = worker.pull("pull"), worker.subscribe("_INBOX.to")
    worker.add_consumer("pull", inactive_threshold=2000 * MS)
    worker.add_consumer("push", inactive_threshold=2000 * MS, deliver_subject="_INBOX.to")
    worker.add_consumer("work", inactive_threshold=2000 * MS, ack_wait=HOUR)

    # The deletion of an unused consumer shows that the threshold of the others has passed too.
    began = time.monotonic()
    assert "config" in admin.add_consumer("idle", inactive_threshold=4000 * MS)
    wait_until("the unused consumer is deleted", lambda: error_of(info(admin, "idle")) == NO_CONSUMER)
    assert time.monotonic() - began >= 4
    assert all("config" in info(admin, stream) for stream in used)

    began = time.monotonic()
    worker.ack(unacked)
    worker.end(pull)
    worker.end(push)
    wait_until("a consumer is deleted", lambda: any(error_of(info(admin, stream)) for stream in used))
    assert time.monotonic() - began >= 1
    wait_until("all nodes have deleted the consumers", lambda: all(
        error_of(info(c, stream)) == NO_CONSUMER for c in (admin, worker) for stream in used))

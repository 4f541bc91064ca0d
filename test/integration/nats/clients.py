#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Tests the details of the protocol on which client libraries and monitoring tools rely, against real nodes.

usage: clients.py BINARIES SCENARIO

SCENARIO is the name of a function in this file. test/clients has the tests with the libraries themselves.
"""
import contextlib
import os
import re
import signal
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.realpath(__file__)), "..", "harness"))
from nats_wire import API, MS, WAIT_S, connect, frame, make_cluster
from cluster import free_port, wait_until
from members import RaftCluster

BINARIES, SCENARIO = sys.argv[1:]
HOUR = 3600000 * MS


@contextlib.contextmanager
def nodes(count=1):
    with make_cluster(BINARIES, count) as cluster:
        cluster.join()
        yield cluster.nodes


def check_info(node):
    infos = [connect(node.nats).infos[0] for _ in range(6)]
    assert f"{infos[0]['host']}:{infos[0]['port']}" == node.nats
    assert (infos[0]["go"], infos[0]["client_ip"], infos[0]["tls_verify"]) == ("", "127.0.0.1", False)
    assert len({info["client_id"] for info in infos}) == len(infos)


def check_account(node):
    client, other = connect(node.nats), connect(node.nats)
    before = client.must(f"{API}INFO", "[]")
    other.add_stream("reserved", max_bytes=10 << 20)
    assert "error" in other.request(f"{API}STREAM.INFO.missing")
    after = client.must(f"{API}INFO")
    assert after["api"] == {"total": before["api"]["total"] + 3, "errors": before["api"]["errors"] + 1}
    assert (after["streams"], after["reserved_memory"], after["storage"]) == (1, 10 << 20, 0)
    for _ in range(4):
        other.must("reserved.k", bytes(1 << 20))
    wait_until("the account has the messages", WAIT_S, lambda: client.must(f"{API}INFO")["memory"] >= 3 << 20)


def check_turns(node):
    client = connect(node.nats)
    client.add_queue("turns")
    workers = [client.pull("turns", batch=500) for _ in range(4)]
    for i in range(12):
        client.must("turns.k", str(i))
    received = [[int(client.take(sid).data) for _ in range(3)] for sid in workers]
    assert received == [[0, 4, 8], [1, 5, 9], [2, 6, 10], [3, 7, 11]]


def check_consumer_options(node):
    client = connect(node.nats)
    client.add_stream("options")
    for _ in range(2):
        assert client.add_consumer("options", action="create", num_replicas=1)["config"]["num_replicas"] == 1
    assert client.add_consumer("options", num_replicas=2)["error"]["err_code"] == 10126
    assert client.add_consumer("options", filter_subjects=["options.k", ""])["error"]["err_code"] == 10139
    two_names = {"durable_name": "w", "name": "ignored", "ack_policy": "explicit"}
    assert client.must(f"{API}CONSUMER.CREATE.options.w", {"stream_name": "options", "config": two_names})["name"] == "w"

    # An ack that follows the deletion of its consumer is no error.
    client.must("options.k")
    message, = client.fetch("options")
    client.must(f"{API}CONSUMER.DELETE.options.w")
    client.send(frame(message.reply, "+ACK"))
    assert client.request(message.reply, "+ACK") == {"status": 503}
    assert not client.errors


def standalone():
    with nodes() as (node,):
        check_info(node)
        check_account(node)
        check_turns(node)
        check_consumer_options(node)


def acks():
    """An ack subject has no epoch, and still names its message after the queue has moved, from any connection."""
    with nodes(2) as (near, far):
        producer, worker, stranger = connect(near.nats), connect(far.nats), connect(far.nats)
        producer.add_queue("s", ack_wait=HOUR)
        for _ in range(4):
            producer.must("s.k", "before")
        producer.close()
        near.ctl("drain")
        for _ in range(4):
            worker.must("s.k", "after")
        messages = worker.fetch("s", 8)
        assert all(len(m.reply.split(".")) == 9 for m in messages)

        worker.ack(messages[0])
        worker.ack(messages[7])
        stranger.send(frame(messages[3].reply, "+ACK") + frame(messages[4].reply, "+ACK"))
        stranger.ack(messages[1], "+TERM")
        # Version 0.3.0 has sent subjects with an epoch.
        stranger.must(messages[6].reply.replace("$JS.ACK.", "$JS.ACK._.7."), "+ACK")
        stranger.ack(messages[2], "-NAK")
        stranger.ack(messages[5], "-NAK")
        assert stranger.depth("s") == 2
        assert [m.meta[:2] for m in worker.fetch("s", 2)] == [[2, messages[i].meta[1]] for i in (2, 5)]


def sequence():
    """The sequence of a push consumer continues on every shard and node, and starts afresh with a new consumer."""
    def heartbeat(client):
        headers = client.take("sub").headers
        return [int(number) for number in re.findall(rb"Nats-Last-(?:Consumer|Stream): (\d+)", headers)]

    def subscribe(node):
        client = connect(node.nats)
        client.subscribe("to")
        return client

    def receive_one(client):
        client.must("s.k")
        message = client.take("sub")
        while message.status:
            message = client.take("sub")
        client.ack(message)
        return [message.meta[2], message.meta[1]]

    def follow(node, last):
        """Subscribes at a node, waits for a heartbeat that names the last message, and receives the next message."""
        client = subscribe(node)
        wait_until("the heartbeat names the last message", WAIT_S, lambda: heartbeat(client) == last)
        position = receive_one(client)
        assert position[0] == last[0] + 1
        return client, position

    with nodes(2) as (near, far):
        admin = connect(far.nats)
        options = {"deliver_subject": "to", "idle_heartbeat": 100 * MS}
        admin.add_queue("s", **options)
        last = [0, 0]
        for node in (near, near, near, far, near):
            client, last = follow(node, last)
            client.close()
            wait_until("the subscription has ended", WAIT_S, lambda: "push_bound" not in admin.must(f"{API}CONSUMER.INFO.s.w"))

        admin.add_consumer("s", description="updated", **options)
        client, last = follow(near, last)
        near.ctl("drain")
        client, last = follow(far, last)

        admin.must(f"{API}CONSUMER.DELETE.s.w")
        client.close()
        admin.add_consumer("s", **options)
        follow(far, [0, 0])


def replicas():
    """The info of a replicated stream and of its consumer names the dispatcher and the other copies, at every node."""
    cluster = RaftCluster(BINARIES, 3)
    for node in cluster.nodes:
        node.nats = f"127.0.0.1:{free_port()}"
        node.extra["nats"] = {"listen": node.nats}

    def copies(client, subject="STREAM.INFO.s"):
        """Returns the state of each copy, by the name of its node."""
        report = client.must(API + subject)["cluster"]
        assert report["name"] == client.infos[0]["cluster"]
        states = {r["name"]: "current" if r["current"] else "offline" if r.get("offline") else "behind"
                  for r in report.get("replicas", [])}
        return {report["leader"]: "leader", **states}

    def delays(info):
        return [r.get(field, 0) for r in info["cluster"]["replicas"] for field in ("lag", "active")]

    def is_healthy(states):
        return sorted(states) == names and sorted(states.values()) == ["current", "current", "leader"]

    with cluster:
        cluster.wait_ready()
        clients = [connect(node.nats) for node in cluster.nodes]
        names = sorted(client.infos[0]["server_name"] for client in clients)
        admin = clients[0]
        wait_until("the stream exists", WAIT_S, lambda: "config" in admin.add_stream("s", storage="file", num_replicas=3))
        # The stream has never had a message.
        for client in clients:
            wait_until("all copies are current", WAIT_S, lambda c=client: is_healthy(copies(c)))
        assert admin.add_consumer("s", num_replicas=3)["config"]["num_replicas"] == 3
        admin.must("s.k", "x")
        wait_until("the consumer has the same copies", WAIT_S, lambda: is_healthy(copies(admin, "CONSUMER.INFO.s.w")))
        wait_until("no copy is behind", WAIT_S, lambda: delays(admin.must(f"{API}STREAM.LIST")["streams"][0]) == [0] * 4)
        wait_until("the account has storage", WAIT_S, lambda: admin.must(f"{API}INFO")["storage"] > 0)

        states = copies(admin)
        victim = next(i for i in (1, 2) if states[clients[i].infos[0]["server_name"]] == "current")
        cluster.nodes[victim].stop(signal.SIGKILL)
        name = clients[victim].infos[0]["server_name"]
        wait_until("the lost copy is reported", WAIT_S, lambda: copies(admin).get(name, "offline") == "offline")


globals()[SCENARIO]()

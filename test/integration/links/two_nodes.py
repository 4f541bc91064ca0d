#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Tests that a message travels between two nodes over a link, is delivered once and can be acked.

usage: two_nodes.py BINARIES PORT [SHARDS]

PORT is memif, vhost or none (kernel sockets). Counters prove that the gRPC fallback was not used.
"""
import json
import os
import sys
import uuid

sys.path.insert(0, os.path.join(os.path.dirname(os.path.realpath(__file__)), "..", "harness"))
from cluster import Cluster, need, wait_until


def differ(after, before, name):
    return after.get(name, 0) - before.get(name, 0)


def check(what, got, expected):
    print(f"  {what}: {got}")
    assert got == expected, f"{what}: {got}, expected {expected}"


def check_path(*pairs):
    """Checks that the link carried the traffic between each pair of statistics, given as (after, before)."""
    check("both nodes sent on the link", all(differ(*p, "stream_link_sent_bytes") > 0 for p in pairs), True)
    check("bytes on the gRPC fallback", sum(differ(*p, "stream_fallback_sent_bytes") for p in pairs), 0)


def forwarding(a, b):
    print("forwarding: B has the consumer and dispatches the queue; A forwards a put to B")
    consumer = uuid.uuid4()
    w = b.watch(f"/q/jobs/consumer/{consumer}")
    wait_until("A knows the dispatcher", 10,
               lambda: a.etcdctl("get", "--print-value-only", "/q/jobs").stdout.strip())
    sa, sb = a.stats(), b.stats()
    a.etcdctl("put", "/q/jobs/producer/job-1", "hello")
    key = w.wait("hello")
    assert key.startswith(f"/q/jobs/consumer/{consumer}/") and key.endswith("/job-1"), key
    assert b.etcdctl("get", "--print-value-only", key).stdout.strip() == "hello"
    assert b.etcdctl("del", key).stdout.strip() == "1"
    assert b.etcdctl("del", key).stdout.strip() == "0", "a repeated ack must succeed and delete nothing"
    na, nb = a.stats(), b.stats()
    check("puts forwarded", differ(na, sa, "queue_puts_forwarded"), 1)
    check("deliveries local", differ(nb, sb, "queue_deliveries_local"), 1)
    check_path((na, sa), (nb, sb))
    check("messages left", nb["queue_messages"] + na["queue_messages"], 0)
    w.stop()


def remote_delivery(a, b):
    print("remote delivery: A dispatches, and delivers to B because the prefetch of A's consumer is full")
    ca, cb = uuid.uuid4(), uuid.uuid4()
    a.etcdctl("put", f"/q/work/consumer/{ca}", ";prefetch=1")
    wa = a.watch(f"/q/work/consumer/{ca}")
    wait_until("B knows the dispatcher", 10,
               lambda: b.etcdctl("get", "--print-value-only", "/q/work").stdout.strip())
    a.etcdctl("put", "/q/work/producer/first", "first")
    first = wa.wait("first")
    wb = b.watch(f"/q/work/consumer/{cb}")
    wait_until("A knows B's consumer", 10,
               lambda: a.etcdctl("get", "--print-value-only",
                                 f"/q/work/c/{cb}").stdout.strip())
    sa, sb = a.stats(), b.stats()
    a.etcdctl("put", "/q/work/producer/second", "second")
    second = wb.wait("second")
    assert b.etcdctl("del", second).stdout.strip() == "1"
    na, nb = a.stats(), b.stats()
    check("remote deliveries", differ(na, sa, "queue_deliveries_remote"), 1)
    check("acks at A", differ(na, sa, "queue_acks"), 1)
    check_path((na, sa), (nb, sb))
    assert a.etcdctl("del", first).stdout.strip() == "1"
    wait_until("all messages are acked", 5, lambda: a.stats()["queue_messages"]
               + b.stats()["queue_messages"] == 0)


def play(cluster, over_port):
    cluster.join()
    a, b = cluster.nodes
    assert len(a.etcdctl("member", "list").stdout.strip().split("\n")) == 2
    forwarding(a, b)
    remote_delivery(a, b)
    if over_port:
        # Links on a DPDK port use DCTCP with ECN, and a minimum retransmission timeout of at least 5 ms.
        shown = json.loads(a.ctl("show", "tcp", "-j"))["connections"]
        assert [(c["congestion"], c["ecn"]) for c in shown] == [("dctcp", True)], shown
        assert 5_000_000 <= shown[0]["rto_floor_ns"] <= 200_000_000, shown


def main():
    need("etcdctl")
    port = None if sys.argv[2] == "none" else sys.argv[2]
    config = {}
    if len(sys.argv) > 3:
        # The queues spread over the shards while the link stays on one, so frames cross the rings between shards.
        cpus = ",".join(str(i % 2) for i in range(int(sys.argv[3])))
        config["shards"] = '{idle: adaptive, cpus: "%s"}' % cpus
    with Cluster(sys.argv[1], nodes=2, port=port, config=config) as c:
        play(c, port is not None)
    print("forwarding and remote delivery passed")


if __name__ == "__main__":
    main()

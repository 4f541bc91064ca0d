#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Tests that a pinned queue stays on its dispatcher although another node has the only consumer.

usage: pin.py BINARIES

The queue moves once the consumer has been connected for 30 s and no message is unacked. The move clears the pin and
keeps the record's other settings.
"""
import os
import sys
import time
import uuid

sys.path.insert(0, os.path.join(os.path.dirname(os.path.realpath(__file__)), "..", "harness"))
from cluster import Cluster, need, wait_until


def node_id(node):
    bits = uuid.UUID(node.uuid).int
    return str(bits >> 64 ^ bits & (1 << 64) - 1)


def record(node, queue="jobs"):
    return node.etcdctl("get", "--print-value-only", f"/q/{queue}").stdout.strip()


def fields(text):
    return {f.split("=")[0]: f.partition("=")[2] for f in text.split(";")[1:]}


def main():
    need("etcdctl")
    with Cluster(sys.argv[1], nodes=3) as c:
        c.join()
        a, b, other = c.nodes
        a.etcdctl("put", "/q/jobs/producer/one", "hello")
        wait_until("A dispatches", 10, lambda: record(a).startswith(node_id(a)))
        a.etcdctl("put", "/q/jobs", ";pinned;reply_to=answers")
        epoch = fields(record(a))["epoch"]
        assert fields(record(a)) == {"pinned": "", "reply_to": "answers", "epoch": epoch}, record(a)
        wait_until("B has the record", 10, lambda: record(b) == record(a))
        assert "pinned" in a.ctl("route", "explain", "jobs")

        w = b.watch(f"/q/jobs/consumer/{uuid.uuid4()}")
        begin = time.monotonic()
        key = w.wait("hello")
        time.sleep(5)
        assert record(b).startswith(node_id(a)), record(b)
        print("  A still dispatches 5 s after the only consumer opened at B")
        # After 30 s, only the unacked message prevents the move.
        wait_until("32 s have passed", 40, lambda: time.monotonic() > begin + 32)
        assert record(b).startswith(node_id(a)), record(b)
        assert b.etcdctl("del", key).stdout.strip() == "1"
        wait_until("B dispatches after the ack", 3, lambda: record(b).startswith(node_id(b)))
        print(f"  after 32 s and the ack, the queue has moved to B: {record(b)}")
        wait_until("all nodes agree", 10, lambda: record(a) == record(b) == record(other))
        now = fields(record(b))
        assert int(now.pop("epoch")) > int(epoch) and now == {"reply_to": "answers"}, record(b)
        assert a.stats("ringpost_queue_pins")["queue_pins"] == 1
        # The pin is gone, so the queue now follows its consumer immediately.
        w.stop()
        w = other.watch(f"/q/jobs/consumer/{uuid.uuid4()}")
        wait_until("the third node dispatches", 10, lambda: record(a).startswith(node_id(other)))
        a.etcdctl("put", "/q/jobs/producer/two", "again")
        w.wait("again")
        w.stop()
        print("  the queue then moved to the third node at once")


if __name__ == "__main__":
    main()

#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Tests the behaviour when unconsumed queues use up a node's message memory.

usage: memory_full.py BINARIES

Puts to those queues are refused at either node. Other queues keep working, consumers can connect, and a peer can
rejoin. After the queues are emptied, the memory can be filled again.
"""
import os
import sys
import uuid

sys.path.insert(0, os.path.join(os.path.dirname(os.path.realpath(__file__)), "..", "harness"))
from cluster import Cluster, need, wait_until

MIB = 1 << 20
BIG = "x" * MIB


def put(node, queue, tail, value=""):
    """Puts a message, passing the value on stdin. Returns the error text, or None on success."""
    r = node.etcdctl("put", f"/q/{queue}/producer/{tail}", check=False, data=value.encode())
    return None if r.returncode == 0 else r.stderr.decode()


def fill(node, queue):
    for i in range(1000):
        error = put(node, queue, f"t{i}", BIG)
        if error:
            assert f'desc = queue "{queue}": queue is full: limits.queue_memory_bytes' in error, error
            assert "code = ResourceExhausted" in error, error
            return i
    raise AssertionError(f"{queue} takes more than 1000 MiB")


def free(node):
    """Returns the fraction of the message memory that is free."""
    stats = node.stats("ringpost_queue_memory")
    return 1 - stats["queue_memory_bytes"] / stats["queue_memory_limit_bytes"]


def goes_on(at, to, queue, count):
    """Opens a new consumer on node `to`, puts messages on node `at`, and checks the delivery and ack of each."""
    uid = uuid.uuid4()
    w = to.watch(f"/q/{queue}/consumer/{uid}")
    for i in range(count):
        value = f"{queue}-{uid}-{i}"
        error = put(at, queue, f"m{i}", value)
        assert error is None, error
        w.wait(value)
        assert to.etcdctl("del", w.key_of(value)).stdout.strip() == "1"
    w.stop()


def drain(node, queue, count):
    """Consumes and acks `count` messages of a queue."""
    prefix = f"/q/{queue}/consumer/{uuid.uuid4()}"
    w = node.watch(prefix)
    done = 0
    with open(w.path, encoding="ascii") as out:
        rest = ""

        def step():
            nonlocal done, rest
            *lines, rest = (rest + out.read()).split("\n")
            for line in lines:
                if line.startswith(prefix + "/"):
                    assert node.etcdctl("del", line).stdout.strip() == "1", line
                    done += 1
            return done == count

        wait_until(f"{count} messages of {queue} are consumed", 120, step)
    w.stop()


def main():
    need("etcdctl")
    config = {"limits": "{queue_bytes: 1 GiB, queue_memory_bytes: 32 MiB}"}
    with Cluster(sys.argv[1], nodes=2, port="vhost", config=config) as c:
        c.join()
        a, b = c.nodes
        hogs = {"hog0": fill(a, "hog0")}
        print("full:", hogs, f"free at the dispatcher: {free(a):.0%}")
        assert hogs["hog0"] >= 24 and fill(a, "hog1") == 0, hogs
        assert free(a) > 1 / 16, free(a)
        # The dispatcher's refusal reaches the requester at the other node.
        first = hogs["hog0"]
        hogs["hog0"] += fill(b, "hog0")
        assert hogs["hog0"] <= 28, hogs
        for at, to in ((a, a), (a, b), (b, a), (b, b)):
            goes_on(at, to, f"busy{at.index}{to.index}", 10)
        b.stop()
        goes_on(a, a, "alone", 5)
        b.start()
        b.ready()
        wait_until("the link is up again", 30, lambda: a.stats("ringpost_link")["link_bundles_up"] == 1)
        goes_on(a, b, "again", 5)
        assert a.stats("ringpost_queue")["queue_refused_memory"] >= 3
        for queue, count in hogs.items():
            drain(b, queue, count)
        wait_until("the memory is free again", 10, lambda: free(a) > 0.95)
        assert fill(a, "hog3") >= first - 1
        print("passed")


main()

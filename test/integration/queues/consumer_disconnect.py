#!/usr/bin/python3
# SPDX-License-Identifier: Apache-2.0
"""Tests what happens to the 1,000 unacked messages of a consumer that disconnects.

usage: consumer_disconnect.py BINARIES PORT

If the consumer is killed, redelivery to another consumer must start within resume_ms + 100 ms, in order and without
duplicates. If the consumer reconnects within resume_ms, it keeps its messages and receives only those from its start
revision again.
"""
import os
import sys
import threading
import time
import uuid

sys.path.insert(0, os.path.join(os.path.dirname(os.path.realpath(__file__)), "..", "harness"))
from cluster import Cluster, need, skip, wait_until
from stalls import Stalls

try:
    import etcd3
except ImportError:
    etcd3 = None

COUNT = 1000
RESUME_S = 1.0


class Consumer:
    """Collects the PUT events of a watch, with their arrival times."""

    def __init__(self, node, key, start_revision=None):
        host, port = node.client.split(":")
        self.client = etcd3.client(host=host, port=int(port))
        self.events = []
        self.lock = threading.Lock()
        self.id = self.client.add_watch_callback(key, self.take, start_revision=start_revision)

    def take(self, response):
        if isinstance(response, Exception):
            return
        with self.lock:
            self.events += [(time.monotonic(), e.key.decode(), e.value.decode(), e.mod_revision)
                            for e in response.events if isinstance(e, etcd3.events.PutEvent)]

    def values(self):
        with self.lock:
            return [e[2] for e in self.events]

    def stop(self):
        self.client.close()


def fill(node, queue):
    host, port = node.client.split(":")
    client = etcd3.client(host=host, port=int(port))
    for i in range(COUNT):
        client.put(f"/q/{queue}/producer/t{i}", f"{queue}-{i}")
    client.close()


def key_of(node, queue):
    key = f"/q/{queue}/consumer/{uuid.uuid4()}"
    node.etcdctl("put", key, f";prefetch={COUNT}")
    return key


def killed(a, b):
    """Kills the consumer at A while an idle consumer waits at B."""
    victim = a.watch(key_of(a, "jobs"))
    wait_until("B knows the worker", 10, lambda: b.etcdctl("get", "--prefix", "--keys-only", "/q/jobs/c/").stdout.strip())
    fill(a, "jobs")
    wait_until("the worker has all messages", 30, lambda: victim.lines().count("PUT") == COUNT)
    other = Consumer(b, key_of(b, "jobs"))
    time.sleep(0.5)
    assert not other.values(), other.values()
    with Stalls() as stalls:
        at = time.monotonic()
        victim.process.kill()
        wait_until("the other consumer has the first message", 30, lambda: other.events)
    wait_until("the other consumer has all messages", 30, lambda: len(other.values()) >= COUNT)
    values, took = other.values(), other.events[COUNT - 1][0] - at
    first = other.events[0][0] - at
    assert values == [f"jobs-{i}" for i in range(COUNT)], values[:10]
    print(f"  killed: the first after {first * 1000:.0f} ms, all {COUNT} after {took * 1000:.0f} ms; "
          f"the machine stalled for {stalls.longest_s * 1000:.0f} ms")
    # The limit applies to the first message. The later ones also wait for the link and the client.
    assert RESUME_S - 0.05 <= first <= RESUME_S + 0.1 + stalls.longest_s, first
    time.sleep(0.5)
    assert len(other.values()) == COUNT
    other.stop()


def returns(a):
    key = key_of(a, "steps")
    fill(a, "steps")
    worker = Consumer(a, key)
    wait_until("the worker has all messages", 30, lambda: len(worker.values()) == COUNT)
    revisions = [e[3] for e in worker.events]
    worker.stop()
    time.sleep(RESUME_S / 2)
    again = Consumer(a, key, start_revision=revisions[COUNT // 2])
    wait_until("the missed messages have arrived", 10, lambda: len(again.values()) >= COUNT - COUNT // 2)
    time.sleep(2 * RESUME_S)
    assert again.values() == [f"steps-{i}" for i in range(COUNT // 2, COUNT)], again.values()[:5]
    assert [e[3] for e in again.events] == revisions[COUNT // 2:]
    # The earlier messages still belong to the consumer.
    assert a.etcdctl("del", worker.events[0][1]).stdout.strip() == "1"
    again.stop()
    print("  reconnected in time: the consumer kept its messages and received the missed ones again")


def main():
    need("etcdctl")
    if etcd3 is None:
        skip("python3-etcd3 is not installed")
    # python3-etcd3's threads raise exceptions after their client is closed.
    threading.excepthook = lambda args: None
    with Cluster(sys.argv[1], nodes=2, port=None if sys.argv[2] == "none" else sys.argv[2]) as c:
        c.join()
        killed(*c.nodes)
        returns(c.nodes[0])


if __name__ == "__main__":
    main()
    # Exit without cleanup, because gRPC crashes if the watch threads outlive the interpreter.
    sys.stdout.flush()
    os._exit(0)

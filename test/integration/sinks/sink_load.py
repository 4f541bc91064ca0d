# SPDX-License-Identifier: Apache-2.0
"""The producer and the outage scenario that the ClickHouse and PostgreSQL sink tests share."""
import json
import os
import subprocess
import sys
import time

sys.path.insert(0, os.path.join(os.path.dirname(os.path.realpath(__file__)), "..", "harness"))
from cluster import skip, wait_until

try:
    import grpc
    from etcd3.etcdrpc import rpc_pb2, rpc_pb2_grpc
except ImportError:
    skip("python3-etcd3 is not installed")


class Producer:
    """Puts individual messages, or generates a load of rows with the program sink_load."""

    def __init__(self, node, program=None):
        self.node, self.program = node, program
        self.kv = rpc_pb2_grpc.KVStub(grpc.insecure_channel(node.client))

    def call(self, queue, tail, value):
        return self.kv.Put.future(rpc_pb2.PutRequest(key=f"/q/{queue}/p/{tail}".encode(),
                                                     value=value.encode()), timeout=30)

    def put(self, queue, items):
        """Puts (message key, value) pairs in order. A refused put raises an exception."""
        for tail, value in items:
            self.call(queue, tail, value).result()

    def begin(self, queue, first, count, rate=0, rows=1, size=0):
        return subprocess.Popen([self.program, self.node.client, queue, *map(str, (first, count, rate, rows, size))],
                                stdout=subprocess.PIPE, text=True)

    def end(self, process):
        out, _ = process.communicate(timeout=600)
        assert process.returncode == 0, "a load failed"
        return json.loads(out)

    def flood(self, queue, first, count, rate=0, rows=1, size=0):
        """Puts `count` messages of rows {"id": n, "text": ...} at `rate` per second. Returns the load's statistics."""
        return self.end(self.begin(queue, first, count, rate, rows, size))


def depth(node, queue):
    for q in json.loads(node.ctl("queues", "-j"))["queues"]:
        if q["name"] == queue:
            return int(q["messages"])
    return 0


def resident_mib(node):
    with open(f"/proc/{node.process.pid}/status", encoding="utf-8") as f:
        return next(int(line.split()[1]) / 1024 for line in f if line.startswith("VmRSS"))


def away(node, producer, server, queue, rows, seconds, rate):
    """A server outage under load neither loses nor duplicates rows, and the node's memory stays bounded.

    rows() returns the number of rows and of distinct rows in the table.
    """
    producer.flood(queue, 0, rate, rate)
    wait_until("the first rows are written", 30, lambda: rows() == (rate, rate))
    wait_until("the first messages are acked", 20, lambda: depth(node, queue) == 0)
    before = resident_mib(node)
    server.kill()
    count = rate * seconds
    took = producer.flood(queue, rate, count, rate)
    grown = resident_mib(node) - before
    limit = 64 + 2.5 * count * 1024 / (1 << 20)
    print(f"outage of {took['seconds']:.1f} s: {count} messages, {count / took['seconds']:.0f}/s, put p99 "
          f"{took['p99_us']:.0f} us, {grown:.0f} MiB more (limit {limit:.0f})", flush=True)
    assert grown < limit
    server.start()
    begin, total = time.monotonic(), rate + count
    wait_until("every row is written", 400, lambda: rows()[1] == total)
    wait_until("all messages are acked", 60, lambda: depth(node, queue) == 0)
    print(f"{total} rows were written {time.monotonic() - begin:.1f} s after the server returned", flush=True)
    assert rows() == (total, total), "rows are doubled"

# SPDX-License-Identifier: Apache-2.0
"""Builds and consumes large backlogs through the NATS listener, for tests and benchmarks."""
import itertools
import json

from harness import faults, nats_wire
from harness.common import KIB, MIB, WAIT_S, wait_until
from harness.members import SmallCluster
from harness.nats_wire import API

UNLIMITED = {"queue_depth": 100000000, "queue_bytes": "64 GiB"}


def make_cluster(nodes, memory_bytes, **config):
    """Returns a cluster that has not started, in which only the memory and the disk limit a queue."""
    return SmallCluster(nodes, **{"limits": {**UNLIMITED, "queue_memory_bytes": memory_bytes}, **config})


def make_cluster_with_faulty_disks(tmpfs, **config):
    """Returns three members for faults.slow_down_disk() that have not started. faults.fill_disk() needs `tmpfs`."""
    c = make_cluster(3, 64 * MIB, queues={"disk_reserve_bytes": faults.RESERVE_BYTES}, **config)
    for n in c.nodes:
        faults.allow_slow_disk(n)
        if tmpfs:
            faults.limit_disk(n, 64 * MIB)
    return c


def durable_queues(node):
    """Returns a node's own rows of `ringpostctl copies` by name."""
    return {row["name"]: row for row in node.ctl_json("copies")["queues"]}


def wait_served(c, names, states=("ok",), seconds=WAIT_S):
    """Waits until each queue has one of the states, and returns the dispatcher of the first queue."""
    found = {}

    def served():
        found.clear()
        found.update({name: n for n in c.running() for name, row in durable_queues(n).items() if row["state"] in states})
        return set(names) <= set(found)
    wait_until(f"the queues {names[:3]} are {' or '.join(states)}", served, seconds)
    return found[names[0]]


class Client(nats_wire.Client):
    def __init__(self, node):
        super().__init__(node.nats)

    def create(self, name, storage="file", replicas=1):
        """Creates a stream with the subjects NAME.>. The listener learns the number of nodes with a delay."""
        wait_until(f"stream {name} exists", lambda: self.add_stream(name, storage=storage, num_replicas=replicas)["config"])

    def try_publish(self, messages):
        """Publishes (subject, value) pairs of bytes in batches. Returns the number of stored messages and the refusals."""
        messages, sid, stored, refusals = iter(messages), self.inbox(), 0, []
        reply = f"_INBOX.{sid}".encode()
        for first in messages:
            batch = [first, *itertools.islice(messages, min(1023, 512 * KIB // max(len(first[1]), 1)))]
            self.send(b"".join([b"PUB %s %s %d\r\n%s\r\n" % (subject, reply, len(value), value) for subject, value in batch]))
            # read() would take most of the time.
            for _ in batch:
                while (line := self.file.readline()).startswith(b"INFO"):
                    pass
                assert line.startswith(b"MSG " + reply), line
                if b'"error"' in (response := self.file.readline()):
                    refusals.append(json.loads(response)["error"]["description"])
                else:
                    stored += 1
        self.end(sid)
        return stored, refusals

    def publish(self, messages):
        stored, refusals = self.try_publish(messages)
        assert not refusals, f"{len(refusals)} of {stored + len(refusals)} publishes were refused: {refusals[0]}"

    def fill(self, name, count, size=KIB):
        self.publish(itertools.repeat((f"{name}.x".encode(), bytes(size)), count))

    def settle(self, messages, kind="+ACK"):
        """Acks or naks messages, and waits for the dispatcher's result of the last one."""
        self.send(b"".join(nats_wire.frame(m.reply, kind) for m in messages[:-1]))
        self.ack(messages[-1], kind)

    def consume(self, name, count):
        """Receives and acks messages through the consumer "w"."""
        while count > 0:
            messages = self.fetch(name, min(count, 256))
            self.settle(messages)
            count -= len(messages)

    def pending(self, name, consumer):
        return self.must(f"{API}CONSUMER.INFO.{name}.{consumer}")["num_pending"]

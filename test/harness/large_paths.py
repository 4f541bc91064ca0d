# SPDX-License-Identifier: Apache-2.0
"""Passes large messages along each path, and measures the loop iterations of a shard.

Two nodes with one shard each are linked by kernel sockets. The clients are at the first node, and the dispatchers are at the
second node, so each message crosses the link twice.
"""
import contextlib
import json
import os
import struct

from harness import libringpost, nats_wire
from harness import queue_client as etcd
from harness.common import MIB, wait_until
from harness.members import RaftCluster
from harness.ports import free_port

WAIT_S = 120
CROWD = 24
# These headers need frames of their own on the link.
HEADERS = {"Long": "h" * 20000}
FIGURES = struct.Struct("QQ")


def pattern(size):
    """Returns random bytes whose period is odd, so a piece that lands at a wrong offset changes the content."""
    return (os.urandom(MIB + 1) * (size // MIB + 1))[:size]


def same(received, sent):
    """Compares two values. pytest would need minutes to describe the difference."""
    is_same = received == sent
    assert is_same, f"sent {len(sent)} bytes, but received {len(received)} bytes: {received[:200]}"


class Paths:
    """Each public method passes `body` along one path."""

    def __init__(self, cluster, size):
        self.node, self.far = cluster.nodes
        self.body = pattern(size - 65536)

    def _claim(self, queue, **definition):
        """Makes the second node the dispatcher of a queue, and returns the queue's name."""
        if definition:
            self.far.put(f"/ringpost/queues/{queue}", json.dumps(definition))
        etcd.Consumer(queue, ";prefetch=0").start(self.far)
        self.node.wait_dispatcher(queue)
        return queue

    def _total(self, counter):
        return sum(n.stats().get(counter, 0) for n in (self.node, self.far))

    def _store(self, queue, count, meanwhile=lambda: None):
        with contextlib.closing(libringpost.Client(self.node.socket)) as client:
            for _ in range(count):
                client.put(queue, self.body)
            meanwhile()
            client.subscribe(queue, prefetch=1)
            for _ in range(count):
                message = client.take("MESSAGE")
                same(message.value, self.body)
                client.ack(message)

    def memory(self):
        self._store(self._claim("memory"), 1)

    def etcd(self):
        client, consumer = etcd.Client(self.node), etcd.Consumer(self._claim("etcd")).start(self.node)
        client.put("/q/etcd/p/k", self.body)
        same(consumer.take().value, self.body)

    def disk(self):
        def checkpoint():
            wait_until("the messages have moved to data files", lambda: self._total("durable_log_moved_bytes") > moved)

        moved = self._total("durable_log_moved_bytes") + len(self.body)
        self._store(self._claim("disk", durability="disk"), 3, checkpoint)

    def refill(self):
        def add_copy():
            self.far.put("/ringpost/queues/refill", '{"durability":"disk","copies":2}')
            wait_until("the copy is filled", lambda: self._total("durable_refilled_bytes") > refilled)

        refilled = self._total("durable_refilled_bytes") + 2 * len(self.body)
        self._store(self._claim("refill", durability="disk", copies=1), 2, add_copy)

    def dead_letter(self):
        self._claim("dead")
        with contextlib.closing(libringpost.Client(self.node.socket)) as client:
            client.put(self._claim("failing", dead_letter="dead", deliveries_max=1), self.body)
            client.subscribe("failing")
            message = client.take("MESSAGE")
            libringpost.api.retry(message.consumer, message.id, 0, b"why")
            client.take("SETTLED")
            wait_until("the dead letter has arrived", lambda: self._total("queue_dead_letters"))
            self.far.ctl("dead-letters", "replay", "dead")
            message = client.take("MESSAGE")
            same(message.value, self.body)
            client.ack(message)

    def crowd(self):
        """The deliveries to many clients of one shard begin together."""
        body = self.body[:MIB]
        with contextlib.ExitStack() as stack:
            clients = [stack.enter_context(contextlib.closing(libringpost.Client(self.far.socket))) for _ in range(CROWD)]
            self.far.ctl("queue", "pause", "crowd-*")
            for i, client in enumerate(clients):
                client.subscribe(self._claim(f"crowd-{i}"))
                client.put(f"crowd-{i}", body)
            self.far.ctl("queue", "resume", "crowd-*")
            for client in clients:
                message = client.take("MESSAGE")
                same(message.value, body)
                client.ack(message)

    def job(self):
        requester, worker = libringpost.Client(self.node.socket), libringpost.Client(self.far.socket)
        worker.subscribe(self._claim("job"))
        number = requester.submit("job", self.body)
        job = worker.take("MESSAGE")
        same(job.value, self.body)
        # The second chunk finds the requester's window full.
        for is_last in (False, True):
            worker.repeat(lambda: libringpost.api.respond(job.consumer, job.id, self.body, len(self.body), is_last))
            libringpost.api.flush(worker.handle)
            same(requester.take("JOB_DONE" if is_last else "JOB_OUTPUT", id=number).value, self.body)
            # The next poll frees the space of the event, which returns credit to the worker.
            requester.poll()
            worker.take("CONFIRMED")
        requester.close()
        worker.close()

    def nats_core(self):
        publisher, near, far = (nats_wire.Client(n.nats, wait_s=WAIT_S) for n in (self.node, self.node, self.far))
        far.subscribe("core")
        far.subscribe("probe", sid="probe")

        def is_known():
            sid = publisher.start("probe")
            publisher.flush()
            return not publisher.mail[sid]
        wait_until("the publisher's node knows the subscriptions", is_known)
        near.subscribe("core")
        headers = nats_wire.header_block(HEADERS)
        publisher.send(nats_wire.frame("core", self.body, headers=headers) + nats_wire.frame("core", b"after"))
        for subscriber in (near, far):
            message = subscriber.take("sub")
            same(message.headers, headers)
            same(message.data, self.body)
            same(subscriber.take("sub").data, b"after")

    def nats_stream(self):
        client = nats_wire.Client(self.node.nats, wait_s=WAIT_S)
        client.add_queue(self._claim("stream"), ack_wait=600000 * nats_wire.MS)
        client.must("stream.x", self.body, {"Nats-Msg-Id": "once", **HEADERS})
        client.must("$RP.PUB.stream", self.body)
        for _ in range(2):
            message, = client.fetch("stream")
            same(message.data, self.body)
            client.ack(message)

    def nats_job(self):
        requester, worker = (nats_wire.Client(self.node.nats, wait_s=WAIT_S) for _ in range(2))
        worker.send(f"SUB $RP.JOB.{self._claim('basic')} workers w\r\n".encode())
        sid = requester.start("$RP.JOB.basic", self.body, {"Ringpost-Timeout-Ms": 600000})
        job = worker.take("w")
        same(job.data, self.body)
        worker.send(nats_wire.frame(job.reply, self.body))
        same(requester.take(sid).data, self.body)

        # A worker of the SDKs' protocol sends several chunks, which the node joins.
        worker.subscribe("$RP.E.>", sid="e")
        session = {"token": "ab" * 16, "role": "worker", "queue": self._claim("full")}
        worker.send(nats_wire.frame("$RP.C.1.open", json.dumps(session).encode()))
        sid = requester.start("$RP.JOB.full", self.body, {"Ringpost-Timeout-Ms": 600000})
        while (job := worker.take("e")).subject.split(".")[3] != "job":
            pass
        same(job.data, self.body)
        job_id, half = job.subject.split(".")[4], len(self.body) // 2
        worker.send(nats_wire.frame(f"$RP.C.1.chunks.{job_id}.0.2", struct.pack(">I", 5) + self.body[:half]) +
                    nats_wire.frame(f"$RP.C.1.chunks.{job_id}.2.1", self.body[half:-5]) +
                    nats_wire.frame(f"$RP.C.1.final.{job_id}.3.1", self.body[-5:]))
        same(requester.take(sid).data, self.body)


def measure(library, size):
    """Yields the name of each path, the longest iteration of a shard in nanoseconds, and the most bytes that one copied.

    `library` is built from test/integration/limits/longest_iteration.c.
    """
    cluster = RaftCluster(2, {"max_request_bytes": size, "election_timeout": 2000, "heartbeat_interval": 100,
                              "limits": {"message_bytes": size, "queue_memory_bytes": 12 * size},
                              "deliver": {"grpc_fallback": False}, "stop": {"grace_ms": 100}})
    with contextlib.ExitStack() as stack:
        files = []
        for n in cluster.nodes:
            n.nats = f"127.0.0.1:{free_port()}"
            n.extra |= {"nats": {"listen": n.nats, "tls": False},
                        "links": {"listen": n.link_port, "secret_file": cluster.secret, "dead_after_ms": 60000}}
            n.launcher = ["env", f"LD_PRELOAD={os.path.abspath(library)}", "RP_ITERATION_THREAD=worker"]
            files.append(stack.enter_context(open(os.path.join(n.dir, "longest-iteration"), "w+b", buffering=0)))
            files[-1].write(bytes(FIGURES.size))
        stack.enter_context(libringpost.with_sockets(cluster)).join()
        paths = Paths(cluster, size)
        for name in (name for name in vars(Paths) if not name.startswith("_")):
            for f in files:
                os.pwrite(f.fileno(), bytes(FIGURES.size), 0)
            getattr(paths, name)()
            yield name, *map(max, *(FIGURES.unpack(os.pread(f.fileno(), FIGURES.size, 0)) for f in files))

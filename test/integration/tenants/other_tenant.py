# SPDX-License-Identifier: Apache-2.0
"""The tenant who must not notice the attacks. The tenant's name is bob, and his queues have the prefix "bob-"."""
import collections
import contextlib
import http.client
import itertools
import json
import math
import re
import time
import uuid

from harness import libringpost, nats_wire, shm_wire
from harness.common import KIB, WAIT_S, b64, wait_until
from harness.members import DEFINITIONS
from harness.nats_wire import API, frame
from harness.protobuf import field, fields
from harness.users import PASSWORD
from integration.tenants import grpc_wire
from integration.tenants.grpc_wire import AUTH, KV, LEASE, WATCH
from integration.tenants.stopwatch import is_readable

NAME, SOURCE = "bob", "127.0.0.2"
LOGIN = {"user": NAME, "pass": PASSWORD}
DURABLE = "bob-durable"
VALUE = b"v" * 100 * KIB
# A drain, a failover or an election that a busy machine has caused can fail any request in these ways.
UNAVAILABLE = re.compile(r"gRPC status (14|4):|UNAVAILABLE|OUTCOME_UNKNOWN|status 503|JetStream error 10008")
SCARCITY = re.compile(r"quota|memory|too many|is full|no space|limit", re.I)


class Failure(Exception):
    """A request has failed. The argument is the node's error."""


def require(condition, error):
    if not condition:
        raise Failure(str(error)[:500])


class Nats(nats_wire.Client):
    def read(self):
        try:
            verb = super().read()
        except nats_wire.Closed as e:
            raise Failure(f"the NATS connection was closed: {e}") from None
        require(not self.errors, self.errors)
        return verb

    def reply(self, sid):
        message = self.take(sid)
        self.end(sid)
        require(not message.status, f"status {message.status}")
        require(b"Nats-Service-Error" not in message.headers, message.headers)
        if message.data.startswith(b"{") and (error := json.loads(message.data).get("error")):
            raise Failure(f"JetStream error {error.get('err_code')}: {error['description']}")
        return message

    def ask(self, subject, data=b""):
        return self.reply(self.start(subject, data))


class Etcd:
    def __init__(self, sock):
        self.sock, self.channel, self.mail = sock, grpc_wire.Channel(), collections.defaultdict(bytes)
        sock.sendall(grpc_wire.HELLO)
        self.channel.token = self.call(AUTH + "Authenticate", field(1, NAME) + field(2, PASSWORD))[2]

    def close(self):
        self.sock.close()

    def start(self, path, body, end=True):
        self.sock.sendall(self.channel.call(path, body, end))
        return self.channel.stream

    def response(self, stream):
        buffer = bytearray(256 * KIB)
        while len(self.mail[stream]) < (end := 5 + int.from_bytes(self.mail[stream][1:5], "big")):
            count = self.sock.recv_into(buffer)
            require(count, "the gRPC connection was closed")
            for other, data, error in self.channel.decode(bytes(buffer[:count])):
                require(not error, error)
                self.mail[other] += data
        body, self.mail[stream] = self.mail[stream][5:end], self.mail[stream][end:]
        return fields(body)

    def call(self, path, body):
        return self.response(self.start(path, body))

    def put(self, key, value):
        self.call(KV + "Put", field(1, key) + field(2, value))

    def delete(self, key):
        self.call(KV + "DeleteRange", field(1, key))

    def watch(self, key):
        stream = self.start(WATCH, field(1, field(1, key)), end=False)
        response = self.response(stream)
        require(4 not in response, response.get(6))
        return stream

    def event(self, stream):
        """Returns the key of the next event."""
        while 11 not in (response := self.response(stream)):
            require(4 not in response, response.get(6))
        return fields(fields(response[11])[2])[1]


class Library(libringpost.Client):
    def next(self, stopwatch, kind, requester=None):
        """Waits for an event, or for the failure of a requester's job."""
        def has_response(timeout_s):
            self.poll(math.ceil(timeout_s * 1000))
            if requester:
                requester.poll()
            for event in self.events + (requester.events if requester else []):
                require(event.type != "DISCONNECTED", f"the libringpost connection was closed: {event.reason}")
                require(event.status == "OK", f"{event.type} {event.status}: {event.reason}")
            return any(event.type == kind for event in self.events)

        libringpost.api.flush(self.handle)
        stopwatch.wait(has_response)
        return self.take(kind)


class OtherTenant:
    """`nodes` are the nodes that the tenant uses. `refusals` collects the failures that no fault of a node explains."""

    def __init__(self, cluster, stopwatch, rng):
        self.stopwatch, self.rng, self.nodes = stopwatch, rng, list(cluster.nodes)
        self.refusals, self.serial, self.residents = [], itertools.count(), {}
        # While a node drains or has just failed, the requests that need that node wait for timers.
        self.is_moving = self.is_electing = False
        self.moving_queues = set()
        self.stack, self.doing = contextlib.ExitStack(), ""

    def move_in(self, node):
        """Opens the connections that must survive all attacks."""
        for client in self.residents.pop(node, ()):
            client.close()
        nats = Nats(node.nats, sock=self.stopwatch.connect(node.nats, SOURCE), **LOGIN)
        nats.subscribe("_resident")
        etcd = Etcd(self.stopwatch.connect(node.client, SOURCE))
        self.residents[node] = (nats, etcd, Library(node.socket, user=NAME, password=PASSWORD))

    def define_queues(self):
        """Makes each node the dispatcher of one queue in memory, and creates a durable queue."""
        bounded = {"depth_max": 8, "overflow": "drop-oldest"}
        for node, (nats, etcd, _) in self.residents.items():
            for queue, definition in (f"bob-at-{node.name}", bounded), (DURABLE, {**bounded, "durability": "disk", "copies": 3}):
                etcd.put(DEFINITIONS + queue, json.dumps(definition))
                nats.ask(f"$RP.PUB.{queue}")

    def request(self, what, *queues, is_timed=True):
        self.doing = what
        # The promise excludes the wait for a queue that moves.
        if self.is_moving and self.moving_queues.intersection(queues):
            is_timed = False
        return self.stopwatch.request(what) if is_timed else self.stopwatch.untimed()

    def keep(self, client):
        return self.stack.enter_context(contextlib.closing(client))

    def visit(self, node):
        """Makes all kinds of requests once, mostly at the given node."""
        home = node if node in self.nodes and self.rng.random() < 0.8 else self.rng.choice(self.nodes)
        away = self.rng.choice((home, *self.nodes))
        parts = [self.as_resident] if self.is_electing else [self.as_resident, self.with_nats, self.with_etcd, self.with_library]
        with self.stopwatch.holding():
            for part in self.rng.sample(parts, len(parts)):
                self.insist(part, home, away)

    def recover(self):
        """Waits, without the stopwatch, until the cluster has noticed the loss of a node."""
        def write(home, _):
            with self.request("the first writes after a failover", is_timed=False):
                nats, etcd, _ = self.residents[home]
                etcd.put(f"{DEFINITIONS}bob-spare", "{}")
                nats.ask(f"$RP.PUB.{DURABLE}")

        with self.stopwatch.holding():
            for node in self.nodes:
                self.insist(write, node, node)

    def insist(self, part, home, away):
        """Runs some requests, and repeats them while a node is unavailable."""
        deadline = time.monotonic() + WAIT_S
        while True:
            try:
                with self.stack:
                    return part(home, away)
            except (Failure, OSError) as e:
                failure = f"{self.doing} at {home.name}: {e}"
            is_transient = UNAVAILABLE.search(failure) and not SCARCITY.search(failure) and time.monotonic() < deadline
            print("repeating" if is_transient else "failed in", failure)
            # The failed requests may still have responses on their way.
            with self.stopwatch.untimed():
                for node in {home, away}:
                    wait_until(f"{node.name} accepts the other tenant after {failure}", lambda: self.move_in(node) or True)
                if not is_transient:
                    return self.refusals.append(failure)
                time.sleep(0.3)

    def as_resident(self, home, _):
        nats, etcd, library = self.residents[home]
        queue = f"bob-at-{home.name}"
        with self.request("a core NATS message"):
            nats.send(frame("_resident", "x"))
            nats.take("sub")
        with self.request("a NATS publish", queue):
            nats.ask(f"$RP.PUB.{queue}", VALUE)
        with self.request("a libringpost publish", queue):
            library.publish(queue, VALUE)
            library.next(self.stopwatch, "CONFIRMED")
        if not self.is_electing:
            with self.request("a gRPC publish", queue):
                etcd.put(f"/q/{queue}/p/k", VALUE)

    def nats(self, node):
        with self.request("a NATS login"):
            return self.keep(Nats(node.nats, sock=self.stopwatch.connect(node.nats, SOURCE), **LOGIN))

    def with_nats(self, home, away):
        client, worker = self.nats(home), self.nats(away)
        stream, queue = f"bob-stream-{next(self.serial)}", f"bob-nats-{away.name}"
        jobs = f"$RP.JOB.{queue}"
        with self.request("the creation of a stream", is_timed=not self.is_moving):
            client.ask(f"{API}STREAM.CREATE.{stream}", {"name": stream, "retention": "workqueue", "storage": "file"})
        with self.request("a publish to another node", f"bob-at-{away.name}"):
            client.ask(f"$RP.PUB.bob-at-{away.name}", "x")
        with self.request("a durable publish", is_timed=not self.is_moving):
            client.ask(f"$RP.PUB.{DURABLE}", "x")
        with self.request("the start of a NATS worker", queue):
            worker.subscribe(jobs, "workers")
        with self.request("the delivery of a NATS job", queue):
            result = client.start(jobs, "x")
            while not worker.mail["sub"]:
                self.stopwatch.wait(lambda timeout_s: is_readable(timeout_s, client.sock, worker.sock))
                (client if is_readable(0, client.sock) else worker).read()
                if client.mail[result]:
                    client.reply(result)
            job = worker.take("sub")
        with self.request("the response of a NATS job", queue):
            worker.send(frame(job.reply, "done"))
            client.reply(result)
        with self.request("the deletion of a definition"):
            self.residents[home][1].delete(DEFINITIONS + stream)

    def etcd(self, node):
        with self.request("a gRPC login"):
            return self.keep(Etcd(self.stopwatch.connect(node.client, SOURCE)))

    def with_etcd(self, home, away):
        client, worker = self.etcd(home), self.etcd(away)
        number = next(self.serial)
        jobs, replies = f"bob-etcd-{away.name}", f"bob-replies-{home.name}"
        worker_key, replies_key = (f"/q/{queue}/c/{uuid.uuid4()}" for queue in (jobs, replies))
        with self.request("the put of a definition"):
            client.put(DEFINITIONS + jobs, json.dumps({"depth_max": 1000 + number}))
        with self.request("the grant of a lease"):
            client.call(LEASE + "LeaseGrant", field(1, 600))
        with self.request("a publish through the JSON gateway", f"bob-at-{home.name}"):
            gateway = self.keep(http.client.HTTPConnection(home.client))
            gateway.sock = self.stopwatch.connect(home.client, SOURCE)
            gateway.request("POST", "/v3/kv/put", json.dumps({"key": b64(f"/q/bob-at-{home.name}/p/k")}).encode(),
                            {"Authorization": client.channel.token})
            response = json.load(gateway.getresponse())
            require("header" in response, f"gRPC status {response.get('code')}: {response.get('message')}")
        with self.request("the start of an etcd worker", jobs):
            deliveries = worker.watch(worker_key)
        with self.request("the watch of a reply queue", replies):
            chunks = client.watch(replies_key)
        with self.request("the delivery of an etcd job", jobs, replies):
            client.put(f"/q/{jobs}/p/{number}", json.dumps({"v": 1, "ttl_ms": WAIT_S * 1000, "reply_to": replies, "data": "x"}))
            job = worker.event(deliveries)
        with self.request("the response of an etcd job", jobs, replies):
            worker.put(job + b"/0", '{"v":1,"final":true}')
            client.event(chunks)
        for owner, key in (worker, worker_key), (client, replies_key):
            with self.request("the end of an etcd consumer", jobs, replies):
                owner.delete(key)

    def with_library(self, home, away):
        # The library waits for its login by itself, so the timed login uses the socket directly.
        with self.request("a libringpost login"), self.stopwatch.connect(home.socket) as sock:
            sock.send(shm_wire.hello(NAME, PASSWORD))
            welcome = bytearray(260)
            require(sock.recv_into(welcome) and not any(welcome[8:12]), welcome[20:].rstrip(b"\0"))
        client, worker, jobs = self.residents[home][2], self.residents[away][2], f"bob-library-{away.name}"
        with self.request("the delivery of a libringpost job", jobs):
            consumer = worker.subscribe(jobs)
            self.stack.callback(libringpost.api.unsubscribe, consumer)
            client.submit(jobs, "x")
            job = worker.next(self.stopwatch, "MESSAGE", client)
        with self.request("the response of a libringpost job", jobs):
            libringpost.api.respond(job.consumer, job.id, b"done", 4, True)
            worker.next(self.stopwatch, "CONFIRMED")
            client.next(self.stopwatch, "JOB_DONE")

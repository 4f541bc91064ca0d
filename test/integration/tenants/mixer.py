# SPDX-License-Identifier: Apache-2.0
"""A random client that uses all features together on the same few queues, through NATS and gRPC, at all nodes.

The client never waits for a response and accepts every refusal, so its caller judges the nodes.
The seed decides the sequence of operations. The timing of the nodes decides which deliveries the workers answer.
"""
import collections
import functools
import itertools
import json
import random
import time
import uuid

from harness.members import DEFINITIONS
from harness.nats_wire import API, MS, frame, header_block
from harness.protobuf import field
from integration.tenants.grpc_wire import KV, WATCH

STEPS_PER_PAUSE, PAUSE_S = 5, 0.01
WORKERS_MAX = 8
# All times are short, so that the timers fire among the other operations.
SETTINGS = {
    "depth_max": (5, 100), "bytes_max": (100000,), "overflow": ("drop-oldest",), "deliveries_max": (1, 3), "ttl_ms": (50, 2000),
    "delay_ms": (20,), "dedup_s": (1,), "priority": (5,), "priority_aging_ms": (20,), "group_limit": (1, 2),
    "group_depth_max": (3, 30), "affinity_wait_ms": (50,), "rate_limit": (20, 500), "paused": (True, False),
    "fail_fast": (True, False), "prefetch": (1, 4), "resume_ms": (1, 300), "ack_timeout_ms": (30, 500),
    "job_ttl_max_ms": (300,), "wait_max_ms": (100,)}
STORAGE = ({}, {}, {"durability": "replicated", "copies": 2}, {"durability": "replicated", "copies": 3},
           {"durability": "disk", "copies": 1}, {"durability": "disk", "copies": 3})
ATTRIBUTES = {"group": "abc", "priority": (0, 1, 9), "delay_ms": (1, 50, 1000), "affinity": "xyz"}
JOB_OPTIONS = {"need": ("gpu",), "wait": ("true",), "wait_max_ms": (100,), "max_bytes": (100,)}
TASK_OPTIONS = {"attempts": (1, 5), "keep_ms": (1000,), "max_bytes": (100,)}

WEIGHTS = {}


def operation(weight):
    """Registers a method that takes a queue. `weight` is its relative frequency."""
    def register(method):
        WEIGHTS[method] = weight
        return method
    return register


def as_headers(options):
    return header_block({"Ringpost-" + name.replace("_", "-"): value for name, value in options.items()})


def as_segment(options):
    return "/" + "".join(f";{name}={value}" for name, value in options.items()) if options else ""


def command(text, data=b"", headers=b""):
    return frame(f"$RP.C.1.{text}", data, "", headers)


def later(encode, *arguments):
    """Encodes an operation when it is sent, because gRPC calls must be sent in the order of their encoding."""
    return itertools.starmap(encode, [arguments])


class Mixer:
    """Uses the connections of an attacker.Tenant. `delivered` counts the deliveries of each kind."""

    def __init__(self, eve, queues):
        self.eve, self.queues, self.rng = eve, queues, eve.rng
        self.worker_rng = random.Random(self.rng.random())
        self.producers, self.workers, self.postponed = {}, [], []
        self.serial, self.delivered = 0, collections.Counter()
        # Each mixer has its own habits, because some states arise only while an operation or an attribute is rare.
        self.weights = [weight * self.rng.choice((0.1, 1, 1, 3)) for weight in WEIGHTS.values()]
        self.chances = {name: self.rng.choice((0, 0.2, 0.9)) for name in ATTRIBUTES}
        for queue in queues:
            self.define(queue)
            self.add_worker(queue)

    def run(self, steps):
        for _ in range(steps):
            step = self.rng.choices(list(WEIGHTS), self.weights)[0]
            self.serial += 1
            step(self, self.rng.choice(self.queues))
            self.eve.pump()
            if self.serial % STEPS_PER_PAUSE == 0:
                time.sleep(PAUSE_S)

    # Choices and connections.

    def some(self, options):
        return {name: self.rng.choice(values) for name, values in options.items()
                if self.rng.random() < self.chances.get(name, 0.15)}

    def data(self):
        return b"x" * self.rng.choices((0, 10, 3000, 70000), (5, 40, 5, 1))[0]

    def key(self):
        """Returns one of the recent message keys, so that operations meet at the same task or job."""
        return f"k{self.serial // 4 + self.rng.randrange(20)}"

    def node(self):
        return self.rng.choice(self.eve.nodes)

    def connect_nats(self, node):
        return self.eve.nats(node).react("PING\r\n", lambda: b"PONG\r\n")

    def connect_requester(self, node):
        c = self.connect_nats(node).react(r"\$RP\.E\.1\.(mark\.\d+) ", command)
        c.jobs = 0
        return c.send(command("open", {"role": "requester", "token": uuid.uuid4().hex}))

    def producer(self, connect):
        key = connect, self.node()
        if key not in self.producers or not self.producers[key].sock:
            self.producers[key] = connect(key[1])
        return self.producers[key]

    def request(self, subject, data=b"", headers=b""):
        self.producer(self.connect_requester).send(frame(subject, data, "_r", headers))

    def call(self, method, body):
        c = self.producer(self.eve.grpc)
        c.send(later(c.call, KV + method, body))

    def put(self, key, value):
        self.call("Put", field(1, key) + field(2, value))

    # Messages, tasks and jobs.

    @operation(40)
    def publish(self, queue):
        self.request(f"$RP.PUB.{queue}", self.data(), as_headers({"key": self.key(), **self.some(ATTRIBUTES)}))

    @operation(20)
    def publish_to_stream(self, queue):
        headers = self.rng.choice((as_headers(self.some(ATTRIBUTES)), header_block({"Nats-Msg-Id": self.key()})))
        self.request(f"{queue}.{self.rng.choice('vw')}", self.data(), headers)

    @operation(10)
    def put_batch(self, queue):
        segment = as_segment(self.some(ATTRIBUTES))
        puts = [field(1, f"/q/{queue}/p/k{i}{segment}") + field(2, self.data()) for i in range(self.rng.randint(1, 8))]
        self.call("Txn", b"".join(field(2, field(2, put)) for put in puts))

    @operation(80)
    def submit_task(self, queue):
        options = self.some(ATTRIBUTES | TASK_OPTIONS)
        if self.rng.random() < 0.7:
            self.request(f"$RP.TASK.SUBMIT.{queue}", self.data(), as_headers({"task_id": self.key(), **options}))
        else:
            self.put(f"/q/{queue}/t/{self.key()}{as_segment(options)}", self.data())

    @operation(30)
    def read_or_cancel_task(self, queue):
        if self.rng.random() < 0.7:
            self.request(f"$RP.TASK.{self.rng.choice(('STATUS', 'RESULT', 'CANCEL'))}.{queue}", self.key())
        else:
            method, segment = self.rng.choice((("Range", "/;wait_ms=500"), ("DeleteRange", "")))
            self.call(method, field(1, f"/q/{queue}/t/{self.key()}{segment}"))

    @operation(80)
    def submit_job(self, queue):
        headers = as_headers({"timeout_ms": self.rng.choice((30, 500, 3000)), **self.some(ATTRIBUTES | JOB_OPTIONS)})
        if self.rng.random() < 0.3:
            self.request(f"$RP.JOB.{queue}", self.data(), headers)
        else:
            c = self.producer(self.connect_requester)
            c.jobs += 1
            c.send(command(f"submit.{c.jobs}.0.{queue}", self.data(), headers))

    @operation(15)
    def steer_job(self, _):
        c = self.producer(self.connect_requester)
        c.send(command(f"{self.rng.choice(('cancel', 'pause', 'continue'))}.{max(1, c.jobs - self.rng.randrange(5))}"))

    @operation(10)
    def put_or_cancel_job(self, queue):
        key = f"/q/{queue}/p/{self.key()}"
        if self.rng.random() < 0.6:
            self.put(key, json.dumps({"v": 1, "ttl_ms": 1000, "reply_to": self.rng.choice(self.queues), "data": "x"}))
        else:
            self.call("DeleteRange", field(1, key))

    @operation(1)
    def drop_producer(self, _):
        self.producer(self.rng.choice((self.connect_requester, self.eve.grpc))).close()

    # Definitions and deletions.

    @operation(5)
    def define(self, queue):
        settings = self.some(SETTINGS) | self.rng.choice(STORAGE)
        if queue != self.queues[-1] and self.rng.random() < 0.4:
            settings["dead_letter"] = self.rng.choice(self.queues[self.queues.index(queue) + 1:])
        self.put(DEFINITIONS + queue, json.dumps({"subjects": [f"{queue}.>"], **settings}))

    @operation(0.5)
    def undefine(self, queue):
        self.call("DeleteRange", field(1, DEFINITIONS + queue))

    @operation(0.5)
    def pin(self, queue):
        self.put(f"/q/{queue}", ";pinned")

    @operation(1.5)
    def purge(self, queue):
        self.request(f"{API}STREAM.PURGE.{queue}", self.rng.choice(({}, {"filter": f"{queue}.v"})))

    @operation(0.5)
    def delete_queue(self, queue):
        self.request(f"{API}STREAM.DELETE.{queue}")

    @operation(0.5)
    def delete_consumer_group(self, queue):
        self.request(f"{API}CONSUMER.DELETE.{queue}.{self.rng.choice('vw')}")

    # Workers. A memory queue moves when they come and go, because it follows its consumers.
    # Each method connects one kind of worker, and returns the connection and a function that encodes its goodbye.

    def on_delivery(self, c, kind, pattern, answer):
        """Sends answer(groups...) for each match, either at once or in a later step."""
        slowness = self.rng.choice((0, 0.3, 1))

        def react(*groups):
            self.delivered[kind] += 1
            if self.worker_rng.random() >= slowness:
                return answer(*groups)
            self.postponed.append((c, later(answer, *groups)))
            return b""
        c.react(pattern, react)

    def plain_worker(self, queue, _identity, _revision):
        c, failure = self.connect_nats(self.node()), header_block({"Nats-Service-Error": "broken"})
        self.on_delivery(c, "request", r"MSG \S+ w (\S+) ",
                         lambda reply: frame(reply, "done", "", self.worker_rng.choice((b"", b"", b"", failure))))
        return c.send(f"SUB $RP.JOB.{queue} workers w\r\n".encode()), lambda: b"UNSUB w\r\n"

    def session_worker(self, queue, identity, revision):
        c, slots = self.connect_nats(self.node()), self.rng.choice((1, 2, 16))
        failures = ["retry.{0}.0", "progress.{0} retry.{0}.200", "fault.{0} retry.{0}.1", "fail.{0}"]
        scripts = {"job": ["final.{0}.0.1", "sync.{0}.0.1 final.{0}.1.1"] * 4 + ["chunks.{0}.0.1", "fault.{0} error.{0}.0"],
                   "task": ["result.{0}"] * 8 + failures, "message": ["ack.{0}"] * 8 + failures}

        def answer(kind, *numbers):
            script = self.worker_rng.choice([*scripts[kind], "reject.{0}", "return.{0}.{1}"])
            return b"".join(command(text, "CODE\nreason") for text in script.format(*numbers).split())

        for kind in scripts:
            self.on_delivery(c, kind, rf"\$RP\.E\.1\.({kind})\.(\d+)\.(\d+)\.", answer)
        self.on_delivery(c, "revocation", r"\$RP\.E\.1\.revoked\.\d+\.(\d+) ", lambda event: command(f"slots.{slots}.0.{event}"))
        c.send(command("open", {"role": "worker", "token": identity.hex, "queue": queue, "slots": slots, "revision": revision,
                                "capabilities": self.rng.choice(([], ["gpu"])),
                                "abilities": ["exact_slots", "tasks", *self.rng.choice(([], [], ["at_most_once"]))]}))
        return c, lambda: command(self.worker_rng.choice(("stop", "close")))

    def etcd_worker(self, queue, identity, revision):
        c, key = self.eve.grpc(self.node()), f"/q/{queue}/c/{identity}"

        def answer(delivered):
            value = self.worker_rng.choice([None] * 6 + ["result:done", "retry:20", "reject", "fail:CODE", "extend"])
            return c.put(delivered, value) if value else c.delete(delivered)

        self.on_delivery(c, "watch event", rf"({key}/\d+/[-.\w]+)\x10", answer)
        settings = self.rng.choice((";prefetch=1", ";prefetch=20;cap=gpu", ";match=k1", ";max_bytes=100"))
        c.send(c.put(key, settings), c.call(WATCH, field(1, field(1, key) + field(3, revision)), end=False))
        return c, lambda: c.delete(key)

    def jetstream_worker(self, queue, _identity, _revision):
        c, name = self.connect_nats(self.node()), self.rng.choice("vw")
        config = {"durable_name": name, "ack_policy": "explicit", "ack_wait": 300 * MS,
                  **self.rng.choice(({}, {"filter_subject": f"{queue}.{name}"})),
                  **self.some({"max_deliver": (2,), "max_ack_pending": (3,)})}
        pull = frame(f"{API}CONSUMER.MSG.NEXT.{queue}.{name}", {"batch": 50, "expires": 2000 * MS}, "_r")
        self.on_delivery(c, "pull", r" (\$JS\.ACK\S+) ",
                         lambda reply: frame(reply, self.worker_rng.choice(("+ACK", "+ACK", "+NXT", "-NAK", "+WPI", "+TERM"))))
        c.react("consumer_create_response", lambda: pull)
        c.send(frame(f"{API}CONSUMER.CREATE.{queue}.{name}", {"stream_name": queue, "config": config}, "_r"))
        return c, lambda: b"UNSUB r\r\n"

    @operation(10)
    def add_worker(self, queue):
        kinds = self.plain_worker, self.session_worker, self.session_worker, self.etcd_worker, self.jetstream_worker
        connect = functools.partial(self.rng.choice(kinds), queue, uuid.UUID(int=self.rng.getrandbits(128)))
        self.workers.append((connect, *connect(0)))
        if len(self.workers) > WORKERS_MAX:
            _, oldest, _ = self.workers.pop(0)
            oldest.close()

    @operation(6)
    def end_worker(self, _):
        if not self.workers:
            return
        index, way = self.rng.randrange(len(self.workers)), self.rng.choice(("leave", "crash", "resume"))
        connect, c, goodbye = self.workers[index]
        if way == "leave":
            c.send(later(goodbye))
        else:
            c.close()
        if way == "resume":
            self.workers[index] = (connect, *connect(1))

    @operation(60)
    def answer_late(self, _):
        self.postponed = [(c, answer) for c, answer in self.postponed if c.sock]
        if self.postponed:
            c, answer = self.postponed.pop(self.worker_rng.randrange(len(self.postponed)))
            c.send(answer)

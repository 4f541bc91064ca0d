# SPDX-License-Identifier: Apache-2.0
"""The table of floods for test_held_thread.py. Each flood repeats a command that needs a thread which is held still.

A flood is a function of the test's scene and of a new connection, and returns the connection's operations without end.
`scene.queue` is on the held shard, and `scene.payload` is the value for the commands that carry one.
The commands that operations.py finds in the sources get their floods by themselves. Only a sequence of commands, or a
command whose arguments the loops below do not guess, needs a function here.
"""
import collections
import functools
import itertools
import json
import uuid
from itertools import count, repeat

from harness import shm_wire
from harness.members import DEFINITIONS
from harness.nats_wire import API, frame, header_block
from harness.protobuf import field
from harness.shm_wire import record
from integration.tenants import operations
from integration.tenants.attacks import HOUR_MS, command, shm_job, tagged
from integration.tenants.grpc_wire import KV, WATCH

Flood = collections.namedtuple("Flood", "entrance operations has_payload")
FLOODS = {}


def flood(entrance, has_payload=False):
    """Registers a flood. `entrance` is the scene's method that makes the connection."""
    def register(function):
        FLOODS[function.__name__] = Flood(entrance, function, has_payload)
        return function
    return register


def add(name, entrance, function, *arguments, has_payload=False):
    FLOODS[name] = Flood(entrance, functools.partial(function, *arguments), has_payload)


def chain(first, rest):
    return itertools.chain([first], rest)


# ---- Sessions ----

def opening(number, role, **members):
    return command(number, "open", {"role": role, "token": uuid.uuid4().hex, **members})


def worker(scene, number):
    return opening(number, "worker", queue=scene.queue, slots=1, abilities=["exact_slots", "tasks", "recovery"])


def resumed_requester(scene, number):
    """Resumes a requester with the job 1, whose inbox is on the held shard."""
    return command(number, "open", {"role": "requester", **scene.held_requester, "jobs": [[1, 0]], "abilities": ["recovery"]})


def submission(scene, number, job, queue):
    return command(number, f"submit.{job}.{HOUR_MS}.{queue}", scene.payload)


REQUESTER_VERBS = ("submit", "resubmit", "rejoin", "cancel", "pause", "continue", "mark")
# "{n}" counts the commands. Any other command gets the job or the message 1.
ARGUMENTS = {"submit": ".{n}.1000.{queue}", "resubmit": ".{n}.0.1000.{queue}", "rejoin": ".{n}.1.1.0.0.1000.{queue}",
             "cancel": ".1.wait", "chunks": ".1.0.1", "sync": ".1.0.1", "final": ".1.0.1", "error": ".1.0", "retry": ".1.1",
             "slots": ".{n}.0.0", "return": ".1.2", "progress": ".{n}", "stop": ""}
PAYLOADS = {"rejoin": "0" * 32 + " " + "0" * 64, "ticket": "1" * 32, "error": "CODE\nreason"}


def session_command(verb, scene, c):
    session = resumed_requester(scene, 1) if verb in REQUESTER_VERBS else worker(scene, 1)
    texts = (verb + ARGUMENTS.get(verb, ".1").format(n=n, queue=scene.queue) for n in count(2))
    return chain(session, (command(1, text, PAYLOADS.get(verb, scene.payload)) for text in texts))


for verb in sorted(set(operations.SESSION_COMMANDS) - {"open", "close"}):
    add(f"session_{verb}", "nats", session_command, verb,
        has_payload=verb in ("submit", "resubmit", "chunks", "sync", "final", "result"))


@flood("nats")
def alternating_pauses(scene, c):
    return chain(resumed_requester(scene, 1), repeat(command(1, "pause.1") + command(1, "continue.1")))


@flood("nats")
def cancelled_submissions(scene, c):
    return chain(opening(1, "requester"), (submission(scene, 1, n, scene.queue) + command(1, f"cancel.{n}") for n in count(1)))


@flood("nats", has_payload=True)
def open_requesters(scene, c):
    return (opening(n, "requester") + submission(scene, n, 1, scene.queue) for n in count(1))


@flood("nats", has_payload=True)
def closed_requesters(scene, c):
    return (opening(n, "requester") + submission(scene, n, 1, scene.queue) + command(n, "close") for n in count(1))


@flood("nats", has_payload=True)
def closed_resumes(scene, c):
    """The jobs wait for their reply streams, and not for their queue."""
    return (resumed_requester(scene, n) + submission(scene, n, 2, scene.free_queue) + command(n, "close") for n in count(1))


@flood("nats", has_payload=True)
def closed_workers(scene, c):
    return (worker(scene, n) + command(n, "result.1", scene.payload) + command(n, "abort") for n in count(1))


# ---- The rest of NATS ----

def nats_request(subject, scene, c, reply="_r"):
    return repeat(frame(subject.format(queue=scene.queue), scene.payload, reply))


for name, subject in {"publish": "$RP.PUB.{queue}", "job": "$RP.JOB.{queue}", "stream_publish": "{queue}.k", "core": "_held",
                      **{f"reply_{kind}": f"$RP.{kind}.{'0' * 32}.1.{{queue}}" for kind in "RAT"}}.items():
    add(f"nats_{name}", "nats", nats_request, subject, has_payload=True)
    add(f"nats_{name}_without_reply", "nats", functools.partial(nats_request, reply=""), subject, has_payload=True)


def task_request(verb, scene, c):
    return repeat(frame(f"$RP.TASK.{verb}.{scene.queue}", scene.payload, "_r", header_block({"Ringpost-Task-Id": "x"})))


for verb in operations.TASK_VERBS:
    add(f"task_{verb}", "nats", task_request, verb, has_payload=verb == "SUBMIT")


def api_request(name, scene, c):
    subject = ".".join([API + name, scene.queue, "w"][:1 + operations.API_REQUESTS[name]])
    bodies = ({"name": scene.queue, "stream_name": scene.queue, "retention": "workqueue", "subjects": [f"{scene.queue}.>"],
               "max_msgs": n, "seq": 1, "config": {"durable_name": "w", "ack_policy": "explicit", "max_deliver": n}}
              for n in count(1))
    return (frame(subject, body, "_r") for body in bodies)


for name in operations.API_REQUESTS:
    add(f"api_{name}", "nats", api_request, name)


def jetstream_ack(ack, scene, c):
    return (frame(f"$JS.ACK.{scene.queue}.w.1.{n}.{n}.1.1", ack, "_r") for n in count(1))


for ack in operations.ACKS:
    add(f"ack_{ack[1:]}", "nats", jetstream_ack, ack)


@flood("nats")
def nats_subscriptions(scene, c):
    return (b"SUB _s.%d s\r\nUNSUB s\r\n" % n for n in count())


@flood("nats")
def basic_workers(scene, c):
    return (b"SUB $RP.JOB.%s g %d\r\nUNSUB %d\r\n" % (scene.queue.encode(), n, n) for n in count())


@flood("nats")
def new_queues(scene, c):
    return (frame(f"$RP.PUB.eve-new-{n}", b"x", "_r") for n in count())


# ---- Shared memory ----

def shm_request(kind, scene, c):
    queue = scene.queue.encode()
    name, subscription, *others = shm_wire.valid_records(queue)
    request = next(r for r in (name, subscription, *others) if r[4] == kind)
    variants = {shm_wire.PUBLISH: [record(kind, shm_wire.message(scene.payload), arg=1)],
                shm_wire.SUBMIT: (tagged(record(kind, shm_job(queue, scene.payload)), tag) for tag in range(1024)),
                shm_wire.SUBSCRIBE: [subscription + record(shm_wire.UNSUBSCRIBE)],
                shm_wire.SLOTS: [record(kind, arg=1), record(kind, arg=2)],
                shm_wire.BUSY: [record(kind, arg=1), record(kind, arg=2)]}
    first = name + (b"" if kind == shm_wire.SUBSCRIBE else subscription)
    # The job is there to be cancelled.
    first += tagged(record(shm_wire.SUBMIT, shm_job(queue)), 0) if kind == shm_wire.CANCEL else b""
    return chain(first, itertools.cycle(variants.get(kind, [request])))


for kind, name in enumerate(operations.SHM_REQUESTS, 1):
    # The flooded node sets limits.message_bytes, and so takes no outsize record.
    if kind != shm_wire.OUTSIZE:
        add(f"shm_{name}", "shm", shm_request, kind, has_payload=kind in (shm_wire.PUBLISH, shm_wire.SUBMIT))


# ---- The etcd API and Admin ----

def grpc_method(method, scene, c):
    """Most requests name a queue or a key in their first field."""
    is_admin = ".Admin/" in method
    body = field(1, scene.queue if is_admin else f"/q/{scene.queue}/t/x")
    body += field(2, "purge") if method.endswith("/Clear") else b""
    body += field(2, "x") if method.endswith(("/Cancel", "/Task")) else b""
    return map(c.call, repeat(method), repeat(body))


for method in operations.GRPC_METHODS:
    # Only peers may call the other services.
    if not method.startswith("/ringpost.") or ".Admin/" in method:
        add("grpc_" + method.rpartition(".")[2].replace("/", "_"), "root_grpc", grpc_method, method)


def etcd_call(method, key, value, scene, c):
    keys = (key.format(queue=scene.queue, uuid=uuid.UUID(int=1), n=n) for n in count(1))
    return (c.call(KV + method, field(1, key) + (field(2, value or scene.payload) if method == "Put" else b"")) for key in keys)


DELIVERED = "/q/{queue}/c/{uuid}/{n}/k"
for name, call in {"publish": ("Put", "/q/{queue}/p/k", None), "task": ("Put", "/q/{queue}/t/{n}", None),
                   "chunk": ("Put", DELIVERED + "/0", '{"v":1}'), "retry": ("Put", DELIVERED, "retry"),
                   "ack": ("DeleteRange", DELIVERED, None), "get": ("Range", DELIVERED, None),
                   "cancel": ("DeleteRange", "/q/{queue}/p/k", None), "wait": ("Range", "/q/{queue}/t/x/;wait_ms=60000", None),
                   "queue_record": ("Put", "/q/{queue}", ";pinned")}.items():
    add(f"etcd_{name}", "grpc", etcd_call, *call, has_payload=name in ("publish", "task"))


@flood("grpc", has_payload=True)
def etcd_jobs(scene, c):
    """The jobs wait for their reply queue, and not for their own."""
    envelope = json.dumps({"v": 1, "ttl_ms": HOUR_MS, "reply_to": scene.queue, "data": scene.payload.decode()})
    return (c.put(f"/q/{scene.free_queue}/p/{n}", envelope) for n in count())


@flood("grpc")
def etcd_consumers(scene, c):
    """Each watch takes the consumer over from the one before, which is then cancelled."""
    key = f"/q/{scene.queue}/c/{uuid.uuid4()}"
    pair = (field(1, field(1, key) + field(7, 1)), field(2, field(1, 1)))
    start = c.call(WATCH, pair[1], end=False)
    return chain(start, repeat(b"".join(map(c.more, pair))))


@flood("grpc")
def etcd_consumer_records(scene, c):
    return (c.put(f"/q/{scene.queue}/c/{uuid.UUID(int=1)}", f";prefetch={n}") for n in count(1))


@flood("grpc")
def etcd_definitions(scene, c):
    return (c.put(DEFINITIONS + scene.queue, json.dumps({"depth_max": n})) for n in count(1))

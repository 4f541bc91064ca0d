# SPDX-License-Identifier: Apache-2.0
"""Calls libringpost.so from Python, for tests."""
import collections
import ctypes as c
import errno
import os
import time

from harness import build
from harness.common import WAIT_S

TYPES = "MESSAGE CONFIRMED SETTLED REVOKED ENDED JOB_OUTPUT JOB_DONE WRITABLE DISCONNECTED CONNECTED".split()
Event = collections.namedtuple("Event",
                               "type status id count consumer key value left_us reason code headers job_id waited_us idempotent")


def struct(*fields):
    return type("Struct", (c.Structure,), {"_fields_": [(name, kind) for names, kind in fields for name in names.split()]})


Options = struct(("path user password token main_queue", c.c_char_p), ("timeout_ms", c.c_uint32))
RawEvent = struct(("type status", c.c_int), ("id", c.c_uint64), ("count key_bytes", c.c_uint32),
                  ("consumer key value", c.c_void_p), ("value_bytes", c.c_size_t), ("left_us", c.c_uint64),
                  ("reason code", c.c_char_p), ("headers", c.c_void_p), ("headers_bytes", c.c_size_t),
                  ("job_id waited_us", c.c_uint64), ("idempotent", c.c_bool))
Header = struct(("name", c.c_char_p), ("name_bytes", c.c_size_t), ("value", c.c_char_p), ("value_bytes", c.c_size_t))
RawHeader = struct(("name", c.c_void_p), ("name_bytes", c.c_size_t), ("value", c.c_void_p), ("value_bytes", c.c_size_t))
Message = struct(("key", c.c_char_p), ("key_bytes", c.c_size_t), ("value", c.c_char_p), ("value_bytes", c.c_size_t),
                 ("headers", c.POINTER(Header)), ("header_count", c.c_size_t), ("has_priority", c.c_bool),
                 ("priority", c.c_uint8), ("delay_ms", c.c_uint32), ("group affinity", c.c_char_p))
Subscription = struct(("prefetch", c.c_uint32), ("match capabilities uuid", c.c_char_p), ("ctx", c.c_void_p),
                      ("exact_slots not_ready", c.c_bool), ("name", c.c_char_p), ("reruns_jobs", c.c_bool))
Job = struct(("queue data", c.c_char_p), ("data_bytes", c.c_size_t), ("ttl_ms", c.c_uint64), ("max_bytes", c.c_uint32),
             ("need", c.c_char_p), ("fail_fast has_priority", c.c_bool), ("priority", c.c_uint8), ("wait", c.c_bool),
             ("headers", c.POINTER(Header)), ("header_count", c.c_size_t), ("delay_ms", c.c_uint32),
             ("group affinity", c.c_char_p), ("idempotent", c.c_bool))

P, TEXT, SIZE, U64, I64 = c.c_void_p, c.c_char_p, c.c_size_t, c.c_uint64, c.c_int64
# Python cannot load a library that has a sanitizer, so an instrumented build has a plain copy.
TARGET = "test/modules/shm/libringpost-plain.so" if build.is_sanitized() else "lib/sdk/c/libringpost.so"
library = c.CDLL(build.built(TARGET), use_errno=True)
api = type("Api", (), {})
for function, (result, *arguments) in {
    "connect_sized": (P, P, SIZE, TEXT, SIZE), "close": (None, P), "flush": (c.c_int, P), "pending": (c.c_uint32, P),
    "poll_sized": (c.c_int, P, P, SIZE, c.c_uint, c.c_int), "fd": (c.c_int, P), "status_name": (TEXT, c.c_int),
    "queue_open": (P, P, TEXT), "publish": (I64, P, TEXT, SIZE, TEXT, SIZE), "reserve": (I64, P, TEXT, SIZE, SIZE, P),
    "subscribe_sized": (P, P, TEXT, P, SIZE), "unsubscribe": (None, P), "ack": (c.c_int, P, U64),
    "retry": (c.c_int, P, U64, c.c_uint32, TEXT), "reject": (c.c_int, P, U64, TEXT), "submit_sized": (I64, P, P, SIZE),
    "cancel": (c.c_int, P, U64), "respond": (I64, P, U64, TEXT, SIZE, c.c_bool), "fail": (I64, P, U64, TEXT, TEXT),
    "stop": (c.c_int, P), "publish_message_sized": (I64, P, P, SIZE), "header_next": (c.c_bool, P, P, P),
    "set_slots": (c.c_int, P, c.c_uint32), "release": (None, P, U64), "fault": (c.c_int, P, U64),
}.items():
    setattr(api, function, getattr(library, "rp_client_" + function))
    getattr(api, function).restype, getattr(api, function).argtypes = result, arguments
# The inline functions of the header.
api.connect = lambda options, *rest: api.connect_sized(options, c.sizeof(Options), *rest)
api.poll = lambda client, events, *rest: api.poll_sized(client, events, c.sizeof(RawEvent), *rest)
api.subscribe = lambda *arguments: api.subscribe_sized(*arguments, c.sizeof(Subscription))
api.submit = lambda *arguments: api.submit_sized(*arguments, c.sizeof(Job))
api.publish_message = lambda *arguments: api.publish_message_sized(*arguments, c.sizeof(Message))


def with_sockets(cluster, **options):
    """Gives each node of a cluster that has not started a shm.socket, whose path is then `node.socket`."""
    for n in cluster.nodes:
        n.socket = os.path.join(n.dir, "client.sock")
        n.extra["shm"] = {"socket": n.socket, **options}
    return cluster


def raw(value):
    return value.encode() if isinstance(value, str) else value


def filled(kind, **fields):
    return c.byref(kind(**{name: raw(value) for name, value in fields.items()}))


def header_fields(headers):
    """Returns the fields of a message or a job for a list of names and values."""
    items = [Header(name, len(name), value, len(value)) for name, value in headers]
    return {"headers": (Header * len(items))(*items), "header_count": len(items)}


def headers_of(event):
    position, h, found = SIZE(), RawHeader(), []
    while api.header_next(c.byref(event), c.byref(position), c.byref(h)):
        found.append((c.string_at(h.name, h.name_bytes), c.string_at(h.value, h.value_bytes)))
    return found


class Client:
    """A connection. Events that a test has not asked for yet wait in `events`."""

    def __init__(self, path, **options):
        error = c.create_string_buffer(512)
        self.handle = api.connect(filled(Options, path=path, **{"timeout_ms": WAIT_S * 1000, **options}), error, len(error))
        if not self.handle:
            raise OSError(c.get_errno(), error.value.decode())
        self.array, self.events, self.queues = (RawEvent * 100)(), [], {}

    def close(self):
        api.close(self.handle)

    def poll(self, timeout_ms=0):
        count = max(api.poll(self.handle, self.array, len(self.array), timeout_ms), 0)
        self.events += [Event(TYPES[e.type], api.status_name(e.status).decode(), e.id, e.count, e.consumer,
                              c.string_at(e.key, e.key_bytes) if e.key else None,
                              c.string_at(e.value, e.value_bytes) if e.value else None, e.left_us, e.reason.decode(),
                              e.code.decode(), headers_of(e) if e.headers_bytes else [], e.job_id, e.waited_us, e.idempotent)
                        for e in self.array[:count]]
        return count

    def take(self, kind, status="OK", **wanted):
        """Waits for the first event of a type, and checks its fields. A lost wakeup fails the test."""
        start = 0
        while not (found := next((i for i in range(start, len(self.events)) if self.events[i].type == kind), -1) + 1):
            start, began = len(self.events), time.monotonic()
            self.poll(WAIT_S * 1000)
            assert time.monotonic() - began < WAIT_S, f"no {kind} event; the others are {self.events[:10]}"
        event = self.events.pop(found - 1)
        assert event.status == status and all(getattr(event, k) == v for k, v in wanted.items()), (str(event)[:400], wanted)
        return event

    def queue(self, name):
        if name not in self.queues:
            self.queues[name] = api.queue_open(self.handle, raw(name))
        return self.queues[name]

    def try_publish(self, queue, value, key="k"):
        return api.publish(self.queue(queue), raw(key), len(key), raw(value), len(raw(value)))

    def repeat(self, request):
        while (result := request()) == -errno.EAGAIN:
            self.take("WRITABLE")
        assert result >= 0, errno.errorcode[-result]
        return result

    def publish(self, queue, value, key="k"):
        return self.repeat(lambda: self.try_publish(queue, value, key))

    def put(self, queue, value, key="k", status="OK"):
        """Publishes one message, and waits for its result."""
        return self.take("CONFIRMED", status, id=self.publish(queue, value, key), count=1)

    def try_publish_message(self, queue, value, headers, key="k", **attributes):
        return api.publish_message(self.queue(queue), filled(Message, key=key, key_bytes=len(key), value=value,
                                                             value_bytes=len(raw(value)), **header_fields(headers), **attributes))

    def subscribe(self, queue, **settings):
        consumer = api.subscribe(self.handle, raw(queue), filled(Subscription, **settings))
        assert consumer, errno.errorcode[c.get_errno()]
        api.flush(self.handle)
        return consumer

    def ack(self, message, status="OK"):
        assert api.ack(message.consumer, message.id) == 0
        self.take("SETTLED", status, count=1)

    def submit(self, queue, data, ttl_ms=600000, headers=(), **fields):
        job = filled(Job, queue=queue, data=data, data_bytes=len(raw(data)), ttl_ms=ttl_ms, **header_fields(headers), **fields)
        number = self.repeat(lambda: api.submit(self.handle, job))
        api.flush(self.handle)
        return number

    def respond(self, job, data, last=False, status="OK"):
        number = self.repeat(lambda: api.respond(job.consumer, job.id, raw(data), len(raw(data)), last))
        self.take("CONFIRMED", status, id=number)

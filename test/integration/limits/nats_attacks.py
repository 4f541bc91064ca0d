# SPDX-License-Identifier: Apache-2.0
"""Hostile NATS clients, in the form of attacks.py. The user "tenant" may use the stream "hostile-nats"."""
import random

from harness.common import MIB
from harness.nats_wire import API, frame, hello
from harness.users import PASSWORD

STREAM = "hostile-nats"
LOGIN = hello(**{"user": "tenant", "pass": PASSWORD}) + b"SUB _r.> 1\r\n"
rng = random.Random(1)


def silent(_):
    return []


def noise(_):
    yield rng.choice((b"", b"CONNECT ", b"CONNECT " + b"[" * 2000)) + rng.randbytes(9000)


def wrong_password(_):
    yield hello(**{"user": "root", "pass": "wrong"}) + frame("a", bytes(MIB))


def unfinished_message(_):
    yield LOGIN + frame(f"{STREAM}.k", bytes(1500000))[:-1]


def repeated(operation):
    """Returns an attack that sends an operation again and again, and reads no reply."""
    def attack(_):
        yield LOGIN
        while True:
            yield operation * (65536 // len(operation))
    return attack


def colliding_inboxes(_):
    """Each reply subject is compared with all subscriptions, and matches none."""
    yield LOGIN + b"".join(b"SUB _x.*.%d %d\r\n" % (i, i + 2) for i in range(1000))
    while True:
        yield frame(f"{STREAM}.k", b"", "_x.y.z") * 1000


STRANGERS = [noise, wrong_password]
TENANTS = [unfinished_message, colliding_inboxes] + [repeated(operation) for operation in (
    b"PING\r\n", b"SUB news 9\r\n", frame(f"{API}STREAM.LIST", b"", "_r.1"),
    frame(f"{API}CONSUMER.MSG.NEXT.{STREAM}.w", {"batch": 1000000, "max_bytes": 1, "idle_heartbeat": 1}, "_r.1"),
    frame(f"$JS.ACK._.16777215.{STREAM}.w.1.1.1.1.1", "-NAK", "_r.1"))]

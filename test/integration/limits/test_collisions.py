# SPDX-License-Identifier: Apache-2.0
"""Tests that names and ids which collide under an unkeyed hash do not slow down lookups.

Each check compares the node's CPU time for some lookups before and after a client has added the colliding entries.
"""
import os
import pathlib
import queue
import struct

from harness import nats_wire, timing
from harness.protobuf import field
from harness.users import AuthCluster, User
from integration.limits.attacks import PUT, TXN

ENTRIES = 6000
SLOWDOWN_MAX = 4
# rp_hmap_chain() multiplies a key by this number, and takes the top bits.
INVERSE = pow(0x9E3779B97F4A7C15, -1, 1 << 64)
COLLIDING_IDS = [n for n in (i * INVERSE % (1 << 64) for i in range(1, 3 * ENTRIES)) if n < 1 << 63][:ENTRIES + 1]


def crc_shift(state):
    for _ in range(8):
        state = state >> 1 ^ (0x82F63B78 if state & 1 else 0)
    return state


def crc_state(data):
    state = 0xFFFFFFFF
    for byte in data:
        state = crc_shift(state ^ byte)
    return state


def colliding_names(target):
    """Returns queue names with the CRC32C of `target`. The last four bytes of each name correct the CRC."""
    before = crc_state(target)
    for _ in range(32):
        before = (before ^ 0x82F63B78) << 1 | 1 if before >> 31 else before << 1
    names = (b"n%d" % i + struct.pack("<I", before ^ crc_state(b"n%d" % i)) for i in range(2 * ENTRIES))
    names = [name for name in names if b"/" not in name and 0 not in name][:ENTRIES]
    assert crc_state(names[-1]) == crc_state(target)
    return names


def cost(node, work):
    """Returns the least CPU time that the node's threads needed for `work` in three runs."""
    def cpu_ns():
        return sum(int(p.read_text().split()[0]) for p in pathlib.Path(f"/proc/{node.process.pid}/task").glob("*/schedstat"))

    def once():
        before = cpu_ns()
        work()
        return cpu_ns() - before

    return min(once() for _ in range(3))


def slowdown(node, work, fill):
    before = cost(node, work)
    fill()
    return cost(node, work) / before


def queue_names(node, user):
    client = nats_wire.connect(node.nats)
    client.add_stream("orders")

    def publish():
        # A message id keeps the publishes from being batched.
        headers = (nats_wire.header_block({"Nats-Msg-Id": os.urandom(8).hex()}) for _ in range(5000))
        client.send(b"".join(nats_wire.frame("orders.x", headers=h) for h in headers))
        client.must("orders.x")

    puts = [field(1, b"/q/" + name + b"/producer/k") for name in colliding_names(b"orders")]
    return slowdown(node, publish, lambda: user.call_all(PUT, puts))


def lease_ids(node, user):
    def grant(ids):
        user.call_all("/etcdserverpb.Lease/LeaseGrant", [field(1, 3600) + field(2, n) for n in ids])

    grant(COLLIDING_IDS[:1])
    txn = b"".join(field(2, field(2, field(1, b"k%d" % i) + field(3, COLLIDING_IDS[0]))) for i in range(100))
    return slowdown(node, lambda: user.call_all(TXN, [txn] * 30), lambda: grant(COLLIDING_IDS[1:]))


def watch_ids(node, user):
    requests = queue.SimpleQueue()
    responses = user.channel.stream_stream("/etcdserverpb.Watch/Watch")(iter(requests.get, None))

    def create(ids):
        for n in ids:
            requests.put(field(1, field(1, b"w") + field(7, n)))
        for _ in ids:
            next(responses)

    def cancel_unknown():
        for _ in range(1000):
            requests.put(field(2, field(1, COLLIDING_IDS[0])))
        create([0])

    return slowdown(node, cancel_unknown, lambda: create(COLLIDING_IDS[1:]))


@timing.has_bounds
def test_collisions(start):
    node, = start(nats_wire.with_listeners(AuthCluster(required=False))).nodes
    for check in queue_names, lease_ids, watch_ids:
        factor = check(node, User(node))
        if timing.is_checked():
            assert factor < SLOWDOWN_MAX, check.__name__

# SPDX-License-Identifier: Apache-2.0
"""Watches durable queues, and fills and empties them with numbered messages through the etcd API."""
import json

from harness.common import wait_until
from harness.queue_client import Client, Consumer

DISK = {"durability": "disk"}


def view(c, name):
    """Returns the row of `ringpostctl copies` for a queue, or an empty row."""
    result = c.running()[0].run_ctl("copies", name, "-j", status=None)
    rows = json.loads(result.stdout)["queues"] if result.returncode == 0 else []
    return next((row for row in rows if row["name"] == name), {})


def wait_state(c, name, *states):
    """Waits until a queue has one of the states, by default "ok", and returns its row."""
    states = states or ("ok",)

    def row_in_state():
        row = view(c, name)
        return row if row.get("state") in states else None
    return wait_until(f"queue {name} is {' or '.join(states)}", row_in_state)


def dispatcher(c, name):
    """Waits until a queue has all its copies, and returns its dispatcher."""
    return wait_until(f"queue {name} has a dispatcher", lambda: c.member(wait_state(c, name)["dispatcher"]))


def body(number, size):
    return (b"%15d " % number * (size // 16 + 1))[:size]


def number_of(kv):
    return int(kv.key.rsplit(b"/", 1)[1])


def fill(node, name, count, size=16, first=0):
    client, step = Client(node), max(1, min(50, 500000 // size))
    numbers = range(first, first + count)
    for start in range(0, count, step):
        client.put_batch([(f"/q/{name}/p/{i}", body(i, size)) for i in numbers[start:start + step]])


def drain(c, name, size=16):
    """Consumes all messages of a queue, checks each body, and returns the numbers of the messages."""
    count, node = wait_state(c, name, "ok", "degraded")["messages"], c.running()[0]
    consumer, client, keys, numbers = Consumer(name, ";prefetch=100").start(node), Client(node), [], []
    while len(numbers) < count:
        kv = consumer.take()
        numbers.append(number_of(kv))
        assert kv.value == body(numbers[-1], size)
        keys.append(kv.key)
        if len(keys) == 100 or len(numbers) == count:
            assert all(client.delete_batch(keys))
            keys = []
    client.delete(consumer.key)
    wait_until(f"queue {name} is empty", lambda: view(c, name).get("messages") == 0)
    return numbers

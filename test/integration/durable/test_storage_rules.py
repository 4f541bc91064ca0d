# SPDX-License-Identifier: Apache-2.0
"""Runs each rule about storage with a default queue and with a queue that names durability=disk."""
import itertools
import json

from harness import bulk
from harness.common import KIB, wait_until
from harness.durable import fill, view, wait_state
from harness.members import DEFINITIONS, SmallCluster
from harness.nats_wire import connect
from harness.queue_client import Client, Consumer, refusal_of
from integration.tasks.test_nats import submit

LIMIT_BYTES = 2048 * KIB


class Subject:
    """A new queue of one kind. `storage` has the fields of its definition that concern the durability."""

    numbers = itertools.count()

    def __init__(self, cluster, storage):
        self.cluster, self.node, self.storage = cluster, cluster.nodes[0], storage
        self.name = f"q{next(self.numbers)}"
        self.define()

    def define(self, **fields):
        self.node.define(self.name, **self.storage, **fields)

    def copies(self, queue=None):
        row = wait_state(self.cluster, queue or self.name)
        return row["durability"], row["copies_wanted"], row["min_copies"]

    def copies_of_dead_letter(self, dead):
        self.define(ttl_ms=1, dead_letter=dead)
        fill(self.node, self.name, 1)
        wait_until("the dead letter has arrived", lambda: view(self.cluster, dead).get("messages") == 1)
        return self.copies(dead)


def a_message_gets_the_default_copies(q):
    fill(q.node, q.name, 1)
    return q.copies()


def a_task_gets_the_default_copies(q):
    submit(connect(q.node.nats), "task", queue=q.name)
    return q.copies()


def copies_can_be_chosen(q):
    q.define(copies=2, min_copies=1)
    return a_message_gets_the_default_copies(q)


def a_dead_letter_queue_leaves_memory(q):
    return q.copies_of_dead_letter(f"old-{q.name}")


def a_shared_dead_letter_queue_gets_the_most_copies(q):
    q.node.define(f"single-{q.name}", durability="disk", copies=1, dead_letter=f"dead-{q.name}")
    return q.copies_of_dead_letter(f"dead-{q.name}")


def a_local_dead_letter_queue_is_refused(q):
    return "local_prefix" in q.node.refusal(DEFINITIONS + q.name, {**q.storage, "dead_letter": "here-dead"})


def a_pin_is_refused_beside_a_message(q):
    fill(q.node, q.name, 1)
    return "cannot be pinned" in q.node.refusal(f"/q/{q.name}", ";pinned")


def a_stream_reports_file_storage(q):
    q.define(subjects=[f"{q.name}.>"])
    config = bulk.Client(q.node).request(f"$JS.API.STREAM.INFO.{q.name}")["config"]
    return config["storage"], config["num_replicas"]


def a_stream_cannot_move_to_memory(q):
    q.define(subjects=[f"{q.name}.>"])
    client = bulk.Client(q.node)
    config = client.request(f"$JS.API.STREAM.INFO.{q.name}")["config"]
    config.update(storage="memory", num_replicas=1, description="orders")
    return client.request(f"$JS.API.STREAM.UPDATE.{q.name}", config)["error"]["description"]


def an_update_of_a_stream_keeps_the_storage(q):
    q.define(subjects=[f"{q.name}.>"])
    client = bulk.Client(q.node)
    config = client.request(f"$JS.API.STREAM.INFO.{q.name}")["config"]
    assert "config" in client.request(f"$JS.API.STREAM.UPDATE.{q.name}", {**config, "description": "orders"})
    return a_message_gets_the_default_copies(q)


def a_quota_without_disk_refuses_a_message(q):
    q.node.put(f"/ringpost/quotas/{q.name}", json.dumps({"disk_bytes": 0}))
    refusal = refusal_of(fill, q.node, q.name, 1)
    q.node.etcdctl("del", f"/ringpost/quotas/{q.name}")
    return "disk_bytes" in refusal


def a_consumer_makes_the_queue_durable(q):
    consumer = Consumer(q.name).start(q.node)
    q.node.wait_consumer(q.name, consumer.key.decode().rsplit("/", 1)[1])
    return bool(view(q.cluster, q.name))


def the_backlog_can_exceed_the_nodes_limit(q):
    fill(q.node, q.name, 20, 100 * KIB)
    return not refusal_of(Client(q.node).put, f"/q/{q.name}/p/k", bytes(100 * KIB))


def the_shown_limit_on_bytes(q):
    fill(q.node, q.name, 1)
    return json.loads(q.node.run_ctl("queue", "show", q.name, "-j").stdout)["settings"]["bytes_max"]["value"]


def the_shown_durability(q):
    fill(q.node, q.name, 1)
    rows = (line.split() for line in q.node.run_ctl("queue", "show", q.name).stdout.splitlines())
    return next(row[1] for row in rows if row[:1] == ["durability"])


# The result of each rule for both kinds of queue.
SAME = {
    a_message_gets_the_default_copies: ("disk", 3, 2),
    a_task_gets_the_default_copies: ("disk", 3, 2),
    copies_can_be_chosen: ("disk", 2, 1),
    a_dead_letter_queue_leaves_memory: ("disk", 3, 2),
    a_shared_dead_letter_queue_gets_the_most_copies: ("disk", 3, 2),
    a_local_dead_letter_queue_is_refused: True,
    a_pin_is_refused_beside_a_message: True,
    a_stream_reports_file_storage: ("file", 3),
    a_stream_cannot_move_to_memory: "stream configuration update can not change storage type",
    an_update_of_a_stream_keeps_the_storage: ("disk", 3, 2),
    a_quota_without_disk_refuses_a_message: True,
}
# The permitted differences: the result for a default queue, and then for a queue on disk. test_automatic.py has those
# that concern jobs, and the return of an empty queue to memory.
DIFFERENT = {
    a_consumer_makes_the_queue_durable: (False, True),
    the_backlog_can_exceed_the_nodes_limit: (False, True),
    the_shown_limit_on_bytes: (LIMIT_BYTES, 0),
    the_shown_durability: ("automatic", "disk"),
}


def test_a_default_queue_follows_the_rules_of_a_queue_on_disk(start):
    c = start(SmallCluster(3, local_prefix=["/q/here-"], limits={"queue_bytes": LIMIT_BYTES}))
    c.nodes[0].define("old-*", durability="memory")
    expected = {**{rule: (result, result) for rule, result in SAME.items()}, **DIFFERENT}
    for rule, results in expected.items():
        assert (rule(Subject(c, {})), rule(Subject(c, {"durability": "disk"}))) == results, rule.__name__

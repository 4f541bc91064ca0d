# SPDX-License-Identifier: Apache-2.0
"""Tests that a stream never takes copies away, and that its info still matches the request."""
import pytest

from harness.common import wait_until
from harness.durable import drain, fill, wait_state
from harness.members import SmallCluster
from harness.nats_wire import API, connect


@pytest.fixture
def c(start):
    """Three members whose NATS listeners know each other's votes."""
    c = start(SmallCluster(3))
    for node in c.nodes:
        wait_until("the listener allows three replicas", lambda: declare(node, "probe", num_replicas=3))
    return c


def declare(node, name, verb="CREATE", **options):
    """Returns the storage and the replicas that the node reports."""
    config = {"name": name, "subjects": [f"{name}.*"], "retention": "workqueue", **options}
    reported = connect(node.nats).must(f"{API}STREAM.{verb}.{name}", config)["config"]
    return reported["storage"], reported["num_replicas"]


def storage(c, name):
    """Returns the durability and the copies of a queue, once a put has shown that its settings are in force."""
    fill(c.nodes[0], name, 1, first=1000)
    row = wait_state(c, name)
    return row["durability"], row["copies_wanted"]


def test_a_file_stream_has_the_default_copies(c):
    for name, options in ("unnamed", {}), ("go", {"num_replicas": 0}), ("java", {"num_replicas": 1}), ("two", {"num_replicas": 2}):
        for node, verb in zip(c.nodes, ("CREATE", "CREATE", "UPDATE")):
            assert wait_until("the node has the stream", lambda: declare(node, name, verb, **options)) == (
                "file", options.get("num_replicas") or 1)
        assert storage(c, name) == ("disk", 3)


@pytest.mark.parametrize("asked", [("file", 1), ("memory", 1), ("memory", 2)], ids=str)
def test_a_new_stream_leaves_a_backlog_on_all_disks(c, asked):
    node = c.nodes[0]
    fill(node, "orders", 15)
    wait_state(c, "orders")
    for verb in "CREATE", "CREATE", "UPDATE", "CREATE":
        assert declare(node, "orders", verb, storage=asked[0], num_replicas=asked[1]) == asked
    assert storage(c, "orders") == ("disk", 3)
    c.kill(c.member(wait_state(c, "orders")["dispatcher"]))
    assert drain(c, "orders") == [*range(15), 1000]


def test_a_memory_stream_of_a_new_queue_has_what_it_asks_for(c):
    assert declare(c.nodes[0], "pair", storage="memory", num_replicas=2) == ("memory", 2)
    assert storage(c, "pair") == ("replicated", 2)


def test_an_update_stays_at_the_default_copies(c):
    node = c.nodes[0]
    declare(node, "orders", num_replicas=3)
    for replicas in 1, 2, 3, 2, 1:
        assert declare(node, "orders", "UPDATE", num_replicas=replicas) == ("file", replicas)
        assert storage(c, "orders") == ("disk", 3)


def test_the_definition_can_ask_for_fewer_copies(c):
    node = c.nodes[0]
    node.define("before", copies=1)
    declare(node, "before")
    declare(node, "after", num_replicas=2)
    node.ctl("queue", "set", "after", "copies=1")
    for name in "before", "after":
        for verb in "CREATE", "UPDATE":
            assert declare(node, name, verb) == ("file", 1)
        assert storage(c, name) == ("disk", 1)


def test_a_stream_of_an_earlier_release_stays_as_it_is(c):
    node = c.nodes[0]
    earlier = {"durability": "disk", "copies": 1, "subjects": ["orders.*"], "stream": {"created": "2027-01-05T00:00:00Z"}}
    node.define("orders", **earlier)
    for verb in "CREATE", "UPDATE":
        assert declare(node, "orders", verb) == ("file", 1)
    assert node.definition("orders") == earlier
    assert declare(node, "orders", "UPDATE", num_replicas=2) == ("file", 2)
    wait_until("the queue has the default copies", lambda: storage(c, "orders") == ("disk", 3))

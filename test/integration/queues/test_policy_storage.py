# SPDX-License-Identifier: Apache-2.0
"""Tests that an entry of queues.policies takes no durability away by accident."""
import re

import pytest

from harness.common import wait_until
from harness.members import SmallCluster

pytestmark = pytest.mark.core


def storage_of(node, queue):
    """Puts a message into the queue, and returns the queue's durability."""
    node.etcdctl("put", f"/q/{queue}/producer/1", "salad")
    return next(line.split()[1] for line in node.ctl("queue", "show", queue).splitlines() if line.startswith("durability "))


def test_the_next_entry_supplies_the_durability(start):
    policies = [{"match": "a-mail", "prefetch": 1}, {"match": "b-mail", "prefetch": 1}, {"match": "c-mail", "prefetch": 1},
                {"match": "a-*", "durability": "disk"}, {"match": "b-*", "durability": "memory"}]
    node, = start(SmallCluster(1, queues={"policies": policies})).nodes
    assert [storage_of(node, f"{name}-mail") for name in "abc"] == ["disk", "memory", "automatic"]
    assert re.search(r"^durability +memory +configuration$", node.ctl("queue", "show", "b-mail"), re.M)

    node.kill()
    node.start()
    wait_until("the message is back", lambda: "salad" in node.ctl("queue", "peek", "c-mail"))


def test_a_dump_and_a_reload_tell_no_durability_from_memory(start):
    node, = start(SmallCluster(1, queues={"policies": [{"match": "q", "prefetch": 1}]})).nodes
    assert "durability: null" in node.ctl("config")
    report = node.reload(queues={"policies": [{"match": "q", "prefetch": 1, "durability": "memory"}]})
    assert "durability: null -> memory" in report
    assert storage_of(node, "q") == "memory"

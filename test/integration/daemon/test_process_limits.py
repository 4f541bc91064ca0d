# SPDX-License-Identifier: Apache-2.0
"""Tests the default memory for messages under `ulimit -d` and `-v`."""
import pytest

from harness import build
from harness.common import MIB, skip
from harness.members import SmallCluster
from harness.queue_client import Client, refusal_of


@pytest.mark.unsanitized
@pytest.mark.parametrize("resource", ["data", "as"])
def test_a_full_node_refuses_puts_within_its_limit(start, resource):
    if build.is_sanitized():
        skip("a sanitizer needs more memory than the limit allows")
    c = SmallCluster(1)
    node, = c.nodes
    node.launcher = ["prlimit", f"--{resource}={1024 * MIB}"]
    start(c)
    for i in range(20):
        node.define(f"q{i}", durability="memory")
    client = Client(node)
    refusals = (refusal_of(client.put, f"/q/q{i % 20}/p/{i}", bytes(MIB)) for i in range(1024))
    assert "limits.queue_memory_bytes" in next(filter(None, refusals))
    assert "_bytes" not in node.reload()
    c.kill()

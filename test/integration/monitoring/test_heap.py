# SPDX-License-Identifier: Apache-2.0
"""The metric ringpost_heap_live_bytes."""
from harness import build
from harness.cluster import Cluster
from harness.common import MIB, wait_until
from harness.queue_client import Client


def test_live_bytes_follow_the_data_and_omit_the_thread_caches(start, monkeypatch):
    # With these options, the control thread's cache keeps all the values after the node has freed them.
    monkeypatch.setenv("MALLOC_CONF", "tcache_nslots_large:1000,tcache_gc_incr_bytes:1073741824")
    # Raft's log would keep the values until its next snapshot.
    node = start(Cluster(nodes=1, in_memory=True)).nodes[0]
    if build.is_sanitized():
        assert "heap_live_bytes" not in node.stats()
        return
    client, before = Client(node), node.stat("heap_live_bytes")

    for _ in range(512):
        client.put("key", "x" * 16000)
    assert node.stat("heap_live_bytes") > before + 6 * MIB

    client.put("key", "small")
    node.etcdctl("compact", node.revision())
    wait_until("the old values no longer count", lambda: node.stat("heap_live_bytes") < before + 2 * MIB)

# SPDX-License-Identifier: Apache-2.0
"""Tests when a Raft member compacts the history of its keys, and when it saves a snapshot."""
import time

from harness.common import MIB, b64, wait_until
from harness.members import DEFINITIONS, SmallCluster

KIB = 1024
AGE_S = 1


def start_member(start, kv=None, **config):
    """Returns a single member, and a revision that the next compaction discards."""
    node, = start(SmallCluster(1, kv={"auto_compaction_s": AGE_S, **(kv or {})}, **config)).nodes
    revision = node.put("k", "old")
    node.put("k", "new")
    return node, revision


def is_compacted(node, revision):
    return "compacted" in node.post("kv/range", {"key": b64("k"), "revision": revision}).get("message", "")


def stays(node, revision):
    time.sleep(2 * AGE_S)
    return not is_compacted(node, revision)


def wait_compacted(node, revision):
    wait_until(f"revision {revision} is compacted", lambda: is_compacted(node, revision))


def test_a_small_history_stays_by_default(start):
    node, revision = start_member(start)
    assert stays(node, revision)
    node.reload(kv={"auto_compaction_s": AGE_S, "compaction_min_bytes": 0})
    wait_compacted(node, revision)


def test_only_what_a_compaction_frees_counts(start):
    node, revision = start_member(start, {"compaction_min_bytes": MIB})
    for i in range(12):
        node.put(f"live/{i}", "v" * 100 * KIB)
    assert stays(node, revision)
    later = node.put("k", "later")
    node.put("k", "latest")
    # The compaction may follow at once, so no write of this step can come after the deletion.
    node.post("kv/deleterange", {"key": b64("live/"), "range_end": b64("live0")})
    wait_compacted(node, later)

    revision = node.put("k", "old")
    node.put("k", "new")
    assert stays(node, revision)


def test_half_of_the_quota_ends_the_wait(start):
    node, revision = start_member(start, quota_backend_bytes=4 * MIB)
    for i in range(21):
        node.put(f"live/{i}", "v" * 100 * KIB)
    wait_compacted(node, revision)


def test_half_of_one_share_ends_the_wait(start):
    """Each of the three teams has a share of about 2.6 MiB."""
    node, revision = start_member(start, quota_backend_bytes=16 * MIB)

    def write_mib(team):
        for _ in range(64):
            node.put(f"{DEFINITIONS}{team}-0", "{" + " " * 15 * KIB + "}")

    for team in "ann", "bob", "eve":
        node.put(f"/ringpost/quotas/{team}-", '{"queues": 100}')
        write_mib(team)
    assert stays(node, revision)
    write_mib("eve")
    wait_compacted(node, revision)


def test_small_writes_do_not_rewrite_a_large_store(start):
    c = start(SmallCluster(1, snapshot_count=10))
    node, = c.nodes

    def snapshots_during(puts, value_bytes):
        before = node.stat("raft_snapshots_saved")
        for _ in range(puts):
            node.put("k", "v" * value_bytes)
        return node.stat("raft_snapshots_saved") - before

    wait_until("a small store follows snapshot_count", lambda: snapshots_during(10, 1))
    snapshots_during(12, MIB)
    # One snapshot may still be on its way to the disk, and the large puts may have made another one due.
    assert snapshots_during(300, 1) <= 2
    wait_until("a longer log causes a snapshot", lambda: snapshots_during(10, 100 * KIB))
    revision = node.put("k", "last")
    c.restart()
    assert node.get("k") == "last" and node.put("k", "v") == revision + 1

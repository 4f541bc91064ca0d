#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Tests leases in a cluster of two nodes: expiry, keep-alives at another node, and adoption after a crash.

usage: lease_nodes.py BINARIES
"""
import os
import signal
import sys
import time
import uuid

sys.path.insert(0, os.path.join(os.path.dirname(os.path.realpath(__file__)), "..", "harness"))
from cluster import Cluster, need, wait_until


def grant(node, ttl, *user):
    return node.etcdctl(*user, "lease", "grant", str(ttl)).stdout.split()[1]


def value(node, key):
    return node.etcdctl("get", "--print-value-only", key).stdout.strip()


def ends_everywhere(a, b):
    print("an expired lease deletes its keys on both nodes")
    lease = grant(a, 4)  # The lease must outlast several etcdctl commands.
    wait_until("B knows the lease", 5, lambda: lease in b.etcdctl("lease", "list").stdout)
    a.etcdctl("put", "end/a", "1", f"--lease={lease}")
    b.etcdctl("put", "end/b", "2", f"--lease={lease}")
    wait_until("both keys are replicated", 5, lambda: value(a, "end/b") == "2" and value(b, "end/a") == "1")
    text = b.etcdctl("lease", "timetolive", lease, "--keys").stdout
    assert "attached keys([end/a end/b])" in text, text
    for n in (a, b):
        wait_until("the keys are gone", 10, lambda: not value(n, "end/a") and not value(n, "end/b"))
    assert "already expired" in b.etcdctl("lease", "timetolive", lease).stdout


def kept_elsewhere(a, b):
    print("a keep-alive at B renews a lease that A owns")
    lease = grant(a, 60)
    wait_until("B knows the lease", 5, lambda: lease in b.etcdctl("lease", "list").stdout)
    time.sleep(2)
    left = [int(n.etcdctl("lease", "timetolive", lease).stdout.split("remaining(")[1].split("s")[0]) for n in (b, a)]
    assert 30 < left[1] <= left[0] <= 58, left
    assert "keepalived with TTL(60)" in b.etcdctl("lease", "keep-alive", "--once", lease).stdout
    left = int(a.etcdctl("lease", "timetolive", lease).stdout.split("remaining(")[1].split("s")[0])
    assert left >= 58, left
    assert b.etcdctl("lease", "revoke", lease).returncode == 0
    wait_until("the lease is gone at A", 5, lambda: lease not in a.etcdctl("lease", "list").stdout)
    lease = grant(a, 3)
    a.etcdctl("put", "kept", "1", f"--lease={lease}")
    wait_until("B has the key", 5, lambda: value(b, "kept") == "1")
    for _ in range(6):
        assert "keepalived with TTL(3)" in b.etcdctl("lease", "keep-alive", "--once", lease).stdout
        time.sleep(1)
    assert value(a, "kept") == "1" and value(b, "kept") == "1"
    assert a.etcdctl("lease", "revoke", lease).returncode == 0
    wait_until("B deletes the key", 5, lambda: not value(b, "kept"))


def consumer_record(a, b):
    print("revoking a lease deletes the consumer record that is attached to it")
    key = f"/q/jobs/consumer/{uuid.uuid4()}"
    lease = grant(a, 60)
    a.etcdctl("put", key, ";prefetch=3", f"--lease={lease}")
    w = a.watch(key)
    # Until the watch is open the record names node 0.
    wait_until("B sees the record with its node", 10, lambda: "1" <= value(b, key)[:1] <= "9")
    a.etcdctl("lease", "revoke", lease)
    wait_until("the record is gone", 10, lambda: not value(a, key) and not value(b, key))
    r = a.etcdctl("put", "/q/jobs", ";pinned", f"--lease={grant(a, 60)}", check=False)
    assert "a lease is for consumer records only" in r.stderr, r.stderr
    w.stop()


def adopted(a, b):
    print("a peer adopts the leases of a dead node, with their full TTL")
    lease = grant(a, 8)
    a.etcdctl("put", "orphan", "1", f"--lease={lease}")
    wait_until("B has the key", 5, lambda: value(b, "orphan") == "1")
    a.stop(signal.SIGKILL)
    before = b.stats().get("leases_adopted", 0)
    wait_until("B adopts the lease", 20, lambda: b.etcdctl("lease", "timetolive", lease).stdout
               .find("remaining(7s)") > 0 or b.stats().get("leases_adopted", 0) > before)
    assert value(b, "orphan") == "1"
    wait_until("the adopted lease expires", 20, lambda: not value(b, "orphan"))


def main():
    need("etcdctl")
    with Cluster(sys.argv[1], nodes=2) as c:
        c.join()
        a, b = c.nodes
        ends_everywhere(a, b)
        kept_elsewhere(a, b)
        consumer_record(a, b)
        adopted(a, b)
    print("lease tests passed")


if __name__ == "__main__":
    main()

#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Tests that a node whose wall clock was two hours wrong recovers when the clock is corrected.

usage: clock_step.py BINARIES OFFSET_S
"""
import glob
import json
import os
import sys
import uuid

sys.path.insert(0, os.path.join(os.path.dirname(os.path.realpath(__file__)), "..", "harness"))
from cluster import Cluster, need, skip, wait_until

DEADLINE_S = 60


def set_clock(path, offset):
    with open(path + ".new", "w", encoding="ascii") as f:
        f.write(f"{offset:+d}\n")
    os.rename(path + ".new", path)


def conditions(node):
    return {c["name"] for c in json.loads(node.ctl("status", "-j"))["conditions"]}


def wait_value(node, key, value):
    wait_until(f"{key} is {value!r} on node {node.index}", DEADLINE_S,
               lambda: node.etcdctl("get", "--print-value-only", key).stdout.strip() == value)


def round_trip(producer, host, watch, queue, value):
    producer.wait_dispatcher(queue, DEADLINE_S)
    producer.etcdctl("put", f"/q/{queue}/p/{value}", value)
    assert host.etcdctl("del", watch.wait(value, DEADLINE_S)).stdout.strip() == "1"


def main():
    need("etcdctl")
    library = glob.glob("/usr/lib/*/faketime/libfaketimeMT.so.1") or skip("libfaketime is not installed")
    # The periodic sync is too rare to help, so the recovery has to start its own.
    c = Cluster(sys.argv[1], config={"health": "{grace_ms: 0}", "repl": "{sync_s: 3600}"})
    a, b = c.nodes
    clock = os.path.join(c.dir, "clock")
    set_clock(clock, 0)
    a.prefix = ["env", f"LD_PRELOAD={library[0]}", f"FAKETIME_TIMESTAMP_FILE={clock}", "FAKETIME_CACHE_DURATION=1",
                "FAKETIME_DONT_FAKE_MONOTONIC=1",
                f"ASAN_OPTIONS={os.environ.get('ASAN_OPTIONS', '')}:verify_asan_link_order=0"]
    with c:
        a.prefix = []
        c.join()
        b.etcdctl("put", "deleted", "old")
        wait_value(a, "deleted", "old")

        set_clock(clock, int(sys.argv[2]))
        for n in c.nodes:
            wait_until(f"node {n.index} reports the skew", DEADLINE_S, lambda n=n: "clock_skew" in conditions(n))
        a.etcdctl("put", "from-a", "during")
        b.etcdctl("put", "from-b", "during")
        a.etcdctl("del", "deleted")
        during = a.watch(f"/q/during/c/{uuid.uuid4()}")
        a.wait_dispatcher("during", DEADLINE_S)

        set_clock(clock, 0)
        wait_value(b, "from-a", "during")
        wait_value(a, "from-b", "during")
        wait_value(b, "deleted", "")
        b.etcdctl("put", "from-a", "after")
        wait_value(a, "from-a", "after")
        round_trip(b, a, during, "during", "one")
        round_trip(b, a, a.watch(f"/q/after-a/c/{uuid.uuid4()}"), "after-a", "two")
        round_trip(a, b, b.watch(f"/q/after-b/c/{uuid.uuid4()}"), "after-b", "three")
        for n in c.nodes:
            wait_until(f"node {n.index} is healthy", DEADLINE_S, lambda n=n: not conditions(n))


main()

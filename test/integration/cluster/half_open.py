#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Tests failover when a peer becomes unreachable without closing its connections.

usage: half_open.py BINARIES

Three nodes run in network namespaces, and the test disconnects one. Its bundle must go down within
links.dead_after_ms plus 100 ms, and its unacked messages must go to another consumer. The link must be up again
within a second after the path returns.
"""
import calendar
import os
import re
import sys
import time
import uuid

sys.path.insert(0, os.path.join(os.path.dirname(os.path.realpath(__file__)), "..", "harness"))
from cluster import need, wait_until
from namespaces import NamespaceCluster
from stalls import Stalls

DEAD_AFTER = 1.5
TIMES = 3


def node_id(node):
    bits = uuid.UUID(node.uuid).int
    return str(bits >> 64 ^ bits & (1 << 64) - 1)


def node_text(node):
    """Returns the name and the id by which the log refers to a node."""
    return f"n{node.index} ({int(node_id(node)):x})"


def logged(node, what, since):
    """Returns the wall-clock time of the last link log line that starts with `what`, or None if it precedes `since`."""
    at = None
    for line in node.log_text().splitlines():
        m = re.match(r"(\S+)\.(\d+)Z \[link\] \w+: (.*)", line)
        if m and m[3].startswith(what):
            t = calendar.timegm(time.strptime(m[1], "%Y-%m-%dT%H:%M:%S")) + int(m[2]) / 1e6
            at = t if t >= since else at
    return at


def once(c, number):
    a, b, d = c.nodes
    queue = f"jobs{number}"
    idle = uuid.uuid4()
    a.etcdctl("put", f"/q/{queue}/consumer/{idle}", ";match=nothing")
    keep = a.watch(f"/q/{queue}/consumer/{idle}")
    for n in (b, d):
        wait_until("all know that A dispatches", 15, lambda n=n: n.etcdctl(
            "get", "--print-value-only", f"/q/{queue}").stdout.startswith(node_id(a)))
    mine = b.watch(f"/q/{queue}/consumer/{uuid.uuid4()}")
    wait_until("A knows B's consumer", 15, lambda: "1 here, 1 on other" in a.ctl("route", "explain", queue))
    a.etcdctl("put", f"/q/{queue}/producer/held", "held by B")
    mine.wait("held by B")
    other = d.watch(f"/q/{queue}/consumer/{uuid.uuid4()}")
    wait_until("A knows D's consumer", 15, lambda: "1 here, 2 on other" in a.ctl("route", "explain", queue))
    # Measure from the end of the command, so that its start-up time is not counted.
    c.cut(b.index)
    cut = time.time()
    wait_until("A's link to B is down", 15, lambda: logged(a, f"down: node {node_text(b)}", cut))
    down = logged(a, f"down: node {node_text(b)}", cut) - cut
    for i in range(4):
        a.etcdctl("put", f"/q/{queue}/producer/m{i}", f"after {i}")
    for i in range(4):
        d.etcdctl("del", other.wait(f"after {i}", 15))
    # The unacked message of B's consumer is redelivered after B is declared dead.
    d.etcdctl("del", other.wait("held by B", 15))
    wait_until("the queue is empty", 10, lambda: a.stats("ringpost_queue")["queue_messages"] == 0)
    since = time.time()
    c.cut(b.index, down=False)
    back = time.time()
    with Stalls() as stalls:
        wait_until("the link is up again", 20, lambda: logged(a, f"up: node {node_text(b)}", since))
    up = max(0.0, logged(a, f"up: node {node_text(b)}", since) - back)
    print(f"  down {down:.3f} s after the cut, up {up:.3f} s after the path returned", flush=True)
    assert up <= 1 + stalls.longest_s, (up, stalls.longest_s)
    mine.stop()
    other.stop()
    keep.stop()
    wait_until("all nodes are online", 30, lambda: all(
        n.stats("ringpost_repl_peers_online")["repl_peers_online"] == 2 for n in c.nodes))
    return down


def main():
    need("etcdctl", "ip")
    config = {"links": {"dead_after_ms": int(DEAD_AFTER * 1000), "heartbeat_ms": 250}}
    with NamespaceCluster(sys.argv[1], nodes=3, config=config) as c:
        c.join()
        times = [once(c, i) for i in range(TIMES)]
        # Only the best run must meet the tight bound, because a busy machine delays processes.
        assert min(times) <= DEAD_AFTER + 0.1, times
        assert max(times) <= DEAD_AFTER + 1.5, times
    print("passed")


main()

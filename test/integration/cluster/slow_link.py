#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Tests the replication of a key that needs several times links.dead_after_ms to reach the peer.

usage: slow_link.py BINARIES write|sync|stopped_peer

Node 0 sends at 1 Mbit/s, so the key takes 12 s, and half of an HTTP/2 window takes longer than a PING may.
"""
import os
import signal
import subprocess
import sys
import time

sys.path.insert(0, os.path.join(os.path.dirname(os.path.realpath(__file__)), "..", "harness"))
from cluster import need, skip, wait_until
from namespaces import NamespaceCluster

VALUE = os.urandom(700_000).hex().encode()
WAIT_S = 120


def slow_down(node):
    if subprocess.run([*node.prefix, *"tc qdisc add dev eth root tbf rate 1mbit burst 8k latency 100ms".split()],
                      check=False).returncode:
        skip("the kernel has no token bucket filter")


def put(node):
    node.etcdctl("--command-timeout", "25s", "put", "large", data=VALUE)


def wait_key(node):
    def arrived():
        time.sleep(0.5)
        return node.etcdctl("get", "--print-value-only", "large", data=b"").stdout.strip() == VALUE

    wait_until("the key has arrived", WAIT_S, arrived)


def write(sender, receiver):
    """The key travels in a request."""
    slow_down(sender)
    put(sender)
    wait_key(receiver)


def sync(sender, receiver):
    """A restarted node fetches the key, which travels in a response."""
    put(sender)
    receiver.stop()
    slow_down(sender)
    receiver.start()
    wait_key(receiver)


def stopped_peer(sender, receiver):
    """A peer that stops in the middle of the key counts as down, and gets the key after it has resumed."""
    slow_down(sender)
    put(sender)
    receiver.process.send_signal(signal.SIGSTOP)
    try:
        wait_until("the peer is down", WAIT_S, lambda: sender.stats("ringpost_repl_peers_online")["repl_peers_online"] == 0)
    finally:
        receiver.process.send_signal(signal.SIGCONT)
    wait_key(receiver)


def main():
    need("etcdctl", "ip", "tc")
    with NamespaceCluster(sys.argv[1], nodes=2) as c:
        c.join()
        {s.__name__: s for s in (write, sync, stopped_peer)}[sys.argv[2]](*c.nodes)
        print(c.nodes[0].stats("ringpost_repl_peer_"))
    print("passed")


main()

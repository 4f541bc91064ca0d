#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Tests that a node missing from its peers' configuration joins by announcing itself. A removed member is refused
until an operator adds it again.

usage: announce.py BINARIES
"""
import json
import os
import sys
import time
import uuid

sys.path.insert(0, os.path.join(os.path.dirname(os.path.realpath(__file__)), "..", "harness"))
from cluster import Cluster, need, wait_until


def states(node):
    return {n["name"]: n["state"] for n in json.loads(node.ctl("nodes", "-j"))["nodes"]}


def members(node):
    return len(node.etcdctl("member", "list").stdout.strip().splitlines())


def main():
    need("etcdctl")
    c = Cluster(sys.argv[1], nodes=3)
    a, b, d = c.nodes
    two = ",".join(f"http://{n.client}" for n in (a, b))
    a.extra = b.extra = {"initial_advertise_peer_urls": two}
    with c:
        for n in c.nodes:
            wait_until("all nodes are ready", 30, n.ready)
        wait_until("A and B see each other", 20, lambda: states(a).get("n1") == "online")
        for n in (a, b):
            wait_until("the third node is admitted", 30, lambda n=n: states(n).get("n2") == "online")
            assert members(n) == 3, n.etcdctl("member", "list").stdout
            assert "announced itself" in n.log_text(), "the node did not join by announcing itself"
        wait_until("the third node sees both peers", 30, lambda: states(d) == {"n0": "online", "n1": "online", "n2": "online"})
        w = d.watch(f"/q/jobs/consumer/{uuid.uuid4()}")
        wait_until("A knows the dispatcher", 10, lambda: a.etcdctl(
            "get", "--print-value-only", "/q/jobs").stdout.strip())
        a.etcdctl("put", "/q/jobs/producer/one", "hello")
        assert d.etcdctl("del", w.wait("hello")).stdout.strip() == "1"
        # After the removal, A refuses the node's announcements. B keeps the member.
        member = next(line.split(",")[0] for line in a.etcdctl("member", "list").stdout.splitlines()
                      if "n2" in line)
        a.etcdctl("member", "remove", member)
        assert members(a) == 2
        assert d.stop() == 0
        d.start()
        wait_until("the removed node has restarted", 30, d.ready)
        wait_until("the removed node is refused", 30, lambda: "refused to add this node as a member" in d.log_text())
        assert members(a) == 2 and members(b) == 3
        a.etcdctl("member", "add", "n2", f"--peer-urls=http://{d.client}")
        wait_until("the added node is online again", 30, lambda: states(a).get("n2") == "online")
        time.sleep(0.5)
        assert members(a) == 3, a.etcdctl("member", "list").stdout
    print("passed")


main()

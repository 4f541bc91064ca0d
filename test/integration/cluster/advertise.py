#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Tests that links come up and the member list shows usable URLs with wildcard, loopback and advertised addresses.

usage: advertise.py BINARIES
"""
import json
import os
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.realpath(__file__)), "..", "harness"))
from cluster import need, wait_until
from namespaces import NamespaceCluster

need("etcdctl", "ip")
c = NamespaceCluster(sys.argv[1], nodes=4)
wildcard, loopback_first, advertised, unlisted = c.nodes
wildcard.extra["listen_client_urls"] = "http://0.0.0.0:2379"
loopback_first.extra["listen_client_urls"] = f"http://127.0.0.1:2379,http://{loopback_first.client}"
advertised.extra["listen_client_urls"] = "http://0.0.0.0:2379"
advertised.extra["advertise_client_urls"] = f"http://localhost:2379,http://{advertised.client}"
# No configuration names the last node, so it has to find its own address and announce that.
unlisted.extra["listen_client_urls"] = "http://0.0.0.0:2379"
for n in c.nodes:
    n.extra["initial_advertise_peer_urls"] = ",".join(f"http://{m.client}" for m in c.nodes[:3])

wanted = {f"n{n.index}": [f"http://{n.client}"] for n in c.nodes}
wanted["n2"].insert(0, "http://localhost:2379")


def lists_all(node):
    members = json.loads(node.etcdctl("member", "list", "-w", "json").stdout)["members"]
    assert {m.get("name"): m.get("clientURLs") for m in members} == wanted, members
    assert {m["name"]: m["peerURLs"] for m in members} == {k: v[-1:] for k, v in wanted.items()}, members
    return True


with c:
    c.join()
    for n in c.nodes:
        wait_until(f"node {n.index} lists all members with the right URLs", 60, lambda n=n: lists_all(n))
        assert "0.0.0.0" not in n.etcdctl("get", "--prefix", "/_ringpost/").stdout

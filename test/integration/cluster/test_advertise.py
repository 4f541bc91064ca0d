# SPDX-License-Identifier: Apache-2.0
"""Tests that links come up and the member list shows usable URLs with wildcard, loopback and advertised addresses."""
import json

import pytest

from harness.common import WAIT_S, wait_until
from harness.namespaces import NamespaceCluster


def member_urls(node):
    members = json.loads(node.etcdctl("member", "list", "-w", "json").stdout)["members"]
    return {m.get("name"): (m.get("clientURLs"), m["peerURLs"]) for m in members}


@pytest.mark.core
def test_member_urls(start):
    c = NamespaceCluster(nodes=4)
    wildcard, loopback_first, advertised, unlisted = c.nodes
    wildcard.extra["listen_client_urls"] = "http://0.0.0.0:2379"
    loopback_first.extra["listen_client_urls"] = f"http://127.0.0.1:2379,http://{loopback_first.client}"
    advertised.extra["listen_client_urls"] = "http://0.0.0.0:2379"
    advertised.extra["advertise_client_urls"] = f"http://localhost:2379,http://{advertised.client}"
    # No configuration names the last node, so it has to find its own address and announce that.
    unlisted.extra["listen_client_urls"] = "http://0.0.0.0:2379"
    for n in c.nodes:
        n.extra["initial_advertise_peer_urls"] = ",".join(f"http://{m.client}" for m in c.nodes[:3])
    start(c)

    wanted = {f"n{n.index}": ([f"http://{n.client}"], [f"http://{n.client}"]) for n in c.nodes}
    wanted["n2"][0].insert(0, "http://localhost:2379")
    for n in c.nodes:
        wait_until(f"node {n.index} lists the members {wanted}", lambda: member_urls(n) == wanted)
        # Only the links of the unlisted node leave the address to the peers.
        records = n.etcdctl("get", "--prefix", "/_ringpost/").stdout
        assert records.count("0.0.0.0") == records.count(f"0.0.0.0:{unlisted.link_port}") == 1

    # Without an address, the node would announce a loopback URL until its next start.
    unlisted.kill()
    c.spaces[3].ip("addr", "flush", "dev", "eth")
    unlisted.start()
    unlisted.process.wait(WAIT_S)
    assert unlisted.stop() == 10 and "this host has no address" in unlisted.log_text()
    # Such a host cannot resolve the names of its peers either.
    unlisted.extra["initial_advertise_peer_urls"] = "http://peer.invalid:2379"
    unlisted.start()
    unlisted.process.wait(WAIT_S)
    assert unlisted.stop() == 10

# SPDX-License-Identifier: Apache-2.0
"""Tests that a node missing from its peers' configuration joins by announcing itself."""
import time

from harness.cluster import Cluster, consumer_key
from harness.common import wait_until
from integration.cluster.keys import delete, put, states, wait_record


def members(node):
    return node.etcdctl("member", "list").stdout.splitlines()


def test_announcement_and_removal(enter):
    c = Cluster(nodes=3, in_memory=True)
    a, b, d = c.nodes
    for n in (a, b):
        n.extra["initial_advertise_peer_urls"] = f"http://{a.client},http://{b.client}"
    enter(c)
    for n in c.nodes:
        wait_until(f"node {n.index} sees all nodes", lambda: states(n) == {"n0": "online", "n1": "online", "n2": "online"})
    c.join()
    for n in (a, b):
        assert len(members(n)) == 3
        assert "announced itself" in n.log_text()
    w = d.watch(consumer_key("jobs"))
    wait_record([a], "/q/jobs", d)
    put(a, "/q/jobs/producer/one", "hello")
    assert delete(d, w.wait("hello")) == 1

    # After the removal, A refuses the node's announcements until an operator adds the node again. B keeps the member.
    a.etcdctl("member", "remove", next(line.split(",")[0] for line in members(a) if "n2" in line))
    assert len(members(a)) == 2
    assert d.stop() == 0
    d.start()
    d.wait_log("refused to add this node as a member")
    wait_until("the removed node is ready", d.ready)
    assert (len(members(a)), len(members(b))) == (2, 3)
    a.etcdctl("member", "add", "n2", f"--peer-urls=http://{d.client}")
    wait_until("the added node is online again", lambda: states(a).get("n2") == "online")
    time.sleep(0.5)
    assert len(members(a)) == 3

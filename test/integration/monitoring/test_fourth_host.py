# SPDX-License-Identifier: Apache-2.0
"""Finds and resolves five incidents from a fourth host, with only the status page and ringpostctl.

Three nodes run in Raft mode in their own network namespaces, with DPDK links, TLS and authentication. The operator's
browser and commands run in a fourth namespace.
"""
import json
import re
import shlex
import uuid

import pytest

from harness import schemas
from harness.browser import Browser
from harness.cluster import consumer_key
from harness.common import wait_until
from harness.namespaces import HostCluster
from harness.secure_cluster import PASSWORD, SecureCluster

POLICIES = [{"match": "small", "depth_max": 5}, {"match": "orders", "durability": "disk"},
            {"match": "mail", "durability": "replicated"}]


class Site(SecureCluster, HostCluster):
    def secure_node(self, node):
        for name in "server.pem", "peer.pem":
            self.issue(node, name, f"{node.host},{node.port_address}")
        node.peer_url = f"https://{node.host}:2380"
        node.extra["links"]["secret_file"] = self.secret


def look(b, view, picture, *texts):
    b.click(view)
    b.wait_text(*texts)
    b.screenshot(picture)


def remedies(c, b, check):
    """Waits until the page and the doctor report a finding, and returns the commands that the page suggests."""
    look(b, "Overview", check, check.replace("_", " "))
    assert f": {check} on node" in c.run("doctor", status=1).stdout
    commands = b.evaluate("[...[...document.querySelectorAll('.finding')].find(f => f.textContent.startsWith("
                          f"{json.dumps(check.replace('_', ' '))})).querySelectorAll('code')].map(e => e.textContent)")
    return [shlex.split(command)[1:] for command in commands]


def full_queue(c, b):
    c.run("publish", "small", "x", "-n", "5", ETCDCTL_ENDPOINTS=c.nodes[1].client)
    purge, = remedies(c, b, "queue_full")
    assert c.run(*purge).stdout == "5 messages removed\n"


def dead_link(c, b):
    c.cut_port(2)
    links, = remedies(c, b, "peer_without_link")
    address = f"at 10.77.0.3:{c.nodes[2].link_port}"
    wait_until("the doctor names the address", lambda: address in c.run("doctor", status=1).stdout)
    assert re.search(r"^n0 +n2 +\w+ +(down|dialing) +- +- ", c.run(*links).stdout, re.M)
    look(b, "Nodes", "links", "n0 n1 up", "no heartbeat")
    wait_until("n2 misses its neighbours", lambda: "incomplete" in c.run("--node", "n2", "show", "neighbours").stdout)
    c.cut_port(2, False)
    b.wait_text("n0 n2 up", "n2 n1 up")


def poison_message(c, b):
    worker = c.nodes[1]
    c.run("publish", "mail", "poison", "-k", "bad-1")
    watch = worker.watch(consumer_key("mail"))
    for deliveries in range(1, 6):
        wait_until("the message is delivered", lambda d=deliveries: watch.lines().count("poison") >= d)
        worker.etcdctl("put", watch.key_of("poison"), "retry:0:no such address")
    peek, remove = remedies(c, b, "poison_message")
    message_id = re.search(r"(\d+) +bad-1 .* no such address", c.run(*peek).stdout)[1]
    assert c.run(*remove[:-1], message_id).stdout == "1 message removed\n"
    wait_until("the worker learns of the removal", lambda: "DELETE" in watch.lines())
    assert "bad-1" not in c.run(*peek).stdout


def stuck_consumer(c, b):
    remove, = remedies(c, b, "consumer_stuck")
    look(b, "Queues", "queues", "orders ack overdue")
    assert re.search(r"n2 +full +2 +2 +0 +- +- +0 +[\d.]+[sm] +\S+ +10\.98\.0\.3:\d+ +root", c.run("consumers", "orders").stdout)
    c.run(*remove)
    assert c.run("consume", "orders", "-n", "3").stdout == "pizza\n" * 3


def dead_node(c, b):
    """The remaining nodes elect a leader, which reports the lag of the dead node."""
    look(b, "Replicas", "replicas", "orders disk ok", "mail replicated ok")
    c.nodes[2].kill()
    b.wait_text("orders disk degraded")
    wait_until("a write succeeds", lambda: c.nodes[0].etcdctl("put", "key", "value"))
    wait_until("the status has the lag", lambda: re.search(
        r"(?s)(?=.* leader +0\n).*\nn2 +no answer [ ?]+ follower +[1-9]", c.run("status").stdout))
    look(b, "Nodes", "nodes", "leader 0", "n2 no answer follower")
    status = schemas.validate("status", json.loads(c.run("status", "-j").stdout))
    assert status["raft"]["leader"] in (status["node"], status["other_nodes"][0]["node"]), status
    c.nodes[2].start()
    look(b, "Replicas", "replicas", "orders disk ok", "mail replicated ok")


@pytest.mark.long
def test_five_incidents(enter):
    config = {"election_timeout": 2000, "queues": {"policies": POLICIES}}
    c = enter(Site(config=config))
    c.enter_hub()
    wait_until("the cluster is healthy", lambda: "3 of 3" in c.run("doctor").stdout)
    # A consumer is reported as stuck after 30 s, so that incident begins first.
    who = uuid.uuid4()
    c.run("publish", "orders", "pizza", "-n", "3")
    c.nodes[2].etcdctl("put", f"/q/orders/c/{who}", ";prefetch=2")
    c.nodes[2].watch(f"/q/orders/c/{who}")
    b = enter(Browser(host=c.nodes[0].host))
    b.open(f"{c.nodes[0].client}/ui")
    b.wait_text("Log in")
    b.type("[name=user]", "root")
    b.type("[name=password]", PASSWORD)
    look(b, "Log in", "overview", "3 of 3", "answering, leader n")
    for incident in full_queue, poison_message, stuck_consumer, dead_link, dead_node:
        incident(c, b)
    wait_until("the doctor finds nothing", lambda: c.run("doctor"))
    assert not b.problems, b.problems

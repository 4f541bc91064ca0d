# SPDX-License-Identifier: Apache-2.0
"""Tests nodes with two ports each, which are connected to two switches. A faulty switch keeps its carrier."""
import concurrent.futures
import itertools
import json
import os
import random
import threading

import pytest

from harness import nats_wire
from harness.certificates import secure_links
from harness.common import wait_until
from harness.members import RaftCluster
from harness.namespaces import ip
from harness.ports import free_port
from harness.wiring import add_switch, cable, exchange, switch_drops, total, wired_cluster

pytestmark = pytest.mark.usefixtures("netns")

DEADLINE_S = 120
# The long timeout keeps a slow machine from looking like the loss of both switches.
LINKS = {"heartbeat_ms": 100, "dead_after_ms": 4500}
TWO_SHARDS = '{idle: adaptive, cpus: "0,1"}'
PUBLISH_PAUSE_S = 0.02


def wire(nodes):
    for switch in range(2):
        add_switch(f"switch{switch}")
        for i in range(nodes):
            cable(f"nic{i}{switch}", switch=f"switch{switch}")


def ports(index, second=None):
    return [{"device": f"net_af_packet0,iface=nic{index}0", "ipv4": f"10.91.0.1{index}/24"},
            {"device": f"net_af_packet1,iface=nic{index}1", **(second or {"ipv4": f"10.92.0.1{index}/24"})}]


def drop(switch, match=""):
    """Makes one switch drop the frames that match an nftables expression."""
    switch_drops(f'iifname {{ {", ".join(f"to-nic{i}{switch}" for i in range(3))} }} {match}')


def percent(n):
    return f"numgen random mod 100 lt {n}"


def bundles(cluster):
    return [link for node in cluster.nodes for link in node.ctl_json("links")["links"]]


def wait_paths(cluster, what, condition):
    """Waits until the two paths of every bundle meet a condition, as both ends report them."""
    count = len(cluster.nodes) * (len(cluster.nodes) - 1)
    wait_until(what, lambda: [bool(condition(*b["paths"])) for b in bundles(cluster)] == [True] * count, DEADLINE_S)


def wait_sound(cluster):
    wait_paths(cluster, "the links use the first of two sound paths",
               lambda a, b: a["active"] and a["state"] == b["state"] == "up")


def fallback_use(cluster):
    return total(cluster, "stream_fallbacks"), total(cluster, "stream_fallback_sent_bytes")


def sent_bytes(nic):
    return json.loads(ip("-j", "-s", "link", "show", nic))[0]["stats64"]["tx"]["bytes"]


def pair(second=lambda index: None, links=LINKS, **config):
    wire(2)
    return wired_cluster([ports(i, second(i)) for i in range(2)], links=links, dpdk="{hugepages: off}",
                         health="{grace_ms: 200}", **config)


def leave_and_return(cluster, match, state):
    """Impairs the first switch, and checks that messages take the second switch until the first is sound again."""
    before = fallback_use(cluster)
    drop(0, match)
    wait_paths(cluster, f"the first path is {state}", lambda a, b: a["state"] == state and b["active"])
    sent = sent_bytes("nic01")
    exchange(cluster, "q", [100000] * 20)
    assert sent_bytes("nic01") - sent > 2000000
    for node in cluster.nodes:
        wait_until("the health condition is logged", lambda: "path_degraded" in node.log_text())
        assert "PEER PORT" in node.ctl("links")
    switch_drops(None)
    wait_sound(cluster)
    assert total(cluster, "link_failovers") >= 1 and total(cluster, "link_failbacks") >= 1
    assert fallback_use(cluster) == before


@pytest.mark.long
def test_dead_switch(start):
    """The second path has IPv6 and a VLAN. The nodes have different numbers of shards, and agree on two links."""
    cluster = pair(lambda index: {"ipv6": f"fd92::1{index}/64", "vlan": 100}, shards=TWO_SHARDS)
    cluster.nodes[1].extra["shards"] = nats_wire.THREE_SHARDS
    wait_sound(start(cluster))
    assert [len(set(b["shards"])) for b in bundles(cluster)] == [2, 2]
    leave_and_return(cluster, "", "down")


def test_lossy_switch(start, ca):
    """Both ports share a subnet, and the loss is in one direction. Each certificate names only the first port."""
    cluster = secure_links(pair(lambda index: {"ipv4": f"10.91.0.2{index}/24"}), ca)
    for node in cluster.nodes:
        cert, key = ca.issue(f"n{node.index}", names=f"IP:127.0.0.1,IP:10.91.0.1{node.index}")
        node.extra["tls"].update(cert_file=cert, key_file=key, peer_cert_file=cert, peer_key_file=key)
        node.extra["nats"] = json.dumps({"listen": node.nats, "tls": False})
    wait_sound(start(cluster))
    leave_and_return(cluster, f"ip saddr 10.91.0.11 {percent(10)}", "lossy")


@pytest.mark.long
def test_low_mtu(enter):
    """The first switch drops full-sized packets from the start."""
    cluster = pair()
    drop(0, "meta length gt 1400")
    enter(cluster)
    wait_paths(cluster, "the links avoid the first path", lambda a, b: a["state"] == "dropping large packets" and b["active"])
    switch_drops(None)
    wait_sound(cluster)


@pytest.mark.long
def test_bond_uses_both_members(start):
    """With two shards and default options, both members of an LACP bond carry messages, in both directions."""
    for member in range(2):
        cable(f"nic0{member}", f"nic1{member}")
    bonds = [{"device": "net_bonding0", "members": [f"net_af_packet{m},iface=nic{i}{m}" for m in range(2)],
              "bond_mode": "lacp", "ipv4": f"10.91.0.1{i}/24"} for i in range(2)]
    cluster = start(wired_cluster(bonds, shards=TWO_SHARDS, dpdk="{hugepages: off}"))
    wait_until("all members are up", lambda: total(cluster, "port_bond_members_up") == 4)
    # Each queue uses one link, and LACP may need some time before it distributes frames to the second member.
    queues = (f"q{i}" for i in itertools.count())

    def all_members_sent():
        exchange(cluster, next(queues), [100000] * 4)
        return min(sent_bytes(f"nic{i}{m}") for i in range(2) for m in range(2)) > 400000

    wait_until("every member has carried messages", all_members_sent, DEADLINE_S)


class Load:
    """A producer that repeats each publish until it is confirmed, and a consumer on another node."""

    def __init__(self, stream, producer, consumer):
        pool = concurrent.futures.ThreadPoolExecutor(2)
        self.stream, self.stopping, self.ended = stream, threading.Event(), threading.Event()
        self.confirmed, self.received = 0, set()
        self.producer = pool.submit(self.produce, nats_wire.connect(producer.nats, wait_s=DEADLINE_S))
        self.consumer = pool.submit(self.consume, nats_wire.connect(consumer.nats, wait_s=DEADLINE_S))

    @staticmethod
    def body(number):
        return b"%8d" % number * (1 + number * 97 % 4000)

    def produce(self, client):
        while not self.stopping.wait(PUBLISH_PAUSE_S):
            reply = client.request(f"{self.stream}.m", self.body(self.confirmed), {"Nats-Msg-Id": self.confirmed})
            self.confirmed += "seq" in reply

    def consume(self, client):
        while not self.ended.is_set():
            for message in client.fetch(self.stream, 20, expires=200_000_000):
                number = int(message.data[:8])
                assert message.data == self.body(number)
                self.received.add(number)
                client.send(nats_wire.frame(message.reply, "+ACK"))

    def wait_progress(self):
        goal = self.confirmed + 20
        wait_until(f"{self.stream} makes progress", lambda: len(self.received) >= goal, DEADLINE_S)

    def finish(self):
        self.stopping.set()
        self.producer.result()
        wait_until(f"{self.stream} has delivered every confirmed message",
                   lambda: self.consumer.done() or self.received >= set(range(self.confirmed)), DEADLINE_S)
        self.ended.set()
        self.consumer.result()


@pytest.mark.repetition
@pytest.mark.parametrize("rounds", [3, pytest.param(20, marks=[pytest.mark.long, pytest.mark.timeout(3600)])])
def test_durable_queues(enter, rounds):
    """Either switch fails at random under durable queues. Nothing is lost, and the fallback carries nothing."""
    chance = random.Random(int(os.environ.get("RP_SEED", 1)))
    wire(3)
    cluster = RaftCluster(3, {"links": LINKS, "dpdk": {"hugepages": "off"}, "queues": {"disk_reserve_bytes": "4 MiB"}})
    for node in cluster.nodes:
        node.nats = f"127.0.0.1:{free_port()}"
        node.extra.update(ports=ports(node.index), nats={"listen": node.nats})
    wait_sound(enter(cluster))
    before = fallback_use(cluster)
    client = nats_wire.connect(cluster.nodes[0].nats, wait_s=DEADLINE_S)
    for stream, storage in (("disk", "file"), ("replicated", "memory")):
        wait_until("the stream exists", lambda: "config" in client.add_stream(stream, storage=storage, num_replicas=3))
        wait_until("the consumer exists", lambda: "config" in client.add_consumer(stream, ack_wait=5000 * nats_wire.MS))
    loads = [Load("disk", *cluster.nodes[:2]), Load("replicated", *cluster.nodes[:0:-1])]
    for i in range(rounds):
        # Each switch fails at least once. In the first round, all three bundles must move.
        switch, loss = i if i < 2 else chance.randrange(2), chance.choice([100, 100, 30, 10])
        for load in loads:
            load.wait_progress()
        drop(switch, percent(loss) if loss < 100 else "")
        wait_paths(cluster, f"the links avoid switch {switch}, which loses {loss} % in round {i}",
                   lambda *p: p[switch]["state"] not in ("up", "recovering") and p[1 - switch]["active"])
        for load in loads:
            load.wait_progress()
        switch_drops(None)
        wait_paths(cluster, f"switch {switch} works again", lambda *p: p[switch]["state"] in ("recovering", "up"))
    for load in loads:
        load.finish()
    assert total(cluster, "link_failovers") >= 3
    assert fallback_use(cluster) == before

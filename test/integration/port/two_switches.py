#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Tests nodes with two ports each, which are connected to two switches. A faulty switch keeps its carrier.

usage: two_switches.py APP_DIR SCENARIO [ROUNDS]
"""
import collections
import concurrent.futures
import itertools
import json
import os
import pathlib
import random
import subprocess
import sys
import threading

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "harness"))
from wiring import DEADLINE_S, cable, enter, exchange, make_cluster, nats_wire, sh
from cluster import need, wait_until
from ports import free_port

from members import RaftCluster

# The long timeout keeps a slow machine from looking like the loss of both switches.
LINKS = {"heartbeat_ms": 100, "dead_after_ms": 4500}
TWO_SHARDS = '{idle: adaptive, cpus: "0,1"}'


def wire(nodes):
    sh("ip link add switch1 type bridge mcast_snooping 0; ip link set switch1 addrgenmode none up")
    for i in range(nodes):
        cable(f"nic{i}0")
        cable(f"nic{i}1")
        sh(f"ip link set to-nic{i}1 master switch1")


def ports(index, second=None):
    return [{"device": f"net_af_packet0,iface=nic{index}0", "ipv4": f"10.91.0.1{index}/24"},
            {"device": f"net_af_packet1,iface=nic{index}1", **(second or {"ipv4": f"10.92.0.1{index}/24"})}]


def drop(switch=None, match=""):
    """Makes one switch drop the frames that match an nftables expression. Without arguments, both are sound."""
    rule = "" if switch is None else f'iifname {{ {", ".join(f"to-nic{i}{switch}" for i in range(3))} }} {match} drop;'
    sh(f"""nft -f - <<END
           flush ruleset
           table bridge test {{
               chain forward {{
                   type filter hook forward priority 0; {rule}
               }}
           }}\nEND""")


def percent(n):
    return f"numgen random mod 100 lt {n}"


def bundles(cluster):
    return [link for node in cluster.nodes for link in json.loads(node.ctl("links", "-j"))["links"]]


def wait_paths(cluster, what, condition):
    """Waits until the two paths of every bundle meet a condition, as both ends report them."""
    count = len(cluster.nodes) * (len(cluster.nodes) - 1)
    wait_until(what, DEADLINE_S, lambda: [bool(condition(*b["paths"])) for b in bundles(cluster)] == [True] * count)


def wait_sound(cluster):
    wait_paths(cluster, "the links use the first of two sound paths",
               lambda a, b: a["active"] and a["state"] == b["state"] == "up")


def total(cluster, name):
    return sum(node.stats(f"ringpost_{name}")[name] for node in cluster.nodes)


def fallback_use(cluster):
    return total(cluster, "stream_fallbacks"), total(cluster, "stream_fallback_sent_bytes")


def sent_bytes(nic):
    return json.loads(sh(f"ip -j -s link show {nic}"))[0]["stats64"]["tx"]["bytes"]


def pair(apps, second=lambda index: None, **config):
    wire(2)
    cluster = make_cluster(apps, [{}, {}], **{"links": LINKS, "dpdk": "{hugepages: off}", "health": "{grace_ms: 200}",
                                              **config})
    for node in cluster.nodes:
        node.extra["ports"] = json.dumps(ports(node.index, second(node.index)))
    return cluster


def leave_and_return(cluster, match, state):
    """Impairs the first switch, and checks that messages take the second switch until the first is sound again."""
    before = fallback_use(cluster)
    drop(0, match)
    wait_paths(cluster, f"the first path is {state}", lambda a, b: a["state"] == state and b["active"])
    sent = sent_bytes("nic01")
    exchange(cluster, "q", [100000] * 20)
    assert sent_bytes("nic01") - sent > 2000000
    for node in cluster.nodes:
        wait_until("the health condition is logged", DEADLINE_S, lambda n=node: "path_degraded" in n.log_text())
        assert "PEER PORT" in node.ctl("links")
    drop()
    wait_sound(cluster)
    assert total(cluster, "link_failovers") >= 1 and total(cluster, "link_failbacks") >= 1
    assert fallback_use(cluster) == before


def dead(apps):
    """The second path has IPv6 and a VLAN. The nodes have different numbers of shards, and agree on two links."""
    cluster = pair(apps, lambda index: {"ipv6": f"fd92::1{index}/64", "vlan": 100}, shards=TWO_SHARDS)
    cluster.nodes[1].extra["shards"] = nats_wire.THREE_SHARDS
    with cluster:
        cluster.join(DEADLINE_S)
        wait_sound(cluster)
        assert [len(set(b["shards"])) for b in bundles(cluster)] == [2, 2]
        leave_and_return(cluster, "", "down")


def lossy(apps):
    """Both ports share a subnet, and the loss is in one direction. Each certificate names only the first port."""
    need("openssl")
    cluster = pair(apps, lambda index: {"ipv4": f"10.91.0.2{index}/24"}, links={**LINKS, "tls": "on"})

    def certificate(name, *args):
        subprocess.run(["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1",
                        "-nodes", "-keyout", f"{name}.key", "-out", f"{name}.pem", "-subj", f"/CN={name}", *args],
                       cwd=cluster.dir, check=True, capture_output=True)
        return f"{cluster.dir}/{name}.pem", f"{cluster.dir}/{name}.key"

    ca, _ = certificate("ca")
    urls = [f"https://127.0.0.1:{free_port()}" for _ in cluster.nodes]
    for node, url in zip(cluster.nodes, urls):
        cert, key = certificate(f"n{node.index}", "-CA", "ca.pem", "-CAkey", "ca.key", "-addext",
                                "basicConstraints=CA:FALSE", "-addext",
                                f"subjectAltName=IP:127.0.0.1,IP:10.91.0.1{node.index}")
        node.extra.update(nats=json.dumps({"listen": node.nats, "tls": False}),
                          listen_client_urls=f"http://{node.client},{url}", initial_advertise_peer_urls=",".join(urls),
                          tls=json.dumps({"cert_file": cert, "key_file": key, "peer_cert_file": cert,
                                          "peer_key_file": key, "peer_ca_file": ca}))
    with cluster:
        cluster.join(DEADLINE_S)
        wait_sound(cluster)
        leave_and_return(cluster, f"ip saddr 10.91.0.11 {percent(10)}", "lossy")


def low_mtu(apps):
    """The first switch drops full-sized packets from the start."""
    cluster = pair(apps)
    drop(0, "meta length gt 1400")
    with cluster:
        wait_paths(cluster, "the links avoid the first path",
                   lambda a, b: a["state"] == "dropping large packets" and b["active"])
        drop()
        wait_sound(cluster)


def bond(apps):
    """With two shards and default options, both members of an LACP bond carry messages, in both directions."""
    for member in range(2):
        cable(f"nic0{member}", f"nic1{member}")
    bonds = [{"device": "net_bonding0", "members": [f"net_af_packet{m},iface=nic{i}{m}" for m in range(2)],
              "bond_mode": "lacp", "ipv4": f"10.91.0.1{i}/24"} for i in range(2)]
    with make_cluster(apps, bonds, shards=TWO_SHARDS, dpdk="{hugepages: off}") as cluster:
        cluster.join(DEADLINE_S)
        wait_until("all members are up", DEADLINE_S, lambda: total(cluster, "port_bond_members_up") == 4)
        # Each queue uses one link, and LACP may need some time before it distributes frames to the second member.
        queues = (f"q{i}" for i in itertools.count())

        def all_members_sent():
            exchange(cluster, next(queues), [100000] * 4)
            return min(sent_bytes(f"nic{i}{m}") for i in range(2) for m in range(2)) > 400000

        wait_until("every member has carried messages", DEADLINE_S, all_members_sent)


class Load:
    """A producer that repeats each publish until it is confirmed, and a consumer on another node."""

    def __init__(self, pool, stream, producer, consumer):
        self.stream, self.stopping, self.ended = stream, threading.Event(), threading.Event()
        self.confirmed, self.received = 0, collections.Counter()
        self.producer = pool.submit(self.produce, nats_wire.connect(producer.nats, wait_s=DEADLINE_S))
        self.consumer = pool.submit(self.consume, nats_wire.connect(consumer.nats, wait_s=DEADLINE_S))

    @staticmethod
    def body(number):
        return b"%8d" % number * (1 + number * 97 % 4000)

    def produce(self, client):
        while not self.stopping.is_set():
            reply = client.request(f"{self.stream}.m", self.body(self.confirmed), {"Nats-Msg-Id": self.confirmed})
            self.confirmed += "seq" in reply

    def consume(self, client):
        while not self.ended.is_set():
            for message in client.fetch(self.stream, 20, expires=200_000_000):
                number = int(message.data[:8])
                assert message.data == self.body(number)
                self.received[number] += 1
                client.send(nats_wire.frame(message.reply, "+ACK"))

    def wait_progress(self):
        goal = self.confirmed + 50
        wait_until(f"{self.stream} makes progress", DEADLINE_S, lambda: len(self.received) >= goal)

    def finish(self):
        self.stopping.set()
        self.producer.result()
        wait_until(f"{self.stream} has delivered every confirmed message", DEADLINE_S,
                   lambda: all(n in self.received for n in range(self.confirmed)))


def durable(apps, rounds="3"):
    """Either switch fails at random under durable queues. Nothing is lost, and the fallback carries nothing."""
    seed = int(os.environ.get("RP_SEED", 1))
    print(f"RP_SEED={seed}", flush=True)
    chance = random.Random(seed)
    wire(3)
    cluster = RaftCluster(apps, 3, {"links": LINKS, "dpdk": {"hugepages": "off"},
                                    "queues": {"disk_reserve_bytes": "4 MiB"}})
    for node in cluster.nodes:
        node.nats = f"127.0.0.1:{free_port()}"
        node.extra.update(ports=ports(node.index), nats={"listen": node.nats})
    with cluster, concurrent.futures.ThreadPoolExecutor(4) as pool:
        wait_sound(cluster)
        before = fallback_use(cluster)
        client = nats_wire.connect(cluster.nodes[0].nats, wait_s=DEADLINE_S)
        for stream, storage in (("disk", "file"), ("replicated", "memory")):
            wait_until("the stream exists", DEADLINE_S, lambda s=stream, k=storage: "config" in client.add_stream(
                s, storage=k, num_replicas=3) and "config" in client.add_consumer(s, ack_wait=5_000_000_000))
        loads = [Load(pool, "disk", *cluster.nodes[:2]), Load(pool, "replicated", *cluster.nodes[:0:-1])]
        try:
            for i in range(int(rounds)):
                # Each switch fails at least once. In the first round, all three bundles must move.
                switch, loss = i if i < 2 else chance.randrange(2), chance.choice([100, 100, 30, 10])
                print(f"switch {switch} loses {loss} %", flush=True)
                for load in loads:
                    load.wait_progress()
                drop(switch, percent(loss) if loss < 100 else "")
                wait_paths(cluster, "the links avoid the faulty switch",
                           lambda *p, s=switch: p[s]["state"] not in ("up", "recovering") and p[1 - s]["active"])
                for load in loads:
                    load.wait_progress()
                drop()
                wait_paths(cluster, "the switch works again", lambda *p, s=switch: p[s]["state"] in ("recovering", "up"))
            for load in loads:
                load.finish()
        finally:
            for load in loads:
                load.stopping.set()
                load.ended.set()
        for load in loads:
            load.consumer.result()
            print(f"{load.stream}: {load.confirmed} confirmed, {load.received.total()} received")
        assert total(cluster, "link_failovers") >= 3
        assert fallback_use(cluster) == before, (before, fallback_use(cluster))


def main():
    apps, scenario, *args = sys.argv[1:]
    enter()
    globals()[scenario](apps, *args)


main()

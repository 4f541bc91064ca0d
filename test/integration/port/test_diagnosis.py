# SPDX-License-Identifier: Apache-2.0
"""Tests what `ringpostctl show ports`, `links` and `doctor` say about ports, missing links and polling shards."""
import json
import os
import re

from harness import schemas
from harness.cluster import Cluster
from harness.common import run, skip, wait_until
from harness.namespaces import PortCluster
from harness.wiring import findings, switch_drops, wired_cluster
from integration.port import test_two_switches


def reasons(node):
    return {link["name"]: link["reason"] for link in schemas.ask(node, "links", "links")["links"]}


def cluster_findings(node):
    report = schemas.validate("doctor", json.loads(node.run_ctl("doctor", "-j", status=None).stdout))
    return report["findings"]


def wait_only_finding(c, check):
    """Waits until every node has noticed the fault of n0, and checks that doctor names n0's port once."""
    for n in c.nodes[1:]:
        wait_until(f"{n.name} has lost n0", lambda: findings(n)["peer_without_link"]["lost_peers"])
    wait_until(f"n0 has {check} for both peers", lambda: len(findings(c.nodes[0])[check]["lost_peers"]) == 2)
    finding, = [f for f in cluster_findings(c.nodes[1]) if f["check"].startswith(("port_", "peer_"))]
    assert (finding["check"], finding["name"]) == (check, "n0")
    assert "port 0 (net_" in finding["message"] and re.search("are n[12], n[12]", finding["message"])
    return finding


def test_show_ports(start):
    a, b = start(Cluster(port="memif", in_memory=True)).nodes

    def port(node):
        only, = schemas.validate("show_ports", node.ctl_json("show", "ports"))["ports"]
        return only

    first = port(a)
    assert (first["state"], first["mtu"], first["queues"], first["driver"]) == ("up", 1500, 1, "net_memif")
    assert "10.77.0.1/24" in first["addresses"] and first["mac"] == a.ctl_json("show", "neighbours")["addresses"][0]["mac"]
    assert set(first["offloads"]) == set(re.findall(r'offload="(\w+)"\S* 1', a.ctl("stats", "ringpost_port_offload")))
    key = json.loads(b.value("/_ringpost/port/n0/0"))
    assert key.keys() == first.keys() and key["addresses"] == first["addresses"]

    b.etcdctl("put", "/q/far/p/k", "x")
    a.wait_dispatcher("far")

    def shows_the_traffic():
        a.etcdctl("put", "/q/far/p/k", data=bytes(1000000))
        sent, received = port(a)["tx"], port(b)["rx"]
        # A megabyte within four seconds, in frames of nearly full size.
        return all(x["bits_per_s"] >= 2e6 and 500 < x["bits_per_s"] / 8 / x["packets_per_s"] <= 1514 for x in (sent, received))

    wait_until("both ports show the rate", shows_the_traffic)
    assert port(a)["tx"]["bytes"] > 1000000 > port(a)["rx"]["bytes"]

    a.ctl("impair", "0", "cut=1")
    wait_until("the port counts its drops", lambda: any(d["name"].startswith("impair_") for d in port(a)["drops"]))
    text = a.ctl("show", "ports")
    assert len(text.splitlines()) < 12 and text.startswith(f"node {a.name} ")
    for pattern in r"ports\[0\] +net_memif0", "state +up, .*MTU 1500", "10.77.0.1/24", r"sent .*bit/s, .*pps", "drops +.*impair_":
        assert re.search(pattern, text), text
    b.kill()
    wait_until("the port is down", lambda: port(a)["state"] == "down")


def test_lost_port(enter):
    """A mistyped subnet, a dead cable and a lost carrier each have their reason, and never that of an earlier fault."""
    c = PortCluster(3, {"health": {"grace_ms": 1000}})
    lost, peer, _ = c.nodes
    lost.extra["ports"][0]["ipv4"] = "10.78.0.1/24"
    enter(c)
    finding = wait_only_finding(c, "port_without_links")
    assert "10.78.0.1/24" in finding["message"] and "no route to 10.77.0." in finding["message"]
    assert reasons(peer)["n0"].startswith("no route to 10.78.0.1:") and reasons(peer)["n2"] == ""
    assert len(re.findall(r"^n\d .*no route to", peer.run_ctl("links").stdout, re.M)) == 4

    def restart(**port):
        lost.kill()
        lost.extra["ports"][0].update(port)
        lost.start()

    restart(ipv4="10.77.0.1/24")
    c.join()
    c.cut_port(0)
    wait_only_finding(c, "port_without_links")
    assert re.match(r"(cannot connect to|the peer dials, and no link has come from) 10\.77\.0\.1:", reasons(peer)["n0"])

    # A memif port without its other end has no carrier.
    restart(device=f"net_memif0,role=server,socket-abstract=no,socket={c.dir}/port.sock")
    wait_only_finding(c, "port_down")
    assert set(reasons(lost).values()) == {"ports[0] is down"}


def test_one_of_two_ports_is_lost(netns, start):
    test_two_switches.wire(3)
    c = start(wired_cluster([test_two_switches.ports(i) for i in range(3)], links=test_two_switches.LINKS,
                            health={"grace_ms": 1000}))
    test_two_switches.wait_sound(c)
    switch_drops('iifname "to-nic01"')
    for n in c.nodes[1:]:
        wait_until(f"{n.name} has lost a path to n0", lambda: findings(n)["path_degraded"]["lost_peers"])
    wait_until("n0 has lost both peers", lambda: "port_without_links" in findings(c.nodes[0]))
    finding, = [f for f in cluster_findings(c.nodes[2]) if f["lost_peers"]]
    assert finding["name"] == "n0" and finding["message"].startswith("port 1 (net_af_packet1")


def test_lost_affinity(start):
    cpus = sorted(os.sched_getaffinity(0))
    if len(cpus) < 2:
        skip("the host has only one CPU")
    node, = start(Cluster(nodes=1, in_memory=True, config={"shards": {"idle": "poll", "cpus": str(cpus[-1])}})).nodes
    assert "affinity_lost" not in findings(node)
    run("taskset", "-apc", ",".join(map(str, cpus)), node.process.pid)
    finding = findings(node)["affinity_lost"]
    assert f"shard 0 polls and was pinned to CPU {cpus[-1]}" in finding["message"]
    run(*re.search("`(taskset .*)`", finding["remedy"])[1].split())
    assert "affinity_lost" not in findings(node)

#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Tests that messages keep flowing through a faulty switch, and that `ringpostctl doctor` names the fault.

usage: bad_switch.py APP_DIR SCENARIO
"""
import json
import os
import subprocess
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.realpath(__file__)), "..", "harness"))
from wiring import DEADLINE_S, cable, enter, exchange, exchange_on_link, make_cluster, nats_wire, switch_drops
from cluster import wait_until

SIZES = [20000] * 10
PORTS = [{"device": f"net_af_packet0,iface=nic{i}", "ipv4": f"10.91.0.1{i + 1}/24"} for i in range(2)]


def findings(cluster):
    """Returns the messages of `ringpostctl doctor` for all nodes, by the name of the check."""
    r = subprocess.run([f"{cluster.bin}/ringpostctl/ringpostctl", "--endpoints", f"unix:{cluster.nodes[0].admin}",
                        "doctor", "-j"], capture_output=True, text=True, timeout=DEADLINE_S, check=False)
    return {f["check"]: f"{f['message']}; {f['remedy']}" for f in json.loads(r.stdout)["findings"]}


def wait_finding(cluster, check, text):
    wait_until(f"doctor reports {check} with '{text}'", DEADLINE_S, lambda: text in findings(cluster)[check])


def total(cluster, name):
    return sum(node.stats(f"ringpost_{name}")[name] for node in cluster.nodes)


def mtu_shrinks(apps):
    """A link that is up falls back to smaller packets."""
    with make_cluster(apps, PORTS, links={"dead_after_ms": 30000}) as cluster:
        cluster.join(DEADLINE_S)
        switch_drops("meta length gt 1400")
        exchange_on_link(cluster, "q", SIZES)
        wait_finding(cluster, "mtu_black_hole", "packets of 1024 bytes")
        assert total(cluster, "link_downs") == 0


def mtu_low_at_start(apps):
    """The probe of a new link finds the fault before there is any message, also on a shard that is not the lead."""
    switch_drops("meta length gt 1400")
    with make_cluster(apps, PORTS, links={"per_peer": 2}, shards=nats_wire.THREE_SHARDS,
                      dpdk="{hugepages: off}") as cluster:
        cluster.join(DEADLINE_S)
        wait_finding(cluster, "mtu_black_hole", "packets of 1024 bytes")
        exchange_on_link(cluster, "q", SIZES)


def mtu_too_low(apps):
    """If even the smaller packets are dropped, the link stays down, and messages use the gRPC fallback."""
    switch_drops("meta length gt 800")
    with make_cluster(apps, PORTS) as cluster:
        wait_finding(cluster, "mtu_black_hole", "the link stays down")
        exchange(cluster, "q", SIZES)
        assert total(cluster, "link_ups") == 0
        switch_drops(None)
        cluster.join(DEADLINE_S)
        exchange_on_link(cluster, "r", SIZES)


def flapping(apps):
    """After its third failure, a link is held down. The link then comes back by itself."""
    with make_cluster(apps, PORTS, links={"heartbeat_ms": 100, "dead_after_ms": 1000}) as cluster:
        for _ in range(3):
            cluster.join(DEADLINE_S)
            switch_drops("meta length gt 0")
            wait_until("the link is down", DEADLINE_S, lambda: total(cluster, "link_bundles_up") == 0)
            switch_drops(None)
        assert total(cluster, "link_hold_downs") > 0
        assert any("holding it down" in node.log_text() for node in cluster.nodes)
        exchange(cluster, "q", SIZES)
        wait_finding(cluster, "link_flapping", "times in a row")
        cluster.join(DEADLINE_S)
        assert "mtu_black_hole" not in findings(cluster)


def main():
    apps, scenario = sys.argv[1:]
    enter()
    cable("nic0")
    cable("nic1")
    globals()[scenario](apps)


main()

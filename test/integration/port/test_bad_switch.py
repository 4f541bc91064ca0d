# SPDX-License-Identifier: Apache-2.0
"""Tests that messages keep flowing through a faulty switch, and that `ringpostctl doctor` names the fault."""
import json

import pytest

from harness.common import wait_until
from harness.nats_wire import THREE_SHARDS
from harness.wiring import add_switch, cable, exchange, exchange_on_link, switch_drops, total, wired_cluster

SIZES = [20000] * 10
PORTS = [{"device": f"net_af_packet0,iface=nic{i}", "ipv4": f"10.91.0.1{i + 1}/24"} for i in range(2)]


@pytest.fixture(autouse=True)
def switch(netns):
    add_switch()
    cable("nic0")
    cable("nic1")


def findings(cluster):
    """Returns the messages of `ringpostctl doctor` for all nodes, by the name of the check."""
    report = json.loads(cluster.nodes[0].run_ctl("doctor", "-j", status=None).stdout)
    return {f["check"]: f"{f['message']}; {f['remedy']}" for f in report["findings"]}


def wait_finding(cluster, check, text):
    wait_until(f"doctor reports {check} with '{text}'", lambda: text in findings(cluster)[check])


def test_mtu_shrinks(start):
    """A link that is up falls back to smaller packets."""
    cluster = start(wired_cluster(PORTS, links={"dead_after_ms": 30000}))
    switch_drops("meta length gt 1400")
    exchange_on_link(cluster, "q", SIZES)
    wait_finding(cluster, "mtu_black_hole", "packets of 1024 bytes")
    assert total(cluster, "link_downs") == 0


@pytest.mark.repetition
def test_mtu_low_at_start(start):
    """The probe of a new link finds the fault before there is any message, also on a shard that is not the lead."""
    switch_drops("meta length gt 1400")
    cluster = start(wired_cluster(PORTS, links={"per_peer": 2}, shards=THREE_SHARDS, dpdk="{hugepages: off}"))
    wait_finding(cluster, "mtu_black_hole", "packets of 1024 bytes")
    exchange_on_link(cluster, "q", SIZES)


@pytest.mark.repetition
def test_mtu_too_low(enter):
    """If even the smaller packets are dropped, the link stays down, and messages use the gRPC fallback."""
    switch_drops("meta length gt 800")
    cluster = enter(wired_cluster(PORTS))
    wait_finding(cluster, "mtu_black_hole", "the link stays down")
    exchange(cluster, "q", SIZES)
    assert total(cluster, "link_ups") == 0
    switch_drops(None)
    cluster.join()
    exchange_on_link(cluster, "r", SIZES)


def test_flapping(enter):
    """After its third failure, a link is held down. The link then comes back by itself."""
    cluster = enter(wired_cluster(PORTS, links={"heartbeat_ms": 100, "dead_after_ms": 1000}))
    for _ in range(3):
        cluster.join()
        switch_drops("meta length gt 0")
        wait_until("the link is down", lambda: total(cluster, "link_bundles_up") == 0)
        switch_drops(None)
    assert total(cluster, "link_hold_downs") > 0
    assert any("holding it down" in node.log_text() for node in cluster.nodes)
    exchange(cluster, "q", SIZES)
    wait_finding(cluster, "link_flapping", "times in a row")
    cluster.join()
    assert "mtu_black_hole" not in findings(cluster)

# SPDX-License-Identifier: Apache-2.0
"""Checks that an adaptive shard sleeps until a receive interrupt, also after its peer has been replaced."""
import time

import pytest

from harness.common import need, run, wait_until
from harness.namespaces import sh
from harness.wiring import wired_cluster

# A shard that polls its port sleeps for at most 250 us, so it sleeps up to 4,000 times a second.
SLEEPS_PER_S_MAX = 200


def check_sleeps(node):
    def is_quiet():
        start, before = time.monotonic(), node.stat("shard_sleeps")
        time.sleep(0.5)
        return (node.stat("shard_sleeps") - before) / (time.monotonic() - start) < SLEEPS_PER_S_MAX
    wait_until(f"the idle shard of node {node.index} rarely wakes", is_quiet)


def check_wakes(node):
    before = node.stat("port_rx_interrupts")
    wait_until(f"frames wake node {node.index}", lambda: node.stat("port_rx_interrupts") > before + 1)


@pytest.mark.cluster(port="vhost", config={"links": {"heartbeat_ms": 100}})
def test_vhost(cluster):
    """The heartbeats of the link are the traffic. Node 0 has the vhost port, and node 1 the virtio-user port."""
    for victim in (None, *cluster.nodes):
        if victim:
            victim.kill()
            victim.start()
            cluster.join()
        for node in cluster.nodes:
            check_wakes(node)
    for node in cluster.nodes:
        check_sleeps(node)


def test_tap(netns, start):
    need("ping")
    node, = start(wired_cluster([{"device": "net_tap0,iface=data", "ipv4": "10.77.0.1/24"}])).nodes
    # A tap's two sides start with the same MAC address.
    sh("ip link set data address 02:00:00:00:00:09; ip address add 10.77.0.9/24 dev data")
    wait_until("pings wake the shard", lambda: run("ping", "-c1", "-W1", "10.77.0.1") and node.stat("port_rx_interrupts") >= 3)
    check_sleeps(node)

#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Checks that an adaptive shard sleeps until a receive interrupt, also after its peer has been replaced.

usage: idle.py BINARIES vhost|tap
"""
import os
import signal
import subprocess
import sys
import time

sys.path.insert(0, os.path.join(os.path.dirname(os.path.realpath(__file__)), "..", "harness"))
from cluster import Cluster, need, skip, wait_until

# A shard that polls its port sleeps for at most 250 us, so it sleeps up to 4,000 times a second.
SLEEPS_PER_S_MAX = 200


def counter(node, name):
    return sum(node.stats("ringpost_" + name).values())


def check_sleeps(node):
    def is_quiet():
        start, before = time.monotonic(), counter(node, "shard_sleeps")
        time.sleep(0.5)
        rate = (counter(node, "shard_sleeps") - before) / (time.monotonic() - start)
        print(f"node {node.index} sleeps {rate:.0f} times a second")
        return rate < SLEEPS_PER_S_MAX
    wait_until(f"the idle shard of node {node.index} rarely wakes", 30, is_quiet)


def check_wakes(node):
    before = counter(node, "port_rx_interrupts")
    wait_until(f"frames wake node {node.index}", 60, lambda: counter(node, "port_rx_interrupts") > before + 1)


def vhost(binaries):
    """The heartbeats of the link are the traffic. Node 0 has the vhost port, and node 1 the virtio-user port."""
    with Cluster(binaries, nodes=2, port="vhost", config={"links": {"heartbeat_ms": 100}}) as c:
        for victim in (None, *c.nodes):
            if victim:
                victim.stop(signal.SIGKILL)
                victim.start()
            c.join()
            for node in c.nodes:
                check_wakes(node)
        for node in c.nodes:
            check_sleeps(node)


def tap(binaries):
    need("ip", "ping")
    if os.geteuid() != 0:
        skip("network namespaces and tap devices need root")
    space = f"rp{os.getpid()}-idle"
    inside = ["ip", "netns", "exec", space]
    subprocess.run(["ip", "netns", "add", space], check=True)
    try:
        subprocess.run([*inside, "ip", "link", "set", "lo", "up"], check=True)
        c = Cluster(binaries, nodes=1, config={"ports": '[{device: "net_tap0,iface=data", ipv4: 10.77.0.1/24}]'})
        node, = c.nodes
        node.prefix = inside
        with c:
            c.join()
            # A tap's two sides start with the same MAC address.
            subprocess.run([*inside, "ip", "link", "set", "data", "address", "02:00:00:00:00:09"], check=True)
            subprocess.run([*inside, "ip", "address", "add", "10.77.0.9/24", "dev", "data"], check=True)

            def ping_wakes():
                subprocess.run([*inside, "ping", "-c", "1", "-W", "1", "10.77.0.1"], check=True, capture_output=True)
                return counter(node, "port_rx_interrupts") >= 3
            wait_until("pings wake the shard", 60, ping_wakes)
            check_sleeps(node)
    finally:
        subprocess.run(["ip", "netns", "del", space], check=False)


need("etcdctl")
{"vhost": vhost, "tap": tap}[sys.argv[2]](sys.argv[1])

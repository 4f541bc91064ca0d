#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Tests that a port shares a NIC with the kernel by flow isolation.

usage: flow_isolation.py APP_DIR FLOW_RULES_LIBRARY

The NIC is one end of a veth pair under af_packet, with a driver file that calls it bifurcated. The preloaded library
applies the port's flow rules. ARP and neighbour solicitations match no rule, so a ping is answered only if the port
also gets those frames from the kernel.
"""
import json
import os
import pathlib
import subprocess
import sys

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "harness"))
from cluster import Cluster, need, skip, wait_until

MAC = "02:00:00:00:92:02"
DRIVER = """driver: shared
description: a NIC that stays bound to its kernel driver
binding: kernel
queues: {max: 1}
offloads: {checksum: sw, chains: true}
"""


def main():
    apps, library = sys.argv[1:3]
    need("ip", "ping", "unshare", "nsenter")
    if os.geteuid() != 0:
        skip("network namespaces need root")
    if sys.argv[-1] != "--inside":
        os.execvp("unshare", ["unshare", "--net", sys.executable, *sys.argv, "--inside"])
    # The neighbour's namespace lasts until this process closes the pipe.
    with subprocess.Popen(["unshare", "--net", "sh", "-c", "echo; read _"], stdin=subprocess.PIPE,
                          stdout=subprocess.PIPE) as neighbour:
        neighbour.stdout.readline()
        there = f"nsenter --target {neighbour.pid} --net"
        subprocess.run(f"""set -e; ip link set lo up
            ip link add nic address {MAC} type veth peer name wire netns {neighbour.pid}
            ip addr add 10.92.0.2/24 dev nic; ip link set nic up
            {there} ip addr add 10.92.0.1/24 dev wire; {there} ip addr add fd92::1/64 dev wire nodad
            {there} ip link set wire up""", shell=True, check=True)

        def answers(address):
            return subprocess.run(f"{there} ping -c 1 -W 2 {address}", shell=True, check=False,
                                  stdout=subprocess.DEVNULL).returncode == 0

        cluster = Cluster(apps, nodes=1)
        node, driver = cluster.nodes[0], pathlib.Path(cluster.dir, "shared.yaml")
        driver.write_text(DRIVER)
        node.extra["ports"] = json.dumps(
            [{"device": MAC, "driver_config": str(driver), "ipv4": "10.92.0.3/24", "ipv6": "fd92::3/64"}])
        node.extra["dpdk"] = json.dumps(
            {"hugepages": "off", "extra_args": ["--no-pci", "--vdev=net_af_packet0,iface=nic"]})
        node.prefix = ["env", f"LD_PRELOAD={os.path.abspath(library)}"]
        with cluster:
            node.prefix = []
            wait_until("the node is ready", 60, node.ready)
            for address in ("10.92.0.3", "fd92::3", "10.92.0.2"):
                wait_until(f"{address} answers a ping", 60, lambda a=address: answers(a))
            before = node.stats("ringpost_port_rx_bytes")["port_rx_bytes"]
            assert answers("-s 60000 10.92.0.2")
            assert node.stats("ringpost_port_rx_bytes")["port_rx_bytes"] - before < 60000, \
                "the port received the kernel's traffic"


main()

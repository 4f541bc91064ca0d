# SPDX-License-Identifier: Apache-2.0
"""Tests that a port shares a NIC with the kernel by flow isolation.

The NIC is one end of a veth pair under af_packet, with a driver file that calls it bifurcated. A preloaded library
applies the port's flow rules. ARP and neighbour solicitations match no rule, so a ping is answered only if the port
also gets those frames from the kernel.
"""
import json

from harness import build
from harness.common import need, wait_until
from harness.namespaces import sh
from harness.wiring import wired_cluster

MAC = "02:00:00:00:92:02"
DRIVER = """driver: shared
description: a NIC that stays bound to its kernel driver
binding: kernel
queues: {max: 1}
offloads: {checksum: sw, chains: true}
"""


def test_port_and_kernel_share_a_nic(netns, namespace, start, tmp_path):
    need("ping")
    neighbour = namespace("neighbour")
    sh(f"""ip link add nic address {MAC} type veth peer name wire netns {neighbour.name}
           ip addr add 10.92.0.2/24 dev nic; ip link set nic up""")
    neighbour.sh("ip addr add 10.92.0.1/24 dev wire; ip addr add fd92::1/64 dev wire nodad; ip link set wire up")
    driver = tmp_path / "shared.yaml"
    driver.write_text(DRIVER)
    cluster = wired_cluster(
        [{"device": MAC, "driver_config": str(driver), "ipv4": "10.92.0.3/24", "ipv6": "fd92::3/64"}],
        dpdk=json.dumps({"hugepages": "off", "extra_args": ["--no-pci", "--vdev=net_af_packet0,iface=nic"]}))
    node = cluster.nodes[0]
    node.launcher = ["env", f"LD_PRELOAD={build.built('test/integration/port/libflow_rules.so')}"]
    start(cluster)
    for address in ("10.92.0.3", "fd92::3", "10.92.0.2"):
        wait_until(f"{address} answers a ping", lambda: neighbour.sh(f"ping -c 1 -W 2 {address}"))
    before = node.stat("port_rx_bytes")
    neighbour.sh("ping -c 1 -W 60 -s 60000 10.92.0.2")
    assert node.stat("port_rx_bytes") - before < 60000, "the port received the kernel's traffic"

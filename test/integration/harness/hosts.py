# SPDX-License-Identifier: Apache-2.0
"""Runs each member of a Raft cluster as on a host of its own, with a management network and a DPDK port.

Member i has the kernel address 10.98.0.{i+1} for clients and Raft, and the address 10.77.0.{i+1} on a net_af_packet
port for links. A second bridge in the hub's namespace connects the ports.
"""
import subprocess

from members import RaftCluster
from cluster import need
from namespaces import NamespaceCluster, ip


class HostCluster(NamespaceCluster, RaftCluster):
    def __init__(self, binary_dir, nodes=3, config=None):
        need("ip", "ethtool")
        super().__init__(binary_dir, nodes, config)
        self.resume_ms = None
        for n in self.nodes:
            n.host, n.port_address = f"10.98.0.{n.index + 1}", f"10.77.0.{n.index + 1}"
            n.peer_url = f"http://{n.host}:2380"
            n.extra["ports"] = [{"device": "net_af_packet0,iface=data", "ipv4": f"{n.port_address}/24"}]

    def create_network(self):
        super().create_network()
        ip("link", "add", "data", "type", "bridge", ns=self.hub)
        ip("addr", "add", "10.77.0.100/24", "dev", "data", ns=self.hub)
        ip("link", "set", "data", "up", ns=self.hub)
        # The ports verify checksums, so the hub's kernel must not leave them to a device.
        subprocess.run(["ip", "netns", "exec", self.hub, "ethtool", "-K", "data", "tx", "off"], check=True,
                       capture_output=True)
        for i, ns in enumerate(self.spaces):
            ip("link", "add", f"d{i}", "netns", self.hub, "type", "veth", "peer", "name", "data", "netns", ns)
            ip("link", "set", f"d{i}", "master", "data", "up", ns=self.hub)
            ip("link", "set", "data", "addrgenmode", "none", ns=ns)
            ip("link", "set", "data", "up", ns=ns)

    def cut_port(self, index, on=True):
        """Silently drops the frames of a node's DPDK port, or stops that. The port keeps its carrier."""
        ip("link", "set", f"d{index}", *(("nomaster",) if on else ("master", "data")), ns=self.hub)

    def isolate(self, index, on=True):
        """Separates a node from its peers on both networks, or stops that."""
        super().isolate(index, on)
        self.cut_port(index, on)

# SPDX-License-Identifier: Apache-2.0
"""Runs each node of a test cluster in its own network namespace. A bridge in another namespace connects them.

    with NamespaceCluster(binary_dir, nodes=3) as c: ...
"""
import ctypes
import os
import subprocess

from cluster import Cluster, skip


def ip(*args, ns=None):
    prefix = ["ip", "netns", "exec", ns] if ns else []
    subprocess.run([*prefix, "ip", *args], check=True, capture_output=True)


def mac(index):
    return f"02:00:00:00:00:{index + 1:02x}"


class NamespaceCluster(Cluster):
    def __init__(self, binary_dir, nodes, config=None):
        super().__init__(binary_dir, nodes=nodes, config=config)
        self.hub = f"rp{os.getpid()}-hub"
        self.spaces = [f"rp{os.getpid()}-{i}" for i in range(nodes)]
        for n in self.nodes:
            n.client = f"10.98.0.{n.index + 1}:2379"
            n.prefix = ["ip", "netns", "exec", self.spaces[n.index]]

    def __enter__(self):
        self.create_network()
        return super().__enter__()

    def create_network(self):
        if os.geteuid() != 0:
            skip("namespaces need root")
        try:
            for ns in (self.hub, *self.spaces):
                ip("netns", "add", ns)
        except (subprocess.CalledProcessError, FileNotFoundError) as e:
            skip(f"cannot create network namespaces: {e}")
        ip("link", "add", "hub", "type", "bridge", ns=self.hub)
        ip("link", "set", "hub", "up", ns=self.hub)
        for i, ns in enumerate(self.spaces):
            ip("link", "add", f"n{i}", "netns", self.hub, "type", "veth", "peer", "name", "eth", "address", mac(i),
               "netns", ns)
            ip("link", "set", f"n{i}", "master", "hub", "up", ns=self.hub)
            ip("addr", "add", f"10.98.0.{i + 1}/24", "dev", "eth", ns=ns)
            ip("link", "set", "lo", "up", ns=ns)
            ip("link", "set", "eth", "up", ns=ns)
            # Static neighbour entries keep ARP's one-second retry out of the times that tests measure.
            for other in set(range(len(self.spaces))) - {i}:
                ip("neigh", "add", f"10.98.0.{other + 1}", "lladdr", mac(other), "dev", "eth", ns=ns)

    def cut(self, index, down=True):
        """Disconnects a node from the bridge, or reconnects it with down=False."""
        ip("link", "set", f"n{index}", "down" if down else "up", ns=self.hub)

    def isolate(self, index, on=True):
        """Silently drops the packets between a node and its peers, or stops that. The hub still reaches the node."""
        for other in set(range(len(self.spaces))) - {index}:
            for sender, receiver in ((index, other), (other, index)):
                ip("neigh", "replace", f"10.98.0.{receiver + 1}", "lladdr", mac(200 if on else receiver), "dev", "eth",
                   ns=self.spaces[sender])

    def enter_hub(self):
        """Moves the calling thread, and the threads that it starts later, to the bridge's network."""
        ip("addr", "add", "10.98.0.100/24", "dev", "hub", ns=self.hub)
        with open(f"/run/netns/{self.hub}", "rb") as space:
            assert ctypes.CDLL(None).setns(space.fileno(), 0) == 0, "cannot enter the hub's namespace"

    def __exit__(self, kind, value, trace):
        try:
            return super().__exit__(kind, value, trace)
        finally:
            for ns in (self.hub, *self.spaces):
                subprocess.run(["ip", "netns", "del", ns], check=False, capture_output=True)

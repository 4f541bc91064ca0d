# SPDX-License-Identifier: Apache-2.0
"""Runs a Raft cluster in network namespaces, and drops the packets between chosen members with nft."""
import contextlib
import subprocess

from members import RaftCluster, wait_until
from namespaces import NamespaceCluster

PEER_PORT = 2380


class PartitionedCluster(NamespaceCluster, RaftCluster):
    def __init__(self, binary_dir, nodes, config):
        super().__init__(binary_dir, nodes, config)
        for n in self.nodes:
            n.host = n.client.split(":")[0]
            n.peer_url = f"http://{n.host}:{PEER_PORT}"


@contextlib.contextmanager
def dropping(paths, match=""):
    """Silently drops the packets on each (sender, receiver) path, and checks that some packets were dropped."""
    def nft(node, command):
        return subprocess.run([*node.prefix, "nft", command], check=True, capture_output=True, text=True).stdout

    receivers = {receiver for _, receiver in paths}
    for n in receivers:
        senders = ", ".join(sender.host for sender, receiver in paths if receiver is n)
        nft(n, "add table ip cut; add chain ip cut in { type filter hook input priority 0; }; "
               f"add rule ip cut in ip saddr {{ {senders} }} {match} counter drop")
    yield
    wait_until("a packet is dropped", 60, lambda: any("packets 0 " not in nft(n, "list table ip cut") for n in receivers))
    for n in receivers:
        nft(n, "delete table ip cut")

# SPDX-License-Identifier: Apache-2.0
"""Network namespaces, and clusters that have a namespace for each node."""
import contextlib
import ctypes
import os

from harness import environment
from harness.cluster import Cluster
from harness.common import need, need_root, run, skip
from harness.members import RaftCluster

CLONE_NEWNS, CLONE_NEWNET = 0x20000, 0x40000000
PEER_PORT = 2380
_libc = ctypes.CDLL(None, use_errno=True)


def ip(*args):
    """Runs `ip` in the caller's namespace, and returns the output."""
    return run("ip", *args).stdout


def sh(script, **options):
    """Runs a bash script, in which every command must succeed, in the caller's namespace. Returns the output."""
    return run("bash", "-ec", script, **options).stdout


def unshare(flags):
    """Moves the calling thread, and all that it starts later, to new namespaces. Returns False if it may not."""
    return _libc.unshare(flags) == 0


def enter_new_network():
    """Moves the calling thread to a network namespace that has only a loopback interface."""
    need("ip")
    if not unshare(CLONE_NEWNET):
        skip(f"cannot create a network namespace: {os.strerror(ctypes.get_errno())}")
    environment.leave_proxy()
    ip("link", "set", "lo", "up")


def enter_new_mounts():
    """Gives the calling thread its own mounts. Returns False if it may not have them."""
    if not unshare(CLONE_NEWNS):
        return False
    run("mount", "--make-rprivate", "/")
    return True


def only_drivers(*drivers):
    """Returns a script that hides DPDK's other plugins. Loading them all takes 40 % of the time of a node's start."""
    names = ",".join(("bus_pci", "bus_vdev", "mempool_ring", "mempool_stack", "net_bond", "net_ring", "net_vhost", *drivers))
    # The working directory stays the covered folder.
    return f"""cd /usr/lib/*/dpdk/pmds-*; mount -t tmpfs -o mode=755 plugins $PWD; cp -a librte_{{{names}}}.so* $PWD"""


class Namespace:
    """A named network namespace whose loopback interface is up. It exists until the `with` block ends."""

    def __init__(self, name):
        self.name = f"rp{os.getpid()}-{name}"
        self.prefix = ["ip", "netns", "exec", self.name]

    def __enter__(self):
        need("ip")
        need_root()
        created = run("ip", "netns", "add", self.name, status=None)
        if created.returncode != 0:
            skip(f"cannot create a network namespace: {created.stderr}")
        environment.leave_proxy()
        self.ip("link", "set", "lo", "up")
        return self

    def __exit__(self, *exception):
        ip("netns", "del", self.name)

    def ip(self, *args):
        return ip("-netns", self.name, *args)

    def run(self, *words, **options):
        """Is common.run() inside the namespace."""
        return run(*self.prefix, *words, **options)

    def sh(self, script):
        return self.run("bash", "-ec", script).stdout

    def connect(self, interface, other, other_interface):
        """Joins this namespace to another one with a veth pair, and brings both ends up."""
        self.ip("link", "add", "name", interface, "type", "veth", "peer", "name", other_interface, "netns", other.name)
        self.ip("link", "set", "dev", interface, "up")
        other.ip("link", "set", "dev", other_interface, "up")

    def enter(self):
        """Moves the calling thread, and all that it starts later, into the namespace."""
        with open(f"/run/netns/{self.name}", "rb") as space:
            assert _libc.setns(space.fileno(), CLONE_NEWNET) == 0, f"cannot enter the namespace {self.name}"

    @contextlib.contextmanager
    def inside(self):
        """Is enter() until the block ends. The sockets and processes that the block has created stay inside."""
        with open("/proc/thread-self/ns/net", "rb") as home:
            self.enter()
            try:
                yield
            finally:
                _libc.setns(home.fileno(), CLONE_NEWNET)


def mac(index):
    return f"02:00:00:00:00:{index + 1:02x}"


class NamespaceCluster(Cluster):
    """Node i has the address 10.98.0.{i+1} in `spaces[i]`. A bridge in the namespace `hub` connects the nodes.

    The nodes run in broadcast mode. PartitionedCluster is the same with data directories.
    """

    def __init__(self, nodes, config=None, **options):
        super().__init__(nodes=nodes, config=config, **options)
        self.in_memory = not isinstance(self, RaftCluster)
        self.hub = Namespace("hub")
        self.spaces = [Namespace(i) for i in range(nodes)]
        self.network = contextlib.ExitStack()
        for n, space in zip(self.nodes, self.spaces):
            n.host = f"10.98.0.{n.index + 1}"
            n.client = f"{n.host}:2379"
            n.prefix = space.prefix

    def __enter__(self):
        self.create_network()
        return super().__enter__()

    def create_network(self):
        for space in (self.hub, *self.spaces):
            self.network.enter_context(space)
        self.hub.ip("link", "add", "hub", "up", "type", "bridge")
        for i, space in enumerate(self.spaces):
            self.hub.ip("link", "add", f"n{i}", "master", "hub", "up", "type", "veth",
                        "peer", "name", "eth", "address", mac(i), "netns", space.name)
            space.ip("addr", "add", f"10.98.0.{i + 1}/24", "dev", "eth")
            space.ip("link", "set", "eth", "up")
            # Static neighbour entries keep ARP's one-second retry out of the times that tests measure.
            for other in set(range(len(self.spaces))) - {i}:
                space.ip("neigh", "add", f"10.98.0.{other + 1}", "lladdr", mac(other), "dev", "eth")

    def cut(self, index, down=True):
        """Disconnects a node from the bridge, or reconnects it with down=False."""
        self.hub.ip("link", "set", f"n{index}", "down" if down else "up")

    def isolate(self, index, on=True):
        """Silently drops the packets between a node and its peers, or stops that. The hub still reaches the node."""
        for other in set(range(len(self.spaces))) - {index}:
            for sender, receiver in ((index, other), (other, index)):
                self.spaces[sender].ip("neigh", "replace", f"10.98.0.{receiver + 1}",
                                       "lladdr", mac(200 if on else receiver), "dev", "eth")

    def enter_hub(self):
        """Moves the calling thread, and the threads that it starts later, to the bridge's network."""
        self.hub.ip("addr", "add", "10.98.0.100/24", "dev", "hub")
        self.hub.enter()

    def __exit__(self, *exception):
        with self.network:
            return super().__exit__(*exception)


class PartitionedCluster(NamespaceCluster, RaftCluster):
    """A Raft cluster in namespaces, for faults.dropping()."""

    def __init__(self, nodes=3, config=None):
        super().__init__(nodes, config)
        for n in self.nodes:
            n.peer_url = f"http://{n.host}:{PEER_PORT}"


class PortCluster(NamespaceCluster):
    """Each node runs as on a host of its own, with a management network and a DPDK port.

    Node i has the address 10.77.0.{i+1} on a net_af_packet port for links. A second bridge in the hub's namespace
    connects the ports.
    """

    def __init__(self, nodes, config=None):
        need("ip", "ethtool")
        super().__init__(nodes, config)
        for n in self.nodes:
            n.port_address = f"10.77.0.{n.index + 1}"
            n.extra["ports"] = [{"device": "net_af_packet0,iface=data", "ipv4": f"{n.port_address}/24"}]

    def create_network(self):
        super().create_network()
        self.hub.ip("link", "add", "data", "up", "type", "bridge")
        self.hub.ip("addr", "add", "10.77.0.100/24", "dev", "data")
        # The ports verify checksums, so the hub's kernel must not leave them to a device.
        self.hub.run("ethtool", "-K", "data", "tx", "off")
        for i, space in enumerate(self.spaces):
            self.hub.ip("link", "add", f"d{i}", "master", "data", "up", "type", "veth",
                        "peer", "name", "data", "netns", space.name)
            space.ip("link", "set", "data", "addrgenmode", "none")
            space.ip("link", "set", "data", "up")

    def cut_port(self, index, on=True):
        """Silently drops the frames of a node's DPDK port, or stops that. The port keeps its carrier."""
        self.hub.ip("link", "set", f"d{index}", *(("nomaster",) if on else ("master", "data")))

    def lose_packets(self, index, percent, management=False):
        """Makes the cable of a node's port lose packets in both directions, in place of any earlier loss.

        With `management`, the cable of the node's management network loses as many.
        """
        need("nft")
        cables = f"{{ d{index}, n{index} }}" if management else f"d{index}"
        rules = "".join(f"{way}ifname {cables} numgen random mod 100 < {percent} drop;" for way in "io" if percent)
        self.hub.run("nft", "-f", "-", input=f"""flush ruleset
            table bridge loss {{
                chain forward {{ type filter hook forward priority 0; {rules} }}
            }}""")

    def isolate(self, index, on=True):
        """Separates a node from its peers on both networks, or stops that."""
        super().isolate(index, on)
        self.cut_port(index, on)


class HostCluster(PortCluster, PartitionedCluster):
    """A PortCluster in Raft mode, whose nodes have the default queues.resume_ms."""

    def __init__(self, nodes=3, config=None):
        super().__init__(nodes, config)
        self.resume_ms = None

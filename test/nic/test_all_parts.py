# SPDX-License-Identifier: Apache-2.0
"""Runs the cluster of harness.appliances with one member in a guest, whose port is a PCI NIC under vfio."""
import pathlib
import shlex
import signal

import pytest

from clients.sdk.drivers import DRIVERS
from harness.appliances import Appliances, Host
from harness.common import MIB
from integration.appliance.shop import Clients, Shop
from nic import rig

pytestmark = [pytest.mark.downloads, pytest.mark.long, pytest.mark.alone, pytest.mark.timeout(3600)]


class GuestHost(Host):
    def __init__(self, cluster, guest):
        super().__init__(cluster, guest.n)
        self.guest, self.node = guest, rig.Node(guest.work, guest.n, guest)
        self.home = pathlib.Path(self.node.dir)
        self.device = guest.address(0)
        self.machine |= {"dpdk-hugepages": "on", "shards-idle": "adaptive"}

    def power_on(self, stack):
        # With two queues, QEMU has stopped reading from the tap after a stall of the guest, even across a restart of the node.
        self.guest.boot([rig.Nic(rig.VIRTIO)], memory_mib=4096)
        self.guest.bind(0)
        stack.callback(lambda: print(f"--- log of the guest's node\n{self.log()}"))

    def plug(self, is_plugged):
        self.guest.monitor(f"set_link nic0 {'on' if is_plugged else 'off'}")

    def start(self):
        self.guest.run(f"mkdir -p {self.home}/disk; echo {shlex.quote(self.configuration())} >{self.home}/ringpost.yml")
        self.node.spawn(f"{shlex.join(self.command())} >>log 2>&1")
        self.node.wait("[[ -s pid ]]")

    def stop(self, sig=signal.SIGTERM):
        return self.node.stop(sig.value)

    def run(self, *words):
        output = self.guest.run(f"{shlex.join(words)}; echo status $?")
        assert output.endswith("status 0\n"), output
        return output.removesuffix("status 0\n")

    def log(self):
        return self.node.log()


@pytest.fixture
def driver(sandbox):
    """The SDK must be installed before the fixture `guest` leaves the host's network."""
    return DRIVERS["python"]()


def test_faults(driver, guest, start, tmp_path):
    # A guest that keeps dialing its fellow founders has no time left for their TLS handshakes.
    cluster = Appliances(tmp_path, wait_s=rig.DEADLINE_S, first_joins=True, first_host=lambda cluster: GuestHost(cluster, guest))
    for host in cluster.hosts:
        # The emulated CPUs need many seconds to encrypt a large message, or to check a password.
        # The nodes must still notice a fault well within the 30 s for which the SDK repeats a task.
        host.flags |= {"links-dead-after-ms": 15000, "election-timeout": 10000, "heartbeat-interval": 1000, "auth-bcrypt-cost": 4}
    # The SDK gives a task or a put 30 s, in which the guest may not copy 8 MiB to its peers. A job has its own deadline.
    # At the pace of the other two members, the guest's copies would stay behind, and no drain of those members would be safe.
    Shop(start(cluster), driver, largest=MIB, pause_s=3).survive_faults(cluster.members[0])
    with Clients(cluster, driver, cluster.members[0]) as clients:
        clients.run(["call"], [8 * MIB])
    assert not guest.dma_faults()

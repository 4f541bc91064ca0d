# SPDX-License-Identifier: Apache-2.0
"""Prepares a guest with tools/check-host and tools/bind-nic, and checks the host plan of a default node there.

The guest has two NUMA nodes. CPU 0 is on node 0. CPUs 1 and 2, the NIC and the only hugepage, of 1 GiB,
are on node 1. CPU 2 is isolated.
"""
import re

import pytest

from harness import build
from harness.common import need
from nic import rig
from nic.rig import SMALL, VIRTIO, Nic, exchange

pytestmark = [pytest.mark.downloads, pytest.mark.long, pytest.mark.timeout(1800)]

SIZES = [16, 1400, 100000]
PAGES = "/sys/devices/system/node/node1/hugepages/hugepages-1048576kB"
NUMA = ["-object", "memory-backend-ram,id=ram0,size=2G", "-numa", "node,nodeid=0,cpus=0,memdev=ram0",
        "-object", "memory-backend-ram,id=ram1,size=2G", "-numa", "node,nodeid=1,cpus=1-2,memdev=ram1"]


def tool(guest, command, status, *parts):
    kernel, _ = rig.fetch_kernel()
    output = guest.run(f"MODPROBE_OPTIONS='-d {kernel}' /usr/bin/python3 {build.ROOT}/tools/{command}; echo status $?")
    assert output.endswith(f"status {status}\n") and all(part in output for part in parts), output


def check_binding(guest, nic):
    tool(guest, "bind-nic", 0, nic, "eth1")
    guest.modprobe("bridge")
    guest.run("ip link set eth1 up; ip link add br0 up type bridge; ip link set eth1 master br0\n"
              "ip -6 route add default dev br0")
    tool(guest, f"bind-nic --force {nic}", 1, "IPv6 default route (through br0)")
    guest.run("ip link del br0")
    # Without driverctl the tool uses dpdk-devbind.py.
    guest.run("mount --bind /dev/null /usr/sbin/driverctl")
    tool(guest, "bind-nic eth1", 0, "is bound to vfio-pci until the next reboot")
    tool(guest, f"bind-nic --restore {nic}", 0, "is bound to virtio-pci")
    guest.run("umount /usr/sbin/driverctl")
    tool(guest, "bind-nic eth1", 0, "is bound to vfio-pci, also after a reboot")
    assert guest.run(f"cat /etc/driverctl.d/pci-{nic}") == "vfio-pci\n"


def check_placement(guest, node):
    pid = guest.run(f"cat {node.dir}/pid").strip()
    threads = dict(re.findall(r"task/(\d+)/status:Cpus_allowed_list:\s+(\S+)",
                              guest.run(f"grep Cpus_allowed_list /proc/{pid}/task/*/status")))
    assert threads[pid] == "1" and list(threads.values()).count("2") == 1, threads
    assert guest.run(f"cat {PAGES}/free_hugepages") == "0\n"


def test_host_plan(guest):
    need("driverctl", "dpdk-devbind.py")
    guest.boot([Nic(VIRTIO)], cpus="3,sockets=3", memory_mib=4096, qemu_args=NUMA,
               kernel_args="default_hugepagesz=1G hugepagesz=1G hugepages=1:1 isolcpus=2")
    with rig.testbed(guest) as (inside, outside):
        nic = guest.address(0)
        guest.run(f"""echo 1 >/sys/bus/pci/devices/{nic}/numa_node; mount -t tmpfs overrides /etc/driverctl.d
                      echo 'ports: [{{device: "{nic}", ipv4: 10.91.0.11/24}}]' >check.yml""")
        check_host = f"check-host --config check.yml --ringpostd {build.program('ringpostd')}"
        tool(guest, check_host, 1, "not to vfio-pci", f"bind-nic {nic}")
        check_binding(guest, nic)
        tool(guest, check_host, 0, "1024 MiB free on NUMA node 1", "poll on CPU 2", "errors: 0, warnings: 0")

        inside.start({"device": nic}, [outside])
        check_placement(guest, inside)
        exchange(inside, outside, SIZES)
        tool(guest, f"bind-nic --restore {nic}", 1, "in use by ringpostd")
        assert inside.stop() == 0, inside.log()

        guest.run(f"echo 0 >{PAGES}/nr_hugepages")
        tool(guest, check_host, 1, f"echo 1 > {PAGES}/nr_hugepages")
        inside.start({"device": nic}, [outside], **SMALL)
        assert "ordinary pages" in inside.log(), inside.log()
        exchange(inside, outside, SIZES)
        assert inside.stop() == 0, inside.log()

        tool(guest, f"bind-nic --restore {nic}", 0, "is bound to virtio-pci")
        assert guest.run("ls /etc/driverctl.d") == ""

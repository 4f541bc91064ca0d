# SPDX-License-Identifier: Apache-2.0
"""Tests tools/check-host and tools/bind-nic with the real ringpostd on a simulated host.

/sys and /dev/vfio are plain folders, and the routes are real. A script stands in for driverctl, because no kernel
reacts to these folders. test/nic/test_host.py uses the real driverctl.
"""
import os
import re
import sys
from pathlib import Path

import pytest

from harness import build
from harness.common import run
from harness.namespaces import enter_new_mounts, sh

PCI, NET = Path("/sys/bus/pci/devices"), Path("/sys/class/net")
NIC, OTHER = "0000:83:00.0", "0000:83:00.1"
DRIVERCTL = """#!/bin/sh
echo "$*" >> /sys/driverctl.log
[ "$1" = --nosave ] && shift
rm -f /sys/bus/pci/devices/$2/driver
[ -e /sys/reject ] && [ $1 = set-override ] && echo "failed to bind device" >&2 && exit 1
ln -s /sys/bus/pci/drivers/${3:-ixgbe} /sys/bus/pci/devices/$2/driver
"""


def put(path, text):
    Path(path).parent.mkdir(parents=True, exist_ok=True)
    Path(path).write_text(f"{text}\n")


def link(path, target):
    for folder in (Path(path).parent, Path(target)):
        folder.mkdir(parents=True, exist_ok=True)
    Path(path).unlink(missing_ok=True)
    Path(path).symlink_to(target)


def hugepages(node, kib, count):
    put(f"/sys/kernel/mm/hugepages/hugepages-{kib}kB/nr_hugepages", count)
    for counter in ("nr", "free"):
        put(f"/sys/devices/system/node/node{node}/hugepages/hugepages-{kib}kB/{counter}_hugepages", count)


def set_driver(address, driver):
    link(PCI / address / "driver", f"/sys/bus/pci/drivers/{driver}")


def add_nic(address, driver, group):
    link(PCI / address, f"/sys/devices/pci0000:80/{address}")
    for name, text in {"class": "0x020000", "vendor": "0x8086", "numa_node": 1}.items():
        put(PCI / address / name, text)
    set_driver(address, driver)
    link(PCI / address / "iommu_group", f"/sys/kernel/iommu_groups/{group}")
    link(f"/sys/kernel/iommu_groups/{group}/devices/{address}", PCI / address)


def put_program(name, text):
    put(f"/sys/bin/{name}", text)
    os.chmod(f"/sys/bin/{name}", 0o755)


@pytest.fixture(autouse=True)
def host(netns, tmp_path):
    """The host has two NUMA nodes. The NICs and all usable CPUs are on node 1."""
    assert enter_new_mounts()
    # /dev is replaced too, so that /dev/vfio can be created without touching the real host.
    sh(f"""mount -t tmpfs fake /sys
           mkdir {tmp_path}/dev; mount -t tmpfs fake {tmp_path}/dev; cd {tmp_path}/dev; mkdir vfio; touch null urandom
           mount --bind /dev/null null; mount --bind /dev/urandom urandom; mount --move {tmp_path}/dev /dev""")
    put("/sys/devices/system/node/node1/cpulist", ",".join(map(str, sorted(os.sched_getaffinity(0)))))
    hugepages(0, 2048, 1024)
    hugepages(1, 2048, 1024)
    add_nic(NIC, "vfio-pci", 7)
    add_nic(OTHER, "ixgbe", 8)
    put("/dev/vfio/7", "")
    put("/sys/config.yml", "ports: [{device: '83:00.0', ipv4: 10.0.0.1/24}]")
    put_program("driverctl", DRIVERCTL)
    os.environ["PATH"] = "/sys/bin:" + os.environ["PATH"]


def tool(name, words, status, *texts, prefix=()):
    """Runs a tool, checks its exit status and that its output has each text, and returns the output."""
    done = run(*prefix, sys.executable, build.ROOT / "tools" / name, *words, status=status)
    output = done.stdout + done.stderr
    for text in texts:
        assert text in output
    return output


def check_host(status, *texts, flags=(), prefix=(), direct=True):
    words = ["--ringpostd", build.program("ringpostd"), "--config", "/sys/config.yml", *["--direct"] * direct, "--", *flags]
    lines = tool("check-host", words, status, *texts, prefix=prefix).splitlines()
    for line, following in zip(lines, lines[1:]):
        if line.startswith(("warning ", "error ")):
            assert re.match(r" +remedy: \w", following)


def bind(words, status, *texts):
    tool("bind-nic", words.split(), status, *texts)


def refused(words, *texts):
    bind(words, 1, *texts)
    assert not os.path.exists("/sys/driverctl.log")


def test_vfio_mappings_without_hugepages(tmp_path):
    """A preloaded function makes the programs see either version of DPDK."""
    run("cc", "-shared", "-fPIC", "-xc", "-o", tmp_path / "version.so", "-",
        input='#include <stdlib.h>\nconst char *rte_version(void) { return getenv("VERSION"); }')
    limit = "/sys/module/vfio_iommu_type1/parameters/dma_entry_limit"
    node = ["ringpostd", "--config=/sys/config.yml", "--dpdk-memory-mib=600"]

    def refuses(version, program, *words):
        done = run("env", f"LD_PRELOAD={tmp_path}/version.so", f"VERSION=DPDK {version}", "ASAN_OPTIONS=verify_asan_link_order=0",
                   build.program(program), *words, status=None, cwd=tmp_path)
        return done.returncode != 0 and f"hugepages, or raise {limit}" in done.stdout + done.stderr

    put(limit, 65535)
    assert not refuses("24.11.3", *node, "--check-config")
    hugepages(1, 2048, 0)
    assert refuses("24.11.3", *node, "--check-config")
    assert refuses("24.11.3", *node)
    assert refuses("24.11.3", "ringperf", "--no-huge", "-m", 600, "-a", NIC, "--", "rxonly", "--idle", "adaptive")
    assert not refuses("22.11.11", *node, "--check-config")
    put(limit, 600 * 256)
    assert not refuses("24.11.3", *node, "--check-config")


class TestCheckHost:
    def test_prepared_host(self):
        check_host(0, "2048 MiB free on NUMA node 1", "IOMMU group 7", "is bound to vfio-pci", "errors: 0")

    def test_hugepages_on_the_wrong_node(self):
        hugepages(1, 2048, 0)
        check_host(1, "error   hugepages: 600 MiB wanted, 0 MiB free on NUMA node 1",
                   "echo 300 > /sys/devices/system/node/node1/hugepages/hugepages-2048kB/nr_hugepages",
                   flags=["--dpdk-memory-mib=600"])
        hugepages(1, 1048576, 1)
        check_host(0, "1024 MiB free on NUMA node 1", "the 1024 MiB that the NICs use")

    def test_binding_and_iommu(self):
        link(f"/sys/kernel/iommu_groups/7/devices/{OTHER}", PCI / OTHER)
        check_host(1, f"shares IOMMU group 7 with {OTHER} (ixgbe)")
        put("/sys/kernel/iommu_groups/7/name", "vfio-noiommu")
        put("/dev/vfio/noiommu-7", "")
        check_host(0, "runs without an IOMMU")
        (PCI / NIC / "iommu_group").unlink()
        set_driver(NIC, "ixgbe")
        check_host(1, "not behind an IOMMU", "intel_iommu=on", "bound to ixgbe, not to vfio-pci", f"bind-nic {NIC}")
        (PCI / NIC).unlink()
        check_host(1, f"{NIC} of ports[0] does not exist")

    def test_e810_needs_its_firmware(self):
        if os.path.exists("/lib/firmware"):
            sh("mount -t tmpfs fake /lib/firmware")
        put(PCI / NIC / "device", "0x1592")
        check_host(1, "needs /lib/firmware/intel/ice/ddp/ice.pkg", "firmware-intel-misc")
        put(PCI / NIC / "device", "0x1889")  # A virtual function needs no package.
        check_host(0)

    def test_mellanox_keeps_its_driver(self):
        put(PCI / NIC / "vendor", "0x15b3")
        check_host(1, f"--restore {NIC}")
        set_driver(NIC, "mlx5_core")
        check_host(1, "ib_uverbs")
        (PCI / NIC / "infiniband_verbs").mkdir()
        check_host(0, "is bound to mlx5_core")

    def test_uio_driver_must_suit_the_nic(self):
        set_driver(NIC, "uio_pci_generic")
        check_host(0, "is bound to uio_pci_generic")
        for name, unsuitable, suitable in (("irq", 0, 11), ("vendor", "0x1ae0", "0x8086")):
            put(PCI / NIC / name, unsuitable)
            check_host(1, f"set-override {NIC} igb_uio")
            put(PCI / NIC / name, suitable)
        link(PCI / NIC / "physfn", PCI / OTHER)
        check_host(1, f"set-override {NIC} igb_uio")
        put(PCI / NIC / "vendor", "0x1d0f")
        check_host(0, "warning binding", "control_path_poll_interval")
        set_driver(NIC, "igb_uio")
        check_host(0, "is bound to igb_uio")

    def test_memlock_and_access(self):
        check_host(1, "this shell may lock 1 MiB", "limits.conf",
                   prefix=["prlimit", "--memlock=1048576", "setpriv", "--bounding-set=-ipc_lock", "--inh-caps=-ipc_lock"])
        put_program("systemctl", "#!/bin/sh\nprintf 'LoadState=loaded\\nUser=nobody\\nLimitMEMLOCKSoft=8388608\\n'")
        check_host(1, "ringpost.service may lock 8 MiB", "LimitMEMLOCK=infinity", "cannot open /dev/vfio/7", direct=False)

    def test_cores_and_governor(self):
        cpu = min(os.sched_getaffinity(0))
        put(f"/sys/devices/system/cpu/cpu{cpu}/cpufreq/scaling_governor", "powersave")
        check_host(0, f"shares CPU {cpu} with a polling shard", f"isolcpus={cpu}", "governor powersave",
                   flags=[f"--shards-cpus={cpu}", f"--shards-control-cpu={cpu}"])
        check_host(1, "error   shards.cpus: CPU 1023", flags=["--shards-cpus=1023"])

    def test_clock_source(self):
        folder = "/sys/devices/system/clocksource/clocksource0"
        put(f"{folder}/current_clocksource", "hpet")
        check_host(0, "warning clock", "dmesg")
        put(f"{folder}/available_clocksource", "hpet tsc acpi_pm")
        check_host(0, "warning clock", "clocksource=tsc")
        put(f"{folder}/current_clocksource", "tsc")
        check_host(0, "ok      clock")

    def test_other_configurations(self):
        put("/sys/config.yml", "{}")
        check_host(0, "names no NIC")
        put("/sys/config.yml", "colour: red")
        check_host(2, "colour")


class TestBindNic:
    @pytest.fixture(autouse=True)
    def interfaces(self, host):
        sh("ip link add eth1 up type veth peer name peer; ip link set peer up; ip link add top up type bridge")
        link(NET / "eth1/device", PCI / OTHER)

    def test_bind_and_restore(self):
        bind("eth1", 0, f"{OTHER} is bound to vfio-pci, also after a reboot")
        bind("--restore 83:00.1", 0, f"{OTHER} is bound to ixgbe")
        bind(f"--temporary {OTHER}", 0, "until the next reboot")
        assert Path("/sys/driverctl.log").read_text().splitlines() == [
            f"set-override {OTHER} vfio-pci", f"unset-override {OTHER}", f"--nosave set-override {OTHER} vfio-pci"]

    def test_restore_from_uio(self):
        for driver in ("igb_uio", "uio_pci_generic"):
            set_driver(NIC, driver)
            bind(f"--restore {NIC}", 0, f"{NIC} is bound to ixgbe")

    def test_failed_bind_is_undone(self):
        put("/sys/reject", "")
        bind(OTHER, 1, "failed to bind device", "is bound to ixgbe again")

    def test_default_routes(self):
        for route in ("default dev eth1", "default dev eth1 table 100", "default nexthop dev top nexthop dev eth1"):
            sh(f"ip route add {route}")
            refused(f"--force {NIC} {OTHER}", "(eth1) carries the IPv4 default route")
            sh(f"ip route del {route}")
        sh("ip -6 route add default dev eth1")
        refused("--force eth1", "IPv6 default route")
        bind("", 0, "eth1 (default route)")

    def test_default_route_through_stacked_interfaces(self):
        link(NET / "top/lower_bond0", NET / "bond0")
        link(NET / "bond0/lower_eth1", NET / "eth1")
        sh("ip route add default dev top")
        refused(f"--force {OTHER}", "default route (through top)")
        link(PCI / NIC / "virtfn0", PCI / OTHER)
        refused(f"--force {NIC}", "default route (through top)")

    def test_nic_in_use(self):
        sh("ip address add 192.0.2.1/24 dev eth1")
        refused("eth1", "has the address 192.0.2.1", "--force")
        with open("/dev/vfio/7", encoding="ascii"):
            refused(f"--restore {NIC}", f"(pid {os.getpid()})")
        bind("--force eth1", 0, "is bound to vfio-pci")

    def test_other_file_with_the_name_of_the_device(self):
        with open("/dev/vfio/7", encoding="ascii"):
            sh("mount -t tmpfs other /dev/vfio; touch /dev/vfio/7")
            bind(f"--restore {NIC}", 0, f"{NIC} is bound to ixgbe")

    def test_unsuitable_devices(self):
        refused("0000:99:00.0", "is not a PCI device")
        refused("top", "is not a PCI device")
        (PCI / OTHER / "iommu_group").unlink()
        refused(OTHER, "not behind an IOMMU")
        put(PCI / OTHER / "vendor", "0x15b3")
        refused(OTHER, "Mellanox")
        put(PCI / OTHER / "vendor", "0x1414")
        refused(OTHER, "MANA")
        put(PCI / OTHER / "class", "0x010802")
        refused(OTHER, "not a network controller")

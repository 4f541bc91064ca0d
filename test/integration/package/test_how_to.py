# SPDX-License-Identifier: Apache-2.0
"""Follows the operator's path and docs/how-to/nics.md in three QEMU guests that boot Debian with GRUB and systemd.

The first guest is also the admin machine. The test creates the cluster, and gives it its NICs. It then checks the
service's user and privileges, the traffic on the NICs, a reload, a reboot, and the removal of the package.
"""
import concurrent.futures
import contextlib
import re
import shlex
import subprocess
import tempfile

import pytest

from harness import guides
from harness.common import need, wait_until
from integration.package import roots
from nic import rig

PATH = "paths/operator.md"
GUESTS = (1, 2, 3)
# The guests have no network to download from, so the image has the dependencies of the page's packages.
SYSTEM = ("systemd-sysv udev dbus iproute2 kmod linux-image-cloud-amd64 initramfs-tools zstd grub2-common grub-pc-bin "
          "openssh-client openssh-server driverctl etcd-client")
KERNEL_ARGS = f"{rig.KERNEL_ARGS} tsc_early_khz={rig.host_tsc_khz()} systemd.default_timeout_start_sec=900"
# With a thread for each CPU, QEMU can run a breakpoint that the guest's kernel has already removed from its own code, and
# that kernel then panics.
EMULATION = ["-accel", "tcg,thread=single", "-cpu", "max,la57=off"]
FILES = {
    "/etc/fstab": "/dev/vda / ext4 defaults 0 0\n",
    "/etc/default/grub": f'GRUB_TIMEOUT=0\nGRUB_TERMINAL=console\nGRUB_CMDLINE_LINUX="{KERNEL_ARGS}"\n',
    "/etc/initramfs-tools/conf.d/test": "MODULES=list\nRESUME=none\n",
    "/etc/initramfs-tools/modules": "virtio_pci\nvirtio_blk\next4\n",
    "/etc/ssh/ssh_config.d/test.conf": "StrictHostKeyChecking accept-new\nLogLevel ERROR\n",
    "/etc/systemd/system/shell.socket": "[Socket]\nListenStream=2222\nAccept=yes\n[Install]\nWantedBy=sockets.target\n",
    "/etc/systemd/system/shell@.service": "[Unit]\nAfter=multi-user.target\nCollectMode=inactive-or-failed\n"
                                          "[Service]\nExecStart=-/bin/bash\nStandardInput=socket\nUser=root\n",
    **{f"/etc/systemd/network/guest{n}.network": f"[Match]\nMACAddress=02:00:00:00:90:1{n}\n[Network]\n"
       f"Address=10.90.0.1{n}/24\nGateway=10.90.0.1\nLinkLocalAddressing=no\n" for n in GUESTS},
}


def prepare(root):
    root.run("mkdir -p /etc/initramfs-tools/conf.d")
    root.write("/etc/initramfs-tools/conf.d/test", FILES["/etc/initramfs-tools/conf.d/test"])
    root.install(SYSTEM)
    for name, text in FILES.items():
        root.write(name, text)
    # QEMU starts GRUB as a multiboot kernel, so the disk needs no partition table and no boot sector.
    root.run(f"""
        update-initramfs -u
        systemctl enable shell.socket systemd-networkd
        systemctl mask apt-daily.timer apt-daily-upgrade.timer e2scrub_reap.service serial-getty@ttyS0.service
        ssh-keygen -q -t ed25519 -N '' -f /root/.ssh/id_ed25519; cp /root/.ssh/id_ed25519.pub /root/.ssh/authorized_keys
        mkdir -p /boot/grub; cp -r /usr/lib/grub/i386-pc /boot/grub
        grub-mkimage -O i386-pc -p '(hd0)/boot/grub' -o /boot/grub/core.img biosdisk ext2
        printf 'linux /vmlinuz root=/dev/vda {KERNEL_ARGS}\\ninitrd /initrd.img\\nboot\\n' >/boot/grub/grub.cfg""")


def make_image(release, package, work):
    root = release.root("guest")
    prepare(root)
    root.copy_in([package], "/packages")
    root.run("""apt-get update -q
        apt-get satisfy -y -q --no-install-recommends "$(dpkg-deb -f /packages/*.deb Depends)"
        apt-get clean; rm -f /var/lib/apt/lists/*_* /usr/sbin/policy-rc.d /root/*.deb; mv /packages/*.deb /root""")
    roots.run("mke2fs", "-q", "-t", "ext4", "-d", root.path, f"{work}/disk", "3G")
    roots.run("cp", root.path / "boot/grub/core.img", work)


class Host(rig.Guest):
    """A guest that boots from its own copy of the disk image."""

    def __init__(self, work, n):
        super().__init__(work, n)
        roots.run("cp", "--sparse=always", f"{work}/disk", f"{work}/guest{n}.disk")
        self.network = ["-netdev", self.tap(f"m{n}", "mgmt"),
                        "-device", f"virtio-net-pci,netdev=m{n},romfile=,addr=0x8,mac=02:00:00:00:90:1{n}",
                        *self.nic_arguments(0, rig.Nic("virtio-net-pci"))]

    def power_on(self):
        """Starts QEMU, which exits when the guest reboots. Boots after an emulated reset have timed out."""
        files = f"{self.work}/guest{self.n}"
        with open(f"{files}.log", "wb") as log:
            self.process = subprocess.Popen(
                ["qemu-system-x86_64", "-M", "q35,kernel-irqchip=split", *EMULATION, "-smp", "2",
                 "-m", "2048", "-no-reboot", "-nodefaults", "-display", "none", "-serial", f"file:{files}.console",
                 "-kernel", f"{self.work}/core.img", "-device", "intel-iommu,intremap=on,aw-bits=48",
                 "-drive", f"file={files}.disk,format=raw,if=virtio,cache=unsafe", *self.network],
                stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        self.wait_for_boot()

    def wait_for_boot(self):
        def booted():
            assert self.process.poll() is None, "QEMU has ended: " + self.console()
            return self.run("echo up", seconds=120) == "up\n"

        rig.wait_for(f"guest {self.n} has booted", booted)

    def shell(self, script):
        """Returns the output of a script in which every command must succeed. The script may end with `reboot`."""
        commands, reboots = re.subn(r"(^| && )reboot\n?\Z", "", script, flags=re.M)
        output = self.run(f"cd /root; bash -ec {shlex.quote(commands)}; echo status $?")
        assert output.endswith("status 0\n"), f"guest {self.n}:\n{script}\n{output}"
        if reboots:
            with contextlib.suppress(OSError):
                self.run("reboot", seconds=60)
            self.process.wait(rig.DEADLINE_S)
            self.power_on()
        return output.removesuffix("status 0\n")

    def service(self, name):
        return self.shell(f"systemctl show --value -p {name} ringpost").strip()


def on_each(hosts, fn):
    with concurrent.futures.ThreadPoolExecutor() as pool:
        return list(pool.map(fn, hosts))


def as_admin(hosts, command):
    return hosts[0].shell(f"""hosts='{" ".join(host.ip for host in hosts)}'
                              if [ -e ringpost-cluster/env ]; then . ringpost-cluster/env; fi
                              export ETCDCTL_COMMAND_TIMEOUT={rig.DEADLINE_S}s
                              {command}""")


def follow_path(hosts, begin, end):
    """Repeats each command until it prints what the page shows. Returns the output of the last command."""
    def attempt():
        output = as_admin(hosts, command)
        assert guides.matches(command, expected, output), output
        return output

    for command, expected in guides.steps(guides.section(PATH, begin, end)):
        output = wait_until(command, attempt, rig.DEADLINE_S, 5) if expected.text else as_admin(hosts, command)
    return output


def follow_pages(hosts):
    on_each(hosts, lambda host: host.shell("apt-get install -y ./ringpost_*.deb"))
    follow_path(hosts, "## 2. ", "Copy the files to the hosts")
    # An emulated CPU cannot keep the default deadlines.
    as_admin(hosts, r"sed -i 's/^links:/election_timeout: 5000\n&\n  dead_after_ms: 10000/' "
                    "ringpost-cluster/hosts/*/ringpost.yml")
    follow_path(hosts, "Copy the files to the hosts", "## 3. ")
    for host in hosts:
        for command, _ in guides.steps(guides.section("how-to/nics.md", "## 1. ", "## 3. ")):
            host.shell(command)
    follow_path(hosts, "## 8. ", "### Check that the ports")


def check_traffic(hosts):
    """The page's message must pass through every port."""
    def port_bytes():
        output = follow_path(hosts, "### Check that the ports", "### Move the clients")
        return [sum(map(int, line.split()[1::2])) for line in output.splitlines()]

    before = port_bytes()
    rig.wait_for("the ports carry the message", lambda: all(new - old > 1000000 for old, new in zip(before, port_bytes())))


def check_service(host):
    assert (host.service("ActiveState"), host.service("StatusText")) == ("active", "Serving")
    pid = host.service("MainPID")
    threads = host.shell(f"cat /proc/{pid}/task/*/status")
    uid = host.shell("id -u ringpost").strip()
    for field, value in {"Uid": uid, "CapPrm": "0" * 16, "NoNewPrivs": "1", "Seccomp": "2"}.items():
        assert set(re.findall(rf"^{field}:\s+(\S+)", threads, re.M)) == {value}, threads
    assert re.search(r"/dev/vfio/\d", host.shell(f"ls -l /proc/{pid}/fd"))
    assert int(re.search(r"HugetlbPages:\s+(\d+)", threads).group(1)) > 0, threads
    assert not host.shell("systemd-analyze verify --man=no ringpost.service")
    assert not host.dma_faults()


def check_reload(host):
    pid = host.service("MainPID")
    host.shell("""echo 'term: 7' >>/etc/ringpost/ringpost.yml
                  systemctl reload ringpost
                  ringpostctl config | grep '^term: 7'
                  echo 'nonsense: 1' >>/etc/ringpost/ringpost.yml
                  if systemctl reload ringpost; then exit 1; fi
                  sed -i /nonsense/d /etc/ringpost/ringpost.yml""")
    assert (host.service("ActiveState"), host.service("MainPID")) == ("active", pid)


def check_watchdog(host):
    pid = host.service("MainPID")
    host.shell(f"kill -STOP {pid}")
    rig.wait_for("the watchdog has replaced the node",
                 lambda: host.service("MainPID") not in (pid, "0") and host.service("ActiveState") == "active")
    host.shell("journalctl -u ringpost | grep 'Watchdog timeout'")


def play(hosts):
    a, b, _ = hosts
    on_each(hosts, Host.power_on)
    follow_pages(hosts)
    # The service runs as its own user, without capabilities, on the NIC.
    on_each(hosts, check_service)
    # The NICs carry messages after a reload.
    check_reload(a)
    check_traffic(hosts)
    # The cluster recovers from a hang of one host and a reboot of another.
    check_watchdog(a)
    b.shell("reboot")
    check_traffic(hosts)
    # The kernel gets the NIC back, and a purge leaves no service behind.
    a.shell("""systemctl stop ringpost
               test "$(systemctl show --value -p Result ringpost)" = success
               ringpost-bind-nic --restore 0000:00:10.0 | grep virtio-pci""")
    b.shell("""dpkg --purge ringpost
               test "$(systemctl show --value -p MainPID ringpost)" = 0
               test ! -e /run/ringpost""")


@pytest.mark.alone
@pytest.mark.downloads
@pytest.mark.timeout(7200)
@pytest.mark.parametrize("suite", [pytest.param("trixie", marks=[pytest.mark.long, pytest.mark.xdist_group("trixie")]),
                                   pytest.param("bookworm", marks=[pytest.mark.release, pytest.mark.xdist_group("bookworm")])])
def test_how_to(enter, suite):
    rig.need_qemu()
    need("mke2fs")
    work = enter(tempfile.TemporaryDirectory(prefix="ringpost-how-to-", dir="/var/tmp"))
    with roots.release(suite) as release:
        make_image(release, release.file("ringpost_*.deb"), work)
    rig.enter()
    hosts = [Host(work, n) for n in GUESTS]
    try:
        play(hosts)
    except BaseException:
        for host in hosts:
            print(f"--- guest {host.n}\n{host.console()}")
            with contextlib.suppress(OSError):
                print(host.run("journalctl -n 60 -u ringpost", seconds=60))
        raise

# SPDX-License-Identifier: Apache-2.0
"""Debian hosts that boot systemd under systemd-nspawn, and reach each other by ssh.

The hosts reach no mirror, so they already have the dependencies of the package ringpost. Each host has an overlay on
their common root, a network namespace on a bridge, and a cgroup.
"""
import contextlib
import os
import subprocess

import psutil
import pytest

from harness.common import WAIT_S, need, run, skip, wait_until
from harness.namespaces import Namespace, enter_new_mounts
from integration.package import roots

SUITE = "bookworm"
ADDRESSES = {"admin": "10.98.0.100", **{f"node{i}.example.com": f"10.98.0.{i}" for i in range(1, 5)}}
PACKAGES = "systemd systemd-sysv dbus openssh-server etcd-client curl openssl prometheus prometheus-alertmanager"
PREPARE = """
apt-get satisfy -y -q --no-install-recommends "$(dpkg-deb --field /packages/*.deb Depends)"
apt-get clean
rm -rf /packages /usr/sbin/policy-rc.d /etc/apt/sources.list /etc/apt/sources.list.d/* /var/lib/apt/lists/*
systemctl disable prometheus prometheus-alertmanager
systemctl mask timers.target getty.target
# A boot must not empty the test's folder in /tmp.
ln -s /dev/null /etc/tmpfiles.d/tmp.conf
: >/etc/machine-id
ssh-keygen -q -t ed25519 -N '' -f /root/.ssh/id_ed25519
cp /root/.ssh/id_ed25519.pub /root/.ssh/authorized_keys
echo "* $(cat /etc/ssh/ssh_host_ed25519_key.pub)" >/root/.ssh/known_hosts
echo 'KexAlgorithms curve25519-sha256' >/root/.ssh/config
"""
# Runs in new namespaces, in the host's folder. systemd-nspawn sees neither this machine's /run nor its other cgroups.
BOOT = """
mount -t overlay -o lowerdir=../base,upperdir=upper,workdir=work overlay root
touch network; mount --bind /run/netns/$0 network
mount -t tmpfs run /run
umount --lazy /sys/fs/cgroup; mount -t cgroup2 cgroup /sys/fs/cgroup
export SYSTEMD_NSPAWN_UNIFIED_HIERARCHY=1
exec systemd-nspawn --boot --register=no --keep-unit --link-journal=no --resolv-conf=off --directory=root \
    --network-namespace-path=$PWD/network --bind=$PWD/lib:/var/lib "$@"
"""
ENV = {name: roots.ENV[name] for name in ("PATH", "HOME", "LC_ALL", "DEBIAN_FRONTEND")}
MARKS = [pytest.mark.long, pytest.mark.downloads, pytest.mark.timeout(7200), pytest.mark.xdist_group(SUITE)]


class Host:
    """A host that runs until the `with` block ends. `prefix` has the words that run a command there as root."""

    def __init__(self, site, name, address, space):
        self.site, self.name, self.space = site, name, space
        self.folder, self.cgroup = site.work / name, site.work / "cgroups" / space.name
        run("install", "-d", "-m", "755", *(self.folder / part for part in ("upper", "upper/etc", "work", "root")))
        # The doctor warns about a data directory on an overlay.
        run("cp", "-a", site.work / "base/var/lib", self.folder / "lib")
        names = "".join(f"{other} {known}\n" for known, other in ADDRESSES.items() if other != address)
        files = roots.Root(self.folder / "upper")
        # Debian's installer maps a host's own name to a loopback address.
        files.write("/etc/hosts", f"127.0.0.1 localhost\n127.0.1.1 {name}\n{names}")
        files.write("/etc/hostname", f"{name}\n")

    def __enter__(self):
        self.power_on()
        return self

    def __exit__(self, *exception):
        try:
            print(f"--- {self.name}\n{(self.folder / 'console').read_text(errors='replace')[-1000:]}")
            with contextlib.suppress(AssertionError):
                print(self.log())
        finally:
            self.power_off()

    def power_on(self):
        self.cgroup.mkdir()
        with open(self.folder / "console", "w") as console:
            self.process = subprocess.Popen(
                ["sh", "-ec", 'echo $$ >$0/cgroup.procs; exec "$@"', self.cgroup,
                 "unshare", "--cgroup", "--net", "--mount", "--uts", "--pid", "--kill-child", "--mount-proc",
                 "sh", "-ec", BOOT, self.space.name, f"--machine={self.name}", f"--bind={self.site.shared}"],
                cwd=self.folder, env=ENV, stdin=subprocess.DEVNULL, stdout=console, stderr=console)

    def power_off(self):
        """Kills all processes of the host at once."""
        (self.cgroup / "cgroup.kill").write_text("1")
        self.process.wait(WAIT_S)
        wait_until(f"{self.name} is off", lambda: "populated 0" in (self.cgroup / "cgroup.events").read_text())
        for path, _, _ in os.walk(self.cgroup, topdown=False):
            os.rmdir(path)

    def wait_booted(self):
        wait_until(f"{self.name} has booted", lambda: self.run("systemctl is-active multi-user.target"), 5 * WAIT_S, 1)

    @property
    def prefix(self):
        found = [p.pid for nspawn in psutil.Process(self.process.pid).children() for p in nspawn.children()
                 if p.name() == "systemd"]
        assert found, f"{self.name} does not run"
        return ["nsenter", "--all", f"--target={found[0]}"]

    def run(self, script, status=0):
        return run(*self.prefix, "bash", "-ec", script, env=ENV, status=status, timeout=5 * WAIT_S).stdout

    def install(self, package):
        """Installs a package of the shared folder, and fails if dpkg asks a question."""
        self.run(f"apt-get install -y {package}")

    def service(self, name):
        """Returns a property of ringpost.service."""
        return self.run(f"systemctl show --value -p {name} ringpost").strip()

    def log(self):
        return self.run("journalctl -o cat -u ringpost")


def reboot(*hosts):
    """Cuts the power of the hosts, and boots them again."""
    for step in (Host.power_off, Host.power_on, Host.wait_booted):
        for host in hosts:
            step(host)


def make_base(release):
    """Creates the root "base". Its archive is kept with the release."""
    archive, base = release.cache / "host.tar", release.work / "base"
    if archive.exists():
        base.mkdir()
        roots.run("tar", "-C", base, "--numeric-owner", "-xf", archive)
        return
    root = release.root("base")
    root.copy_in([release.file("ringpost_*.deb")], "/packages")
    root.install(PACKAGES)
    root.run(PREPARE)
    roots.run("tar", "-C", base, "--numeric-owner", "-cf", f"{archive}.new", ".")
    os.rename(f"{archive}.new", archive)


class Site:
    """A network of hosts. All hosts see the folder `shared`, which has the release's package as the file `package`."""

    def __init__(self, enter, shared):
        need("systemd-nspawn", "nsenter")
        if not enter_new_mounts():
            skip("cannot create a mount namespace")
        self.release = release = enter(roots.release(SUITE))
        self.enter, self.shared, self.work, self.hosts = enter, shared, release.work, {}
        self.package = shared / "ringpost.deb"
        run("install", "-m", "644", release.file("ringpost_*.deb"), self.package)
        make_base(release)
        run("mount", "--mkdir", "-t", "cgroup2", "cgroup", self.work / "cgroups")
        enter(contextlib.ExitStack()).callback(run, "umount", "--lazy", self.work / "cgroups")
        self.hub = enter(Namespace("hub"))
        self.hub.sh("ip link add hub up type bridge")

    def boot(self, *names):
        """Boots new hosts, and returns them. Each has a name of ADDRESSES, or only an IP address."""
        for name in names:
            address = ADDRESSES.get(name, name)
            number = address.rpartition(".")[2]
            space = self.enter(Namespace(number))
            self.hub.connect(f"n{number}", space, "eth")
            self.hub.ip("link", "set", f"n{number}", "master", "hub")
            space.ip("addr", "add", f"{address}/24", "dev", "eth")
            self.hosts[name] = self.enter(Host(self, name if name in ADDRESSES else f"host{number}", address, space))
        for name in names:
            self.hosts[name].wait_booted()
        return [self.hosts[name] for name in names]

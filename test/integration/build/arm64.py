# SPDX-License-Identifier: Apache-2.0
"""Cross-builds Ringpost for arm64, against Debian's packages in a sysroot, and runs the programs under qemu-user.

The host gets neither a foreign architecture nor a binfmt handler. qemu-user keeps the host's memory ordering and page size.
"""
import hashlib
import os
import pathlib
import platform
import shutil
import tempfile

from harness import build
from harness.common import need, run, skip

TRIPLET = "aarch64-linux-gnu"
# The emulator would take seconds to load DPDK's other plugins at each start.
PLUGINS = ("bus_pci", "bus_vdev", "mempool_ring", "mempool_stack", "net_af_packet", "net_bond", "net_memif", "net_null",
           "net_pcap", "net_ring", "net_tap", "net_vhost", "net_virtio")


def ask_tools(script):
    """Returns the words that a script prints with the functions of tools/common.sh."""
    return run("bash", "-c", f'. "$0"; {script}', build.ROOT / "tools/common.sh").stdout.split()


def download(packages, work):
    """Returns the files of arm64 packages and of their dependencies. apt keeps its state in `work`."""
    mirror = ask_tools("debian_mirror")
    if not mirror:
        skip("apt knows no Debian mirror; run apt-get update")
    release = platform.freedesktop_os_release()["VERSION_CODENAME"]
    suites = [release, "bookworm-backports"] if release == "bookworm" else [release]
    for folder in ("lists/partial", "archives/partial", "none"):
        (work / folder).mkdir(parents=True)
    (work / "status").touch()
    (work / "sources.list").write_text("".join(
        f"deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] {mirror[0]} {suite} main\n" for suite in suites))
    # This file hides the host's hooks, which would clean the host's own cache.
    (work / "apt.conf").write_text("#clear APT::Update;\n")
    settings = {"APT::Architecture": "arm64", "APT::Architectures": "arm64", "Dir::Cache": work, "Dir::State": work,
                "Dir::State::status": work / "status", "Dir::Etc::sourcelist": work / "sources.list",
                "Dir::Etc::sourceparts": work / "none"}
    apt = ["apt-get", "-q", "-c", work / "apt.conf", *(f"-o{name}={value}" for name, value in settings.items())]
    run(*apt, "update", timeout=None)
    run(*apt, "install", "-y", "--download-only", "--no-install-recommends", *packages, timeout=None)
    return sorted(work.glob("archives/*.deb"))


def adapt(root):
    """Makes unpacked packages usable in a folder other than /."""
    for path in list(root.rglob("*")):
        if path.is_symlink() and path.readlink().is_absolute():
            target = root / path.readlink().relative_to("/")
            path.unlink()
            path.symlink_to(os.path.relpath(target, path.parent))
    # The packages of Debian 13 expect a merged /usr.
    if not (root / "lib").exists():
        (root / "lib").symlink_to("usr/lib")
    libraries = root / "usr/lib" / TRIPLET
    # gold does not apply the sysroot to the path in this linker script.
    script = libraries / "libbsd.so"
    script.write_text(script.read_text().replace(f"/usr/lib/{TRIPLET}/", ""))
    for plugin in list(libraries.glob("dpdk/pmds-*/*")):
        if plugin.name.removeprefix("librte_").partition(".")[0] not in PLUGINS:
            plugin.replace(libraries / plugin.name)


class CrossBuild:
    """The sysroot and the build folder. Both are kept until the list of packages changes."""

    def __init__(self):
        if platform.machine() == "aarch64":
            skip("on this host, all other tests run on arm64")
        need(f"{TRIPLET}-gcc", "qemu-aarch64", "apt-get")
        self.packages = ask_tools('packages_of build | grep -e "-dev$"; echo libc6-dev libraft{0,-dev}"=$libraft_version*"')
        self.cache = build.cache("arm64") / hashlib.sha256(" ".join(self.packages).encode()).hexdigest()[:8]
        self.sysroot, self.folder = self.cache / "sysroot", self.cache / "build"
        # This CPU has only ARMv8.0 and the CRC instructions, which DPDK requires.
        self.emulator = ["qemu-aarch64", "-cpu", "cortex-a72", "-L", str(self.sysroot)]

    def make_sysroot(self):
        shutil.rmtree(build.cache("arm64"))
        self.cache.mkdir(parents=True)
        with tempfile.TemporaryDirectory(dir=self.cache) as name:
            work = pathlib.Path(name)
            for package in download(self.packages, work):
                run("dpkg-deb", "--extract", package, work / "root")
            adapt(work / "root")
            (work / "root").rename(self.sysroot)

    def configure(self):
        (self.cache / "cross.ini").write_text(f"""
[binaries]
c = {[f"{TRIPLET}-gcc", f"--sysroot={self.sysroot}"]}
ar = '{TRIPLET}-ar'
strip = '{TRIPLET}-strip'
pkgconfig = 'pkg-config'
exe_wrapper = {self.emulator}

[properties]
sys_root = '{self.sysroot}'
pkg_config_libdir = {[f"{self.sysroot}/usr/{folder}/pkgconfig" for folder in (f"lib/{TRIPLET}", "share")]}

[host_machine]
system = 'linux'
cpu_family = 'aarch64'
cpu = 'armv8-a'
endian = 'little'
""")
        # An optimized build takes three times as long.
        run("meson", "setup", self.folder, build.ROOT, "--cross-file", self.cache / "cross.ini", "-Doptimization=0",
            "-Ddebug=false", "-Dwerror=true", timeout=None)

    def make(self, *targets):
        """Builds ninja targets, after the sysroot and the build folder if those are missing."""
        if not self.sysroot.exists():
            self.make_sysroot()
        if not (self.folder / "build.ninja").exists():
            self.configure()
        run("ninja", "-C", self.folder, "-j", len(os.sched_getaffinity(0)), *targets, timeout=None)

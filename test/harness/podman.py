# SPDX-License-Identifier: Apache-2.0
"""A real Podman that leaves the host unchanged."""
import contextlib
import os
import pathlib
import subprocess
import tempfile

import psutil

from harness.common import need, need_root, run, wait_until
from harness.namespaces import enter_new_network, ip

LOCAL_AUTHORITIES = "/usr/local/share/ca-certificates"

# These settings also work where the tests themselves run in a container.
CONTAINERS_CONF = """
[containers]
cgroups = "disabled"
default_ulimits = ["nofile=4096:4096", "nproc=4096:4096"]
log_driver = "k8s-file"
[engine]
cgroup_manager = "cgroupfs"
events_logger = "file"
runtime = "crun"
[network]
network_backend = "netavark"
network_config_dir = "{dir}/networks"
"""

STORAGE_CONF = """
[storage]
driver = "overlay"
graphroot = "{dir}/store"
runroot = "/run/containers/storage"
"""

# The first process of the namespaces. crun refuses hybrid cgroups, and catatonit reaps the orphans.
INIT = """
for folder in /run /var/lib /var/cache /dev/shm; do mount -t tmpfs -o mode=755 none $folder; done
mount -t tmpfs none /sys/fs/cgroup
mount -t cgroup2 -o ro none /sys/fs/cgroup
echo ready
exec catatonit -P
"""


class Podman:
    """Podman with its own store, mounts, processes and network, all of which end with the `with` block.

    The calling thread enters that network, so it reaches the published ports on 127.0.0.1. With `downloads`, the network
    has a route to the outside, for which the test needs the marker of that name.
    `prefix` has the words that run a command on Podman's host.
    """

    def __init__(self, downloads=False):
        self.downloads = downloads

    def __enter__(self):
        need("podman", "crun", "catatonit", "iptables", "nsenter")
        need_root()
        with contextlib.ExitStack() as self.stack:
            # /tmp may be too small, and may forbid device files.
            self.dir = pathlib.Path(self.stack.enter_context(tempfile.TemporaryDirectory(prefix="rp-podman-", dir="/var/tmp")))
            self.create_network()
            self.create_host()
            self.stack = self.stack.pop_all()
        return self

    def __exit__(self, *exception):
        self.stack.close()

    def create_network(self):
        with open("/proc/thread-self/ns/net", "rb") as outside:
            enter_new_network()
            if not self.downloads:
                return
            need("slirp4netns")
            router = self.stack.enter_context(subprocess.Popen(
                ["nsenter", f"--net=/proc/{os.getpid()}/fd/{outside.fileno()}",
                 "slirp4netns", "--configure", "--mtu=65520", "--disable-host-loopback", str(os.getpid()), "outside"]))
            self.stack.callback(router.kill)
            wait_until("slirp4netns has added its route", lambda: ip("route", "show", "default"))

    def create_host(self):
        (self.dir / "containers.conf").write_text(CONTAINERS_CONF.format(dir=self.dir))
        (self.dir / "storage.conf").write_text(STORAGE_CONF.format(dir=self.dir))
        spaces = ["--mount", "--uts", "--pid", "--cgroup"]
        unshare = self.stack.enter_context(subprocess.Popen(
            ["unshare", *spaces, "--kill-child", "--mount-proc", "sh", "-ec", INIT], stdout=subprocess.PIPE, text=True))
        assert unshare.stdout.readline() == "ready\n"
        init, = psutil.Process(unshare.pid).children()
        self.stack.callback(init.kill)
        self.prefix = ["nsenter", f"--target={init.pid}", *spaces, "env", f"CONTAINERS_CONF={self.dir}/containers.conf",
                       f"CONTAINERS_STORAGE_CONF={self.dir}/storage.conf", "BUILDAH_ISOLATION=chroot", f"TMPDIR={self.dir}"]

    def run(self, *words, cwd="/", timeout=None, **options):
        """Is common.run() on Podman's host."""
        return run(*self.prefix, "env", f"--chdir={cwd}", *words, timeout=timeout, **options)

    def __call__(self, *words, **options):
        """Runs podman, and returns the standard output."""
        return self.run("podman", *words, **options).stdout

    def import_base(self, root, name):
        """Makes an image from a folder or an archive of debootstrap. The image gets this host's package indexes and local CAs."""
        archive = self.dir / "base.tar"
        if os.path.isdir(root):
            run("tar", "-C", root, "--numeric-owner", "-cf", archive, ".", timeout=None)
        else:
            run("cp", root, archive)
        if os.path.isdir(LOCAL_AUTHORITIES):
            # The root may have the same files, and Podman refuses an archive with duplicates.
            run("tar", "-C", "/", "-rf", archive, "--transform=s/.crt$/-host.crt/",
                *(f".{file}" for file in pathlib.Path(LOCAL_AUTHORITIES).glob("*.crt")))
        variables = {"PATH": "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
                     "PIP_CERT": "/etc/ssl/certs/ca-certificates.crt",
                     **{k: v for k, v in os.environ.items() if k in ("GOPROXY", "PIP_INDEX_URL")}}
        self("import", *(f"--change=ENV {k}={v}" for k, v in variables.items()), archive, name)
        archive.unlink()

# SPDX-License-Identifier: Apache-2.0
"""Runs the README's two commands as an ordinary user, on a host that has Podman and no apt, dpkg, compiler or Python."""
import re
import shutil
import signal
import subprocess

import psutil
import pytest

from harness.common import WAIT_S, wait_until
from harness.podman import CONTAINERS_CONF, Podman
from integration.package import roots

USER = 1234
SOURCE = "/home/user/ringpost"

# The kernel refuses user namespaces after chroot.
CHANGE_ROOT = """
mount --bind "$0" "$0"
cd "$0"
for folder in dev proc sys run; do mount --rbind /$folder $folder; done
chmod 1777 dev/shm
pivot_root . mnt
mount --make-rshared /
"""


def make_host(root, base):
    """Turns a minimal Debian root into the host, whose user has the source tree and the archive `base`."""
    root.install("podman crun netavark uidmap")
    root.write("/etc/containers/containers.conf", CONTAINERS_CONF.format(dir="/home/user"))
    root.write("/usr/lib/os-release", "ID=other\n")
    root.copy_sources(SOURCE)
    shutil.copy(base, root.path / "home/user/base.tar")
    root.run(f"useradd --uid {USER} user; chown -R user: /home/user; rm /usr/bin/{{apt,dpkg}}*; ! command -v cc python3 sudo")


class Host:
    """The user's shell on that host, whose root takes over the namespaces of `podman`."""

    def __init__(self, podman, root):
        podman.run("sh", "-ec", CHANGE_ROOT, root.path)
        variables = {**roots.ENV, "HOME": "/home/user", "BUILDAH_ISOLATION": "chroot", "RP_BASE_IMAGE": "localhost/base"}
        self.prefix = [*podman.prefix, "setpriv", f"--reuid={USER}", f"--regid={USER}", "--clear-groups",
                       "env", "-i", "--default-signal", f"--chdir={SOURCE}", *(f"{k}={v}" for k, v in variables.items())]

    def run(self, script, **options):
        return roots.run(*self.prefix, "bash", "-ec", f"exec 2>&1; {script}", **options)


def processes(name):
    return [p for p in psutil.Process().children(recursive=True) if p.is_running() and p.as_dict(["name"])["name"] == name]


def quickstart_leaves_nodes_that_the_host_reaches(host):
    output = host.run("tools/quickstart")
    assert "using a Debian container of podman" in output and "crossed the DPDK link" in output
    job, put = output.splitlines()[-2:]
    assert host.run(job).split() == ["GOOD", "MORNING"]
    assert host.run(put).split() == ["OK"]
    assert "<html" in roots.run("curl", "-s", "--noproxy", "*", re.search(r"http://\S+/ui", output)[0]).lower()
    assert {c.laddr.ip for node in processes("ringpostd") for c in node.connections() if c.status == "LISTEN"} == {"127.0.0.1"}

    assert "installing" not in host.run("tools/quickstart")
    assert len(processes("ringpostd")) == 2
    host.run("tools/quickstart --stop; tools/quickstart --undo")
    wait_until("the nodes have stopped", lambda: not processes("ringpostd"))


def interrupted_check_leaves_no_container(host):
    with subprocess.Popen([*host.prefix, "tools/check"], stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, text=True) as check:
        assert any("== building" in line for line in check.stdout)
        wait_until("the build has begun", lambda: processes("meson") or processes("ninja"))
        tool, = psutil.Process(check.pid).children()
        tool.send_signal(signal.SIGINT)
        assert check.wait(WAIT_S) == 130
    assert host.run("podman ps --all --quiet 2>/dev/null") == ""


@pytest.mark.release
@pytest.mark.downloads
@pytest.mark.timeout(7200)
@pytest.mark.xdist_group("trixie")
def test_quickstart_and_check_with_rootless_podman(enter):
    release = enter(roots.release("trixie"))
    root = release.root("host")
    make_host(root, release.cache / "minimal.tar")
    host = Host(enter(Podman(downloads=True)), root)
    host.run("podman import ../base.tar localhost/base")

    quickstart_leaves_nodes_that_the_host_reaches(host)
    interrupted_check_leaves_no_container(host)
    assert re.fullmatch(r"[1-9]\d* passed, 0 failed, \d+ skipped", host.run("tools/check").splitlines()[-1])
    assert host.run("find . ! -user user; ls -d build*") == "build-container\n"

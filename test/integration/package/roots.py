# SPDX-License-Identifier: Apache-2.0
"""Clean Debian root file systems, and the packages that tools/package builds in them.

The roots are made in a temporary directory. To keep and reuse them while you work on the packaging, name a
directory in RP_PACKAGE_ROOTS.
"""
import contextlib
import fcntl
import hashlib
import os
import pathlib
import shutil
import subprocess
import sys
import tempfile

SOURCE = pathlib.Path(__file__).resolve().parents[3]
sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "harness"))
from cluster import need, skip

ENV = {"PATH": "/usr/sbin:/usr/bin:/sbin:/bin", "HOME": "/root", "LC_ALL": "C.UTF-8",
       "DEBIAN_FRONTEND": "noninteractive",
       **{k: v for k, v in os.environ.items() if k.lower().endswith("_proxy")}}


def run(*command, **options):
    """Returns the output of a command. If the command fails, the error contains the end of the output."""
    result = subprocess.run([str(word) for word in command], stdin=subprocess.DEVNULL, stdout=subprocess.PIPE,
                            stderr=subprocess.STDOUT, text=True, errors="replace", check=False, **options)
    assert result.returncode == 0, f"{command}: status {result.returncode}\n{result.stdout[-8000:]}"
    return result.stdout


def mirror():
    """Returns the Debian mirror that this machine's apt uses."""
    found = run("apt-get", "indextargets", "--format", "$(REPO_URI)", "Label: Debian").split()
    if not found:
        skip("apt knows no Debian mirror; run apt-get update")
    return found[0]


class Root:
    def __init__(self, path):
        self.path = path

    def run(self, script, network=True):
        """Runs a shell script in the root. Its mounts and processes end with the script."""
        return run("unshare", "--mount", "--pid", "--kill-child", *([] if network else ["--net"]), "sh", "-ec",
                   ("" if network else "ip link set lo up; ") +
                   'mount -t proc proc "$1/proc"; mount -t sysfs -o ro sysfs "$1/sys"; '
                   'exec chroot "$1" bash -eu -o pipefail -c "$2"', "sh", self.path, script, env=ENV)

    def install(self, packages):
        return self.run(f"apt-get install -y -q --no-install-recommends {packages}")

    def write(self, name, text, mode=0o644):
        path = self.path / name.lstrip("/")
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
        path.chmod(mode)

    def copy_in(self, files, directory):
        target = self.path / directory.lstrip("/")
        shutil.rmtree(target, ignore_errors=True)
        target.mkdir()
        for file in files:
            shutil.copy(file, target)


class Release:
    """The roots of one Debian release, such as bookworm."""

    def __init__(self, suite, work):
        self.suite, self.work = suite, work

    def root(self, name, prepare=None, reuse=True):
        """Returns a copy of the minimal root, after prepare(root) has changed it."""
        root, done = Root(self.work / name), self.work / f"{name}.done"
        if reuse and done.exists():
            return root
        done.unlink(missing_ok=True)
        shutil.rmtree(root.path, ignore_errors=True)
        if name == "minimal":
            print(f"debootstrap {self.suite}", flush=True)
            run("debootstrap", "--variant=minbase", self.suite, root.path, mirror(), env=ENV)
            root.write("/etc/dpkg/dpkg.cfg.d/test", "force-unsafe-io\n")
            root.write("/usr/sbin/policy-rc.d", "#!/bin/sh\nexit 101\n", 0o755)
            if self.suite == "bookworm":
                # The packages need a newer libraft than Debian 12 has.
                root.run(f"""echo 'deb {mirror()} bookworm-backports main' >/etc/apt/sources.list.d/backports.list
                    printf 'Package: libraft*\\nPin: release n=bookworm-backports\\nPin-Priority: 500\\n' >/etc/apt/preferences.d/libraft""")
            root.run("apt-get clean; apt-get update -q")
        else:
            run("cp", "-a", self.root("minimal").path, root.path)
        if prepare:
            prepare(root)
        done.touch()
        return root

    def packages(self, cache):
        """Returns the files that tools/package makes. They are kept below `cache` until the sources change."""
        archive = self.work / "source.tar"
        run("tar", "-C", SOURCE, "-cf", archive, "--sort=name", "--mtime=@1700000000", "--exclude=__pycache__",
            *(p.name for p in sorted(SOURCE.iterdir()) if not p.name.startswith((".", "build", "test"))))
        digest = hashlib.sha256(archive.read_bytes()).hexdigest()
        output = pathlib.Path(cache) / self.suite
        if not (output / digest).exists():
            builder = self.root("builder")
            print(f"building the packages in {self.suite}", flush=True)
            builder.copy_in([archive], "/source")
            builder.run("cd /source; tar -xf source.tar; tools/package")
            shutil.rmtree(output, ignore_errors=True)
            shutil.copytree(builder.path / "source" / "build-packages", output)
            (output / digest).touch()
        return sorted(output.glob("*ringpost*"))


@contextlib.contextmanager
def release(suite):
    need("debootstrap", "unshare", "ip")
    if os.geteuid() != 0:
        skip("debootstrap needs root")
    with tempfile.TemporaryDirectory(prefix="ringpost-package-", dir="/var/tmp") as temporary:
        work = pathlib.Path(os.environ.get("RP_PACKAGE_ROOTS", temporary)) / suite
        work.mkdir(parents=True, exist_ok=True)
        with open(work / "lock", "w", encoding="utf-8") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            yield Release(suite, work)

# SPDX-License-Identifier: Apache-2.0
"""Clean Debian root file systems, the packages that tools/package builds in them, and the container image."""
import contextlib
import hashlib
import json
import os
import pathlib
import shutil
import tempfile

from harness import build, common
from harness.common import need, need_root, skip

ENV = {"PATH": "/usr/sbin:/usr/bin:/sbin:/bin", "HOME": "/root", "LC_ALL": "C.UTF-8",
       "DEBIAN_FRONTEND": "noninteractive",
       **{k: v for k, v in os.environ.items() if k.lower().endswith("_proxy") or k == "GOPROXY"}}
LOCAL_AUTHORITIES = "/usr/local/share/ca-certificates"

# An optimized build takes three times as long, so only one release gets one.
BUILD_SETTINGS = {"bookworm": "DPKG_DEB_COMPRESSOR_LEVEL=1 DEB_BUILD_OPTIONS=noopt", "trixie": "DPKG_DEB_COMPRESSOR_LEVEL=1"}

# Runs the image's own command, without the chart.
SERVE = r"""
"$@" &
timeout 120 sh -c 'until etcdctl put /q/jobs/p/1 hello; do sleep 0.2; done'
ringpostctl queue peek jobs | grep hello
test "$(id -un)" = ringpost
kill -9 $!
"""


def run(*command, **options):
    """Returns both outputs of a command that may take long."""
    result = common.run(*command, timeout=None, errors="replace", **options)
    return result.stdout + result.stderr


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
        target.mkdir(parents=True)
        for file in files:
            shutil.copy(file, target)


class Release:
    """The roots of one Debian release, such as bookworm.

    The minimal root and the packages are kept in the build folder until the sources change. The tests of one release
    must therefore be in one xdist_group.
    """

    def __init__(self, suite, work):
        self.suite, self.work = suite, work
        # This driver and this isolation also work inside a container.
        self.buildah = ["env", "BUILDAH_ISOLATION=chroot", "buildah", "--root", work / "store", "--runroot", work / "run",
                        "--storage-driver=vfs"]
        self.source = work / "source.tar"
        run("tar", "-C", build.ROOT, "-cf", self.source, "--sort=name", "--mtime=@1700000000", "--exclude=__pycache__",
            *(p.name for p in sorted(build.ROOT.iterdir()) if not p.name.startswith((".", "build", "test"))))
        self.cache = build.cache(suite) / hashlib.sha256(self.source.read_bytes()).hexdigest()
        if not self.cache.exists():
            shutil.rmtree(build.cache(suite))
            self.cache.mkdir(parents=True)

    def bootstrap(self, root):
        run("debootstrap", "--variant=minbase", self.suite, root.path, mirror(), env=ENV)
        root.write("/etc/dpkg/dpkg.cfg.d/test", "force-unsafe-io\n")
        root.write("/usr/sbin/policy-rc.d", "#!/bin/sh\nexit 101\n", 0o755)
        if self.suite == "bookworm":
            # The packages need a newer libraft than Debian 12 has.
            root.write("/etc/apt/sources.list.d/backports.list", f"deb {mirror()} bookworm-backports main\n")
            root.write("/etc/apt/preferences.d/libraft",
                       "Package: libraft*\nPin: release n=bookworm-backports\nPin-Priority: 500\n")
        root.run("apt-get clean; apt-get update -q")

    def root(self, name):
        """Returns a new minimal root."""
        root, archive = Root(self.work / name), self.cache / "minimal.tar"
        if archive.exists():
            root.path.mkdir()
            run("tar", "-C", root.path, "--numeric-owner", "-xf", archive)
            return root
        self.bootstrap(root)
        run("tar", "-C", root.path, "--numeric-owner", "-cf", f"{archive}.new", ".")
        os.rename(f"{archive}.new", archive)
        return root

    def packages(self):
        """Returns the files that tools/package makes. lintian must find no error in them."""
        output = self.cache / "packages"
        if not output.exists():
            builder = self.root("builder")
            builder.copy_in([self.source], "/source")
            # The Go module proxy may have a certificate of a local authority.
            builder.copy_in(pathlib.Path(LOCAL_AUTHORITIES).glob("*.crt"), LOCAL_AUTHORITIES)
            builder.run(f"cd /source; tar -xf source.tar; {BUILD_SETTINGS[self.suite]} tools/package")
            builder.install("lintian")
            builder.run("lintian --allow-root --fail-on error /source/build-packages/*.changes")
            shutil.copytree(builder.path / "source/build-packages", f"{output}.new", dirs_exist_ok=True)
            os.rename(f"{output}.new", output)
        return sorted(output.glob("*ringpost*"))

    def image(self):
        """Builds the container image on a minimal root, checks its command, and returns a copy of its files."""
        need("buildah")
        archive = self.cache / "image.tar"
        if not archive.exists():
            run("tar", "-C", self.build_image(), "--numeric-owner", "-cf", f"{archive}.new", ".")
            os.rename(f"{archive}.new", archive)
        (self.work / "image").mkdir()
        run("tar", "-C", self.work / "image", "--numeric-owner", "-xf", archive)
        return self.work / "image"

    def build_container(self, containerfile, name):
        """Builds the image of a file in tools/packaging on a minimal root, and creates a container of that image."""
        context = self.packages()[0].parent
        run(*self.buildah, "from", "--name=base", "scratch")
        run(*self.buildah, "add", "base", self.root("base").path, "/")
        run(*self.buildah, "commit", "--rm", "base", "base")
        run(*self.buildah, "build", "--pull-never", "--build-arg=BASE=base", "--tag=ringpost",
            "--file", build.ROOT / "tools/packaging" / containerfile, context)
        run(*self.buildah, "from", "--pull-never", f"--name={name}", "ringpost")

    def build_image(self):
        self.build_container("Containerfile", "node")
        config = json.loads(common.run(*self.buildah, "inspect", "node").stdout)["OCIv1"]["config"]
        run("unshare", "--net", "--pid", "--mount-proc", "--kill-child", "sh", "-ec", 'ip link set lo up; exec "$@"',
            "sh", *self.buildah, "run", "node", "--", "sh", "-ec", SERVE, "sh", *config["Entrypoint"], *config["Cmd"])
        return common.run(*self.buildah, "mount", "node").stdout.strip()


@contextlib.contextmanager
def release(suite):
    need("debootstrap", "unshare", "ip")
    need_root()
    # /tmp may be too small, and may forbid device files.
    with tempfile.TemporaryDirectory(prefix="ringpost-package-", dir="/var/tmp") as work:
        yield Release(suite, pathlib.Path(work))

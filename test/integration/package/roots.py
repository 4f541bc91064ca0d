# SPDX-License-Identifier: Apache-2.0
"""Clean Debian root file systems, the release that tools/package builds in them, and containers of its images."""
import contextlib
import hashlib
import json
import os
import pathlib
import re
import shutil
import tempfile

from harness import build, common
from harness.common import need, need_root, skip

ENV = {"PATH": "/usr/sbin:/usr/bin:/sbin:/bin", "HOME": "/root", "LC_ALL": "C.UTF-8",
       "DEBIAN_FRONTEND": "noninteractive", "PIP_CERT": "/etc/ssl/certs/ca-certificates.crt",
       **{k: v for k, v in os.environ.items() if k.lower().endswith("_proxy") or k in ("GOPROXY", "PIP_INDEX_URL")}}
LOCAL_AUTHORITIES = "/usr/local/share/ca-certificates"

# An optimized build takes three times as long, so only the tarball gets one.
BUILD_SETTINGS = "DPKG_DEB_COMPRESSOR_LEVEL=1 DEB_BUILD_OPTIONS=noopt"
# Debian 13 builds all parts of the release.
PARTS = {"bookworm": "debs http", "trixie": ""}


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


def broken_links(folder):
    """Returns the links of the Markdown pages in a folder that lead to no file in that folder."""
    assert (folder / "README.md").exists()
    broken = []
    for page in folder.rglob("*.md"):
        prose = re.sub(r"```.*?```", "", page.read_text(), flags=re.S)
        for target in re.findall(r"\]\(([^)#\s]+)[^)\s]*\)", prose):
            path = (page.parent / target).resolve()
            if "://" not in target and not (path.exists() and path.is_relative_to(folder.resolve())):
                broken.append(f"{page.relative_to(folder)}: {target}")
    return broken


def busybox_image(folder, name, *command):
    """Returns an archive for `docker load`, whose image has the host's static busybox."""
    need("busybox")
    run("install", "-D", shutil.which("busybox"), folder / "bin/busybox")
    run("chroot", folder, "/bin/busybox", "--install", "-s", "/bin")
    (folder / "tmp").mkdir()
    run("tar", "-cf", "layer.tar", "bin", "tmp", cwd=folder)
    digest = hashlib.sha256((folder / "layer.tar").read_bytes()).hexdigest()
    (folder / "config.json").write_text(json.dumps({
        "os": "linux", "architecture": run("dpkg", "--print-architecture").strip(),
        "config": {"Cmd": command, "Env": ["PATH=/bin"]}, "rootfs": {"type": "layers", "diff_ids": [f"sha256:{digest}"]}}))
    (folder / "manifest.json").write_text(json.dumps([{"Config": "config.json", "RepoTags": [name], "Layers": ["layer.tar"]}]))
    run("tar", "-cf", "image.tar", "manifest.json", "config.json", "layer.tar", cwd=folder)
    return folder / "image.tar"


class Root:
    def __init__(self, path):
        self.path = path

    def run(self, script, network=True):
        """Runs a shell script in the root. Its mounts and processes end with the script."""
        return run("unshare", "--mount", "--pid", "--kill-child", *([] if network else ["--net"]), "sh", "-ec",
                   ("" if network else "ip link set lo up; ") +
                   # buildah needs a root that is a mount point.
                   'mount --bind "$1" "$1"; mount -t proc proc "$1/proc"; mount -t sysfs -o ro sysfs "$1/sys"; '
                   'exec chroot "$1" bash -eu -o pipefail -c "$2"', "sh", self.path, script, env=ENV)

    def install(self, packages):
        return self.run(f"apt-get install -y -q --no-install-recommends {packages}")

    def write(self, name, text, mode=0o644):
        path = self.path / name.lstrip("/")
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
        path.chmod(mode)

    def trust_local_authorities(self):
        """Prepares for a Go module proxy or a package index with a local certificate. Call this before any installation."""
        self.copy_in(pathlib.Path(LOCAL_AUTHORITIES).glob("*.crt"), LOCAL_AUTHORITIES)

    def copy_sources(self, directory):
        """Copies the source tree, without what builds have left in it."""
        def generated(folder, names):
            pattern = r"bin|build[^/]*|venv|\.git|tools/subprojects/(packagecache|raft-.*)"
            return [name for name in names if re.fullmatch(pattern, os.path.relpath(f"{folder}/{name}", build.ROOT))]
        shutil.copytree(build.ROOT, self.path / directory.lstrip("/"), symlinks=True, ignore=generated)

    def copy_in(self, files, directory):
        target = self.path / directory.lstrip("/")
        shutil.rmtree(target, ignore_errors=True)
        target.mkdir(parents=True)
        for file in files:
            shutil.copy(file, target)


class Container:
    """A container of buildah. `config` is the image's configuration, and `files` is the container's root."""

    def __init__(self, work, name, archive):
        # This driver and this isolation also work inside a container.
        buildah = ["env", "BUILDAH_ISOLATION=chroot", "buildah", "--root", work / "store", "--runroot", work / "run",
                   "--storage-driver=vfs"]
        # buildah would raise these limits, which a container may forbid.
        limits = ["--ulimit=nofile=16384:16384", "--ulimit=nproc=4096:4096"]
        run(*buildah, "from", *limits, f"--name={name}", f"docker-archive:{archive}")
        self.config = json.loads(common.run(*buildah, "inspect", name).stdout)["OCIv1"]["config"]
        self.files = pathlib.Path(common.run(*buildah, "mount", name).stdout.strip())
        # These words run a command in the container, with the caller's network.
        self.prefix = [*buildah, "run", name, "--"]


class Release:
    """The roots of one Debian release, such as bookworm.

    The minimal root and the packages are kept in the build folder until the sources change. The tests of one release
    must therefore be in one xdist_group.
    """

    def __init__(self, suite, work):
        self.suite, self.work = suite, work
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
            builder.trust_local_authorities()
            builder.run(f"cd /source; tar -xf source.tar; {BUILD_SETTINGS} tools/package {PARTS[self.suite]}")
            builder.install("lintian")
            builder.run("lintian --allow-root --fail-on error /source/build-packages/*.changes")
            shutil.copytree(builder.path / "source/build-packages", f"{output}.new", dirs_exist_ok=True)
            os.rename(f"{output}.new", output)
        return sorted(output.iterdir())

    def file(self, pattern):
        """Returns the only file of the release that matches a pattern."""
        found, = (file for file in self.packages() if file.match(pattern))
        return found

    def container(self, image):
        """Loads the archive of an image, such as "ringpost", and returns a container of that image."""
        need("buildah")
        return Container(self.work, image, self.file(f"{image}-image_*.tar"))


@contextlib.contextmanager
def release(suite):
    need("debootstrap", "unshare", "ip")
    need_root()
    # /tmp may be too small, and may forbid device files.
    with tempfile.TemporaryDirectory(prefix="ringpost-package-", dir="/var/tmp") as work:
        yield Release(suite, pathlib.Path(work))

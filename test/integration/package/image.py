#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Builds the container image from the Debian package on a debootstrap base, and runs the image.

usage: image.py SUITE CACHE
"""
import json
import pathlib
import shutil
import subprocess
import sys
import tempfile

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "harness"))
import roots
from cluster import need

# Runs the image's own command, without the chart.
SERVE = r"""
"$@" &
timeout 120 sh -c 'until etcdctl put /q/jobs/p/1 hello; do sleep 0.2; done'
ringpostctl queue peek jobs | grep hello
test "$(id -un)" = ringpost
kill -9 $!
"""


def main():
    suite, cache = sys.argv[1:]
    need("buildah", "helm")
    with roots.release(suite) as release, tempfile.TemporaryDirectory(dir=release.work) as store:
        # This driver and this isolation also work inside a container.
        buildah = ["env", "BUILDAH_ISOLATION=chroot", "buildah", "--root", f"{store}/root", "--runroot", f"{store}/run",
                   "--storage-driver=vfs"]
        context = pathlib.Path(store, "packages")
        context.mkdir()
        for file in release.packages(cache):
            shutil.copy(file, context)
        print("building the image", flush=True)
        roots.run(*buildah, "from", "--name=base", "scratch")
        roots.run(*buildah, "add", "base", release.root("minimal").path, "/")
        roots.run(*buildah, "commit", "--rm", "base", "base")
        roots.run(*buildah, "build", "--pull-never", "--build-arg=BASE=base", "--tag=ringpost",
                  "--file", roots.SOURCE / "tools/packaging/Containerfile", context)
        roots.run(*buildah, "from", "--pull-never", "--name=node", "ringpost")
        config = json.loads(roots.run(*buildah, "inspect", "node"))["OCIv1"]["config"]

        print("the image's command serves a queue", flush=True)
        roots.run("unshare", "--net", "--pid", "--mount-proc", "--kill-child", "sh", "-ec", 'ip link set lo up; exec "$@"',
                  "sh", *buildah, "run", "node", "--", "sh", "-ec", SERVE, "sh", *config["Entrypoint"], *config["Cmd"])

        print("the chart's pods run from the image", flush=True)
        root = roots.run(*buildah, "mount", "node").strip()
        for scenario in ("starts", "device"):
            subprocess.run([pathlib.Path(__file__).with_name("chart.py"), scenario, root], check=True)


main()

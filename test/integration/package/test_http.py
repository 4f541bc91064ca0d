# SPDX-License-Identifier: Apache-2.0
"""Tests the static ringpost-http, which tools/package builds in a clean Debian 12 without Go, and its container image."""
import json
import pathlib
import re
import stat
import subprocess

import psutil
import pytest

from harness import build
from harness.common import need, run, wait_until
from harness.ports import free_port
from integration.package import roots

VERSION = re.search(r"^\tversion: '(.*)'", (build.ROOT / "meson.build").read_text(), re.M)[1]


@pytest.mark.long
@pytest.mark.downloads
@pytest.mark.timeout(7200)
@pytest.mark.xdist_group("bookworm")
def test_image(enter):
    need("buildah", "curl")
    release = enter(roots.release("bookworm"))
    release.build_container("Containerfile.http", "door")
    config = json.loads(run(*release.buildah, "inspect", "door").stdout)["OCIv1"]["config"]
    files = pathlib.Path(run(*release.buildah, "mount", "door").stdout.strip())
    command = [*release.buildah, "run", "door", "--", *config["Entrypoint"]]

    # The image has no C library, so only a static program runs there.
    assert not (files / "lib").exists()
    assert run(*command, "--version").stdout == f"ringpost-http {VERSION}\n"
    assert "BEGIN CERTIFICATE" in (files / "etc/ssl/certs/ca-certificates.crt").read_text()
    licences = (files / "usr/share/doc/ringpost-http-licences.txt").read_text()
    assert "The Go Authors" in licences and "======== github.com/nats-io/nats.go@" in licences
    assert all(path.stat().st_mode & stat.S_IXOTH for path in files.rglob("*") if path.is_dir())

    address = f"127.0.0.1:{free_port()}"
    door = subprocess.Popen([*command, "serve", "--model=m", f"--listen={address}", f"--servers=127.0.0.1:{free_port()}"],
                            stdin=subprocess.DEVNULL)
    wait_until("the front door answers", lambda: '"id":"m"' in run("curl", "--noproxy", "*", f"{address}/v1/models").stdout)
    process, = (p for p in psutil.Process(door.pid).children(recursive=True) if p.name() == "ringpost-http")
    assert set(process.uids()) == {10001}
    process.terminate()
    assert door.wait() == 0

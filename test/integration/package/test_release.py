# SPDX-License-Identifier: Apache-2.0
"""Tests the release that tools/package builds in a clean Debian 13 without Go: runs a job with each of its files.

test_install.py does that for the Debian packages, test_tarball.py for the tarball, and test_kubelet.py for the chart.
"""
import stat
import subprocess

import psutil
import pytest

from harness import build
from harness.common import need, run, wait_until
from harness.namespaces import enter_new_network
from integration.package import roots

# Starts the node and a worker, and waits until a job succeeds. The arguments are the node's command.
SERVE = r"""
"$@" &
timeout 120 sh -c 'until etcdctl put ready yes; do sleep 0.2; done'
ringpostctl work shout -- tr a-z A-Z &
timeout 120 sh -c 'until ringpostctl run shout hello | grep HELLO; do sleep 0.2; done'
"""

CURL = r"""
/release/ringpost-http serve --queue shout --listen 127.0.0.1:8000 --servers 127.0.0.1:4222 &
timeout 120 sh -c 'until curl -sf -d door 127.0.0.1:8000/jobs/shout | grep DOOR; do sleep 0.2; done'
"""

SDK = r"""
ringpostd &
timeout 120 sh -c 'until etcdctl put ready yes; do sleep 0.2; done'
cd /usr/share/doc/ringpost/examples/python
/venv/bin/python worker.py 127.0.0.1:4222 &
timeout 120 sh -c 'until /venv/bin/python requester.py 127.0.0.1:4222 wheel | grep WHEEL; do sleep 0.2; done'
"""


def with_release(test):
    for mark in (pytest.mark.long, pytest.mark.downloads, pytest.mark.timeout(7200), pytest.mark.xdist_group("trixie")):
        test = mark(test)
    return test


@pytest.fixture
def release(enter):
    return enter(roots.release("trixie"))


def test_links_of_the_docs(tmp_path):
    run(build.ROOT / "tools/packaging/install-docs", tmp_path / "doc")
    assert not roots.broken_links(tmp_path / "doc")


@with_release
def test_checksums(release):
    sums = release.file("SHA256SUMS")
    checked = run("sha256sum", "--check", "--strict", sums, cwd=sums.parent).stdout.splitlines()
    assert sorted(checked) == sorted(f"{file.name}: OK" for file in release.packages() if file != sums)


@with_release
def test_wheel_and_front_door(release):
    root = release.root("clean")
    root.trust_local_authorities()
    root.copy_in(map(release.file, ("ringpost_*.deb", f"ringpost-{build.VERSION}-*.whl", "ringpost-http")), "/release")
    root.install("/release/*.deb etcd-client curl ca-certificates python3-venv")
    root.run("python3 -m venv /venv; /venv/bin/pip install /release/*.whl")
    root.run(SDK, network=False)
    root.run("set -- ringpostd" + SERVE + CURL, network=False)


def check_door_files(files):
    # The image has no C library, so only a static program runs there.
    assert not (files / "lib").exists()
    assert "BEGIN CERTIFICATE" in (files / "etc/ssl/certs/ca-certificates.crt").read_text()
    licences = (files / "usr/share/doc/ringpost-http-licences.txt").read_text()
    assert "The Go Authors" in licences and "======== github.com/nats-io/nats.go@" in licences
    assert all(path.stat().st_mode & stat.S_IXOTH for path in files.rglob("*") if path.is_dir())


def process_named(name):
    found, = (p for p in psutil.Process().children(recursive=True) if p.name() == name)
    return found


@with_release
def test_images(release):
    """A job goes through the front door's image to the node's image, which runs its own command."""
    need("curl")
    node, door = release.container("ringpost"), release.container("ringpost-http")
    check_door_files(door.files)
    enter_new_network()
    program = [*door.prefix, *door.config["Entrypoint"]]
    assert run(*program, "--version").stdout == f"ringpost-http {build.VERSION}\n"

    command = [*node.config["Entrypoint"], *(node.config.get("Cmd") or [])]
    assert "--auth-allow-unauthenticated" in run(*node.prefix, *command, status=13).stderr
    command.append("--auth-allow-unauthenticated")
    node_run = subprocess.Popen([*node.prefix, "sh", "-ec", SERVE + "echo served; wait", "sh", *command],
                                stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, text=True)
    assert "served\n" in node_run.stdout
    door_run = subprocess.Popen([*program, "serve", "--queue=shout", "--servers=127.0.0.1:4222"], stdin=subprocess.DEVNULL)
    curl = ["curl", "--noproxy", "*", "-d", "image", "127.0.0.1:8000/jobs/shout"]
    wait_until("a job succeeds", lambda: run(*curl).stdout == "IMAGE")

    for name in ("ringpost-http", "ringpostctl", "ringpostd"):
        process = process_named(name)
        assert set(process.uids()) == {10001}
        process.terminate()
    assert door_run.wait() == 0
    assert node_run.wait() == 0

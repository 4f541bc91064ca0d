# SPDX-License-Identifier: Apache-2.0
"""Runs the workers and requesters of version 0.3.1 against a node.

clients-0.3.1.tar.xz has that version's SDKs, its header of libringpost, and its examples, at their paths in the tree.
"""
import contextlib
import os
import pathlib
import shutil
import subprocess

import pytest

from harness import build, toolchains
from harness.common import run, wait_until
from harness.members import SmallCluster

FIXTURE = pathlib.Path(__file__).with_name("clients-0.3.1.tar.xz")


@pytest.fixture
def old():
    """The folder with the files of version 0.3.1."""
    return toolchains.cached("clients-0.3.1", [FIXTURE], lambda folder: shutil.unpack_archive(FIXTURE, folder))


@pytest.fixture
def node(start):
    return start(SmallCluster(1)).nodes[0]


@contextlib.contextmanager
def serving(node, command, **options):
    """Runs the only worker of the queue "shout" during the block."""
    process = subprocess.Popen(command, stdin=subprocess.DEVNULL, **options)
    wait_until("the worker is ready", lambda: node.ctl_json("consumers", "shout")["consumers"])
    yield
    process.kill()
    process.wait()


def check_jobs(node, worker, requester, **options):
    with serving(node, worker, **options):
        assert run(*requester, "old to old", **options).stdout.split() == ["OLD", "TO", "OLD"]
        assert node.run_ctl("run", "shout", "new to old").stdout.replace("\n", "").replace(" ", "") == "NEWTOOLD"


@pytest.mark.downloads
def test_python(old, node):
    python = toolchains.virtualenv("nats-py", "-r", build.ROOT / "test/clients/sdk/requirements.txt")
    worker, requester = ([python, old / f"docs/examples/python/{name}.py", node.nats] for name in ("worker", "requester"))
    check_jobs(node, worker, requester, env=dict(os.environ, PYTHONPATH=str(old / "lib/sdk/python")))


@pytest.mark.long
@pytest.mark.downloads
def test_go(old, node):
    worker, requester = ([toolchains.go_build(old / "docs/examples/go", f"./{name}", name=f"{name}-0.3.1"), node.nats]
                         for name in ("worker", "requester"))
    check_jobs(node, worker, requester)


def test_libringpost(old, node, tmp_path):
    """A program that was compiled with the old header, and so has the old structs, works with the new library."""
    if build.is_sanitized():
        pytest.skip("the library has a sanitizer")
    library = pathlib.Path(build.built("lib/client/libringpost.so"))
    (tmp_path / "ringpost").symlink_to(old / "lib/client")
    for name in ("job_worker", "job_requester"):
        run(build.compiler(), f"-I{tmp_path}", "-o", tmp_path / name, old / f"docs/examples/libringpost/{name}.c", library,
            f"-Wl,-rpath,{library.parent}")
    check_jobs(node, [tmp_path / "job_worker", "shout"], [tmp_path / "job_requester", "shout"],
               env=dict(os.environ, RINGPOST_SOCKET=node.socket))

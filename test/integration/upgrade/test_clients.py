# SPDX-License-Identifier: Apache-2.0
"""Runs the workers and requesters of version 0.3.1 against a node.

clients-0.3.1.tar.xz has that version's SDKs, its header of libringpost, and its examples, at their paths in the tree.
"""
import contextlib
import os
import pathlib
import re
import shutil
import struct
import subprocess

import pytest

from harness import build, shm_wire, toolchains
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


def test_abi(old, tmp_path):
    """Every field, enum value and function of the old header is unchanged, and each new field follows the old struct."""
    def fields(header):
        text = re.sub(r"/\*.*?\*/", "", header.read_text(), flags=re.S)
        return [(name, field) for name, body in re.findall(r"^(struct \w+) {(.*?)}", text, re.S | re.M)
                for field in re.findall(r"(\w+)[,;]", body)]

    def evaluate(header, expressions):
        prints = "".join(f'printf("%zu ", (size_t){expression});' for expression in expressions)
        (tmp_path / "abi.c").write_text(f'#include <stdio.h>\n#include "{header}"\nint main(void) {{{prints}}}')
        run(build.compiler(), "-o", tmp_path / "abi", tmp_path / "abi.c")
        return dict(zip(expressions, map(int, run(tmp_path / "abi").stdout.split())))

    before, now = old / "lib/client/client.h", build.ROOT / "lib/client/client.h"
    kept = re.findall(r"^\t(RP_CLIENT_\w+),", before.read_text(), re.M)
    for name, field in fields(before):
        kept += [f"offsetof({name}, {field})", f"sizeof((({name} *)0)->{field})"]
    assert evaluate(now, kept) == evaluate(before, kept)

    sizes = evaluate(before, [f"sizeof({name})" for name, _ in fields(before)])
    added = {f"offsetof({name}, {field})": name for name, field in set(fields(now)) - set(fields(before))}
    for expression, offset in evaluate(now, added).items():
        assert offset >= sizes.get(f"sizeof({added[expression]})", 0), expression

    functions = re.findall(r"^(?!static)\w.*\b(rp_client_\w+)\(", before.read_text(), re.M)
    exported = run("nm", "-D", "--defined-only", build.built("lib/client/libringpost.so")).stdout.split()
    assert {f"{name}@@RINGPOST_1" for name in functions} <= set(exported)


def test_old_library_learns_the_remedy(node):
    """The library of version 0.3 has the layout 2, and shows the node's reason only if the welcome has that number too."""
    magic = shm_wire.MAGIC[:4]
    with shm_wire.dial(node.socket) as sock:
        sock.send(struct.pack("=4sI4x", magic, 2))
        welcome = sock.recv(260)
    assert struct.unpack_from("=4sII", welcome) == (magic, 2, 5)  # The status is RP_CLIENT_INVALID.
    assert b"install the libringpost of the node's version" in welcome

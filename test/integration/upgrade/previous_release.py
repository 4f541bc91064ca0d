# SPDX-License-Identifier: Apache-2.0
"""Builds the nodes and the clients of the previous minor release from its commit."""
import contextlib
import os
import pathlib
import tempfile

import pytest

from harness import build, toolchains
from harness.common import run, skip

VERSION, COMMIT = "0.11.0", "120d010f2c499f9fe0e62da617f236923e807d31"
TARGETS = ["ringpostd:executable", "ringpostctl:executable", "ringpost:shared_library"]
SDK_TESTS = "test/clients/sdk"
CROWD = pathlib.Path(__file__).with_name("crowd") / "main.go"


def git(*words, **options):
    return run("git", "-C", build.ROOT, *words, **options)


def sources():
    """Returns the folder with the release's tree. Only a tree without the full history skips the test."""
    def extract(folder):
        if not (build.ROOT / ".git").exists():
            skip(f"the sources are not a git clone, so they lack version {VERSION}")
        has_commit = git("cat-file", "-e", COMMIT, status=None).returncode == 0
        if not has_commit and git("rev-parse", "--is-shallow-repository").stdout == "true\n":
            skip(f"the clone lacks version {VERSION}; run `git fetch --unshallow`")
        folder.mkdir()
        run("tar", "-x", "-C", folder, input=git("archive", COMMIT, text=False).stdout, text=False)
    return toolchains.cached(f"sources-{VERSION}", [COMMIT], extract)


def programs():
    """Returns a build folder with the release's ringpostd, ringpostctl and libringpost, which are not optimized."""
    def make(folder):
        run("meson", "setup", folder, sources(), "--buildtype=plain", "-Dtests=false", "-Dauto_features=enabled",
            *(f"-D{connector}={build.option(connector)}" for connector in ("clickhouse", "postgres", "rmb")), timeout=None)
        run("meson", "compile", "-C", folder, "-j", len(os.sched_getaffinity(0)), *TARGETS, timeout=None)
    return toolchains.cached(f"build-{VERSION}", [COMMIT], make)


@contextlib.contextmanager
def in_use():
    """Within the block, the harness starts the release's programs."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("RP_BUILD", str(programs()))
        yield


def python():
    """Returns an interpreter that has the release's SDK."""
    return toolchains.virtualenv("previous-sdk", "-r", sources() / SDK_TESTS / "requirements.txt", "pytest==9.2.0",
                                 "pytest-asyncio==1.5.0", "pydantic==2.14.4", project=sources() / "lib/sdk/python")


def c_driver(library_build):
    """Compiles the driver with the release's header, and links it with the library of a build folder."""
    if build.is_sanitized():
        skip("the library has a sanitizer")
    folder, library = pathlib.Path(tempfile.mkdtemp()), next(library_build.glob("lib/**/libringpost.so")).parent
    (folder / "ringpost").symlink_to(sources() / "lib/sdk/c")
    run(build.compiler(), "-D_GNU_SOURCE", f"-I{folder}", "-o", folder / "driver", sources() / SDK_TESTS / "driver.c",
        f"-L{library}", f"-Wl,-rpath,{library}", "-lringpost", "-lz")
    return [folder / "driver"]


# Each function prepares a program, and returns the command of a driver, an interpreter or the path of ringpost-http.
CLIENTS = {
    "python": lambda: [python(), sources() / SDK_TESTS / "driver.py"],
    "functions": python,
    "go": lambda: [toolchains.go_build(sources() / SDK_TESTS / "go", name="previous-driver")],
    "c": lambda: c_driver(programs()),
    "crowd": lambda: [toolchains.go_build(sources(), CROWD, name="previous-crowd")],
    "http": lambda: toolchains.go_build(sources() / "app/ringpost-http", name="previous-http"),
}

# SPDX-License-Identifier: Apache-2.0
"""Downloads and builds programs in other languages.

All tests share the results, which are in build.cache(). A function skips the test if the toolchain is not installed or
a download fails. A test that calls these functions needs the marker `downloads`.
"""
import contextlib
import fcntl
import os
import re

from harness import build
from harness.common import need, run, skip

FETCH_S, BUILD_S = 600, 1800


@contextlib.contextmanager
def locked_cache(name):
    """Yields a cache folder, which no other process changes until the block ends."""
    folder = build.cache(name)
    with open(folder / "lock", "w", encoding="ascii") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield folder


def download(what, *command, **options):
    """Runs a command that downloads `what`, and returns its output. Skips the test if the command fails."""
    need(str(command[0]))
    result = run(*command, status=None, timeout=FETCH_S, **options)
    if result.returncode != 0:
        last_lines = " ".join(result.stderr.strip().splitlines()[-2:])
        skip(f"cannot download {what}: {re.sub(r'https?://[^ ]+', '...', last_lines)[:300]}")
    return result.stdout


def _go_environment(**variables):
    """Returns the environment of every Go command. Equal flags let all programs share their compiled packages.

    Debug information and the compiler's own garbage collection would take a third of the time of a build.
    """
    return {**os.environ, "GOMODCACHE": str(build.cache("go-modules")), "GOCACHE": str(build.cache("go-objects")),
            "GOTOOLCHAIN": "local", "CGO_ENABLED": "0", "GOGC": "400",
            "GOFLAGS": "-modcacherw -buildvcs=false -gcflags=all=-dwarf=false -ldflags=-s", **variables}


def go(source, command, *arguments, **variables):
    """Runs a command such as `go vet` in the module at `source`, with additional environment variables.

    The commands run one at a time, because concurrent commands would each compile the packages that they share.
    """
    options = {"cwd": source, "env": _go_environment(**variables)}
    download("the Go modules", "go", "list", "-deps", ".", **options)
    with locked_cache("go"):
        return run("go", command, *arguments, timeout=BUILD_S, **options)


def go_build(source):
    """Builds the Go program in a folder, such as "test/clients/nats-go", and returns the program's path as a string."""
    source = build.ROOT / source
    program = build.cache("go") / "-".join(source.relative_to(build.ROOT).parts)
    go(source, "build", "-o", program, ".")
    return str(program)

# SPDX-License-Identifier: Apache-2.0
"""Runs the test packages of nats.go, unchanged, against the NATS listener.

Go downloads the tests as a module. The tests start nats-server as a library, so nats-go-suite/go.mod replaces that
library with a stand-in that runs ringpostd. Each test has its own process and network namespace, because the tests use
fixed ports, and a failing test may hang or panic.

Every test must pass unless nats-go-suite/expected.txt lists it. An unexpected pass is only reported.
"""
import concurrent.futures
import contextlib
import fnmatch
import os
import pathlib
import signal
import subprocess
import tempfile

import pytest

from clients.programs import HERE, Program
from harness import build, toolchains
from harness.common import need, need_root, run

pytestmark = [pytest.mark.long, pytest.mark.downloads, pytest.mark.timeout(3600)]

MODULE = "github.com/nats-io/nats.go"
PACKAGES = {"core": "test", "jetstream": "jetstream/test", "micro": "micro/test"}
SUITE = HERE / "nats-go-suite"
OWN_NETWORK = ["unshare", "--net", "sh", "-c", 'ip link set lo up && exec "$@"', "sh"]
TEST_S = 300
# Many of the tests have time limits that suit only an idle machine.
ATTEMPTS = 5


def read_expected():
    """Returns the outcome, "fail" or "skip", by the pattern of each listed name."""
    outcomes, outcome = {}, None
    for line in (SUITE / "expected.txt").read_text().splitlines():
        if line.startswith(("fail:", "skip:")):
            outcome = line[:4]
        elif line.startswith("    "):
            outcomes[line.strip()] = outcome
    return outcomes


def expectation(outcomes, name):
    return next((outcome for pattern, outcome in outcomes.items() if fnmatch.fnmatchcase(name, pattern)), "pass")


def run_once(program, function, sources):
    """Runs a test. Returns None if the test has passed, or else the end of its output and of the logs of its nodes."""
    with tempfile.TemporaryDirectory(prefix="nats-", ignore_cleanup_errors=True) as scratch:
        env = dict(os.environ, TMPDIR=scratch, RINGPOSTD=build.program("ringpostd"))
        process = Program(*OWN_NETWORK, program, f"-test.run=^{function}$", "-test.v", f"-test.timeout={TEST_S}s",
                          cwd=sources, env=env, start_new_session=True)
        with process, contextlib.suppress(subprocess.TimeoutExpired):
            process.wait(TEST_S + 15)
        # A failed test leaves its nodes running.
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        logs = [process.log, *pathlib.Path(scratch).glob("ringpostd-*.log")]
        report = "".join(log.read_text(errors="replace")[-3000:] for log in logs)
        process.log.unlink()
    return None if process.returncode == 0 else report


@pytest.mark.parametrize("package", PACKAGES)
def test_package(package):
    need_root()
    need("unshare", "ip", "etcdctl")
    program = build.cache("go") / f"nats-go-{package}.test"
    toolchains.go(SUITE, "test", "-vet=off", toolchains.unoptimized("github.com/..."), "-c", "-o", program,
                  f"{MODULE}/{PACKAGES[package]}")
    sources = pathlib.Path(toolchains.go(SUITE, "list", "-m", "-f", "{{.Dir}}", MODULE).stdout.strip(), PACKAGES[package])
    names = [f"{package}/{function}" for function in run(program, "-test.list", "^Test").stdout.split()]
    outcomes = read_expected()
    assert all(pattern.split("/")[0] in PACKAGES for pattern in outcomes)
    assert [pattern for pattern in outcomes if pattern.startswith(f"{package}/") and not fnmatch.filter(names, pattern)] == []

    def is_as_expected(name):
        expected, function = expectation(outcomes, name), name.split("/")[1]
        if expected == "fail" and run_once(program, function, sources) is None:
            print(f"passed unexpectedly: {name}")
        if expected != "pass":
            return True
        for _ in range(ATTEMPTS):
            if (report := run_once(program, function, sources)) is None:
                return True
        print(f"--- {name}\n{report}")
        return False

    with concurrent.futures.ThreadPoolExecutor(2) as pool:
        assert [name for name, is_good in zip(names, pool.map(is_as_expected, names)) if not is_good] == []

#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Runs the test packages of nats.go, unchanged, against the NATS listener.

usage: nats_go_suite.py BINARIES WORK [--run REGEX] [--jobs COUNT] [--all]

Go downloads the tests as a module. The tests start nats-server as a library, so nats-go-suite/go.mod replaces that
library with a stand-in that runs ringpostd. Each test has its own process and network namespace, because the tests use
fixed ports, and a failing test may hang or panic.

Every test must pass unless nats-go-suite/expected.txt lists it. --all also runs the tests that are listed with `skip`.
An unexpected pass is only reported. The output of each failed test is kept in WORK/nats-go-suite/log.
"""
import argparse
import collections
import concurrent.futures
import contextlib
import dataclasses
import fnmatch
import os
import pathlib
import re
import shutil
import signal
import subprocess
import sys
import tempfile

import run

sys.path.append(str(run.HERE.parent / "integration/harness"))
from cluster import skip  # noqa: E402

MODULE = "github.com/nats-io/nats.go"
PACKAGES = {"core": "test", "jetstream": "jetstream/test", "micro": "micro/test"}
EXPECTED = run.HERE / "nats-go-suite/expected.txt"
OWN_NETWORK = ["unshare", "--net", "sh", "-c", 'ip link set lo up && exec "$@"', "sh"]
TEST_S = 300
# Many of the tests have time limits that suit only an idle machine.
ATTEMPTS = 3


@dataclasses.dataclass
class Test:
    package: str
    function: str
    program: pathlib.Path
    folder: pathlib.Path

    @property
    def name(self):
        return f"{self.package}/{self.function}"


def read_expected():
    """Returns the outcome, "fail" or "skip", by the pattern of each listed name."""
    outcomes, outcome = {}, None
    for line in EXPECTED.read_text().splitlines():
        if line.startswith(("fail:", "skip:")):
            outcome = line[:4]
        elif line.startswith("    "):
            outcomes[line.strip()] = outcome
    return outcomes


def expectation(outcomes, name):
    return next((outcome for pattern, outcome in outcomes.items() if fnmatch.fnmatchcase(name, pattern)), "pass")


def build(work):
    """Compiles the packages, and returns their tests."""
    folder, env = run.copied("nats-go-suite", work), run.go_environment(work)

    def go(what, error, *arguments):
        return run.command(what, ["go", *arguments], error, run.BUILD_S, cwd=folder, env=env)

    go("cannot download the modules", run.Skip, "mod", "download")
    sources = pathlib.Path(go("cannot find nats.go", AssertionError, "list", "-m", "-f", "{{.Dir}}", MODULE).strip())
    tests = []
    for package, path in PACKAGES.items():
        program = folder / f"{package}.test"
        go("the tests do not build", AssertionError, "test", "-p", "2", "-vet=off", "-c", "-o", program, f"{MODULE}/{path}")
        functions = run.command("cannot list the tests", [program, "-test.list", "^Test"], AssertionError, 60).split()
        tests += [Test(package, function, program, sources / path) for function in functions]
    return tests


def run_once(test, log):
    """Runs a test, and writes its output and the logs of its nodes to `log`. Returns True unless the test has failed."""
    argv = [*OWN_NETWORK, test.program, f"-test.run=^{test.function}$", "-test.v", f"-test.timeout={TEST_S}s"]
    with tempfile.TemporaryDirectory(prefix="nats-", ignore_cleanup_errors=True) as scratch, open(log, "wb") as output:
        process = subprocess.Popen(argv, cwd=test.folder, env=dict(os.environ, TMPDIR=scratch), stdout=output,
                                   stderr=subprocess.STDOUT, start_new_session=True)
        with contextlib.suppress(subprocess.TimeoutExpired):
            process.wait(TEST_S + 15)
        # A failed test leaves its nodes running.
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        passed = process.wait() == 0
        for path in pathlib.Path(scratch).glob("ringpostd-*.log"):
            output.write(path.read_bytes())
    return passed


def judge(test, expected, logs):
    """Runs a test, and returns a phrase for its outcome."""
    log = logs / f"{test.package}-{test.function}.log"
    attempts = ATTEMPTS if expected == "pass" else 1
    passed = any(run_once(test, log) for _ in range(attempts))
    if passed:
        log.unlink()
        verdict = "passed" if expected == "pass" else "passed unexpectedly"
    else:
        verdict = "FAILED" if expected == "pass" else "failed as expected"
    print(f"{verdict}: {test.name}", flush=True)
    return verdict


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("binaries", type=os.path.abspath)
    parser.add_argument("work", type=lambda path: pathlib.Path(path).resolve())
    parser.add_argument("--run", default=".")
    parser.add_argument("--jobs", type=int, default=2)
    parser.add_argument("--all", action="store_true")
    args = parser.parse_args()
    if os.geteuid() != 0 or not all(map(shutil.which, ("unshare", "ip", "etcdctl"))):
        skip("the tests need root, unshare, ip and etcdctl")
    try:
        tests = build(args.work)
    except run.Skip as e:
        skip(e)
    outcomes = read_expected()
    unused = [pattern for pattern in outcomes if not fnmatch.filter([test.name for test in tests], pattern)]
    assert not unused, f"{EXPECTED.name} lists tests that do not exist: {unused}"

    os.environ["RINGPOSTD"] = os.path.join(args.binaries, "ringpostd", "ringpostd")
    # meson sets this variable, which would make a node touch all its preallocated memory.
    os.environ.pop("MALLOC_PERTURB_", None)
    logs = args.work / "nats-go-suite/log"
    logs.mkdir(exist_ok=True)
    selected = [test for test in tests if re.search(args.run, test.name)]
    runnable = [test for test in selected if args.all or expectation(outcomes, test.name) != "skip"]
    with concurrent.futures.ThreadPoolExecutor(args.jobs) as pool:
        verdicts = collections.Counter(pool.map(lambda test: judge(test, expectation(outcomes, test.name), logs), runnable))
    verdicts["skipped"] = len(selected) - len(runnable)
    print(", ".join(f"{count} {verdict}" for verdict, count in verdicts.items()))
    assert not verdicts["FAILED"], f"see the logs in {logs}"


if __name__ == "__main__":
    main()

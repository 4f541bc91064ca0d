# SPDX-License-Identifier: Apache-2.0
"""Plants faults that a check has once overlooked, and expects the check to fail. `tools/fuzz --self-test` does so too."""
import os
import shutil
import sys

import psutil
import pytest

from harness import build, crashes
from harness.common import run, wait_until

CASES = """
import os, resource, signal, subprocess
from harness.members import SmallCluster

def crash(node):
    resource.prlimit(node.process.pid, resource.RLIMIT_CORE, (0, 0))
    node.process.send_signal(signal.SIGSEGV)
    node.process.wait()

def test_restart(start):
    c = start(SmallCluster(1))
    c.restart(*c.nodes)

def test_crash_and_restart(start):
    c = start(SmallCluster(1))
    crash(*c.nodes)
    c.restart(*c.nodes)

def test_crash_and_stop(ringpostd):
    crash(ringpostd)
    ringpostd.stop()

def test_orphan():
    subprocess.run("setsid sleep 600 >/dev/null 2>&1 & echo $! >orphan", shell=True)

def test_clients(ringpostd):
    ringpostd.etcdctl("put", "k", "v")
    subprocess.run(["curl", "--fail", f"{ringpostd.url}/health"], check=True)
    assert not {"RINGPOST_SERVERS", "NATS_URL", "PGHOST"} & set(os.environ)
"""


def run_program(fault, status):
    return run(build.built("test/integration/tools/planted_faults"), fault, status=status).stderr


@pytest.fixture
def run_cases(tmp_path):
    """run_cases(selection, status, ...) runs some of CASES with the project's fixtures, and returns pytest's output."""
    shutil.copy(build.ROOT / "pytest.ini", tmp_path)
    shutil.copy(build.ROOT / "test/conftest.py", tmp_path)
    (tmp_path / "test_cases.py").write_text(CASES)

    def run_pytest(selection, status, **variables):
        env = dict(os.environ, PYTHONPATH=str(build.ROOT / "test"), RP_BUILD=str(build.folder()), **variables)
        return run(sys.executable, "-m", "pytest", "test_cases.py", "-k", selection, cwd=tmp_path, env=env, status=status).stdout
    return run_pytest


@pytest.mark.parametrize("fault", ["teardown_fails", "teardown_asserts"])
def test_a_group_teardown_fails_its_program(fault):
    assert "GROUP TEARDOWN" in run_program(fault, 1)


@pytest.mark.sanitizer
@pytest.mark.tsan
def test_a_sanitizer_reports_a_fault_on_a_shard():
    """Each build must pass without a fault, and must report the faults that its sanitizers know."""
    run_program("none", 0)
    for sanitizer, fault, report in (("address", "leak", "detected memory leaks"), ("undefined", "overflow", "integer overflow"),
                                     ("thread", "race", "data race")):
        if sanitizer in build.option("b_sanitize"):
            assert report in run_program(fault, crashes.EXIT_SANITIZER)


def test_a_crashed_node_fails_its_test(run_cases):
    output = run_cases("restart or stop", 1)
    failed = {line.split()[1] for line in output.splitlines() if line.startswith(("ERROR test_", "FAILED test_"))}
    assert failed == {"test_cases.py::test_crash_and_restart", "test_cases.py::test_crash_and_stop"}
    assert "has crashed with" in output


def test_an_orphan_ends_with_its_test(run_cases, tmp_path):
    def has_ended():
        return not psutil.pid_exists(pid) or psutil.Process(pid).status() == psutil.STATUS_ZOMBIE

    run_cases("orphan", 0)
    pid = int((tmp_path / "orphan").read_text())
    wait_until("the orphan has ended", has_ended)


def test_the_settings_of_the_users_shell_reach_no_client(run_cases):
    nowhere = "http://127.0.0.1:9"
    names = "ETCDCTL_ENDPOINTS", "RINGPOST_SERVERS", "NATS_URL", "PGHOST", "http_proxy", "HTTPS_PROXY"
    run_cases("clients", 0, no_proxy="", NO_PROXY="", **dict.fromkeys(names, nowhere))

# SPDX-License-Identifier: Apache-2.0
"""Tests the report of a fatal signal. test_log.py has the crash whose log nobody reads."""
import ctypes
import pathlib
import re
import resource
import signal

import pytest

from harness import build, crashes, guides
from harness.common import WAIT_S, need, run, skip

pytestmark = [pytest.mark.core, pytest.mark.unsanitized]


def crash(node, thread, signo):
    """Sends a signal to the thread whose name contains a text, and returns the thread's whole name."""
    if build.is_sanitized():
        skip("a sanitizer makes its own report")
    process = node.process
    crashes.expect(process)
    resource.prlimit(process.pid, resource.RLIMIT_CORE, (0, 0))
    names = {int(task.name): (task / "comm").read_text().strip() for task in pathlib.Path(f"/proc/{process.pid}/task").iterdir()}
    thread_id = next(id_ for id_, name in names.items() if thread in name)
    assert ctypes.CDLL(None).tgkill(process.pid, thread_id, signo) == 0
    assert process.wait(WAIT_S) == -signo
    node.kill()
    return names[thread_id]


@pytest.mark.parametrize("thread, signo", [("ringpostd", signal.SIGABRT), ("worker", signal.SIGSEGV), ("rp-log", signal.SIGBUS)])
def test_each_kind_of_thread_reports(ringpostd, thread, signo):
    name = crash(ringpostd, thread, signo)
    version = run(build.program("ringpostd"), "--version").stdout.split()[1]
    _, trace = ringpostd.log_text().split(f"Ringpost {version} has crashed with {signo.name} in thread {name};")
    assert len(re.findall(r"\[0x[0-9a-f]+\]$", trace, re.M)) >= 3


def test_the_guide_turns_the_trace_into_lines(ringpostd, tmp_path):
    need("addr2line")
    crash(ringpostd, "ringpostd", signal.SIGSEGV)
    (tmp_path / "crash.log").write_text(ringpostd.log_text())
    command = guides.block("how-to/troubleshooting.md", "addr2line").replace("/usr/bin/ringpostd", build.program("ringpostd"))
    lines = run("sh", "-c", command, cwd=tmp_path).stdout
    assert "rp_node_run" in lines
    if build.option("debug") or build.option("optimization") in ("2", "3"):
        assert re.search(r"app/ringpostd/main\.c:[1-9]", lines)

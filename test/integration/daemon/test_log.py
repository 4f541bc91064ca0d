# SPDX-License-Identifier: Apache-2.0
"""Tests that a node never waits for the reader of its log. unit/base/util/log_queue has the rules of the queue."""
import contextlib
import os
import pty
import select
import signal
import socket
import subprocess
import termios

import pytest

from harness import crashes
from harness.common import WAIT_S, wait_until
from harness.standalone import IN_MEMORY, Ringpostd

pytestmark = pytest.mark.core


class StalledLog(Ringpostd):
    """A node whose standard output and error take nothing, from before its start until read_until()."""

    def __init__(self, kind):
        super().__init__("--dpdk-hugepages=off", *IN_MEMORY)
        self.text = b""
        if kind == "terminal":
            self.reader, self.writer = pty.openpty()
            termios.tcflow(self.writer, termios.TCOOFF)
            return
        self.reader, self.writer = os.pipe() if kind == "pipe" else (end.detach() for end in socket.socketpair())
        os.set_blocking(self.writer, False)
        with contextlib.suppress(BlockingIOError):
            while True:
                os.write(self.writer, b"\n" * 4096)
        os.set_blocking(self.writer, True)

    def start(self):
        open(self.log, "wb").close()
        self.process = subprocess.Popen(self.command(), cwd=self.dir, stdout=self.writer, stderr=self.writer)
        wait_until("the node is up", self.answers)

    def read_until(self, text):
        if os.isatty(self.writer):
            termios.tcflow(self.writer, termios.TCOON)
        while text not in self.text:
            assert select.select([self.reader], [], [], WAIT_S)[0], f"the log lacks {text}: {self.text[-1000:]}"
            self.text += os.read(self.reader, 1 << 20)


@pytest.mark.parametrize("kind", ["pipe", "socket", "terminal"])
def test_node_serves_while_nobody_reads_its_log(enter, kind):
    node = enter(StalledLog(kind))
    node.etcdctl("role", "add", "unread")
    node.etcdctl("put", "/q/jobs/p/1", "hello")
    node.process.terminate()
    node.read_until(b"1 messages are lost")
    assert b"clients on port" in node.text and b'added the role "unread"' in node.text
    assert b"were dropped" not in node.text


@pytest.mark.parametrize("signo, status", [(signal.SIGTERM, 0), (signal.SIGABRT, -signal.SIGABRT)])
def test_node_ends_while_nobody_reads_its_log(enter, signo, status):
    node = enter(StalledLog("pipe"))
    process = node.process
    crashes.expect(process)
    node.kill(signo)
    assert process.returncode == status


def test_lines_for_a_reader_that_has_gone_are_counted(enter):
    node = enter(StalledLog("pipe"))
    assert node.metrics()["ringpost_log_lines_dropped_total"] == 0
    os.close(node.reader)
    wait_until("the lines are counted", lambda: node.metrics()["ringpost_log_lines_dropped_total"] > 0)

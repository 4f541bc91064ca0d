# SPDX-License-Identifier: Apache-2.0
"""Tests the notifications to systemd (readiness, reloads, the watchdog and the stop) by acting as its socket."""
import contextlib
import ctypes
import os
import pathlib
import re
import signal
import socket

import pytest

from harness import build
from harness.cluster import Cluster
from harness.common import WAIT_S, run, skip, wait_until

PTRACE_DETACH, PTRACE_SEIZE, PTRACE_INTERRUPT, WALL = 17, 0x4206, 0x4207, 0x40000000
# Runs a command as systemd does when standard error leads to the journal.
AS_SERVICE = ["sh", "-c", 'JOURNAL_STREAM=$(stat -Lc %d:%i /proc/$$/fd/2) exec "$@"', "sh"]


class Manager:
    def __init__(self, path):
        self.socket = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        self.socket.bind(path)

    def receive(self, seconds=WAIT_S):
        self.socket.settimeout(seconds)
        return dict(line.split("=", 1) for line in self.socket.recv(4096).decode().splitlines())

    def state(self):
        """Returns the next notification that does not feed the watchdog."""
        for _ in range(1000):
            message = self.receive()
            if "WATCHDOG" not in message:
                return message
        raise AssertionError("the node sent no state")

    def discard(self):
        with contextlib.suppress(BlockingIOError):
            while True:
                self.receive(0)


@contextlib.contextmanager
def frozen_thread(tid):
    """Stops one thread of another process."""
    libc = ctypes.CDLL(None, use_errno=True)
    libc.ptrace.argtypes = [ctypes.c_long] * 4
    if libc.ptrace(PTRACE_SEIZE, tid, 0, 0) != 0:
        skip(f"ptrace: {os.strerror(ctypes.get_errno())}")
    try:
        assert libc.ptrace(PTRACE_INTERRUPT, tid, 0, 0) == 0
        os.waitpid(tid, WALL)
        yield
    finally:
        libc.ptrace(PTRACE_DETACH, tid, 0, 0)


def watchdog(node, manager):
    """Idle shards feed the watchdog, which starves while either shard is stuck."""
    for _ in range(3):
        assert manager.receive() == {"WATCHDOG": "1"}
    shards = [int(t.name) for t in pathlib.Path(f"/proc/{node.process.pid}/task").iterdir()
              if "worker" in (t / "comm").read_text()]
    assert len(shards) == 2
    for tid in shards:
        with frozen_thread(tid):
            # The node may feed the watchdog once more, for the iterations before the stop.
            manager.discard()
            with pytest.raises(TimeoutError):
                for _ in range(3):
                    assert manager.receive(1.5) == {"WATCHDOG": "1"}
            node.wait_log("has not advanced")
            node.etcdctl("get", "the control thread still serves")
        assert manager.receive() == {"WATCHDOG": "1"}


def reloads(node, manager):
    """A reload is announced, and ends with READY even if it fails."""
    for extra, failed in (({"nonsense": 1}, True), ({}, False)):
        good = dict(node.extra)
        node.extra.update(extra)
        node.write_config()
        node.extra = good
        node.process.send_signal(signal.SIGHUP)
        begin, end = manager.state(), manager.state()
        assert begin["RELOADING"] == "1" and int(begin["MONOTONIC_USEC"]) > 0
        assert end["READY"] == "1" and ("reload failed" in end["STATUS"]) == failed


def test_notifications(enter, tmp_path):
    cpus = sorted(os.sched_getaffinity(0))
    if len(cpus) < 2:
        skip("two shards need two CPUs")
    c = Cluster(nodes=1, config={"shards": f'{{idle: adaptive, cpus: "{cpus[0]},{cpus[1]}"}}'})
    node, = c.nodes
    manager = Manager(f"{tmp_path}/notify")
    node.launcher = ["env", f"NOTIFY_SOCKET={tmp_path}/notify", "WATCHDOG_USEC=800000"]
    enter(c)
    assert "READY" not in manager.state()
    assert manager.state() == {"READY": "1", "STATUS": "Serving"}
    node.etcdctl("put", "ready", "means that writes are accepted")
    watchdog(node, manager)
    reloads(node, manager)
    node.process.send_signal(signal.SIGTERM)
    assert manager.state()["STOPPING"] == "1"
    wait_until("the node exits", lambda: manager.discard() or node.process.poll() is not None)
    assert node.stop() == 0

    # The reason for a failed start becomes the status.
    manager.discard()
    node.extra["user"] = "no-such-user"
    node.start()
    assert "no-such-user" in manager.state()["STATUS"]
    node.process.wait(WAIT_S)
    assert node.stop() == 13


@pytest.mark.parametrize("log_format", ["text", "json"])
def test_journal_priorities(start, log_format):
    """Each line for the journal has the priority of its level. A node that only inherits the variable adds none."""
    c = Cluster(config={"log_format": log_format}, in_memory=True)
    service, redirected = c.nodes
    service.launcher = AS_SERVICE
    redirected.launcher = ["env", "JOURNAL_STREAM=1:1"]
    start(c)
    redirected.kill()
    service.wait_log("lost the connection")
    service.kill()
    found = {(line[:3], re.search("error|warning|info", line)[0]) for line in service.log_text().splitlines()}
    assert found - {("<3>", "error")} == {("<4>", "warning"), ("<6>", "info")}
    assert not re.search("^<", redirected.log_text(), re.M)


def test_journal_priorities_outside_the_log():
    assert run(*AS_SERVICE, build.program("ringpostd"), "--no-such-flag", status=2).stderr.startswith("<3>")
    assert run(*AS_SERVICE, build.program("ringpostctl"), "work", status=2).stderr.startswith("<4>ringpostctl: ")

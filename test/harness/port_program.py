# SPDX-License-Identifier: Apache-2.0
"""Runs port_peer or kernel_echo. Both programs open a DPDK port, and print their counters in lines "stat name=1 ..."."""
import os
import signal
import subprocess
import tempfile

from harness import build
from harness.common import WAIT_S, skip, wait_until


class PortProgram:
    def __init__(self, target, *words):
        if os.geteuid() != 0 and "XDG_RUNTIME_DIR" not in os.environ:
            skip("DPDK has no runtime folder without root or XDG_RUNTIME_DIR")
        with tempfile.NamedTemporaryFile(prefix=f"{os.path.basename(target)}-", suffix=".log", delete=False) as log:
            self.log = log.name
            self.process = subprocess.Popen([build.built(target), "--seconds", "3600", *map(str, words)],
                                            stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def lines(self, prefix=""):
        """Returns the complete lines of the output that begin with a prefix."""
        with open(self.log, encoding="utf-8", errors="replace") as f:
            return [line for line in f if line.startswith(prefix) and line.endswith("\n")]

    def reports(self, kind):
        """Returns the numbers in each line of a kind."""
        return [self.numbers(line) for line in self.lines(f"{kind} ")]

    @staticmethod
    def numbers(line):
        pairs = (word.split("=") for word in line.split()[1:])
        return {name: int(value) for name, value in pairs if value.isdigit()}

    def stat(self):
        """Returns the latest counters."""
        return self.numbers(self.lines("stat ")[-1])

    def has_exited(self):
        return self.process.poll() is not None

    def wait(self, what, condition, seconds=WAIT_S):
        """Is wait_until(), but fails as soon as the program has exited."""
        wait_until(what, lambda: self.has_exited() or condition(), seconds)
        assert not self.has_exited(), self.lines()[-3:]

    def stop(self, number=signal.SIGTERM, statuses=(0,)):
        """Stops the program, which checks itself for leaks, and returns its final counters."""
        self.process.send_signal(number)
        assert self.process.wait(WAIT_S) in statuses
        return self.stat()

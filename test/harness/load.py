# SPDX-License-Identifier: Apache-2.0
"""Runs the load client of test/load against two or three nodes, and follows its progress reports."""
import os
import subprocess
import threading

from harness import build
from harness.common import WAIT_S, wait_until

SEED = int(os.environ.get("RP_SEED", 1))


def fields(line):
    pairs = (word.split("=", 1) for word in line.split() if "=" in word)
    return {name: float(value) if "." in value else int(value) for name, value in pairs}


class Load:
    """The options are those of load_client. `last` is the latest progress report."""

    def __init__(self, nodes, **options):
        command = [build.built("test/load/load_client"), "--seed", str(SEED)]
        for n in nodes:
            command += ["--endpoint", n.client]
        for name, value in options.items():
            command += [f"--{name.replace('_', '-')}"] + ([] if value is True else [str(value)])
        self.last, self.result, self.ended = {}, None, False
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        self.reader = threading.Thread(target=self.read, daemon=True)
        self.reader.start()

    def read(self):
        for line in self.process.stdout:
            if line.startswith("result"):
                self.result = fields(line)
                print(line.strip(), flush=True)
            elif line.startswith("t="):
                self.last = fields(line)
        self.ended = True

    def wait(self, what, condition, seconds=WAIT_S):
        """Waits until condition(progress) is true, and returns the progress report."""
        wait_until(what, lambda: self.ended or condition(self.last), seconds)
        assert condition(self.last), f"the load has ended before {what}"
        return self.last

    def fresh(self):
        """Waits for the next progress report and returns it."""
        before = self.last.get("t", -1)
        return self.wait("the load reports progress", lambda progress: progress["t"] > before)

    def wait_growth(self, what, **amounts):
        """Waits until each named count of the progress report has grown by more than its amount."""
        before = self.fresh()
        self.wait(what, lambda progress: all(progress[name] > before[name] + amount for name, amount in amounts.items()))

    def end(self, seconds=WAIT_S):
        """Waits for the client to exit and returns its result. Closing stdin ends a load that has no message count."""
        self.process.stdin.close()
        status = self.process.wait(timeout=seconds)
        self.reader.join()
        assert status == 0, "the load has found faults"
        return self.result

    def kill(self):
        self.process.kill()
        self.process.wait()

    def __enter__(self):
        return self

    def __exit__(self, *exception):
        self.kill()
        print(f"the last progress of the load: {self.last}")

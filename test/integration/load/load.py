# SPDX-License-Identifier: Apache-2.0
"""Runs the load client (load_client.c) against two or three nodes, and follows its progress reports."""
import subprocess
import threading
import time


def fields(line):
    return {k: float(v) if "." in v else int(v)
            for k, v in (part.split("=", 1) for part in line.split() if "=" in part)}


class Load:
    def __init__(self, program, nodes, **options):
        command = [program]
        for n in nodes:
            command += ["--endpoint", n.client]
        for name, value in options.items():
            command += [f"--{name.replace('_', '-')}"] + ([] if value is True else [str(value)])
        self.last, self.result, self.ended = {}, None, False
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE,
                                        text=True)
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

    def alive(self):
        if self.process.poll() is not None and not self.result:
            raise AssertionError(f"the load ended with status {self.process.returncode}")

    def wait(self, what, seconds, fn):
        """Waits until fn(progress) is true, and returns that progress report."""
        end = time.monotonic() + seconds
        while not (self.last and fn(self.last)):
            if self.ended or time.monotonic() > end:
                raise AssertionError(f"the load: timed out after {seconds} s waiting until {what} "
                                     f"({self.last})")
            time.sleep(0.02)
        return self.last

    def fresh(self):
        """Waits for the next progress report and returns it."""
        before = self.last.get("t", -1)
        return self.wait("progress", 30, lambda p: p["t"] > before)

    def end(self, seconds):
        """Waits for the client to exit and returns its result. Closing stdin ends a load that has no message count."""
        self.process.stdin.close()
        try:
            status = self.process.wait(timeout=seconds)
        except subprocess.TimeoutExpired:
            self.kill()
            raise AssertionError(f"the load did not end within {seconds} s: {self.last}") from None
        self.reader.join()
        assert status == 0, f"the load found faults: status {status}"
        return self.result

    def kill(self):
        if self.process.poll() is None:
            self.process.kill()
            self.process.wait()

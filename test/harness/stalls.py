# SPDX-License-Identifier: Apache-2.0
"""Measures the machine's scheduling delays, so that a test with a time limit can allow for them.

    with Stalls() as stalls:
        ...
    assert took <= BOUND + stalls.longest_s
"""
import os
import threading
import time

NAP_S = 0.005
CPUS_MAX = 8


class Stalls:
    """Runs a sleeping thread on each CPU. `longest_s` is the longest delay with which one of them woke up."""

    def __init__(self):
        self.late_s = {cpu: 0.0 for cpu in sorted(os.sched_getaffinity(0))[:CPUS_MAX]}
        self.over = False
        self.threads = [threading.Thread(target=self.sleeper, args=(cpu,), daemon=True) for cpu in self.late_s]

    def sleeper(self, cpu):
        last = time.monotonic()
        os.sched_setaffinity(0, {cpu})  # This affects only the calling thread.
        while not self.over:
            time.sleep(NAP_S)
            now = time.monotonic()
            self.late_s[cpu], last = max(self.late_s[cpu], now - last - NAP_S), now

    @property
    def longest_s(self):
        return max(self.late_s.values())

    def __enter__(self):
        for t in self.threads:
            t.start()
        return self

    def __exit__(self, *exception):
        self.over = True
        for t in self.threads:
            t.join()

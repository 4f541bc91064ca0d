# SPDX-License-Identifier: Apache-2.0
"""Skipping, waiting and running commands."""
import base64
import contextlib
import os
import pathlib
import shutil
import subprocess
import time
import unittest

from harness import build

KIB, MIB = 1 << 10, 1 << 20
# The deadline for anything that should happen soon. Only a failing test waits this long.
WAIT_S = 60
# What leave_out() has recorded. Each test has a process of its own.
left_out = []


def is_ci():
    """Returns True in continuous integration, where the host must have all that the tests need."""
    return os.environ.get("CI", "").lower() not in ("", "0", "false")


def skip(reason):
    """Skips the test, because the host or the build lacks something. The benchmarks run without pytest."""
    raise unittest.SkipTest(reason)


def leave_out(part, reason):
    """Lets the test continue without one of its parts. The test can still fail, and otherwise counts as skipped."""
    left_out.append(f"ran without {part}: {reason}")
    print(left_out[-1])


def need(*programs):
    for name in programs:
        if not shutil.which(name):
            skip(f"{name} is not installed")


def need_root():
    if os.geteuid() != 0:
        skip("the test needs root")


def need_library(name):
    if not build.has_library(name):
        skip(f"the build has no {name}")


def wait_until(what, condition, seconds=WAIT_S, pause_max_s=0.1):
    """Polls condition() until its result is true, and returns that result. An exception counts as false.

    `what` describes the condition for the failure message. The pauses grow, because many conditions run a program.
    """
    __tracebackhide__ = True
    end = time.monotonic() + seconds
    pause_s, error = 0.01, None
    while True:
        is_last_try = time.monotonic() >= end
        try:
            if result := condition():
                return result
        except Exception as e:
            error = e
        if is_last_try:
            raise AssertionError(f"timed out after {seconds} s waiting until {what}") from error
        time.sleep(pause_s)
        pause_s = min(pause_s * 1.5, pause_max_s)


def run(*words, status=0, timeout=2 * WAIT_S, text=True, **options):
    """Runs a command, checks its exit status unless `status` is None, and returns the CompletedProcess.

    The output is captured. Further options, such as `input`, `cwd` and `env`, are those of subprocess.run().
    """
    __tracebackhide__ = True
    command = [word if isinstance(word, bytes) else str(word) for word in words]
    if options.get("input") is None:
        options.setdefault("stdin", subprocess.DEVNULL)
    result = subprocess.run(command, capture_output=True, text=text, timeout=timeout, **options)
    if status not in (None, result.returncode):
        raise AssertionError(f"{command} ended with status {result.returncode}, not {status}\n"
                             f"{result.stdout[-4000:]}\n{result.stderr[-4000:]}")
    return result


def as_bytes(text):
    return text if isinstance(text, bytes) else text.encode()


def b64(text):
    return base64.b64encode(as_bytes(text)).decode()


def crc32c(data):
    crc = 0xffffffff
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ (0x82f63b78 if crc & 1 else 0)
    return crc ^ 0xffffffff


def write_private(path, text):
    """Writes a file that only its owner can read, as a node demands of secrets. Returns the path as a string."""
    with open(os.open(path, os.O_CREAT | os.O_WRONLY | os.O_TRUNC, 0o600), "w", encoding="utf-8") as f:
        f.write(text)
    return str(path)


def wait_log_written(process):
    """Waits until a node's log thread sleeps, so that a log file has the lines of all earlier events. Accepts None."""
    def is_writing():
        with contextlib.suppress(OSError):
            states = (path.read_text() for path in pathlib.Path(f"/proc/{process.pid}/task").glob("*/stat"))
            return any("(rp-log) R" in state or "(rp-log) D" in state for state in states)

    deadline = time.monotonic() + WAIT_S
    while process and is_writing() and time.monotonic() < deadline:
        time.sleep(0.001)

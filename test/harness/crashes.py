# SPDX-License-Identifier: Apache-2.0
"""Notices that one of Ringpost's programs has crashed, whichever class has started it and whoever has reaped it.

A test that crashes a program on purpose first calls expect().
"""
import contextlib
import os
import signal
import subprocess

PROGRAMS = ("ringpostd", "ringpostctl", "ringperf")
FATAL_SIGNALS = (signal.SIGABRT, signal.SIGBUS, signal.SIGFPE, signal.SIGILL, signal.SIGSEGV, signal.SIGSYS, signal.SIGTRAP)
# sanitizer_environment in tools/common.sh sets this status.
EXIT_SANITIZER = 66
# The cause for each exit status. A shell reports a signal as 128 plus its number.
CAUSES = {EXIT_SANITIZER: "a sanitizer's report",
          **{status: signo.name for signo in FATAL_SIGNALS for status in (-signo, 128 + signo)}}

_watched = []


class _WatchedPopen(subprocess.Popen):
    def __init__(self, args, *more, **options):
        super().__init__(args, *more, **options)
        words = [args] if isinstance(args, (str, bytes, os.PathLike)) else args
        if any(os.path.basename(os.fsdecode(word)).startswith(PROGRAMS) for word in words):
            _watched.append(self)


def expect(process):
    """Allows a process, which is a Popen, to crash."""
    _watched.remove(process)


@contextlib.contextmanager
def forbidden():
    """Fails at the end of the block if a program that the block has started has crashed."""
    plain, subprocess.Popen = subprocess.Popen, _WatchedPopen
    try:
        yield
    finally:
        subprocess.Popen = plain
    crashes = [f"process {p.pid} has crashed with {CAUSES[p.returncode]}: {p.args}" for p in _watched if p.poll() in CAUSES]
    assert not crashes, "\n".join(crashes)

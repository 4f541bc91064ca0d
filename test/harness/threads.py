# SPDX-License-Identifier: Apache-2.0
"""Finds the threads of a node's shards, reads their CPU time, and holds them still."""
import contextlib
import ctypes
import os
from pathlib import Path

from harness.common import skip

PTRACE_DETACH, PTRACE_SEIZE, PTRACE_INTERRUPT = 17, 0x4206, 0x4207
WAIT_ALL = 0x40000000  # __WALL, with which waitpid() also accepts a thread.


def shard_threads(node):
    """Returns the thread ids of the shards, in the order of the shards."""
    names = {int(task.name): (task / "comm").read_text() for task in Path(f"/proc/{node.process.pid}/task").iterdir()}
    return sorted((thread for thread, name in names.items() if "worker" in name), key=names.get)


def thread_seconds(thread):
    """Returns the CPU time of one thread."""
    return int(Path(f"/proc/{thread}/task/{thread}/schedstat").read_text().split()[0]) / 1e9


@contextlib.contextmanager
def held(thread):
    """Stops one thread of a process until the block ends."""
    libc = ctypes.CDLL(None, use_errno=True)
    if libc.ptrace(PTRACE_SEIZE, thread, 0, 0) != 0:
        skip(f"ptrace is not permitted: {os.strerror(ctypes.get_errno())}")
    try:
        libc.ptrace(PTRACE_INTERRUPT, thread, 0, 0)
        os.waitpid(thread, WAIT_ALL)
        yield
    finally:
        libc.ptrace(PTRACE_DETACH, thread, 0, 0)

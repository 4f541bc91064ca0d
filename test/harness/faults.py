# SPDX-License-Identifier: Apache-2.0
"""Faults of running nodes: frozen processes, lost packets, wrong clocks, and slow or full disks."""
import contextlib
import errno
import glob
import os
import pathlib
import re
import signal
import threading

from harness import build
from harness.common import MIB, run, skip, wait_until

RESERVE_BYTES = 8 * MIB


def _has_stopped(process):
    threads = pathlib.Path(f"/proc/{process.pid}/task").glob("*/status")
    return all(re.search(r"^State:\s+[TtZX]", path.read_text(), re.M) for path in threads)


def suspend(*processes):
    """Stops processes with SIGSTOP, and waits for that. All threads keep running until one of them takes the signal."""
    for process in processes:
        process.send_signal(signal.SIGSTOP)
    wait_until("all threads have stopped", lambda: all(map(_has_stopped, processes)))


@contextlib.contextmanager
def frozen(*processes):
    """Is suspend() until the block ends."""
    try:
        suspend(*processes)
        yield
    finally:
        for process in processes:
            process.send_signal(signal.SIGCONT)


@contextlib.contextmanager
def stuttering(*processes, stall_s=0.7, run_s=0.1):
    """Lets processes run only in short bursts until the block ends, as on a host that swaps."""
    is_over = threading.Event()

    def stutter():
        while not is_over.is_set():
            for signal_, duration_s in (signal.SIGSTOP, stall_s), (signal.SIGCONT, run_s):
                for process in processes:
                    process.send_signal(signal_)
                is_over.wait(duration_s)
    thread = threading.Thread(target=stutter)
    thread.start()
    try:
        yield
    finally:
        is_over.set()
        thread.join()


@contextlib.contextmanager
def dropping(paths, match=""):
    """Silently drops the packets on each (sender, receiver) path of a NamespaceCluster, and checks that it drops some.

    `match` is a further condition in the syntax of nft.
    """
    def nft(node, command):
        return run(*node.prefix, "nft", command).stdout

    receivers = {receiver for _, receiver in paths}
    for n in receivers:
        senders = ", ".join(sender.host for sender, receiver in paths if receiver is n)
        nft(n, "add table ip cut; add chain ip cut in { type filter hook input priority 0; }; "
               f"add rule ip cut in ip saddr {{ {senders} }} {match} counter drop")
    yield
    wait_until("a packet is dropped", lambda: any("packets 0 " not in nft(n, "list table ip cut") for n in receivers))
    for n in receivers:
        nft(n, "delete table ip cut")


def limit_disk(node, size_bytes):
    """Gives a member that has not started a tmpfs as its data directory."""
    os.mkdir(node.data)
    script = f'mount -t tmpfs -o size={size_bytes} none {node.data} && exec "$@"'
    prefix = ["unshare", "-rm", "sh", "-c", script, "sh"]
    node.prefix = [*node.prefix, *prefix]
    if run(*prefix, "true", status=None).returncode != 0:
        skip("this account cannot mount a tmpfs in a user namespace")


def fill_disk(node, free_bytes=RESERVE_BYTES // 4):
    """Takes the free space of a limited disk down to `free_bytes`, and returns the file that does so."""
    data = f"/proc/{node.process.pid}/root{node.data}"
    space = os.statvfs(data)
    with open(f"{data}/other", "wb", buffering=0) as f:
        # The write is short if the node has taken space meanwhile.
        f.write(bytes(space.f_bavail * space.f_frsize - free_bytes))
    return f.name


def faketime_preload():
    """Returns the environment variable that lets a node run with a false clock."""
    libraries = glob.glob("/usr/lib/*/faketime/libfaketimeMT.so.1") or skip("libfaketime is not installed")
    # libfaketime deadlocks with jemalloc, so the node gets the allocator of libc.
    return f"LD_PRELOAD={libraries[0]}" + ("" if build.is_sanitized() else ":libc.so.6")


class FalseClock:
    """The wall clock of a node that has not started. The clock is right until set() is called."""

    def __init__(self, node):
        self.path = pathlib.Path(node.dir, "clock")
        self.set(0)
        node.launcher = ["env", faketime_preload(), f"FAKETIME_TIMESTAMP_FILE={self.path}", "FAKETIME_CACHE_DURATION=1",
                         "FAKETIME_DONT_FAKE_MONOTONIC=1"]

    def set(self, offset_s):
        """Puts the clock ahead of the true time. A running node sees the change within two seconds."""
        new = self.path.with_suffix(".new")
        new.write_text(f"{offset_s:+d}\n")
        new.rename(self.path)


def allow_slow_disk(node):
    """Prepares a node that has not started for slow_down_disk()."""
    node.launcher = ["env", f"LD_PRELOAD={build.built('test/integration/placement/libslow_sync.so')}"]


def slow_down_disk(node, delay_ms):
    """Delays all syncs of a node, including those of Raft."""
    with open(os.path.join(node.dir, "slow-sync"), "wb") as f:
        f.truncate(delay_ms)


@contextlib.contextmanager
def hung_disks(*nodes):
    """Lets no sync of these nodes return until the block ends. The nodes need allow_slow_disk()."""
    try:
        for node in nodes:
            slow_down_disk(node, 3600 * 1000)
        yield
    finally:
        for node in nodes:
            slow_down_disk(node, 0)


def allow_failing_syncs(node):
    """Prepares a node that has not started for failing_syncs()."""
    node.launcher = ["env", f"LD_PRELOAD={build.built('test/integration/durable/libfailing_sync.so')}"]


@contextlib.contextmanager
def failing_syncs(*nodes, path="/queues/", error=errno.EIO):
    """Fails the syncs of the files whose path contains a text until the block ends. The path of syncfs() is "syncfs"."""
    rules = [pathlib.Path(node.dir, "failing-sync") for node in nodes]
    try:
        for rule in rules:
            rule.write_text(f"{error} {path}")
        yield
    finally:
        for rule in rules:
            rule.unlink()

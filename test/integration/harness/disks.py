# SPDX-License-Identifier: Apache-2.0
"""Makes the disks of running nodes slow or full, for tests and benchmarks."""
import os

import bulk
from bulk import MIB

RESERVE_BYTES = 8 * MIB


def make_cluster(binaries, library, tmpfs, **config):
    """Returns three nodes that have not started. `library` is the build of slow_sync.c, and fill() needs `tmpfs`."""
    c = bulk.make_cluster(binaries, 3, 64 * MIB, queues={"disk_reserve_bytes": RESERVE_BYTES}, **config)
    for n in c.nodes:
        n.launcher = ["env", f"LD_PRELOAD={os.path.abspath(library)}"]
        if tmpfs:
            bulk.limit_disk(n, 64 * MIB)
    return c


def slow_down(node, delay_ms):
    """Delays all syncs of a node, including those of Raft."""
    with open(os.path.join(node.dir, "slow-sync"), "wb") as f:
        f.truncate(delay_ms)


def fill(node):
    """Takes a node's free space down to a quarter of the reserve, and returns the file that does so."""
    data = f"/proc/{node.process.pid}/root{node.data}"
    space = os.statvfs(data)
    with open(f"{data}/other", "wb") as f:
        os.posix_fallocate(f.fileno(), 0, space.f_bavail * space.f_frsize - RESERVE_BYTES // 4)
    return f.name

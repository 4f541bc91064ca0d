# SPDX-License-Identifier: Apache-2.0
"""Finds the threads of a node's shards, and reads their CPU time."""
from pathlib import Path


def shard_threads(node):
    """Returns the thread ids of the shards, in the order of the shards."""
    names = {int(task.name): (task / "comm").read_text() for task in Path(f"/proc/{node.process.pid}/task").iterdir()}
    return sorted((thread for thread, name in names.items() if "worker" in name), key=names.get)


def thread_seconds(thread):
    """Returns the CPU time of one thread."""
    return int(Path(f"/proc/{thread}/task/{thread}/schedstat").read_text().split()[0]) / 1e9

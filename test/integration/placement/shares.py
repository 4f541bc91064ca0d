# SPDX-License-Identifier: Apache-2.0
"""Counts the dispatchers and the copies that each node of a cluster has."""
import collections

from harness import bulk
from harness.common import wait_until


def wait_slowly(what, condition):
    """Waits for a condition that takes seconds to come true, and that asks every node."""
    wait_until(what, condition, 120, pause_max_s=0.5)


def ctl(node, *args):
    """Runs ringpostctl for the whole cluster."""
    return node.run_ctl(*args, status=None).stdout


def rows(c):
    """Returns the dispatchers' own descriptions of the queues that are served."""
    return {name: row for n in c.running() for name, row in bulk.durable_queues(n).items()
            if row["state"] in ("ok", "degraded")}


def shares(c):
    """Returns the numbers of dispatchers and of copies in sync, each in the order of the nodes."""
    found, ids = rows(c).values(), [int(n.id(), 16) for n in c.nodes]
    counts = [collections.Counter(int(copy["node"], 16) for row in found for copy in row["copies"] if copy["state"] in states)
              for states in (["dispatcher"], ["dispatcher", "in sync"])]
    return [[count[i] for i in ids] for count in counts]


def wait_even(c, names):
    def is_even():
        return all(sum(counts) == total and all(abs(n * len(counts) - total) <= total / 5 for n in counts)
                   for counts, total in zip(shares(c), (len(names), 3 * len(names))))
    wait_slowly("every node has its share", lambda: "no move" in ctl(c.nodes[0], "rebalance", "--dry-run") and is_even())

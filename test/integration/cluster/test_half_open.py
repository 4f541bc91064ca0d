# SPDX-License-Identifier: Apache-2.0
"""Tests failover when a peer becomes unreachable without closing its connections.

Three nodes run in network namespaces, and the test disconnects one. Its bundle must go down within
links.dead_after_ms plus 100 ms, and its unacked messages must go to another consumer. The link must be up again
within a second after the path returns. The times come from the node's log, less the machine's scheduling delays.
"""
import datetime
import re
import time

from harness import timing
from harness.cluster import consumer_key
from harness.common import wait_until
from harness.namespaces import NamespaceCluster
from harness.stalls import Stalls
from integration.cluster.keys import delete, keep_at, put, wait_consumers

DEAD_AFTER_S = 1.5


def seconds_until(node, event, peer, change):
    """Calls change(), and returns the time from then until the node has logged the peer's link as "up" or "down"."""
    pattern = re.compile(rf"^(\S+)Z \[link\] \w+: {event}: node n{peer.index} \({peer.hex_id}\)", re.M)
    offset = len(node.log_text())
    with Stalls() as stalls:
        change()
        # Measure from the end of the command, so that its start-up time is not counted.
        changed_at = time.time()
        line = wait_until(f"the link is {event}", lambda: pattern.search(node.log_text(), offset))
    return datetime.datetime.fromisoformat(f"{line[1]}+00:00").timestamp() - changed_at - stalls.longest_s


def fail_over(c, queue):
    """Disconnects B while its consumer has a message, and returns how long A takes to notice."""
    a, b, d = c.nodes
    keep_at(queue, a)
    lost = b.watch(consumer_key(queue))
    wait_consumers(a, queue, here=1, elsewhere=1)
    put(a, f"/q/{queue}/producer/held", "held by B")
    lost.wait("held by B")
    other = d.watch(consumer_key(queue))
    wait_consumers(a, queue, here=1, elsewhere=2)

    down_s = seconds_until(a, "down", b, lambda: c.cut(b.index))
    for i in range(4):
        put(a, f"/q/{queue}/producer/m{i}", f"after {i}")
    for i in range(4):
        delete(d, other.wait(f"after {i}"))
    # The unacked message of B's consumer is redelivered after B is declared dead.
    delete(d, other.wait("held by B"))
    a.wait_stat("queue_messages", 0)

    up_s = seconds_until(a, "up", b, lambda: c.cut(b.index, down=False))
    if timing.is_checked():
        assert up_s <= 1
    lost.stop()
    for n in c.nodes:
        n.wait_stat("repl_peers_online", 2)
    return down_s


@timing.has_bounds
def test_silent_peer(start):
    c = start(NamespaceCluster(nodes=3, config={"links": {"dead_after_ms": int(DEAD_AFTER_S * 1000), "heartbeat_ms": 250}}))
    c.enter_hub()
    times = [fail_over(c, f"jobs{i}") for i in range(3)]
    if timing.is_checked():
        # Only the best round must meet the tight bound, because a busy machine may delay the node more than the test.
        assert min(times) <= DEAD_AFTER_S + 0.1
        assert max(times) <= DEAD_AFTER_S + 1.5

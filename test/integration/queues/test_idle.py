# SPDX-License-Identifier: Apache-2.0
"""Checks that the cluster forgets unused queues, which would otherwise count towards the limits and quotas for ever."""
from harness.common import wait_until
from harness.members import SmallCluster


def test_queue_that_was_lost_in_a_crash(start):
    cluster = start(SmallCluster(queues={"idle_s": 1}))
    dispatcher = cluster.nodes[0]
    dispatcher.define("orders", durability="memory")
    dispatcher.put("/q/orders/p/k", "lost")
    for n in cluster.nodes:
        n.wait_dispatcher("orders")
    cluster.restart(dispatcher)
    for n in cluster.nodes:
        wait_until(f"{n.name} has no record of the queue", lambda: not n.keys("/q/orders"))

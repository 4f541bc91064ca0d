#!/usr/bin/python3
# SPDX-License-Identifier: Apache-2.0
"""A queue fails over if a copy crashes while the dispatcher cannot reach the Raft leader. Usage: raft_cut.py APP_DIR"""
import os
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.realpath(__file__)), "..", "harness"))
from cluster import need
from members import wait_until
from partitions import PEER_PORT, PartitionedCluster, dropping

# A long election timeout keeps the leader in place on a busy machine.
CONFIG = {"election_timeout": 2000, "dpdk": {"hugepages": "off", "memory_mib": 80},
          "queues": {"rebalance_s": 0, "policies": [{"match": "q", "durability": "replicated", "copies": 5}]}}

need("ip", "nft")
with PartitionedCluster(sys.argv[1], 5, CONFIG) as c:
    c.enter_hub()
    c.wait_ready()
    leader = c.leader()
    dispatcher, crashing, survivor, _ = c.followers()
    wait_until("the queue takes a message", 60, lambda: dispatcher.put("/q/q/p/1", "v"))
    wait_until("all copies are in sync", 60, lambda: dispatcher.ctl("copies").count("in sync") == 4)
    paths = [(dispatcher, leader), (leader, dispatcher)]
    with dropping(paths, f"tcp dport {PEER_PORT}"):
        wait_until("the dispatcher has no leader", 60, lambda: "leader" not in dispatcher.status())
        crashing.kill()
        wait_until("the queue takes a message again", 60, lambda: survivor.put("/q/q/p/2", "v"))
    for n in c.running():
        n.kill()

#!/usr/bin/python3
# SPDX-License-Identifier: Apache-2.0
"""Checks that a node tells systemd about the recovery of its durable queues. Usage: recovery_status.py APP_DIR"""
import os
import socket
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.realpath(__file__)), "..", "harness"))
from members import RaftCluster

with RaftCluster(sys.argv[1], 1, {"queues": {"policies": [{"match": "disk", "durability": "disk"}]}}) as c:
    c.wait_ready()
    node = c.nodes[0]
    node.put("/q/disk/p/0", "v")
    node.kill()
    path = os.path.join(c.dir, "notify")
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        manager.bind(path)
        manager.settimeout(60)
        node.prefix = ["env", f"NOTIFY_SOCKET={path}"]
        node.start()
        messages = []
        while not messages or "READY" not in messages[-1]:
            assert len(messages) < 1000, messages
            messages.append(dict(line.split("=", 1) for line in manager.recv(4096).decode().splitlines()))
    assert messages[0]["STATUS"].startswith("Recovering the durable queues"), messages
    assert int(messages[0]["EXTEND_TIMEOUT_USEC"]) > 0, messages

# SPDX-License-Identifier: Apache-2.0
"""Enqueues each line of standard input as a message: producer.py ENDPOINTS QUEUE"""
import sys
import uuid

from client import Client

endpoints, queue = sys.argv[1:]
client = Client(endpoints)
for line in sys.stdin.buffer:
    # A retry can enqueue the message twice. With a unique message key, the dedup_s policy prevents that.
    client.put(f"/q/{queue}/producer/{uuid.uuid4()}".encode(), line.rstrip(b"\n"))

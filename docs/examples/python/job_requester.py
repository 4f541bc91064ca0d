# SPDX-License-Identifier: Apache-2.0
"""Submits a job and prints its response chunks: job_requester.py ENDPOINTS QUEUE TEXT"""
import json
import signal
import sys
import uuid

import grpc

from client import Client

TTL_S = 60

endpoints, queue, text = sys.argv[1:]
signal.alarm(TTL_S + 10)  # ends the program if no node is left to report the deadline
client = Client(endpoints)
reply_queue = f"replies-{uuid.uuid4()}"
client.subscribe(reply_queue)

job = {"v": 1, "ttl_ms": TTL_S * 1000, "reply_to": reply_queue, "data": text}
try:
    client.put(f"/q/{queue}/producer/{uuid.uuid4()}".encode(), json.dumps(job).encode())
except grpc.RpcError as error:
    if error.code() != grpc.StatusCode.ALREADY_EXISTS:  # an earlier attempt has succeeded
        raise

expected = 0
for _, value in client.messages():  # chunks need no ack
    chunk = json.loads(value)
    if "error" in chunk:
        sys.exit(f"the job failed: {chunk['error']['code']}: {chunk['error']['reason']}")
    if chunk["seq"] < expected:
        continue  # a failover has repeated this chunk
    if chunk["seq"] > expected:
        sys.exit(f"chunk {expected} was lost")
    if chunk.get("final"):
        break
    print(chunk["data"], flush=True)
    expected += 1

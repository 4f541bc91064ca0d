# SPDX-License-Identifier: Apache-2.0
"""Runs jobs, and streams back each word of a job in upper case: job_worker.py ENDPOINTS QUEUE"""
import json
import sys
import time

import grpc

from client import Client


def send(key, chunk):
    """Puts a response chunk. Returns False if the job has ended, for example by cancellation."""
    try:
        client.put(key, json.dumps(chunk).encode())
        return True
    except grpc.RpcError as error:
        if error.code() != grpc.StatusCode.FAILED_PRECONDITION:
            raise
        return False


endpoints, queue = sys.argv[1:]
client = Client(endpoints)
client.subscribe(queue)
for key, value in client.messages():
    job = json.loads(value)
    # Chunks go to the reply queue under the job's message key, the last part of the delivered key.
    reply_key = f"/q/{job['reply_to']}/producer/".encode() + key.rsplit(b"/", 1)[1]
    words = job["data"].split()
    for seq, word in enumerate(words):
        time.sleep(0.1)  # the work
        if not send(reply_key, {"v": 1, "seq": seq, "data": word.upper()}):
            break
    else:
        send(reply_key, {"v": 1, "seq": len(words), "final": True})  # also acknowledges the job

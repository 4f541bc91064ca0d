# SPDX-License-Identifier: Apache-2.0
"""Prints and acknowledges each message of a queue: worker.py ENDPOINTS QUEUE"""
import sys

import grpc

from client import Client

endpoints, queue = sys.argv[1:]
client = Client(endpoints)
client.subscribe(queue, ";prefetch=1")  # take one message at a time
for key, value in client.messages():
    print(value.decode(errors="replace"), flush=True)  # the work, which must be idempotent
    try:
        client.delete(key)  # acknowledge only after the work is done
    except grpc.RpcError as error:
        if error.code() != grpc.StatusCode.FAILED_PRECONDITION:  # another consumer has the message now
            raise

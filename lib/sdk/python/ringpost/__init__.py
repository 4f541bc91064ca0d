# SPDX-License-Identifier: Apache-2.0
"""Submits and runs jobs on a Ringpost cluster, through the cluster's NATS listeners.

    async with ringpost.connect("nats://localhost:4222") as rp:
        async for chunk in rp.stream("llm", b"two pizzas", timeout=30):
            print(chunk)

connect() returns a client for asyncio, and connect_blocking() returns one for ordinary threads.
"""
from ._blocking import BlockingClient, BlockingStream, connect_blocking
from ._client import Client, connect
from ._protocol import JobError, Reject
from ._requester import Stream
from ._slots import Slots
from ._worker import Handler, Job

__all__ = ["BlockingClient", "BlockingStream", "Client", "Handler", "Job", "JobError", "Reject", "Slots", "Stream",
           "connect", "connect_blocking"]

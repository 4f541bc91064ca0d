# SPDX-License-Identifier: Apache-2.0
"""Runs Python functions, or handlers of bytes, as jobs and tasks on a Ringpost cluster.

    app = ringpost.App()

    @app.function
    def add(a: int, b: int) -> int:
        return a + b

    print(add.submit(1, 2).result())    # `ringpost worker MODULE:app` runs the function

App is built on a client that exchanges bytes through the cluster's NATS listeners:

    async with ringpost.connect("nats://localhost:4222") as rp:
        async for chunk in rp.stream("llm", b"two pizzas", timeout=30):
            print(chunk)

connect() returns such a client for asyncio, and connect_blocking() returns one for ordinary threads.
"""
from . import codes
from ._app import App
from ._blocking import BlockingClient, BlockingStream, BlockingTask, connect_blocking
from ._client import Client, connect
from ._functions import BatchFunction, Function, FunctionTask, GeneratorFunction
from ._history import TaskAttempt, TaskHistory
from ._job import Handler, Job
from ._protocol import DeviceLost, Fail, FieldsOnly, IdReused, JobError, Reject, Retry, TaskFailed
from ._requester import Stream
from ._runs import Hook, Run, current_job, process_index, progress
from ._slots import Slots
from ._tasks import ListedTask, Task, TaskPage, TaskStatus

__version__ = "0.12.0"

__all__ = ["App", "BatchFunction", "BlockingClient", "BlockingStream", "BlockingTask", "Client", "DeviceLost", "Fail",
           "FieldsOnly", "Function", "FunctionTask", "GeneratorFunction", "Handler", "Hook", "IdReused", "Job", "JobError",
           "ListedTask", "Reject", "Retry", "Run", "Slots", "Stream", "Task", "TaskAttempt", "TaskFailed", "TaskHistory",
           "TaskPage", "TaskStatus", "codes", "connect", "connect_blocking", "current_job", "process_index", "progress"]

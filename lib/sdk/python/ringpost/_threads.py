# SPDX-License-Identifier: Apache-2.0
"""Makes blocking calls from an event loop, whose default executor the application may have filled."""
import asyncio
import concurrent.futures
import contextvars
import threading
from collections.abc import Callable
from typing import TypeVar

T = TypeVar("T")


def in_daemon_thread(function: Callable[[], T], name: str) -> asyncio.Future[T]:
    """Works as asyncio.to_thread(), but takes no thread of a pool, and does not delay the end of the process."""
    def run() -> None:
        try:
            outcome.set_result(function())
        except StopIteration as error:
            outcome.set_exception(RuntimeError(repr(error)))  # A future of asyncio refuses this exception.
        except BaseException as error:
            outcome.set_exception(error)

    outcome: concurrent.futures.Future[T] = concurrent.futures.Future()
    outcome.set_running_or_notify_cancel()
    threading.Thread(target=contextvars.copy_context().run, args=(run,), name=name, daemon=True).start()
    return asyncio.wrap_future(outcome)

# SPDX-License-Identifier: Apache-2.0
"""Keeps a call of sys.exit() in an asyncio task of a function from ending the worker's event loop.

A function starts such a task with gather() or wait_for(), for example. asyncio would leave its loop for the SystemExit.
"""
import asyncio
from collections.abc import Coroutine, Generator
from typing import Any

from ._failures import text_of
from ._runs import current_run


class _Contained(Coroutine[Any, Any, Any]):
    """A coroutine that raises RuntimeError in place of SystemExit. An `async def` would not pass on an early cancellation."""

    def __init__(self, coroutine: Coroutine[Any, Any, Any]) -> None:
        self._coroutine = coroutine

    def __getattr__(self, name: str) -> Any:
        return getattr(self._coroutine, name)

    def __await__(self) -> Generator[Any, None, Any]:
        return self._coroutine.__await__()

    def send(self, value: Any) -> Any:
        try:
            return self._coroutine.send(value)
        except SystemExit as error:
            raise RuntimeError(text_of(error, with_type=False)) from error

    def throw(self, *exception: Any) -> Any:
        try:
            return self._coroutine.throw(*exception)
        except SystemExit as error:
            raise RuntimeError(text_of(error, with_type=False)) from error

    def close(self) -> None:
        self._coroutine.close()


class _Factory:
    """Changes the tasks that functions start. The loop's earlier factory still makes all tasks."""

    def __init__(self, earlier: Any) -> None:
        self._earlier = earlier

    def __call__(self, loop: asyncio.AbstractEventLoop, coroutine: Any, /, **options: Any) -> Any:
        if current_run.get() and asyncio.iscoroutine(coroutine):
            coroutine = _Contained(coroutine)
        return self._earlier(loop, coroutine, **options) if self._earlier else asyncio.Task(coroutine, loop=loop, **options)


def contain_exits() -> None:
    """Prepares the running loop, for good, because a function's tasks can outlive the worker."""
    loop = asyncio.get_running_loop()
    if not isinstance(loop.get_task_factory(), _Factory):
        loop.set_task_factory(_Factory(loop.get_task_factory()))

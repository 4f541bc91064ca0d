# SPDX-License-Identifier: Apache-2.0
"""Runs an app's start hooks in a process that is about to run functions."""
import asyncio
import concurrent.futures
import contextlib
import inspect
import threading
from collections.abc import Awaitable, Callable, Collection, Iterable, Iterator
from typing import NamedTuple

from ._failures import text_of
from ._log import log
from ._threads import in_daemon_thread

# A start is logged when it has lasted for so long, and again whenever that time has doubled.
_SLOW_START_S = 10


class StartError(RuntimeError):
    """Reports that a start hook has failed, or that a child process cannot start."""


class StartHook(NamedTuple):
    """A function of App.on_start(), with its queue or None for every queue."""

    function: Callable[[], object]
    queue: str | None

    def applies_to(self, queues: Collection[str]) -> bool:
        """Returns true if a process that runs the functions of these queues needs the hook."""
        return bool(queues) if self.queue is None else self.queue in queues

    async def run(self) -> None:
        """Runs an async hook on the event loop, and a blocking hook in a thread. Raises StartError."""
        try:
            with logging_delay(f"the start hook {self._name()}() still runs"):
                result = await in_daemon_thread(self.function, "ringpost-start")
                if inspect.isawaitable(result):
                    await result
        except (Exception, SystemExit) as error:
            raise self._failure(error) from error

    def run_blocking(self) -> None:
        """Runs a blocking hook in the calling thread, and an async hook on a loop of its own. Raises StartError."""
        async def finish(result: Awaitable[object]) -> None:
            await result

        try:
            result = self.function()
            if inspect.isawaitable(result):
                # The calling thread may already have an event loop.
                with concurrent.futures.ThreadPoolExecutor(1) as thread:
                    thread.submit(asyncio.run, finish(result)).result()
        except (Exception, SystemExit) as error:
            raise self._failure(error) from error

    def _name(self) -> str:
        return getattr(self.function, "__name__", type(self.function).__name__)

    def _failure(self, error: BaseException) -> StartError:
        failure = StartError(f"the start hook {self._name()}() has failed with {text_of(error, with_type=True)}")
        log.error("%s", failure, exc_info=error)
        return failure


class PendingHooks:
    """The hooks that have not run yet, for any number of threads without a worker's event loop."""

    def __init__(self, hooks: Iterable[StartHook]) -> None:
        self._hooks = list(hooks)
        self._lock = threading.RLock()

    def run_for(self, queue: str) -> None:
        """Runs the hooks that the functions of a queue still need. Raises StartError."""
        with self._lock:
            needed = [hook for hook in self._hooks if hook.applies_to([queue])]
            # A hook may call a function itself, and must not run again for that call.
            self._hooks = [hook for hook in self._hooks if hook not in needed]
            for hook in needed:
                hook.run_blocking()


@contextlib.contextmanager
def logging_delay(state: str) -> Iterator[None]:
    """Logs the state of a start for as long as the block lasts. The block must run on the event loop."""
    timer: asyncio.TimerHandle

    def report(elapsed_s: float) -> None:
        nonlocal timer
        log.info("%s after %g s", state, elapsed_s)
        timer = loop.call_later(elapsed_s, report, 2 * elapsed_s)

    loop = asyncio.get_running_loop()
    timer = loop.call_later(_SLOW_START_S, report, _SLOW_START_S)
    try:
        yield
    finally:
        timer.cancel()

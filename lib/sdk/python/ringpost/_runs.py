# SPDX-License-Identifier: Apache-2.0
"""What surrounds one run of a function: its hooks, and its access to the job or task."""
import contextlib
import contextvars
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import AbstractAsyncContextManager, AbstractContextManager
from typing import NamedTuple

from . import _helper_threads
from ._job import Job


class Run(NamedTuple):
    """One execution of a function, as a hook sees it.

    Attributes:
        function: The function's name.
        queue: The function's queue.
        jobs: The job or task. A batch has one for each item.
        is_batch: True for a batch function, even if the batch has only one item.
        is_async: True if the function runs on an event loop.
        is_in_process: True under ringpost.testing.in_process().
    """

    function: str
    queue: str
    jobs: Sequence[Job]
    is_batch: bool
    is_async: bool
    is_in_process: bool


class Hook:
    """Adds behaviour to all functions of an App. A subclass overrides the methods that it needs.

        class Timing(ringpost.Hook):
            @contextlib.contextmanager
            def wrap(self, run):
                began = time.monotonic()
                yield
                print(run.function, time.monotonic() - began)
    """

    def add_headers(self, headers: dict[str, str]) -> None:
        """Adds to the headers of a job or task before its submission. Runs in the caller's thread and context."""

    def wrap(self, run: Run) -> AbstractContextManager[object]:
        """Returns a context manager that surrounds the run, in the function's own thread and context.

        An exception of the context manager counts as the function's. The context manager must not suppress one.
        """
        return contextlib.nullcontext()

    def awrap(self, run: Run) -> AbstractAsyncContextManager[object]:
        """Replaces wrap() for async functions. Override this method if the hook has to wait. The default uses wrap()."""
        return _entered(self.wrap(run))


current_run: contextvars.ContextVar[Run | None] = contextvars.ContextVar("ringpost.run", default=None)
# A child process sets its index before it imports the application.
child_index = 0
# The call that a child process is running, for the threads that lack the context of that call.
child_run: Run | None = None


def process_index() -> int:
    """Returns the index of this child of `ringpost worker --processes N`, from 0 to N - 1, for example to choose a GPU.

    Each queue numbers its own children, and a replacement has the index of its predecessor. Any other process gets 0.
    """
    return child_index


def current_job() -> Job:
    """Returns the job or task for which the calling function runs, with its `attempt`, `headers` and `cancelled`.

    A plain call, as in a unit test, gets a job that is on its first attempt and is never cancelled. So does a thread
    that the function has started, except in a child process, where all threads get the job of the running call.

    Raises:
        RuntimeError: The function is a batch function, which runs for several jobs.
    """
    own_run = current_run.get()
    run = own_run or child_run
    if run is None:
        return Job(b"")
    if run.is_batch:
        raise RuntimeError(f"the batch function {run.function}() has no single job; put what it needs into its items")
    if own_run is None:
        _helper_threads.note_question(run.jobs[0].cancelled)
    return run.jobs[0]


def progress(value: str | bytes | float = "") -> None:
    """Reports that the calling function makes progress, which restarts the ack timeout of its task.

    The task's status shows the first 256 bytes of `value` as a text. An empty text keeps the last value.
    A function may call this at any rate. A batch reports for all its items, and a plain call reports nothing.
    """
    run = current_run.get() or child_run
    for job in run.jobs if run else ():
        job.progress(value)


def running(run: Run, hooks: Sequence[Hook]) -> AbstractContextManager[None]:
    """Surrounds a blocking function, which must have a context of its own."""
    current_run.set(run)
    return _hooked(run, hooks) if hooks else contextlib.nullcontext()


def arunning(run: Run, hooks: Sequence[Hook]) -> AbstractAsyncContextManager[None]:
    """Surrounds an async function, which must have a task of its own."""
    current_run.set(run)
    return _ahooked(run, hooks) if hooks else contextlib.nullcontext()


@contextlib.contextmanager
def _hooked(run: Run, hooks: Sequence[Hook]) -> Iterator[None]:
    with contextlib.ExitStack() as stack:
        for hook in hooks:
            stack.enter_context(hook.wrap(run))
        yield
        return
    raise _suppression(run)


@contextlib.asynccontextmanager
async def _ahooked(run: Run, hooks: Sequence[Hook]) -> AsyncIterator[None]:
    async with contextlib.AsyncExitStack() as stack:
        for hook in hooks:
            await stack.enter_async_context(hook.awrap(run))
        yield
        return
    raise _suppression(run)


@contextlib.asynccontextmanager
async def _entered(manager: AbstractContextManager[object]) -> AsyncIterator[None]:
    with manager:
        yield


def _suppression(run: Run) -> RuntimeError:
    return RuntimeError(f"a hook has suppressed an exception of {run.function}(), which leaves no result; raise it again")

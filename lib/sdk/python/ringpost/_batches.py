# SPDX-License-Identifier: Apache-2.0
"""Collects the deliveries of a batch function, and runs one batch at a time.

Each item is an ordinary delivery with a slot and a handler, which waits for the item's result. A batch has whatever waits
when the previous batch ends, so an idle worker adds no delay, and a busy worker's batches grow by themselves.
"""
import asyncio
import collections
import contextvars
from concurrent.futures import ThreadPoolExecutor

from . import _exit
from ._connection import TICK_S
from ._definition import Definition
from ._failures import NotBegun, Raised, TimeLimitExceeded, drop_tracebacks
from ._job import Job
from ._log import log
from ._protocol import Retry

# How long a function may keep running after its time limit before it counts as stuck, unless exit_if_stuck is set.
OVERSTAY_S = 5


class _Item:
    """One delivery, from its arrival until its handler ends."""

    def __init__(self, job: Job, value: object) -> None:
        self.job = job
        self.value = value
        # An item that has been tried before may be what failed, or what hung an earlier worker.
        self.runs_alone = job.attempt > 1
        # The function's value for this item, or Raised.
        self.outcome: asyncio.Future[object] = asyncio.get_running_loop().create_future()

    def settle(self, outcome: object) -> None:
        if not self.outcome.done():
            self.outcome.set_result(outcome)


class Batcher:
    """The handler of one batch function in one worker. All methods run on the worker's event loop."""

    def __init__(self, definition: Definition) -> None:
        self._definition = definition
        # The second half of the slots collects the next batch while one runs.
        self.slots = 2 * definition.batch_size
        self._waiting: collections.deque[_Item] = collections.deque()
        # The items of the running batch that are still wanted, and the function's run.
        self._wanted: set[_Item] = set()
        self._run: asyncio.Future[list[object] | Raised] | None = None
        self._drainer: asyncio.Task[None] | None = None
        self._thread = ThreadPoolExecutor(1, "ringpost-batch")

    def close(self) -> None:
        """Ends the thread after its batch."""
        self._thread.shutdown(wait=False)

    async def handle(self, job: Job) -> bytes:
        """Adds a delivery to a coming batch, and returns its result."""
        value, = self._definition.arguments_of(job).values()
        item = _Item(job, value)
        self._waiting.append(item)
        if self._drainer is None or self._drainer.done():
            # The task begins after the handlers of the other deliveries that have arrived together with this one.
            self._drainer = asyncio.create_task(self._drain())
        try:
            outcome = await item.outcome
        except asyncio.CancelledError:
            await self._withdraw(item)
            raise
        if isinstance(outcome, Raised):
            raise outcome.error
        return self._definition.result_of(outcome)

    async def _withdraw(self, item: _Item) -> None:
        """Takes a cancelled item out. Only the last item of a running batch cancels the batch."""
        if item in self._waiting:
            self._waiting.remove(item)
        run, was_last = self._run, self._wanted == {item}
        self._wanted.discard(item)
        if run is None or not was_last:
            return
        self._cancel(run)
        # The item keeps its slot as any cancelled handler does, so the worker and the node notice a stuck batch.
        while not run.done():
            await asyncio.wait([run], timeout=TICK_S)
            while _exit.has_begun() and self._waiting:
                self._waiting.popleft().settle(Raised(NotBegun()))

    async def _drain(self) -> None:
        while self._waiting:
            batch = self._take_batch()
            if not batch:
                continue
            try:
                outcome = await self._run_within_limit(batch)
            except Exception as error:  # Python cannot start the thread.
                outcome = Raised(error)
            self._distribute(batch, outcome)
            del outcome  # The next batch may need the memory.
            # The handlers hand in their results before the next batch takes the interpreter.
            await asyncio.sleep(0)

    def _take_batch(self) -> list[_Item]:
        batch = [self._waiting.popleft()]
        while self._waiting and len(batch) < self._definition.batch_size:
            if batch[0].runs_alone or self._waiting[0].runs_alone:
                break
            batch.append(self._waiting.popleft())
        return [item for item in batch if not item.outcome.done()]

    async def _run_within_limit(self, batch: list[_Item]) -> list[object] | Raised:
        jobs, values = [item.job for item in batch], [item.value for item in batch]
        run: asyncio.Future[list[object] | Raised]
        if self._definition.is_async:
            run = asyncio.create_task(self._run_async(jobs, values))
        else:
            context = contextvars.copy_context()
            run = asyncio.wrap_future(self._thread.submit(context.run, self._run_blocking, jobs, values))
        self._run, self._wanted = run, set(batch)
        limit_s = self._definition.time_limit_s
        await asyncio.wait([run], timeout=limit_s)
        if limit_s is not None and not run.done():
            await self._enforce(limit_s, batch, run)
        await asyncio.wait([run])
        self._run, self._wanted = None, set()
        return Raised(asyncio.CancelledError()) if run.cancelled() else run.result()

    async def _enforce(self, limit_s: float, batch: list[_Item], run: asyncio.Future[list[object] | Raised]) -> None:
        """Acts on a batch that has reached its time limit. Only an item that has run alone is known to be the cause."""
        error: Exception = TimeLimitExceeded(limit_s)
        if len(batch) > 1:
            self._cancel(run)
            await asyncio.wait([run], timeout=OVERSTAY_S)
            error = Retry(reason=f"a batch of {len(batch)} items has exceeded the time limit of {limit_s:g} s")
        if not run.done():
            for item in batch:
                item.job._expire(error)

    def _distribute(self, batch: list[_Item], outcome: list[object] | Raised) -> None:
        wanted = [item for item in batch if not item.outcome.done()]
        if not isinstance(outcome, Raised):
            for item, value in zip(batch, outcome):
                item.settle(value)
        elif not wanted:
            drop_tracebacks(outcome.error)
        elif len(batch) == 1 or isinstance(outcome.error, (SystemExit, KeyboardInterrupt)):
            for item in wanted:
                item.settle(outcome)
        else:
            log.warning("%s() has failed on a batch of %d items with %r; repeating the items one by one",
                        self._definition.name, len(batch), outcome.error)
            drop_tracebacks(outcome.error)
            for item in reversed(wanted):
                self._repeat_alone(item)

    def _repeat_alone(self, item: _Item) -> None:
        try:
            # The failed run may have changed the value.
            item.value, = self._definition.arguments_of(item.job).values()
        except Exception as error:
            item.settle(Raised(error))
        else:
            item.runs_alone = True
            self._waiting.appendleft(item)

    def _cancel(self, run: asyncio.Future[list[object] | Raised]) -> None:
        # A cancelled future would hide that its thread still runs.
        if self._definition.is_async:
            run.cancel()

    def _run_blocking(self, jobs: list[Job], values: list[object]) -> list[object] | Raised:
        try:
            return self._definition.run_batch(jobs, values)
        except BaseException as error:
            return Raised(error)

    async def _run_async(self, jobs: list[Job], values: list[object]) -> list[object] | Raised:
        try:
            return await self._definition.arun_batch(jobs, values)
        except (Exception, SystemExit) as error:
            return Raised(error)

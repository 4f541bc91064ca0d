# SPDX-License-Identifier: Apache-2.0
"""Runs a handler for each job and plain message of a queue, as docs/reference/nats-jobs.md describes."""
import asyncio
import concurrent.futures
import contextlib
import contextvars
import enum
import inspect
import math
import os
import re
import secrets
import sys
import threading
import time
import traceback
import urllib.parse
from collections.abc import AsyncIterable, Awaitable, Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any, NoReturn, TypeGuard

from nats.aio.msg import Msg

from ._connection import Connection, Session
from ._dialer import log
from ._protocol import WINDOW_BYTES, WINDOW_CHUNKS, Bytes, JobError, check_bytes, client_error, join_chunks

# The limits of one message, which are also the distance between two requests for a confirmation.
_BATCH_BYTES = 64 << 10
_BATCH_CHUNKS = 256
# The size of the chunks that carry a result which is too large for one chunk.
_PIECE_BYTES = 256 << 10
_REASON_BYTES = 4096
_CODE = re.compile(r"[!-~]{1,255}")
_RESEND_S = 0.1
# How long a generator may keep the event loop before its chunks are written and other tasks run.
_SLICE_S = 0.0005
# How long after its deadline a job is dropped without the node's event.
_LATE_S = 1
# How long a worker that has nothing more to run tries to hand in its results and to leave.
_LEAVE_S = 5
_RETRY_MIN_MS = 1000
_RETRY_MAX_MS = 60000
_CANCELLATIONS = (asyncio.CancelledError, concurrent.futures.CancelledError)
_NO_RESULT = object()


class Job:
    """A job or a plain message, as its handler receives it.

    Attributes:
        data: The body.
        headers: The headers of the requester or producer. A repeated name has its last value.
        attempt: 1 for the first delivery, 2 for the second, and so on.
        key: The message key of a plain message, and None for a job.
        cancelled: True when the result is no longer wanted. A blocking function can poll this attribute.
    """

    def __init__(self, data: bytes, headers: dict[str, str] | None = None, attempt: int = 1,
                 time_left: float = math.inf, key: str | None = None) -> None:
        self.data = data
        self.headers = headers or {}
        self.attempt = attempt
        self.key = key
        self.cancelled = False
        self._deadline = time.monotonic() + time_left

    @property
    def time_left(self) -> float:
        """The seconds from now until the deadline, and at least 0. A plain message has math.inf."""
        return max(0.0, self._deadline - time.monotonic())


Handler = Callable[[Job], AsyncIterable[Bytes] | Awaitable[Bytes | None] | Iterator[Bytes] | Bytes | None]


class ChunkTooLarge(JobError):
    """Fails a job with its code like a handler's own JobError, but is logged as a fault of the handler."""


class Response:
    """What a handler has produced for one delivery, until the node has confirmed all of it."""

    # The numbers of the first unconfirmed chunk and of the first chunk that this session has not carried.
    confirmed = 0
    sent = 0
    unconfirmed_bytes = 0
    # What has been sent since the last request for a confirmation.
    unsynced_bytes = 0
    unsynced_chunks = 0
    # The last element of `chunks` is the final chunk.
    final = False
    # The command `error`, `ack` or `retry` that follows the chunks, with its payload.
    outcome: tuple[str, bytes] | None = None
    flush_due = False
    resend_due = False
    credit: asyncio.Future[None] | None = None
    task: asyncio.Task[None]

    def __init__(self, session: Session, delivery: str, job: Job) -> None:
        self.session = session
        self.id = delivery
        self.job = job
        self.chunks: list[bytes] = []

    def add(self, value: object) -> bool:
        """Appends a chunk, and returns true if the handler must then wait for credit."""
        if self.job.cancelled:
            raise asyncio.CancelledError
        if self.job.key is not None:
            return False
        chunk = check_bytes("a chunk or result of the handler", value)
        if len(chunk) > self.session.message_bytes:
            raise ChunkTooLarge("TOO_LARGE", f"a chunk has {len(chunk)} bytes, and the node accepts "
                                             f"{self.session.message_bytes}; yield smaller chunks")
        self.chunks.append(chunk)
        self.unconfirmed_bytes += len(chunk)
        if not self.flush_due:
            self._flush_soon()
        return self.unconfirmed_bytes > WINDOW_BYTES or len(self.chunks) > WINDOW_CHUNKS

    async def wait_for_credit(self) -> None:
        """Waits until the unconfirmed chunks fit into the window."""
        while self.unconfirmed_bytes > WINDOW_BYTES or len(self.chunks) > WINDOW_CHUNKS:
            self.credit = self.session.connection.loop.create_future()
            await self.credit

    async def succeed(self, result: object) -> None:
        """Ends the job with the handler's result, or acks the message."""
        if self.job.key is not None:
            self._end(f"ack.{self.id}", b"")
            return
        data = b"" if result is None else check_bytes("a chunk or result of the handler", result)
        start = 0
        while len(data) - start > self.session.message_bytes:
            end = start + min(_PIECE_BYTES, self.session.message_bytes)
            self.add(data[start:end])
            await self.wait_for_credit()
            start = end
        self.add(data[start:])
        self.final = True

    def fail(self, error: BaseException) -> None:
        """Fails the job, or returns the message for a later attempt."""
        code, text = "WORKER_ERROR", _text_of(error)
        if _has_own_code(error):
            code, text = error.code, str(error.reason)
        reason = text.encode(errors="replace")[:_REASON_BYTES].decode(errors="ignore").encode()
        if self.job.key is None:
            self._end(f"error.{self.id}.{self.confirmed + len(self.chunks)}", code.encode() + b"\n" + reason)
        else:
            delay_ms = min(_RETRY_MIN_MS << min(self.job.attempt - 1, 16), _RETRY_MAX_MS)
            self._end(f"retry.{self.id}.{delay_ms}", reason)

    def confirm(self, count: int) -> None:
        """Drops the chunks before the number `count`."""
        # The final chunk stays until the job's end is confirmed, because only a repetition asks for that again.
        newly = min(count - self.confirmed, len(self.chunks) - self.final)
        if newly > 0:
            self.unconfirmed_bytes -= sum(map(len, self.chunks[:newly]))
            del self.chunks[:newly]
            self.confirmed += newly
            self.sent = max(self.sent, self.confirmed)
            if self.credit and not self.credit.done():
                self.credit.set_result(None)

    def resend(self) -> None:
        """Sends everything unconfirmed again, and asks for a confirmation."""
        self.resend_due = False
        self.sent = self.confirmed
        self._flush()
        if self.job.key is None and not (self.final or self.outcome or self.job.cancelled):
            self.session.command(f"sync.{self.id}.{self.sent}.0")

    def _end(self, verb: str, payload: bytes) -> None:
        self.outcome = (verb, payload[:self.session.message_bytes])
        if not self.flush_due:
            self._flush_soon()

    def _flush_soon(self) -> None:
        self.flush_due = True
        self.session.connection.defer(self._flush_if_due)

    def _flush_if_due(self) -> None:
        if self.flush_due:
            self._flush()

    def _flush(self) -> None:
        self.flush_due = False
        if self.job.cancelled or self.resend_due or not self.session.is_open:
            return
        chunks, start = self.chunks, self.sent - self.confirmed
        limit = min(_BATCH_BYTES, self.session.message_bytes)
        while start < len(chunks):
            end, size, most = start + 1, len(chunks[start]), min(len(chunks), start + _BATCH_CHUNKS)
            while end < most and (larger := size + 4 + len(chunks[end])) <= limit:
                end, size = end + 1, larger
            self.unsynced_bytes += size
            self.unsynced_chunks += end - start
            verb = "chunks"
            if self.final and end == len(chunks):
                verb = "final"
            elif self.unsynced_bytes >= _BATCH_BYTES or self.unsynced_chunks >= _BATCH_CHUNKS:
                verb = "sync"
                self.unsynced_bytes = self.unsynced_chunks = 0
            payload = chunks[start] if end == start + 1 else join_chunks(chunks[start:end])
            self.session.command(f"{verb}.{self.id}.{self.sent}.{end - start}", payload)
            self.sent += end - start
            start = end
        if self.outcome:
            self.session.command(*self.outcome)


class State(enum.Enum):
    """The states of a worker, in their order."""

    WORKING = enum.auto()
    STOPPING = enum.auto()  # The worker has asked for no further deliveries, and finishes its jobs.
    LEAVING = enum.auto()   # The worker has sent `close`, and ignores deliveries.


class Worker(Session):
    """One call of Client.work()."""

    def __init__(self, connection: Connection, queue: str, handler: Handler, slots: int,
                 capabilities: list[str]) -> None:
        super().__init__(connection)
        self._queue = queue
        self._handler = handler
        self._slots = slots
        self._capabilities = capabilities
        self._blocking = not any(inspect.iscoroutinefunction(function) or inspect.isasyncgenfunction(function)
                                 for function in (handler, type(handler).__call__))
        self._threads = ThreadPoolExecutor(slots, "ringpost-handler")
        # The node reuses the slot of a cancelled job at once, although the handler may still be cleaning up.
        self._free_slots = asyncio.Semaphore(slots)
        self._context = contextvars.copy_context()
        self._state = State.WORKING
        self._revision = 0
        self._responses: dict[str, Response] = {}
        self._tasks: set[asyncio.Task[None]] = set()
        self._busy_at = 0.0
        self._pid = os.getpid()
        # What run() raises when the worker has ended.
        self._error: BaseException | None = None
        self._done: asyncio.Future[None] = connection.loop.create_future()

    async def run(self) -> None:
        """Works until stop() has taken effect. Raises the exceptions of Client.work()."""
        self.connection.attach(self)
        try:
            await self._done
        finally:
            self.abort()
            if self._tasks:
                await asyncio.wait(self._tasks)
            self._threads.shutdown(wait=False, cancel_futures=True)
        if self._error is not None:
            raise self._error

    def stop(self) -> None:
        """Takes no further jobs, and leaves when the current ones have ended."""
        if self._state is State.WORKING:
            self._state = State.STOPPING
            self._busy_at = time.monotonic()
            self.command("stop")
            self._leave_if_idle()

    def describe(self) -> dict[str, object]:
        revision, self._revision = self._revision, self._revision or 1
        return {"role": "worker", "token": self.token, "queue": self._queue, "capabilities": self._capabilities,
                "slots": self._slots if self._state is State.WORKING or not revision else 0, "revision": revision}

    def on_open(self, details: dict[str, object]) -> None:
        if self._state is not State.WORKING:
            self.command("close" if self._state is State.LEAVING else "stop")
        for response in self._responses.values():
            response.resend()

    def on_event(self, words: list[str], message: Msg) -> None:
        verb = words[3]
        if verb == "job" or verb == "message":
            self._revision = max(self._revision, int(words[5]) + 1)
            if verb == "job":
                job = Job(message.data, message.headers, int(words[6]), int(words[7]) / 1000)
            else:
                job = Job(message.data, message.headers, int(words[6]), key=urllib.parse.unquote(".".join(words[7:])))
            self._start(words[4], job)
        elif verb == "confirmed":
            pairs = message.data.decode().split()
            for delivery, count in zip(pairs[::2], pairs[1::2]):
                if response := self._responses.get(delivery):
                    if count != "end":
                        response.confirm(int(count))
                    elif response.final or response.outcome:
                        del self._responses[delivery]
            self._leave_if_idle()
        elif verb == "revoked":
            self._revision = max(self._revision, int(words[5]) + 1)
            self._drop(words[4])
            self._leave_if_idle()
        elif verb == "resend" and (response := self._responses.get(words[4])) and not response.resend_due:
            response.resend_due = True
            self.connection.loop.call_later(_RESEND_S, response.resend)

    def on_closed(self, why: str, last: int, reason: str) -> None:
        if why == "lost" and self._state is State.WORKING:
            for delivery in list(self._responses):
                self._drop(delivery)
            self.token, self._revision = secrets.token_hex(16), 0
            self.connection.attach(self)
        elif why != "retry":
            if why not in ("left", "lost") and self._error is None:
                self._error = client_error(why, reason)
            self.abort()

    def tick(self, now: float) -> None:
        for response in list(self._responses.values()):
            if now > response.job._deadline + _LATE_S:
                self._drop(response.id)
        self._leave_if_idle()
        if self._state is State.WORKING or any(not r.task.done() for r in self._responses.values()):
            self._busy_at = now
        # A slow requester can delay a job's confirmation until the job's deadline.
        elif now - self._busy_at > _LEAVE_S and not (self.is_open and any(r.chunks for r in self._responses.values())):
            if self.is_open or now - self.closed_at > _LEAVE_S:
                log.warning("the worker of queue %s stops without a node's confirmation", self._queue)
                self.abort()

    def abort(self) -> None:
        for delivery in list(self._responses):
            self._drop(delivery)
        self.connection.detach(self)
        if not self._done.done():
            self._done.set_result(None)

    def _stop_with(self, error: BaseException) -> None:
        log.warning("the worker of queue %s stops because of %r", self._queue, error)
        if self._error is None:
            self._error = error
        self.stop()

    def _leave_if_idle(self) -> None:
        if self._state is State.STOPPING and not self._responses:
            self._state = State.LEAVING
            self.command("close")

    def _start(self, delivery: str, job: Job) -> None:
        earlier = self._responses.get(delivery)
        if self._state is State.LEAVING or (earlier and earlier.job.attempt >= job.attempt):
            return
        if earlier:
            self._drop(delivery)
        response = self._responses[delivery] = Response(self, delivery, job)
        response.task = self._context.run(self.connection.loop.create_task, self._handle(response))
        self._tasks.add(response.task)
        response.task.add_done_callback(self._tasks.discard)

    def _drop(self, delivery: str) -> None:
        if response := self._responses.pop(delivery, None):
            response.job.cancelled = True
            response.task.cancel()
            if response.credit:
                response.credit.cancel()  # A blocking generator waits outside of the task.

    async def _handle(self, response: Response) -> None:
        try:
            async with self._free_slots:
                if self._blocking:
                    result = await self._start_thread(response)
                else:
                    result = self._handler(response.job)
                if result is _NO_RESULT:
                    return
                if inspect.isawaitable(result):
                    result = await result
                if hasattr(result, "__aiter__"):
                    await self._stream(response, aiter(result))
                    result = None
                self._exit_if_forked(None)
                await response.succeed(result)
        except GeneratorExit:
            raise
        except BaseException as error:
            self._exit_if_forked(error)
            if isinstance(error, KeyboardInterrupt) and threading.current_thread() is threading.main_thread():
                raise  # A repeated SIGINT has interrupted the handler.
            self._on_failure(response, error)

    def _on_failure(self, response: Response, error: BaseException) -> None:
        cause = _only_cause(error)
        is_exit = isinstance(cause, (SystemExit, KeyboardInterrupt))
        is_cancellation = response.job.cancelled and isinstance(cause, _CANCELLATIONS)
        # Nobody but the log learns why a plain message or a cancelled job has failed.
        has_requester = response.job.key is None and not response.job.cancelled
        is_answer = has_requester and _has_own_code(cause) and not isinstance(cause, ChunkTooLarge)
        if is_exit:
            self._stop_with(cause)
        elif not is_cancellation and not is_answer:
            log.warning("the handler of queue %s has failed", self._queue, exc_info=error)
        if not response.job.cancelled:
            response.fail(cause)

    def _exit_if_forked(self, error: BaseException | None) -> None:
        """Ends a child that a handler has forked, when that child returns, raises or yields."""
        if os.getpid() != self._pid and not isinstance(error, _CANCELLATIONS):
            _exit_child(error)

    async def _stream(self, response: Response, chunks: Any) -> None:
        slice_end = 0.0
        try:
            async for chunk in chunks:
                self._exit_if_forked(None)
                if response.add(chunk):
                    await response.wait_for_credit()
                elif time.monotonic() >= slice_end:
                    # The generator may never await. A chunk takes two iterations of the loop to reach the socket.
                    await asyncio.sleep(0)
                    await asyncio.sleep(0)
                    slice_end = time.monotonic() + _SLICE_S
        finally:
            if hasattr(chunks, "aclose"):
                await chunks.aclose()

    def _start_thread(self, response: Response) -> asyncio.Future[Any]:
        try:
            return self.connection.loop.run_in_executor(
                self._threads, contextvars.copy_context().run, self._run_thread, response)
        except RuntimeError as error:
            # Every further job would fail too. This job has not started, and returns to the queue when the worker leaves.
            self._drop(response.id)
            self._stop_with(RuntimeError(f"cannot start a thread for the handler of queue {self._queue}: {error}; "
                                         "keep the main thread alive while work() runs, or use fewer slots"))
            raise asyncio.CancelledError from error

    def _run_thread(self, response: Response) -> Any:
        """Returns the handler's result, or _NO_RESULT. Runs in a thread of the pool."""
        if response.job.cancelled:
            return _NO_RESULT
        try:
            result = self._call_blocking(response)
        except BaseException as error:
            self._exit_if_forked(error)
            # The exception bypasses the job's task, which a cancellation may have ended.
            self.connection.loop.call_soon_threadsafe(self._on_failure, response, error)
            return _NO_RESULT
        self._exit_if_forked(None)
        return result

    def _call_blocking(self, response: Response) -> Any:
        """Calls the handler. A generator stays in the calling thread until its end."""
        async def send(chunk: object) -> None:
            if response.add(chunk):
                await response.wait_for_credit()

        result = self._handler(response.job)
        if not isinstance(result, Iterator):
            return result
        try:
            while True:
                try:
                    chunk = next(result)
                except StopIteration as end:
                    return end.value
                self._exit_if_forked(None)
                if response.job.cancelled:
                    return None
                asyncio.run_coroutine_threadsafe(send(chunk), self.connection.loop).result()
        finally:
            if inspect.isgenerator(result):
                result.close()


def _only_cause(error: BaseException) -> BaseException:
    """Returns the exception that a task group has wrapped, if there is only one."""
    if sys.version_info >= (3, 11):
        while isinstance(error, BaseExceptionGroup) and len(error.exceptions) == 1:
            error = error.exceptions[0]
    return error


def _has_own_code(error: BaseException) -> TypeGuard[JobError]:
    """Returns true if the handler has chosen a valid code for its job."""
    if not isinstance(error, JobError) or error._from_client:
        return False
    return isinstance(error.code, str) and _CODE.fullmatch(error.code) is not None


def _text_of(error: BaseException) -> str:
    if isinstance(error, SystemExit):
        return f"the handler has called sys.exit({error.code!r})"
    if isinstance(error, JobError) and error._from_client:
        return f"a call of the handler has failed with {error}"
    with contextlib.suppress(Exception):
        return str(error) or type(error).__name__
    return type(error).__name__


def _exit_child(error: BaseException | None) -> NoReturn:
    """Ends a forked process with the status and the output that Python gives to a script with this outcome."""
    status = 1
    try:
        if error is None:
            status = 0
        elif not isinstance(error, SystemExit):
            traceback.print_exception(error)
        elif isinstance(error.code, int | None):
            status = error.code or 0
        else:
            print(error.code, file=sys.stderr)
        sys.stdout.flush()
        sys.stderr.flush()
    finally:
        os._exit(status)

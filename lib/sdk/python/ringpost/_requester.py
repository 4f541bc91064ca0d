# SPDX-License-Identifier: Apache-2.0
"""Submits jobs and receives their chunks, as docs/reference/nats-jobs.md describes."""
import asyncio
import collections
import contextlib
import math
import secrets
import time
from collections.abc import AsyncIterator

from . import codes
from ._connection import Connection, Session
from ._protocol import WINDOW_BYTES, WINDOW_CHUNKS, JobError, client_error, split_chunks
from ._wire import Message

# How long a job without a timeout waits for a node. The value is the default of the policy job_ttl_ms.
_UNREACHABLE_S = 30


class Call:
    """One job, from its submission until the application has read its last chunk."""

    # A reader of the whole response takes every chunk at once, and never pauses the worker.
    streamed = False
    # The session that first carried the submission, or "" if no node can have the job.
    first_session = ""
    received = 0
    unread_bytes = 0
    # None until the job has been paused for the first time.
    paused: bool | None = None
    overdue = False
    ended = False
    error: JobError | None = None
    waiter: asyncio.Future[None] | None = None

    def __init__(self, requester: "Requester", number: int, queue: str, data: bytes, headers: dict[str, str],
                 timeout: float | None) -> None:
        self.requester = requester
        self.number = number
        self.queue = queue
        self.data = data
        self.headers = headers
        self.submitted_at = time.monotonic()
        self.deadline = self.submitted_at + timeout if timeout else math.inf
        self.unread: collections.deque[bytes] = collections.deque()

    async def join(self) -> bytes:
        """Waits for the end of the job, and returns the whole response."""
        await self._wait()
        if self.error:
            raise self.error
        return b"".join(self.unread)

    async def next(self) -> bytes | None:
        """Returns the next chunk, or None after the last one. A failure follows the chunks that preceded it."""
        while not self.unread:
            if self.error:
                raise self.error
            if self.ended:
                return None
            await self._wait()
        chunk = self.unread.popleft()
        self.unread_bytes -= len(chunk)
        if self.paused and self.unread_bytes < WINDOW_BYTES // 2 and len(self.unread) < WINDOW_CHUNKS // 2:
            self.paused = False
            if not self.ended:
                self.requester.command(f"continue.{self.number}")
        return chunk

    def cancel(self) -> None:
        """Cancels the job unless it has ended."""
        if not self.ended:
            self.unread.clear()
            self.requester.withdraw(self, client_error(codes.CANCELLED, "the requester has cancelled the job"))

    def end(self, error: JobError | None) -> None:
        """Records the outcome. Only the first outcome counts."""
        if not self.ended:
            self.ended = True
            self.error = error
            self.wake()

    def wake(self) -> None:
        """Lets the reader continue."""
        if self.waiter and not self.waiter.done():
            self.waiter.set_result(None)

    async def _wait(self) -> None:
        if self.ended:
            return
        if self.waiter:
            raise RuntimeError("another task is already reading this stream")
        self.waiter = self.requester.connection.loop.create_future()
        try:
            await self.waiter
        except asyncio.CancelledError:
            self.cancel()
            raise
        finally:
            self.waiter = None


class Stream:
    """The chunks of one job, for `async for` or anext(). A failed job raises JobError after its last chunk.

    The job is cancelled when the loop is left in any way, when the reading task is cancelled, by aclose(), and
    when the stream is garbage-collected.
    """

    def __init__(self, call: Call) -> None:
        call.streamed = True
        self._call = call

    async def __aiter__(self) -> AsyncIterator[bytes]:
        # Only the loop refers to this generator, so `break` finalizes the generator even if the stream lives on.
        try:
            while (chunk := await self._call.next()) is not None:
                yield chunk
        finally:
            self._call.cancel()

    async def __anext__(self) -> bytes:
        chunk = await self._call.next()
        if chunk is None:
            raise StopAsyncIteration
        return chunk

    async def aclose(self) -> None:
        """Cancels the job unless it has ended."""
        self._call.cancel()

    def __del__(self) -> None:
        self._cancel_from_any_thread()

    def _cancel_from_any_thread(self) -> None:
        if not self._call.ended:
            with contextlib.suppress(RuntimeError):  # The event loop may be closed.
                self._call.requester.connection.loop.call_soon_threadsafe(self._call.cancel)


class Requester(Session):
    """Has all jobs of one client. The session opens with the first job."""

    def __init__(self, connection: Connection) -> None:
        super().__init__(connection)
        self._attached = False
        self._inbox: object = None
        # The inbox is from an earlier session, and may have moved between nodes.
        self._has_resumed = False
        self._last_job = 0
        # The number of the latest session, which remains after that session has closed.
        self._session = ""
        # The jobs in the order of their numbers. A withdrawn job stays until the node has ended it.
        self._calls: dict[int, Call] = {}

    def submit(self, queue: str, data: bytes, headers: dict[str, str], timeout: float | None) -> Call:
        """Submits a job as soon as the session is open. `queue` is escaped."""
        self._last_job += 1
        call = self._calls[self._last_job] = Call(self, self._last_job, queue, data, headers, timeout)
        if self.is_open:
            self._send(call)
        elif not self._attached:
            self._attached = True
            self.connection.attach(self)
        return call

    def withdraw(self, call: Call, error: JobError) -> None:
        """Ends a job for the application, and cancels the job at the node."""
        call.end(error)
        if call.first_session:
            self.command(f"cancel.{call.number}")
        else:
            del self._calls[call.number]

    def describe(self) -> dict[str, object]:
        self._session = self.number
        jobs = [[call.number, call.received] for call in self._calls.values() if call.first_session]
        self._has_resumed = bool(jobs)
        if jobs:
            return {"role": "requester", "token": self.token, "inbox": self._inbox, "jobs": jobs}
        self.token = secrets.token_hex(16)
        return {"role": "requester", "token": self.token}

    def on_open(self, details: dict[str, object]) -> None:
        self._inbox = details["inbox"]
        for call in list(self._calls.values()):
            if call.ended:
                self.command(f"cancel.{call.number}")
            elif not call.received:
                self._send(call)
            elif call.paused is not None:
                self.command(f"{'pause' if call.paused else 'continue'}.{call.number}")

    def on_event(self, words: list[str], message: Message) -> None:
        verb = words[3]
        if verb == "mark":
            self.command(f"mark.{words[4]}")
        elif verb == "final" or verb == "chunks":
            if call := self._calls.get(int(words[4])):
                self._receive(call, int(words[5]), int(words[6]), message.data, verb == "final")
        elif verb == "error" and (call := self._calls.get(int(words[4]))):
            code, _, reason = message.data.decode(errors="replace").partition("\n")
            self._finish(call, client_error(code, reason))

    def on_closed(self, why: str, last: int, reason: str) -> None:
        resumable = why in ("retry", "lost")
        for call in list(self._calls.values()):
            # `last` says nothing about the submissions that an earlier session has carried.
            if resumable and call.number > last and call.first_session == self._session:
                call.first_session = ""
            if not resumable:
                self._finish(call, client_error(why, reason))
            elif call.first_session and why == "lost":
                self._finish(call, client_error(codes.OUTCOME_UNKNOWN, reason))
            elif call.ended and not call.first_session:
                del self._calls[call.number]
        if why == "lost":
            self.connection.attach(self)
        elif not resumable:
            self.abort()

    def tick(self, now: float) -> None:
        # An inbox that has moved takes memory on every node. The next job opens a new session.
        if self._has_resumed and not self._calls:
            self._has_resumed = False
            self.abort()
        unreachable = not self.is_open and now - self.closed_at > _UNREACHABLE_S
        for call in list(self._calls.values()):
            if call.overdue:
                self.command(f"cancel.{call.number}")
                cause = "" if self.is_open else f" while no node was reachable: {self.connection.outage()}"
                self._finish(call, client_error(codes.DEADLINE_EXCEEDED, f"the job's deadline passed{cause}"))
            # The next tick ends the job, so that the events which have already arrived come first.
            call.overdue = now >= call.deadline or (
                unreachable and call.deadline == math.inf and now - call.submitted_at > _UNREACHABLE_S)

    def abort(self) -> None:
        for call in list(self._calls.values()):
            self._finish(call, client_error(codes.CANCELLED, "the client was closed"))
        self._attached = False
        self.connection.detach(self)

    def _send(self, call: Call) -> None:
        if error := self.connection.size_error(call.data, call.headers):
            self._finish(call, error)
            return
        left_ms = 0 if call.deadline == math.inf else max(1, math.ceil((call.deadline - time.monotonic()) * 1000))
        call.first_session = call.first_session or self.number
        self.command(f"submit.{call.number}.{left_ms}.{call.queue}", call.data, call.headers or None)

    def _receive(self, call: Call, number: int, count: int, payload: bytes, final: bool) -> None:
        if number != call.received and not call.ended:
            self.withdraw(call, client_error(codes.INTERNAL, f"the node sent chunk {number} in place of {call.received}"))
        call.received = number + count
        call.data = b""
        if not call.ended:
            call.unread += (payload,) if count == 1 else split_chunks(payload, count)
            call.unread_bytes += len(payload) - 4 * (count - 1)
            if final and not call.unread[-1]:
                call.unread.pop()
        if final:
            self._finish(call, None)
        elif call.streamed and not call.ended:
            call.wake()
            if call.paused or call.unread_bytes >= WINDOW_BYTES or len(call.unread) >= WINDOW_CHUNKS:
                call.paused = True
                self.command(f"pause.{call.number}")

    def _finish(self, call: Call, error: JobError | None) -> None:
        del self._calls[call.number]
        call.end(error)

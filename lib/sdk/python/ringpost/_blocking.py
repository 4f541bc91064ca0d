# SPDX-License-Identifier: Apache-2.0
"""The client for programs without asyncio, which runs a Client in a background thread."""
import asyncio
import concurrent.futures
import os
import ssl
import threading
from collections.abc import Coroutine, Iterable, Iterator, Mapping
from typing import Any, TypeVar

from ._client import Client, connect
from ._dialer import DEFAULT_SERVER, Path, Token
from ._loop_thread import LoopThread
from ._protocol import Bytes
from ._requester import Stream
from ._signals import stop_on_signal
from ._slots import Slots
from ._worker import Handler, Worker

T = TypeVar("T")


def connect_blocking(servers: str | Iterable[str] = DEFAULT_SERVER, *, user: str | None = None,
                     password: str | None = None, token: Token | None = None, ca: Path | None = None,
                     cert: Path | None = None, key: Path | None = None, tls: ssl.SSLContext | None = None,
                     wait_for_node: float = 0) -> "BlockingClient":
    """Connects, and returns a client for `with`. The arguments and exceptions are those of connect()."""
    return BlockingClient(connect(servers, user=user, password=password, token=token, ca=ca, cert=cert, key=key, tls=tls,
                                  wait_for_node=wait_for_node))


class BlockingClient:
    """Has the methods of Client as blocking calls. Any number of threads may share the client.

    connect_blocking() creates a client. A process must create its own client after a fork.
    """

    def __init__(self, client: Client) -> None:
        self._client = client
        self._lock = threading.Lock()
        self._closed = False
        self._pid = os.getpid()
        self._thread = LoopThread()
        try:
            self._run(client.__aenter__())
        except BaseException:
            self.close()
            raise

    def __enter__(self) -> "BlockingClient":
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()

    def close(self) -> None:
        """Cancels the client's unfinished jobs and its running handlers, and disconnects."""
        async def finish() -> None:
            await self._client.close()
            # The calls of other threads end by themselves now.
            if others := asyncio.all_tasks() - {asyncio.current_task()}:
                _, stuck = await asyncio.wait(others, timeout=1)
                for task in stuck:
                    task.cancel()
                await asyncio.gather(*stuck, return_exceptions=True)

        if os.getpid() != self._pid:
            return  # The connection belongs to the parent process.
        self._check_thread()
        with self._lock:
            closed, self._closed = self._closed, True
        if not closed:
            asyncio.run_coroutine_threadsafe(finish(), self._thread.loop).result()
            self._thread.close()

    def stream(self, queue: str, data: Bytes = b"", *, timeout: float | None = None,
               headers: Mapping[str, str] | None = None, priority: int | None = None, delay: float = 0,
               group: str | None = None, affinity: str | None = None, need: str | Iterable[str] = (),
               wait: bool = False, fail_fast: bool = False) -> "BlockingStream":
        """Submits a job, and returns its chunks for `for`. See Client.stream()."""
        async def submit() -> Stream:
            return self._client.stream(queue, data, timeout=timeout, headers=headers, priority=priority, delay=delay,
                                       group=group, affinity=affinity, need=need, wait=wait, fail_fast=fail_fast)

        return BlockingStream(self, self._run(submit()))

    def call(self, queue: str, data: Bytes = b"", *, timeout: float | None = None,
             headers: Mapping[str, str] | None = None, priority: int | None = None, delay: float = 0,
             group: str | None = None, affinity: str | None = None, need: str | Iterable[str] = (),
             wait: bool = False, fail_fast: bool = False) -> bytes:
        """Submits a job, and returns its chunks joined. See Client.call()."""
        return self._run(self._client.call(queue, data, timeout=timeout, headers=headers, priority=priority, delay=delay,
                                           group=group, affinity=affinity, need=need, wait=wait, fail_fast=fail_fast))

    def publish(self, queue: str, data: Bytes = b"", *, key: str | None = None,
                headers: Mapping[str, str] | None = None, priority: int | None = None, delay: float = 0,
                group: str | None = None, affinity: str | None = None, timeout: float = 30) -> None:
        """Publishes a plain message, and returns when the queue has the message. See Client.publish()."""
        self._run(self._client.publish(queue, data, key=key, headers=headers, priority=priority, delay=delay,
                                       group=group, affinity=affinity, timeout=timeout))

    def work(self, queue: str, handler: Handler, *, slots: int | Slots = 1, capabilities: str | Iterable[str] = (),
             name: str | None = None) -> None:
        """Runs `handler` for each job and plain message, until SIGTERM, SIGINT or stop(). See Client.work()."""
        async def add() -> Worker:
            return self._client._add_worker(queue, handler, slots, capabilities, name)

        # The worker exists before the signals are handled, so that no signal finds nothing to stop.
        worker = self._run(add())
        with stop_on_signal(self.stop):
            self._run(self._client._run_worker(worker))

    def stop(self) -> None:
        """Makes each running work() of this client finish its jobs and return."""
        self._client.stop()

    def _check_thread(self) -> None:
        if self._thread.is_current():
            raise RuntimeError("an async handler cannot call its blocking client; use a blocking handler")

    def _run(self, coroutine: Coroutine[Any, Any, T]) -> T:
        try:
            future = self._start(coroutine)
        except RuntimeError:
            coroutine.close()
            raise
        try:
            return future.result()
        finally:
            future.cancel()  # KeyboardInterrupt cancels the job.

    def _start(self, coroutine: Coroutine[Any, Any, T]) -> concurrent.futures.Future[T]:
        if os.getpid() != self._pid:
            raise RuntimeError("the client belongs to the parent process; call ringpost.connect_blocking() after the fork")
        self._check_thread()
        with self._lock:
            if self._closed:
                raise RuntimeError("the client is closed")
            return asyncio.run_coroutine_threadsafe(coroutine, self._thread.loop)


class BlockingStream:
    """The chunks of one job, for `for` or next(). Leaving the loop cancels the job, as with Stream."""

    def __init__(self, client: BlockingClient, stream: Stream) -> None:
        self._client = client
        self._stream = stream

    def __iter__(self) -> Iterator[bytes]:
        try:
            yield from iter(self.__next__, None)
        finally:
            self.close()

    def __next__(self) -> bytes:
        chunk = self._client._run(self._stream._call.next())
        if chunk is None:
            raise StopIteration
        return chunk

    def close(self) -> None:
        """Cancels the job unless it has ended."""
        self._stream._cancel_from_any_thread()

# SPDX-License-Identifier: Apache-2.0
"""The client for programs without asyncio, which runs a Client in a background thread."""
import asyncio
import os
import ssl
import threading
from collections.abc import Coroutine, Iterable, Iterator, Mapping
from typing import Any, TypeVar

from ._client import Client, connect
from ._dialer import DEFAULT_SERVER, Path
from ._protocol import Bytes
from ._requester import Stream
from ._signals import stop_on_signal
from ._worker import Handler

T = TypeVar("T")


def connect_blocking(servers: str | Iterable[str] = DEFAULT_SERVER, *, user: str | None = None,
                     password: str | None = None, token: str | None = None, ca: Path | None = None,
                     cert: Path | None = None, key: Path | None = None,
                     tls: ssl.SSLContext | None = None) -> "BlockingClient":
    """Connects, and returns a client for `with`. The arguments and exceptions are those of connect()."""
    return BlockingClient(connect(servers, user=user, password=password, token=token, ca=ca, cert=cert, key=key, tls=tls))


class BlockingClient:
    """Has the methods of Client as blocking calls. Any number of threads may share the client.

    connect_blocking() creates a client. A process must create its own client after a fork.
    """

    def __init__(self, client: Client) -> None:
        self._client = client
        self._lock = threading.Lock()
        self._closed = False
        self._pid = os.getpid()
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever, name="ringpost", daemon=True)
        self._thread.start()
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
        with self._lock:
            closed, self._closed = self._closed, True
        if not closed:
            asyncio.run_coroutine_threadsafe(finish(), self._loop).result()
            self._loop.call_soon_threadsafe(self._loop.stop)
            self._thread.join()
            self._loop.close()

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

    def work(self, queue: str, handler: Handler, *, slots: int = 1, capabilities: str | Iterable[str] = ()) -> None:
        """Runs `handler` for each job and plain message, until SIGTERM, SIGINT or stop(). See Client.work()."""
        with stop_on_signal(self.stop):
            self._run(self._client.work(queue, handler, slots=slots, capabilities=capabilities))

    def stop(self) -> None:
        """Makes each running work() of this client finish its jobs and return."""
        self._client.stop()

    def _run(self, coroutine: Coroutine[Any, Any, T]) -> T:
        if os.getpid() != self._pid:
            coroutine.close()
            raise RuntimeError("the client belongs to the parent process; call ringpost.connect_blocking() after the fork")
        with self._lock:
            if self._closed or threading.current_thread() is self._thread:
                coroutine.close()
                raise RuntimeError("the client is closed" if self._closed else
                                   "an async handler cannot call its blocking client; use a blocking handler")
            future = asyncio.run_coroutine_threadsafe(coroutine, self._loop)
        try:
            return future.result()
        finally:
            future.cancel()  # KeyboardInterrupt cancels the job.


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

# SPDX-License-Identifier: Apache-2.0
"""Repeats an operation in asyncio tasks or in threads, and prints the figures."""
import asyncio
import concurrent.futures
import json
import random
import time
import typing
from collections.abc import Awaitable, Callable

QUEUE = "bench"
TIMEOUT_S = 60


class Load(typing.NamedTuple):
    url: str
    seconds: float
    window: int
    body: bytes
    chunks: int
    is_json: bool = False

    def value(self) -> bytes | str:
        """Returns the payload as the application has it."""
        return self.body.decode() if self.is_json else self.body

    def encode(self, value: typing.Any) -> bytes:
        return json.dumps(value).encode() if self.is_json else value

    def decode(self, data: bytes) -> object:
        return json.loads(data) if self.is_json else data


class Meter:
    """Measures from its creation. `start_cpu` is the CPU time that the imports and the first operation have taken."""

    def __init__(self, load: Load) -> None:
        self.start_cpu, self.began = time.process_time(), time.monotonic()
        self.end = self.began + load.seconds

    def is_over(self) -> bool:
        return time.monotonic() >= self.end

    def report(self, count: int) -> None:
        print(json.dumps({"jobs": count, "seconds": time.monotonic() - self.began, "start_cpu": self.start_cpu}), flush=True)


def announce_worker() -> None:
    print("ready", flush=True)


async def next_token() -> None:
    """Waits as for a language model. The time varies, so that the streams do not fall into step."""
    await asyncio.sleep(random.uniform(0.005, 0.015))


async def in_tasks(operation: Callable[[], Awaitable[None]], load: Load) -> None:
    async def repeat() -> int:
        count = 0
        while not meter.is_over():
            await operation()
            count += 1
        return count

    await operation()
    meter = Meter(load)
    meter.report(sum(await asyncio.gather(*(repeat() for _ in range(load.window)))))


def in_threads(operation: Callable[[], None], load: Load) -> None:
    def repeat(_: int) -> int:
        count = 0
        while not meter.is_over():
            operation()
            count += 1
        return count

    operation()
    meter = Meter(load)
    with concurrent.futures.ThreadPoolExecutor(load.window) as threads:
        meter.report(sum(threads.map(repeat, range(load.window))))


def in_rounds(submit: Callable[[], Callable[[], None]], load: Load) -> None:
    """Submits a window of tasks in one thread, and then calls what submit() has returned, which checks a task's result."""
    submit()()
    meter, count = Meter(load), 0
    while not meter.is_over():
        for check in [submit() for _ in range(load.window)]:
            check()
        count += load.window
    meter.report(count)


def expect(response: object, expected: object) -> None:
    if response != expected:
        raise SystemExit("a response differs from its request")

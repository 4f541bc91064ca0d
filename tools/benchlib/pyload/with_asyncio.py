# SPDX-License-Identifier: Apache-2.0
"""The SDK's client for bytes, with asyncio."""
import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable

import ringpost
from loops import QUEUE, TIMEOUT_S, Load, Meter, announce_worker, expect, in_tasks, next_token


def serve(load: Load, handler: Callable[[ringpost.Job], Awaitable[bytes] | AsyncIterator[bytes]]) -> None:
    async def run() -> None:
        async with ringpost.connect(load.url) as rp:
            announce_worker()
            await rp.work(QUEUE, handler, slots=load.window)

    asyncio.run(run())


def work(load: Load) -> None:
    async def echo(job: ringpost.Job) -> bytes:
        return job.data

    async def repeat(job: ringpost.Job) -> AsyncIterator[bytes]:
        for _ in range(load.chunks):
            yield job.data

    serve(load, echo if load.chunks == 1 else repeat)


def work_paced(load: Load) -> None:
    async def repeat(job: ringpost.Job) -> AsyncIterator[bytes]:
        for _ in range(load.chunks):
            await next_token()
            yield job.data

    serve(load, repeat)


def drain(load: Load) -> None:
    """Works on the backlog that syncload has stored, until its last message or the end of the time."""
    async def run() -> None:
        meter, count = Meter(load), 0

        async def consume(job: ringpost.Job) -> None:
            nonlocal meter, count
            if count == 0:
                meter = Meter(load)
            count += 1
            if job.data == b"last" or meter.is_over():
                rp.stop()

        async with ringpost.connect(load.url) as rp:
            await rp.work(QUEUE, consume, slots=load.window)
            meter.report(count)

    asyncio.run(run())


def measure(load: Load, operation: Callable[[ringpost.Client], Awaitable[None]]) -> None:
    async def run() -> None:
        async with ringpost.connect(load.url) as rp:
            await in_tasks(lambda: operation(rp), load)

    asyncio.run(run())


def jobs(load: Load) -> None:
    async def call(rp: ringpost.Client) -> None:
        expect(await rp.call(QUEUE, load.body, timeout=TIMEOUT_S), load.body)

    measure(load, call)


def streams(load: Load) -> None:
    async def stream(rp: ringpost.Client) -> None:
        expect([chunk async for chunk in rp.stream(QUEUE, load.body, timeout=TIMEOUT_S)], [load.body] * load.chunks)

    measure(load, stream)


def tasks(load: Load) -> None:
    async def submit(rp: ringpost.Client) -> None:
        task = await rp.submit(QUEUE, load.body)
        expect(await task.result(TIMEOUT_S), load.body)

    measure(load, submit)


def messages(load: Load) -> None:
    delivered: asyncio.Queue[bytes] = asyncio.Queue()

    async def consume(job: ringpost.Job) -> None:
        delivered.put_nowait(job.data)

    async def publish(rp: ringpost.Client) -> None:
        await rp.publish(QUEUE, load.body)
        expect(await delivered.get(), load.body)

    async def run() -> None:
        async with ringpost.connect(load.url) as producer, ringpost.connect(load.url) as consumer:
            working = asyncio.create_task(consumer.work(QUEUE, consume, slots=load.window))
            await in_tasks(lambda: publish(producer), load)
            consumer.stop()
            await working

    asyncio.run(run())

# SPDX-License-Identifier: Apache-2.0
"""nats-py, with core request/reply for jobs and streams, and a JetStream work queue for messages."""
import asyncio
import functools
from collections.abc import Awaitable, Callable

import nats
from loops import QUEUE, TIMEOUT_S, Load, announce_worker, expect, in_tasks, next_token
from nats.aio.msg import Msg


def connected(load: Load, use: Callable[[nats.NATS], Awaitable[None]]) -> None:
    async def run() -> None:
        async with await nats.connect(load.url) as nc:
            await use(nc)

    asyncio.run(run())


def serve(load: Load, respond: Callable[[nats.NATS, Msg], Awaitable[None]]) -> None:
    async def run(nc: nats.NATS) -> None:
        await nc.subscribe(QUEUE, "workers", functools.partial(respond, nc))
        await nc.flush()
        announce_worker()
        await asyncio.Event().wait()

    connected(load, run)


def work(load: Load) -> None:
    async def respond(nc: nats.NATS, message: Msg) -> None:
        value = load.decode(message.data)
        for _ in range(load.chunks):
            await nc.publish(message.reply, load.encode(value))

    serve(load, respond)


def work_paced(load: Load) -> None:
    async def stream(nc: nats.NATS, message: Msg) -> None:
        for _ in range(load.chunks):
            await next_token()
            await nc.publish(message.reply, message.data)

    # The library runs the callbacks of a subscription one after another.
    async def respond(nc: nats.NATS, message: Msg) -> None:
        asyncio.create_task(stream(nc, message))

    serve(load, respond)


def jobs(load: Load) -> None:
    async def call(nc: nats.NATS) -> None:
        expect(load.decode((await nc.request(QUEUE, load.encode(value), timeout=TIMEOUT_S)).data), value)

    value = load.value()
    connected(load, lambda nc: in_tasks(lambda: call(nc), load))


def streams(load: Load) -> None:
    async def stream(nc: nats.NATS) -> None:
        chunks: asyncio.Queue[Msg] = asyncio.Queue()
        # A callback costs nats-py less than next_msg(), which starts a timer for each message.
        inbox = await nc.subscribe(nc.new_inbox(), cb=chunks.put)
        await nc.publish(QUEUE, load.encode(value), reply=inbox.subject)
        expect([load.decode((await chunks.get()).data) for _ in range(load.chunks)], [value] * load.chunks)
        await inbox.unsubscribe()

    value = load.value()
    connected(load, lambda nc: in_tasks(lambda: stream(nc), load))


def messages(load: Load) -> None:
    delivered: asyncio.Queue[bytes] = asyncio.Queue()

    async def consume(message: Msg) -> None:
        delivered.put_nowait(message.data)

    async def run(nc: nats.NATS) -> None:
        async def publish() -> None:
            await producer.publish(QUEUE, load.body, timeout=TIMEOUT_S)
            expect(await delivered.get(), load.body)

        producer = nc.jetstream()
        await producer.add_stream(name=QUEUE, subjects=[QUEUE], retention="workqueue")
        async with await nats.connect(load.url) as consumer:
            # The library acknowledges each message when the callback has returned.
            await consumer.jetstream().subscribe(QUEUE, queue="workers", cb=consume)
            await in_tasks(publish, load)

    connected(load, run)

# SPDX-License-Identifier: Apache-2.0
"""nats-py, with core request/reply for jobs and streams, and a JetStream work queue for messages."""
import asyncio
from collections.abc import Awaitable, Callable

import nats
from loops import QUEUE, TIMEOUT_S, Load, announce_worker, expect, in_tasks
from nats.aio.msg import Msg


def connected(load: Load, use: Callable[[nats.NATS], Awaitable[None]]) -> None:
    async def run() -> None:
        async with await nats.connect(load.url) as nc:
            await use(nc)

    asyncio.run(run())


def work(load: Load) -> None:
    async def serve(nc: nats.NATS) -> None:
        async def respond(message: Msg) -> None:
            for _ in range(load.chunks):
                await nc.publish(message.reply, message.data)

        await nc.subscribe(QUEUE, "workers", respond)
        await nc.flush()
        announce_worker()
        await asyncio.Event().wait()

    connected(load, serve)


def jobs(load: Load) -> None:
    async def call(nc: nats.NATS) -> None:
        expect((await nc.request(QUEUE, load.body, timeout=TIMEOUT_S)).data, load.body)

    connected(load, lambda nc: in_tasks(lambda: call(nc), load))


def streams(load: Load) -> None:
    async def stream(nc: nats.NATS) -> None:
        chunks: asyncio.Queue[Msg] = asyncio.Queue()
        # A callback costs nats-py less than next_msg(), which starts a timer for each message.
        inbox = await nc.subscribe(nc.new_inbox(), cb=chunks.put)
        await nc.publish(QUEUE, load.body, reply=inbox.subject)
        expect([(await chunks.get()).data for _ in range(load.chunks)], [load.body] * load.chunks)
        await inbox.unsubscribe()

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

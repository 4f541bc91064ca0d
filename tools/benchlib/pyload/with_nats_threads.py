# SPDX-License-Identifier: Apache-2.0
"""nats-py for programs with threads. The library needs an event loop, so each call and each handler crosses threads."""
import asyncio
import concurrent.futures
import queue
import threading
import typing
from collections.abc import Callable, Coroutine

import nats
from loops import QUEUE, TIMEOUT_S, Load, announce_worker, expect, in_threads
from nats.aio.msg import Msg

T = typing.TypeVar("T")
loop = asyncio.new_event_loop()
threading.Thread(target=loop.run_forever, daemon=True).start()


def wait_for(coroutine: Coroutine[object, object, T]) -> T:
    return asyncio.run_coroutine_threadsafe(coroutine, loop).result()


def start(coroutine: Coroutine[object, object, None]) -> None:
    loop.call_soon_threadsafe(loop.create_task, coroutine)


def in_pool(load: Load, handle: Callable[[Msg], None]) -> Callable[[Msg], Coroutine[object, object, None]]:
    """Returns the callback of a subscription whose handler runs in threads."""
    async def callback(message: Msg) -> None:
        pool.submit(handle, message)

    pool = concurrent.futures.ThreadPoolExecutor(load.window)
    return callback


def work(load: Load) -> None:
    def respond(message: Msg) -> None:
        value = load.decode(message.data)
        for _ in range(load.chunks):
            start(nc.publish(message.reply, load.encode(value)))

    nc = wait_for(nats.connect(load.url))
    wait_for(nc.subscribe(QUEUE, "workers", in_pool(load, respond)))
    wait_for(nc.flush())
    announce_worker()
    threading.Event().wait()


def jobs(load: Load) -> None:
    def call() -> None:
        expect(load.decode(wait_for(nc.request(QUEUE, load.encode(value), timeout=TIMEOUT_S)).data), value)

    nc, value = wait_for(nats.connect(load.url)), load.value()
    in_threads(call, load)


def streams(load: Load) -> None:
    def stream() -> None:
        chunks: queue.SimpleQueue[bytes] = queue.SimpleQueue()

        async def keep(message: Msg) -> None:
            chunks.put(message.data)

        async def request(data: bytes) -> None:
            inbox = await nc.subscribe(nc.new_inbox(), cb=keep, max_msgs=load.chunks)
            await nc.publish(QUEUE, data, reply=inbox.subject)

        start(request(load.encode(value)))
        expect([load.decode(chunks.get(timeout=TIMEOUT_S)) for _ in range(load.chunks)], [value] * load.chunks)

    nc, value = wait_for(nats.connect(load.url)), load.value()
    in_threads(stream, load)


def messages(load: Load) -> None:
    def consume(message: Msg) -> None:
        delivered.put(message.data)
        start(message.ack())

    def publish() -> None:
        wait_for(producer.publish(QUEUE, load.body, timeout=TIMEOUT_S))
        expect(delivered.get(timeout=TIMEOUT_S), load.body)

    delivered: queue.SimpleQueue[bytes] = queue.SimpleQueue()
    producer, consumer = (wait_for(nats.connect(load.url)).jetstream() for _ in range(2))
    wait_for(producer.add_stream(name=QUEUE, subjects=[QUEUE], retention="workqueue"))
    wait_for(consumer.subscribe(QUEUE, queue="workers", cb=in_pool(load, consume), manual_ack=True))
    in_threads(publish, load)

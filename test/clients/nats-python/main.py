# SPDX-License-Identifier: Apache-2.0
"""An ordinary JetStream program with nats-py. test_jetstream.py describes the modes."""
import asyncio
import contextlib
import sys

import nats
from nats.js import api, errors


async def basics(js, name):
    await js.add_stream(name=name, subjects=[f"{name}.>"], retention=api.RetentionPolicy.WORK_QUEUE)
    consumer = await js.pull_subscribe(f"{name}.a.*", "w")
    first, again = [await js.publish(f"{name}.a.1", b"one", headers={"Trace": "7", "Nats-Msg-Id": "1"}) for _ in range(2)]
    assert again.duplicate and again.seq == first.seq

    m, = await consumer.fetch()
    assert m.data == b"one" and m.headers["Trace"] == "7"
    assert (m.metadata.stream, m.metadata.consumer, m.metadata.sequence.stream) == (name, "w", first.seq)
    await m.in_progress()
    await m.nak(delay=0.001)
    m, = await consumer.fetch()
    assert m.metadata.num_delivered == 2
    await m.term()

    await asyncio.gather(*[await js.publish_async(f"{name}.a.2", b"%d" % i) for i in range(500)])
    received = []
    while len(received) < 500:
        for m in await consumer.fetch(64):
            received.append(int(m.data))
            await m.ack()
    assert received == list(range(500))
    with contextlib.suppress(asyncio.TimeoutError):
        assert not await consumer.fetch(2, timeout=0.3)
    await js.publish(f"{name}.a.3")
    await (await consumer.fetch())[0].ack_sync(timeout=30)
    assert (await consumer.consumer_info()).num_ack_pending == 0 and len(await js.consumers_info(name)) == 1
    await js.publish(f"{name}.c")
    assert await js.purge_stream(name) and (await js.stream_info(name)).state.messages == 0
    assert name in [s.config.name for s in await js.streams_info()]
    assert await js.delete_consumer(name, "w") and await js.delete_stream(name) and await js.account_info()
    with contextlib.suppress(errors.NotFoundError):
        assert not await js.stream_info(name)


async def produce(js, name):
    number = 0
    while True:
        with contextlib.suppress(nats.errors.Error, asyncio.TimeoutError):
            await js.publish(f"{name}.python", b"python-%d" % number, headers={"Nats-Msg-Id": f"python-{number}"})
            print(f"python-{number}", flush=True)
            number += 1
        await asyncio.sleep(0.005)


async def consume(js, name):
    consumer = await js.pull_subscribe_bind("w", name)
    while True:
        with contextlib.suppress(nats.errors.Error, asyncio.TimeoutError):
            for m in await consumer.fetch(10):
                print(m.data.decode(), flush=True)
                await m.ack()


async def main(mode, url, name):
    connection = await nats.connect(url)
    work = asyncio.ensure_future(globals()[mode](connection.jetstream(), name))
    await (work if mode == "basics" else asyncio.to_thread(sys.stdin.read))
    work.cancel()
    await connection.close()


asyncio.run(main(*sys.argv[1:]))

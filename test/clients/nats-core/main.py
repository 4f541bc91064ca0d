# SPDX-License-Identifier: Apache-2.0
"""An ordinary program with nats-core and nats-jetstream. It has only the mode `basics` of test_jetstream.py."""
import asyncio
import sys

from nats import jetstream
from nats.client import connect


async def request_and_reply(client):
    requests = await client.subscribe("core.echo", queue="workers")
    reply = asyncio.ensure_future(client.request("core.echo", b"hello", timeout=30))
    request = await requests.next(timeout=30)
    await client.publish(request.reply, request.data)
    assert (await reply).data == b"hello"


async def work_queue(js, name):
    stream = await js.create_stream(name=name, subjects=[f"{name}.>"], retention="workqueue")
    consumer = await stream.create_consumer(name="w", durable_name="w", ack_policy="explicit", num_replicas=1)
    first, again = [await js.publish(f"{name}.a", b"one", headers={"Trace": "7", "Nats-Msg-Id": "1"}) for _ in range(2)]
    assert again.duplicate and again.sequence == first.sequence

    m = await consumer.next(max_wait=30)
    assert m.data == b"one" and m.headers.get("Trace") == "7"
    assert (m.metadata.stream, m.metadata.consumer, m.metadata.sequence.stream) == (name, "w", first.sequence)
    await m.in_progress()
    await m.nak()
    m = await consumer.next(max_wait=30)
    assert m.metadata.num_delivered == 2
    await m.double_ack(timeout=30)

    assert (await consumer.get_info()).config.num_replicas == 1
    assert (await stream.get_info()).state.messages == 0
    assert name in [info.config.name async for info in js.list_streams()]
    assert (await js.account_info()).streams >= 1
    assert await stream.delete_consumer("w")
    assert await js.delete_stream(name)


async def main(_, url, name):
    client = await connect(url)
    assert url.endswith(f"{client.server_info.host}:{client.server_info.port}")
    await request_and_reply(client)
    await work_queue(jetstream.new(client), name)
    await client.close()


asyncio.run(main(*sys.argv[1:]))

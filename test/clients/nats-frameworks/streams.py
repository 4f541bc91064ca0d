# SPDX-License-Identifier: Apache-2.0
"""A FastStream application on JetStream, for `faststream run streams:app`. Run as a script, this file is the producer."""
import asyncio
import os

from faststream import FastStream
from faststream.nats import JStream, NatsBroker, PullSub

broker = NatsBroker(os.environ["NATS_URL"])
app = FastStream(broker)
stream = JStream("shop")


@broker.subscriber("shop.ephemeral", stream=stream)
@broker.subscriber("shop.push", "workers", stream=stream)
@broker.subscriber("shop.pull", durable="pullers", pull_sub=PullSub(batch_size=10), stream=stream)
async def work(text: str):
    print(f"done {text}\n", end="", flush=True)


async def main():
    async with NatsBroker(os.environ["NATS_URL"]) as client:
        for kind in ("ephemeral", "push", "pull"):
            for number in range(20):
                await client.publish(f"{kind} {number}", f"shop.{kind}", stream="shop")


if __name__ == "__main__":
    asyncio.run(main())

# SPDX-License-Identifier: Apache-2.0
"""A taskiq application for `taskiq worker tasks:broker`. Run as a script, this file sends 20 tasks.

The variable BROKER names the class of the broker.
"""
import asyncio
import os

import taskiq_nats

# Several processes can share a push consumer only if the queue group has the name of the consumer.
broker = getattr(taskiq_nats, os.environ["BROKER"])([os.environ["NATS_URL"]], queue="taskiq_consumer")


@broker.task(task_name="square")
async def square(number: int):
    print(f"square {number * number}\n", end="", flush=True)


async def main():
    await broker.startup()
    for number in range(20):
        await square.kiq(number)
    await broker.shutdown()


if __name__ == "__main__":
    asyncio.run(main())

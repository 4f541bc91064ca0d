# SPDX-License-Identifier: Apache-2.0
"""Functions with `async def`. `ringpost worker with_async_functions:app` is their worker, and RINGPOST_SERVERS names the node."""
import asyncio
from collections.abc import AsyncIterator

import ringpost
from loops import QUEUE, Load, expect, in_tasks

app = ringpost.App(queue=QUEUE)


@app.function
async def echo(text: str) -> str:
    return text


@app.function
async def repeat(text: str, count: int) -> AsyncIterator[str]:
    for _ in range(count):
        yield text


def jobs(load: Load) -> None:
    async def call() -> None:
        expect(await echo.acall(text), text)

    text = load.body.decode()
    asyncio.run(in_tasks(call, load))


def streams(load: Load) -> None:
    async def stream() -> None:
        expect([value async for value in repeat.astream(text, load.chunks)], [text] * load.chunks)

    text = load.body.decode()
    asyncio.run(in_tasks(stream, load))

# SPDX-License-Identifier: Apache-2.0
"""The SDK's functions. `ringpost worker with_functions:app` is their worker, and RINGPOST_SERVERS names the node."""
from collections.abc import Callable, Iterator

import ringpost
from loops import QUEUE, TIMEOUT_S, Load, expect, in_rounds, in_threads

app = ringpost.App(queue=QUEUE)


@app.function
def echo(text: str) -> str:
    return text


@app.function
def repeat(text: str, count: int) -> Iterator[str]:
    for _ in range(count):
        yield text


def jobs(load: Load) -> None:
    text = load.body.decode()
    in_threads(lambda: expect(echo.call(text), text), load)


def streams(load: Load) -> None:
    text = load.body.decode()
    in_threads(lambda: expect(list(repeat.stream(text, load.chunks)), [text] * load.chunks), load)


def tasks(load: Load) -> None:
    def submit() -> Callable[[], None]:
        task = echo.submit(text)
        return lambda: expect(task.result(TIMEOUT_S), text)

    text = load.body.decode()
    in_rounds(submit, load)

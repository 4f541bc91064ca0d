# SPDX-License-Identifier: Apache-2.0
"""A batch function. `ringpost worker with_batches:app` is its worker, and RINGPOST_SERVERS names the node."""
from collections.abc import Callable

import ringpost
from loops import QUEUE, TIMEOUT_S, Load, expect, in_rounds, in_threads

app = ringpost.App()


@app.batch(size=16, idempotent=True, queue=QUEUE)
def echo(texts: list[str]) -> list[str]:
    return texts


def jobs(load: Load) -> None:
    text = load.body.decode()
    in_threads(lambda: expect(echo.call(text), text), load)


def tasks(load: Load) -> None:
    def submit() -> Callable[[], None]:
        task = echo.submit(text)
        return lambda: expect(task.result(TIMEOUT_S), text)

    text = load.body.decode()
    in_rounds(submit, load)

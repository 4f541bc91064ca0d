# SPDX-License-Identifier: Apache-2.0
"""Celery's tasks. `celery -A with_celery worker` is their worker, and Celery's own variables name the server."""
from collections.abc import Callable

import celery
from loops import QUEUE, TIMEOUT_S, Load, expect, in_rounds

app = celery.Celery(QUEUE)
app.conf.task_acks_late = True


@app.task(name="echo")
def echo(text: str) -> str:
    return text


def tasks(load: Load) -> None:
    def submit() -> Callable[[], None]:
        result = echo.delay(text)
        return lambda: expect(result.get(TIMEOUT_S), text)

    text = load.body.decode()
    in_rounds(submit, load)

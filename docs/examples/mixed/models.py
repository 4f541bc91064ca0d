# SPDX-License-Identifier: Apache-2.0
"""The shop's Python worker. In place of a model that recognizes dishes, it reads a photo as text."""
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import timedelta

import ringpost

app = ringpost.App(queue="models")


@dataclass
class Offer:
    dish: str
    cents: int
    cook_time: timedelta


@app.function(queue="prices")
def price(dish: str) -> int:
    raise NotImplementedError    # only the Go worker serves this queue


@app.function
def appraise(image: bytes) -> Offer:
    dish = image.decode(errors="replace")
    try:
        cents = price.call(dish)
    except ringpost.JobError as error:
        if error.code == "UNKNOWN_DISH":
            raise ringpost.Fail(error.code, error.reason) from error
        raise    # becomes WORKER_ERROR, after which a task is retried
    return Offer(dish, cents, timedelta(minutes=12))


@app.function
def describe(image: bytes) -> Iterator[str]:
    yield from ("fresh", image.decode(errors="replace"))

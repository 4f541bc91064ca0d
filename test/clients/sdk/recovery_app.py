# SPDX-License-Identifier: Apache-2.0
"""The functions of test_recovery.py. As a program, this file calls them, and prints each result."""
import os
import sys
import time
from collections.abc import Iterator

import ringpost

app = ringpost.App(queue="q")


@app.function
def count(gate: str) -> Iterator[int]:
    yield 1
    while not os.path.exists(gate):
        time.sleep(0.01)
    yield 2


@app.function(idempotent=True)
def square(number: int) -> int:
    return number * number


if __name__ == "__main__":
    values = count.options(timeout=300).stream(sys.argv[1])
    print("first", next(values), flush=True)
    print("square", square.options(timeout=300).call(3))
    print("rest", *values)

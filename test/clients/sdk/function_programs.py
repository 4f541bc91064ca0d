# SPDX-License-Identifier: Apache-2.0
"""The app of the cases in function_cases.py that need worker processes. NEWER=1 selects its next version."""
import asyncio
import os
import time

import ringpost

app = ringpost.App()


def wait_for(path):
    open(f"{path}.began", "w").close()
    while not os.path.exists(path):
        time.sleep(0.01)


@app.function
def gated(path: str) -> int:
    wait_for(path)
    return ringpost.current_job().attempt


@app.function(time_limit=1)
def limited(path: str) -> None:
    wait_for(path)


@app.function(time_limit=0.3)
async def stubborn(path: str) -> None:
    while True:
        try:
            await asyncio.Event().wait()
        except asyncio.CancelledError:
            pass


@app.function(queue="other")
def leave() -> None:
    raise SystemExit(7)


@app.batch(size=4, idempotent=True, time_limit=2)
def gated_batch(paths: list[str]) -> list[int]:
    for path in paths:
        wait_for(path)
    return [len(paths)] * len(paths)


repeatable = app.batch(size=2, idempotent=True, name="repeatable")(gated_batch.__wrapped__)
unrepeatable = app.batch(size=2, idempotent=False, name="unrepeatable")(gated_batch.__wrapped__)


@app.function(attempts=1)
def gated_caller(path: str) -> int:
    wait_for(path)
    time.sleep(0.5)  # The worker handles a signal that has preceded the gate.
    return gated_batch.call(path)


@app.function
def double(number: int) -> int:
    time.sleep(0.01)
    return 2 * number


if os.environ.get("NEWER"):
    @app.function
    def triple(number: int) -> int:
        return 3 * number

# SPDX-License-Identifier: Apache-2.0
"""The app of a test in test_functions.py, which embeds texts with a real model: embedding_app.py WORKER_LOG

As a program, this file is the callers. One of them sends texts that end or hang a child, and the others check their vectors.
"""
import asyncio
import ctypes
import itertools
import os
import pathlib
import resource
import sys

import model
import numpy
import ringpost

TIME_LIMIT_S = 15
# A generous time for a child to load the model.
RELOAD_S = 60
DEADLINE_S = 2 * TIME_LIMIT_S + 2 * RELOAD_S
CALLERS = 24
TEXTS = [f"Where is my order number {number}?" for number in range(CALLERS)]
# Each misdeed, with the code and a part of the reason that its caller gets.
MISDEEDS = {"crash": ("WORKER_ERROR", "SIGSEGV"), "hang": ("DEADLINE_EXCEEDED", "time limit"),
            "exit": ("WORKER_ERROR", "sys.exit(2)")}

app = ringpost.App()


@app.on_start
def load():
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    model.load()


@app.batch(size=16, idempotent=True, time_limit=TIME_LIMIT_S)
def embed(texts: list[str]) -> list[tuple[int, list[float]]]:
    vectors = model.embed(texts)
    if "crash" in texts:
        ctypes.string_at(0)
    if "hang" in texts:
        ctypes.PyDLL(None).sleep(3600)  # This call keeps the GIL.
    if "exit" in texts:
        sys.exit(2)
    return [(os.getpid(), vector) for vector in vectors]


async def main(log):
    async def call_until_done(text, expected):
        for count in itertools.count(1):
            pid, vector = await call(text)
            assert numpy.allclose(vector, expected, atol=1e-3)
            serving.add(pid)
            if is_done:
                return count

    async def until_two_children_serve():
        serving.clear()
        while sum(os.path.exists(f"/proc/{pid}") for pid in serving) < 2:
            await asyncio.sleep(0.1)

    async def misbehave():
        nonlocal is_done
        for misdeed, (code, reason) in 2 * list(MISDEEDS.items()):
            await until_two_children_serve()
            failure, = await asyncio.gather(call(misdeed), return_exceptions=True)
            assert isinstance(failure, ringpost.JobError) and failure.code == code and reason in failure.reason, failure
        await until_two_children_serve()
        is_done = True

    call, serving, is_done = embed.options(timeout=DEADLINE_S).acall, set(), False
    _, *counts = await asyncio.gather(misbehave(), *map(call_until_done, TEXTS, model.embed(TEXTS)))
    shared_batches = log.read_text().count("repeating the items one by one")
    print(f"{sum(counts)} healthy calls have succeeded, and {shared_batches} bad texts have shared their batches")
    assert shared_batches > 0


if __name__ == "__main__":
    asyncio.run(main(pathlib.Path(sys.argv[1])))

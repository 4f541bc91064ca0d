# SPDX-License-Identifier: Apache-2.0
"""The clients of test_tasks.py. Each program prints lines of the form "EVENT ID [TEXT]".

    task_programs.py submit|read URLS ID...
    task_programs.py work URLS SLOTS

The number in an id selects what happens to the task. Each attempt has a result of its own.
"""
import asyncio
import os
import random
import secrets
import sys

import ringpost

QUEUE = "tasks"
LANES = 32
WAIT_S = 300
# The tasks whose numbers are multiples of these are retried once, fail, or are cancelled.
RETRIED, FAILED, CANCELLED = 7, 11, 13


def report(*words):
    os.write(1, " ".join(words).encode() + b"\n")


async def report_outcome(task, timeout):
    try:
        outcome = (await task.result(timeout)).decode()
    except ringpost.TaskFailed as failure:
        outcome = str(failure)
    report("outcome", task.id, outcome)


async def submit(rp, id):
    task = await rp.submit(QUEUE, id=id, attempts=100, timeout=WAIT_S)
    report("confirmed", id)
    if int(id) % CANCELLED == 0:
        await asyncio.sleep(random.uniform(0, 0.02))
        await task.cancel(WAIT_S)
    await report_outcome(task, WAIT_S)


async def read(rp, id):
    await report_outcome(rp.task(QUEUE, id), WAIT_S)


async def handle(job):
    """A task with data runs until the file of that name exists."""
    result = f"{job.key}/{job.attempt}/{os.getpid()}/{secrets.token_hex(4)}"
    report("started", job.key, result)
    await asyncio.sleep(random.uniform(0, 0.02))
    while job.data and not os.path.exists(job.data):
        await asyncio.sleep(0.05)
    if int(job.key) % RETRIED == 0 and job.attempt == 1:
        raise ringpost.Retry(after=0.05)
    if int(job.key) % FAILED == 0:
        raise ringpost.Fail("BAD_INPUT", result)
    return result.encode()


async def main(role, urls, *arguments):
    async def run_lane():
        handle_id = submit if role == "submit" else read
        for id in ids:
            await handle_id(rp, id)

    async with ringpost.connect(urls, wait_for_node=WAIT_S) as rp:
        if role == "work":
            await rp.work(QUEUE, handle, slots=int(arguments[0]))
        else:
            ids = iter(arguments)
            await asyncio.gather(*(run_lane() for _ in range(LANES)))


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))

# SPDX-License-Identifier: Apache-2.0
"""Sixty callers on one connection of the Python SDK, each of which submits one job of 100 KB after another.

    greedy_callers.py URL QUEUE SUCCESSES

The program ends when so many jobs have succeeded since a refusal, without a missed deadline in between. It prints the
reason of the last refusal.
"""
import asyncio
import sys

import ringpost

CALLERS = 60


async def main(url, queue, wanted):
    successes, refusal = 0, ""

    async def call(rp):
        nonlocal successes, refusal
        for _ in range(10_000):
            if successes >= wanted:
                return
            try:
                await rp.call(queue, bytes(100_000), timeout=4)
                successes += bool(refusal)
            except ringpost.JobError as error:
                if error.code == "OVERLOADED":
                    refusal = str(error)
                elif error.code == "DEADLINE_EXCEEDED":
                    successes = 0
                else:
                    raise
                await asyncio.sleep(0.5)

    async with ringpost.connect(url) as rp:
        await asyncio.gather(*(call(rp) for _ in range(CALLERS)))
    print(refusal)


if __name__ == "__main__":
    asyncio.run(main(sys.argv[1], sys.argv[2], int(sys.argv[3])))

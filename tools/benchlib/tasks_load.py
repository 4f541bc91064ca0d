# SPDX-License-Identifier: Apache-2.0
"""Runs tasks that return their 64 bytes, with the Python SDK's client for bytes, with its functions or with Celery.

    tasks_load.py ringpost|functions|celery URL work
    tasks_load.py ringpost|functions|celery URL rate|latency SECONDS
    tasks_load.py ringpost|functions URL async-rate SECONDS
    tasks_load.py functions|celery URL compute-rate SECONDS
    tasks_load.py celery URL prefork

A worker runs until SIGTERM. A client runs one task, prints "ready", waits for a line of input, and measures.
The client checks every result, and prints its figures as JSON.
"""
import asyncio
import json
import statistics
import sys
import time

QUEUE = "bench"
BODY = "x" * 64
TIMEOUT_S = 60
# A client submits this many tasks, and then fetches their results.
BATCH = 32
# The pause that leaves the system idle before each measured latency.
IDLE_S = 0.01
SLOTS = 32
# With late acks, the pool `prefork` and a limited prefetch were slower on two CPUs than several workers with these options.
CELERY_TUNING = ["--prefetch-multiplier=0", "--without-gossip", "--without-mingle", "--without-heartbeat", "--loglevel=ERROR"]
CELERY_WORKER = ["--pool=solo", *CELERY_TUNING]
# The threads or processes of the single worker whose pools are compared.
POOL_SIZE = 2
CELERY_PREFORK = ["--pool=prefork", f"--concurrency={POOL_SIZE}", *CELERY_TUNING]
COMPUTE_STEPS = 1_000_000


def echo(data: str) -> str:
    return data


def compute(data: str) -> str:
    sum(step * step for step in range(COMPUTE_STEPS))
    return data


def rate(run_batch, seconds):
    count, began = 0, time.monotonic()
    while time.monotonic() < began + seconds:
        run_batch(BATCH)
        count += BATCH
    return {"tasks": count, "began": began, "ended": time.monotonic()}


def latency(run_batch, seconds):
    samples_ms, end = [], time.monotonic() + seconds
    while not samples_ms or time.monotonic() < end:
        time.sleep(IDLE_S)
        began = time.monotonic()
        run_batch(1)
        samples_ms.append((time.monotonic() - began) * 1000)
    return {"ms": statistics.median(samples_ms)}


def measure(role, run_batch, seconds):
    run_batch(1)
    print("ready", flush=True)
    input()
    print(json.dumps({"rate": rate, "compute-rate": rate, "latency": latency}[role](run_batch, float(seconds))))


def with_ringpost(url, role, *arguments):
    import ringpost

    async def run_one(rp):
        task = await rp.submit(QUEUE, BODY.encode())
        assert await task.result(TIMEOUT_S) == BODY.encode()

    async def run_together(rp, count):
        await asyncio.gather(*(run_one(rp) for _ in range(count)))

    def run_blocking(rp, count):
        for task in [rp.submit(QUEUE, BODY.encode()) for _ in range(count)]:
            assert task.result(TIMEOUT_S) == BODY.encode()

    if role == "async-rate":
        loop = asyncio.new_event_loop()
        rp = loop.run_until_complete(ringpost.connect(url).__aenter__())
        measure("rate", lambda count: loop.run_until_complete(run_together(rp, count)), *arguments)
        loop.run_until_complete(rp.close())
        return
    with ringpost.connect_blocking(url) as rp:
        if role == "work":
            rp.work(QUEUE, lambda job: job.data, slots=SLOTS)
        else:
            measure(role, lambda count: run_blocking(rp, count), *arguments)


def make_app(url):
    """Returns an app with its functions echo() and compute()."""
    import ringpost

    app = ringpost.App(url, queue=QUEUE)
    return app, app.function(echo), app.function(compute)


def with_functions(url, role, *arguments):
    app, empty, computing = make_app(url)
    function = computing if role == "compute-rate" else empty

    async def run_one():
        task = await function.asubmit(BODY)
        assert await task.aresult(TIMEOUT_S) == BODY

    async def run_together(count):
        await asyncio.gather(*(run_one() for _ in range(count)))

    def run_blocking(count):
        for task in [function.submit(BODY) for _ in range(count)]:
            assert task.result(TIMEOUT_S) == BODY

    if role == "async-rate":
        loop = asyncio.new_event_loop()
        measure("rate", lambda count: loop.run_until_complete(run_together(count)), *arguments)
    elif role == "work":
        app.work(slots=SLOTS)
    else:
        measure(role, run_blocking, *arguments)


def with_celery(url, role, *arguments):
    import celery

    app = celery.Celery(QUEUE, broker=url, backend=url)
    app.conf.task_acks_late = True
    empty, computing = app.task(name="echo")(echo), app.task(name="compute")(compute)
    function = computing if role == "compute-rate" else empty

    def run_batch(count):
        for result in [function.delay(BODY) for _ in range(count)]:
            assert result.get(TIMEOUT_S) == BODY

    if role == "work":
        app.worker_main(["worker", *CELERY_WORKER])
    elif role == "prefork":
        app.worker_main(["worker", *CELERY_PREFORK])
    else:
        measure(role, run_batch, *arguments)


if __name__ == "__main__":
    {"ringpost": with_ringpost, "functions": with_functions, "celery": with_celery}[sys.argv[1]](*sys.argv[2:])

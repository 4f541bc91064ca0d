# SPDX-License-Identifier: Apache-2.0
"""The SDK's client for bytes, with threads."""
import queue
import threading
from collections.abc import Callable, Iterator

import ringpost
from loops import QUEUE, TIMEOUT_S, Load, announce_worker, expect, in_rounds, in_threads


def work(load: Load) -> None:
    def echo(job: ringpost.Job) -> bytes:
        return job.data

    def repeat(job: ringpost.Job) -> Iterator[bytes]:
        for _ in range(load.chunks):
            yield job.data

    with ringpost.connect_blocking(load.url) as rp:
        announce_worker()
        rp.work(QUEUE, echo if load.chunks == 1 else repeat, slots=load.window)


def jobs(load: Load) -> None:
    with ringpost.connect_blocking(load.url) as rp:
        in_threads(lambda: expect(rp.call(QUEUE, load.body, timeout=TIMEOUT_S), load.body), load)


def streams(load: Load) -> None:
    with ringpost.connect_blocking(load.url) as rp:
        in_threads(lambda: expect(list(rp.stream(QUEUE, load.body, timeout=TIMEOUT_S)), [load.body] * load.chunks), load)


def tasks(load: Load) -> None:
    def submit() -> Callable[[], None]:
        task = rp.submit(QUEUE, load.body)
        return lambda: expect(task.result(TIMEOUT_S), load.body)

    with ringpost.connect_blocking(load.url) as rp:
        in_rounds(submit, load)


def messages(load: Load) -> None:
    def publish() -> None:
        producer.publish(QUEUE, load.body)
        expect(delivered.get(timeout=TIMEOUT_S), load.body)

    delivered: queue.SimpleQueue[bytes] = queue.SimpleQueue()
    with ringpost.connect_blocking(load.url) as producer, ringpost.connect_blocking(load.url) as consumer:
        working = threading.Thread(target=lambda: consumer.work(QUEUE, lambda job: delivered.put(job.data), slots=load.window))
        working.start()
        try:
            in_threads(publish, load)
        finally:
            consumer.stop()
            working.join()

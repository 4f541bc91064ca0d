# SPDX-License-Identifier: Apache-2.0
"""Tests what only the Python SDK has, against the node at $RP_URL. test_python.py runs this file."""
import asyncio
import concurrent.futures
import contextlib
import contextvars
import functools
import itertools
import logging
import math
import multiprocessing
import os
import pathlib
import pickle
import re
import signal
import socket
import subprocess
import sys
import threading
import time
import unittest.mock

import pytest
import ringpost
from proxy import DOWN, UP, WAIT_S, Proxy

URL = os.environ["RP_URL"]
README = pathlib.Path(__file__).resolve().parents[3] / "lib/sdk/python/README.md"
PROGRAMS = pathlib.Path(__file__).with_name("python_programs.py")


async def until(event):
    """Waits for a threading.Event."""
    assert await asyncio.to_thread(event.wait, WAIT_S)


@pytest.fixture
async def rp():
    async with ringpost.connect(URL) as client:
        yield client


@pytest.fixture
def blocking():
    """The blocking client passes its arguments to the client for asyncio, so its tests cover both."""
    with ringpost.connect_blocking(URL) as client:
        yield client


@pytest.fixture
def queue(request):
    return request.node.name


@contextlib.asynccontextmanager
async def working(rp, queue, handler, **options):
    task = asyncio.create_task(rp.work(queue, handler, **options))
    yield
    rp.stop()
    await asyncio.wait_for(task, WAIT_S)


async def test_every_kind_of_handler(rp, queue):
    async def coroutine(job, suffix=b""):
        return job.data + suffix

    async def async_generator(job):
        yield bytearray(job.data)

    def generator(job):
        yield memoryview(job.data)

    def returning_generator(job):
        yield from ()
        return job.data

    class Model:
        async def __call__(self, job):
            yield job.data

    for handler in (coroutine, async_generator, generator, returning_generator, Model(), lambda job: job.data,
                    functools.partial(coroutine, suffix=b""), lambda job: coroutine(job),
                    lambda job: async_generator(job)):
        async with working(rp, queue, handler):
            assert [chunk async for chunk in rp.stream(queue, b"x")] == [b"x"]
            assert await (await rp.submit(queue, b"x")).result(WAIT_S) == b"x"


async def test_faulty_handlers(rp, queue):
    async def cancelled(_):
        raise asyncio.CancelledError

    def invalid_code(_):
        raise ringpost.JobError("two words", "why")

    def long_text(_):
        raise ValueError("\u20ac" * 5000)

    class Unprintable(ringpost.JobError):
        def __init__(self):
            pass

        def __str__(self):
            raise ValueError

    def unprintable(_):
        raise Unprintable

    for handler, code, text in (
            (lambda _: "text", "WORKER_ERROR", "must be bytes"), (lambda _: iter([1]), "WORKER_ERROR", "must be bytes"),
            (lambda _: next(iter(())), "WORKER_ERROR", "StopIteration"), (cancelled, "WORKER_ERROR", "CancelledError"),
            (invalid_code, "WORKER_ERROR", "two words: why"), (long_text, "WORKER_ERROR", "ValueError: " + "\u20ac" * 1361),
            (unprintable, "WORKER_ERROR", "Unprintable"), (lambda _: iter([bytes(9 << 20)]), "TOO_LARGE", "smaller chunks")):
        async with working(rp, queue, handler):
            with pytest.raises(ringpost.JobError) as caught:
                await rp.call(queue)
            assert caught.value.code == code
            assert text in caught.value.reason


async def test_a_result_has_no_size_limit(rp, queue):
    data = os.urandom(17 << 20)
    async with working(rp, queue, lambda job: data[:int(job.data)]):
        limit = rp._requester.connection.max_payload
        for size in (limit, limit + 1, len(data)):
            assert await rp.call(queue, b"%d" % size, timeout=WAIT_S) == data[:size]


async def test_the_code_of_a_nested_call_is_not_the_code_of_the_job(rp, queue):
    async def nested(job):
        if job.data == b"publish":
            await rp.publish("nobody", bytes(9 << 20))
        await rp.call("nobody", fail_fast=True)

    async with working(rp, queue, nested):
        for data, inner_code in ((b"call", "NO_WORKER"), (b"publish", "TOO_LARGE")):
            with pytest.raises(ringpost.JobError, match=f"^WORKER_ERROR: .*{inner_code}"):
                await rp.call(queue, data)


async def test_a_task_group_does_not_hide_its_error(rp, queue):
    async def refuse():
        raise ringpost.JobError("BAD_INPUT", "empty")

    async def handle(_):
        async with asyncio.TaskGroup() as group:
            group.create_task(refuse())

    async with working(rp, queue, handle):
        with pytest.raises(ringpost.JobError, match="^BAD_INPUT: empty"):
            await rp.call(queue)


async def test_errors_without_a_requester_are_logged(rp, queue):
    logged = asyncio.Queue()

    def handle(job):
        if job.key:
            raise ringpost.JobError("BAD_MESSAGE")
        try:
            yield from itertools.repeat(b"x")
        finally:
            raise ValueError("bad cleanup")

    with unittest.mock.patch.object(ringpost._log.log, "error", lambda *_, exc_info: logged.put_nowait(str(exc_info))):
        async with working(rp, queue, handle):
            async for _ in rp.stream(queue):
                break
            assert await asyncio.wait_for(logged.get(), WAIT_S) == "bad cleanup"
            await rp.publish(queue)
            assert await asyncio.wait_for(logged.get(), WAIT_S) == "BAD_MESSAGE"


async def test_every_kind_of_token_function():
    async def coroutine():
        return "token"

    for function in (coroutine, lambda: "token", lambda: coroutine()):
        with Proxy(URL.removeprefix("nats://")) as proxy:
            async with ringpost.connect(proxy.url, token=function):
                assert b'"auth_token": "token"' in proxy.seen[UP]
    for function, text in ((lambda: None, "NoneType"), (lambda: 1 / 0, "ZeroDivisionError")):
        with pytest.raises(ConnectionError, match=f"token function.*{text}"):
            await ringpost.connect(URL, token=function)


async def test_a_worker_raises_if_the_server_never_answers(rp, queue):
    rp._requester.connection.send = lambda *_: None
    with unittest.mock.patch("ringpost._connection._UNANSWERED_S", 0):
        with pytest.raises(ringpost.JobError, match="UNAVAILABLE.*Ringpost node"):
            await asyncio.wait_for(rp.work(queue, print), WAIT_S)


async def test_a_worker_raises_if_the_client_cannot_reconnect(queue):
    with Proxy(URL.removeprefix("nats://")) as proxy:
        rp = await ringpost.connect(proxy.url)
        rp._dialer.dial = unittest.mock.Mock(side_effect=RuntimeError("no thread"))
    with pytest.raises(ringpost.JobError, match="INTERNAL.*no thread"):
        await asyncio.wait_for(rp.work(queue, print), WAIT_S)
    await rp.close()


async def test_blocking_handlers_have_a_thread_for_each_slot(rp, queue):
    barrier, variable = threading.Barrier(40), contextvars.ContextVar("variable")
    variable.set(b"inherited")

    def meet(_):
        barrier.wait(WAIT_S)
        return variable.get()

    async with working(rp, queue, meet, slots=40):
        results = await asyncio.gather(*(rp.call(queue) for _ in range(40)))
    assert set(results) == {b"inherited"}


async def test_the_threads_follow_the_slots(rp, queue):
    slots, barrier = ringpost.Slots(0), threading.Barrier(5)

    def handle(job):
        if job.data:
            slots.set(int(job.data))
        else:
            barrier.wait(WAIT_S)
        return b"%d" % threading.get_ident()

    async with working(rp, queue, handle, slots=slots):
        await asyncio.to_thread(slots.set, 1)
        await rp.call(queue, b"5")
        assert len(set(await asyncio.gather(*(rp.call(queue) for _ in range(5))))) == 5
        await rp.call(queue, b"1")
        assert len(set(await asyncio.gather(*(rp.call(queue, b"1") for _ in range(5))))) == 1
    with pytest.raises(ValueError, match="slots"):
        slots.set(-1)


async def test_a_thread_keeps_its_slot_after_a_cancellation(rp, queue):
    started, release = threading.Event(), threading.Event()

    def function(job):
        if job.data:
            started.set()
            release.wait(WAIT_S)
        return b"first"

    def generator(job):
        try:
            yield from itertools.repeat(b"x") if job.data else [b"first"]
        finally:
            function(job)

    for handler in (function, generator):
        started.clear()
        release.clear()
        async with working(rp, queue, handler, capabilities="first"):
            stream = rp.stream(queue, b"hang", timeout=500)
            await (until(started) if handler is function else anext(stream))
            await stream.aclose()
            await until(started)
            other = asyncio.create_task(rp.work(queue, lambda _: b"second"))
            assert [await rp.call(queue) for _ in range(4)] == [b"second"] * 4
            release.set()
            assert await rp.call(queue, need="first") == b"first"
        await other


async def test_a_computing_handler_lets_the_client_answer_pings(rp, queue):
    started, answered = threading.Event(), threading.Event()

    def compute(_):
        started.set()
        while not answered.is_set():
            pass

    with Proxy(URL.removeprefix("nats://")) as proxy:
        async with ringpost.connect(proxy.url) as worker, working(worker, queue, compute):
            call = asyncio.create_task(rp.call(queue, timeout=500))
            try:
                await until(started)
                proxy.seen[UP].clear()
                proxy.sockets[0].sendall(b"PING\r\n")
                async with asyncio.timeout(WAIT_S):
                    while b"PONG" not in proxy.seen[UP]:
                        await asyncio.sleep(0.01)
            finally:
                answered.set()
            await call


async def test_a_nested_rejection_is_an_error(rp, queue):
    async def handle(job):
        if job.data:
            raise ringpost.Reject("full")
        await rp.call(queue, b"inner")

    async with working(rp, queue, handle, slots=2):
        with pytest.raises(ringpost.JobError, match="^WORKER_ERROR: .*REJECTED.*full"):
            await rp.call(queue)


def test_the_default_name_is_valid():
    with unittest.mock.patch("socket.gethostname", return_value="caf\u00e9 1;" + "x" * 64):
        name = ringpost._protocol.check_worker_name(None)
    assert len(name) == 63 and re.fullmatch(f"caf__1_x+:{os.getpid()}", name)


async def test_cancellation_reaches_blocking_handlers(rp, queue):
    started, ended = threading.Event(), threading.Event()

    def poll(job):
        started.set()
        while not job.cancelled:
            time.sleep(0.01)
        ended.set()

    def flood(_):
        try:
            while True:
                yield bytes(100000)
                started.set()
        finally:
            ended.set()

    for handler in (poll, flood):
        started.clear()
        ended.clear()
        async with working(rp, queue, handler):
            stream = rp.stream(queue, timeout=500)
            await until(started)
            await stream.aclose()
            await until(ended)


async def test_every_way_of_leaving_cancels_the_job(rp, queue):
    """The generator never awaits, and shares its event loop with the requester."""
    ended = asyncio.Semaphore(0)

    async def endless(_):
        try:
            while True:
                yield b""
        finally:
            ended.release()

    async with working(rp, queue, endless):
        stream = rp.stream(queue, timeout=500)
        async for _ in stream:
            break
        await asyncio.wait_for(ended.acquire(), WAIT_S)
        with pytest.raises(KeyError):
            async for _ in rp.stream(queue, timeout=500):
                raise KeyError
        await asyncio.wait_for(ended.acquire(), WAIT_S)
        stream = rp.stream(queue, timeout=500)
        await anext(stream)
        del stream
        await asyncio.wait_for(ended.acquire(), WAIT_S)


async def test_a_chunk_leaves_before_the_generator_blocks(rp, queue):
    received = [threading.Event() for _ in range(3)]

    async def compute(_):
        for event in received:
            time.sleep(0.002)
            yield b"token"
            assert event.wait(WAIT_S)

    def read():
        with ringpost.connect_blocking(URL) as rp:
            for number, _ in enumerate(rp.stream(queue, timeout=500)):
                received[number].set()

    async with working(rp, queue, compute):
        await asyncio.to_thread(read)


@pytest.mark.parametrize("idempotent, at_most_once", [(True, True), (False, False)])
async def test_a_cancelled_worker_returns_a_job_that_may_run_again(rp, queue, idempotent, at_most_once):
    started = asyncio.Event()

    async def hang(_):
        started.set()
        await asyncio.Future()

    first = asyncio.create_task(rp.work(queue, hang, at_most_once=at_most_once))
    call = asyncio.create_task(rp.call(queue, idempotent=idempotent))
    await started.wait()
    first.cancel()
    async with working(rp, queue, lambda job: b"%d %d" % (job.attempt, job.idempotent)):
        assert await call == b"2 %d" % idempotent


async def test_a_cancelled_worker_fails_its_job(rp, queue):
    started = asyncio.Event()

    async def hang(_):
        started.set()
        await asyncio.Future()

    first = asyncio.create_task(rp.work(queue, hang))
    call = asyncio.create_task(rp.call(queue))
    await started.wait()
    async with working(rp, queue, lambda job: b"again"):
        first.cancel()
        with pytest.raises(ringpost.JobError) as failure:
            await call
    assert failure.value.code == "WORKER_LOST"


async def test_message_keys(rp, queue):
    jobs = asyncio.Queue()
    async with working(rp, queue, jobs.put):
        await rp.publish(queue, b"x", key="a.b c..\u00e9")
        assert (await jobs.get()).key == "a.b c..\u00e9"


async def reaches(task, state):
    """Waits until a task has a state, and returns its status."""
    async with asyncio.timeout(WAIT_S):
        while (status := await task.status()).state != state:
            await asyncio.sleep(0.01)
    return status


async def failure_of(task):
    with pytest.raises(ringpost.TaskFailed) as caught:
        await task.result(WAIT_S)
    return caught.value


async def test_a_caller_retries_and_forgets_a_task(rp, queue):
    errors = [ringpost.Fail("BROKEN", "try later")]

    async def handle(job):
        if errors:
            raise errors.pop()
        return job.data

    task = await rp.submit(queue, b"first", id="a")
    assert task.created
    assert not await task.forget()
    assert not (await rp.submit(queue, b"first", id="a", priority=3)).created
    with pytest.raises(ringpost.IdReused, match="ID_REUSED: task 'a' already exists with other data") as refusal:
        await rp.submit(queue, b"other", id="a")
    assert (await refusal.value.task.status()).state == "waiting"
    async with working(rp, queue, handle):
        await reaches(task, "failed")
        assert (await task.retry()).state != "failed"
        assert await task.result() == b"first"
        assert (await task.retry()).state == "succeeded"
        assert [await task.forget(), await task.forget()] == [True, True]
        assert (await rp.submit(queue, b"second", id="a")).created
        assert await task.result() == b"second"


async def test_the_life_of_a_task(rp, queue):
    id, release, jobs = "a.b c%\u00e9", asyncio.Event(), []

    async def handle(job):
        jobs.append(job)
        yield job.data
        await release.wait()
        yield b" second"

    with pytest.raises(ringpost.JobError, match="NOT_FOUND") as caught:
        await rp.task(queue, id).result()
    assert not isinstance(caught.value, ringpost.TaskFailed)
    task = await rp.submit(queue, b"first", id=id, headers={"lang": "en"})
    assert await task.status() == ("waiting", 0, None)
    for timeout in (0, 0.05):
        with pytest.raises(TimeoutError, match="waiting"):
            await task.result(timeout)
    async with working(rp, queue, handle):
        assert await reaches(task, "running") == ("running", 1, None)
        release.set()
        assert await task.result() == b"first second"
        assert await (await rp.submit(queue, b"first", id=id)).result(0) == b"first second"
    assert await task.cancel() == ("succeeded", 1, None)
    assert [(job.key, job.headers) for job in jobs] == [(id, {"lang": "en"})]


async def test_the_handler_controls_the_retries_of_a_task(rp, queue):
    errors = {b"later": ringpost.Retry(after=3600, reason="busy"), b"soon": ringpost.Retry(after=0),
              b"bad": ringpost.Fail("BAD_INPUT", "empty"), b"own": ringpost.JobError("NO.DISK", "full"),
              b"bug": ValueError("oops"), b"unavailable": ringpost.Fail("UNAVAILABLE"),
              b"late": ringpost.Fail("DEADLINE_EXCEEDED"), b"rejected": ringpost.Fail("REJECTED")}

    async def handle(job):
        if job.data == b"text":
            return "not bytes"
        if job.data == b"nested":
            await rp.task(queue, "unknown").status()
        raise errors[job.data]

    async with working(rp, queue, handle):
        for data, attempts, attempt, code, reason in (
                (b"soon", None, 12, "WORKER_ERROR", "the handler has asked for a retry"),
                (b"bad", 3, 1, "BAD_INPUT", "empty"), (b"text", 3, 1, "WORKER_ERROR", None),
                (b"own", 2, 1, "NO.DISK", "full"), (b"bug", 1, 1, "WORKER_ERROR", "ValueError: oops"),
                (b"unavailable", 3, 1, "UNAVAILABLE", None), (b"late", 3, 1, "DEADLINE_EXCEEDED", None),
                (b"rejected", 3, 1, "REJECTED", None), (b"nested", 2, 2, "WORKER_ERROR", None)):
            task = await rp.submit(queue, data, attempts=attempts)
            failure, status = pickle.loads(pickle.dumps(await failure_of(task))), await task.status()
            assert (failure.code, failure.task_id) == (code, task.id)
            assert reason in (None, failure.reason)
            assert (status.state, status.attempt, status.error.code) == ("failed", attempt, code)
        status = await reaches(await rp.submit(queue, b"later"), "delayed")
        assert (status.attempt, status.error.reason) == (1, "busy")
        for data, text in ((b"bad", "BAD_INPUT: empty"), (b"later", "REJECTED")):
            with pytest.raises(ringpost.JobError, match=text):
                await rp.call(queue, data)


def test_the_backoff_has_jitter():
    for attempt, ceiling_s in ((1, 1), (3, 4), (1000, 60)):
        delays = {ringpost._backoff.retry_delay(attempt) for _ in range(20)}
        assert len(delays) > 1 and all(ceiling_s / 2 <= delay <= ceiling_s for delay in delays)


async def test_the_size_limit_of_a_result(rp, queue):
    limit = rp._requester.connection.max_payload
    async with working(rp, queue, lambda job: bytes(int(job.data)) if job.data else itertools.repeat(b"x")):
        assert await (await rp.submit(queue, b"%d" % limit)).result(WAIT_S) == bytes(limit)
        for data, max_bytes in ((b"%d" % (limit + 1), None), (b"", 10)):
            task = await rp.submit(queue, data, max_bytes=max_bytes)
            assert (await failure_of(task)).code == "TOO_LARGE"
            assert (await task.status()).attempt == 1


async def test_cancelling_a_task_cancels_its_handler(rp, queue):
    started, ended = threading.Event(), threading.Event()

    async def hang(_):
        started.set()
        try:
            await asyncio.Future()
        finally:
            ended.set()

    async with working(rp, queue, hang):
        task = await rp.submit(queue)
        await until(started)
        assert (await task.cancel()).state == "cancelled"
        await until(ended)
        assert (await failure_of(task)).code == "CANCELLED"


async def test_thousands_of_waits(rp, queue):
    """Half of the waits are cancelled, and the others outlast the loss of their connection."""
    async def echo(job):
        return job.data

    asyncio.get_running_loop().set_debug(False)
    with Proxy(URL.removeprefix("nats://")) as proxy:
        async with ringpost.connect(proxy.url) as client:
            tasks = await asyncio.gather(*(client.submit(queue, b"%d" % number) for number in range(4000)))
            waits = [asyncio.create_task(task.result()) for task in tasks]
            await tasks[0].status()
            await asyncio.sleep(0)
            for wait in waits[2000:]:
                wait.cancel()
            await asyncio.wait(waits[2000:])
            assert len(client._requester.connection._requests) <= 2000
            proxy.cut()
            async with working(rp, queue, echo, slots=64):
                results = await asyncio.wait_for(asyncio.gather(*waits[:2000]), WAIT_S)
            assert results == [b"%d" % number for number in range(2000)]
            assert not client._requester.connection._requests and not client._requester.connection._waiters


async def test_a_refusal_does_not_hide_an_earlier_unknown_outcome(rp, queue):
    errors = [ringpost.JobError("OUTCOME_UNKNOWN", "no reply"), ringpost.JobError("OVERLOADED", "too many requests")]
    with unittest.mock.patch.object(ringpost.Task, "_exchange", side_effect=errors):
        with pytest.raises(ringpost.JobError, match="OUTCOME_UNKNOWN"):
            await rp.submit(queue)


async def test_a_submission_without_a_reply(rp, queue):
    runs = []
    with Proxy(URL.removeprefix("nats://")) as proxy:
        async with ringpost.connect(proxy.url) as client:
            client._dialer.learn = lambda _: None
            with proxy.losing(DOWN, "created"):
                first = await client.submit(queue)
            with proxy.holding(DOWN), pytest.raises(ringpost.JobError, match="OUTCOME_UNKNOWN") as caught:
                await client.submit(queue, timeout=0.1)
    second = await rp.submit(queue, id=caught.value.task_id)
    async with working(rp, queue, lambda job: runs.append(job.key)):
        await second.result(WAIT_S)
    assert runs == [first.id, second.id]


async def test_the_status_shows_the_last_progress(rp, queue):
    def handle(job):
        for number in range(100000):
            job.progress(number)
        job.progress()
        while not job.cancelled:
            time.sleep(0.01)

    async with working(rp, queue, handle):
        task = await rp.submit(queue)
        while (status := await task.status()).progress != "99999":
            await asyncio.sleep(0.01)
        assert status == ("running", 1, None)
        assert (await task.cancel()).progress is None


async def test_a_chunk_of_a_task_is_progress(rp, queue):
    def handle(job):
        while proxy.seen[UP].count(b".progress.") < 2:
            time.sleep(0.01)
            yield b"."

    with Proxy(URL.removeprefix("nats://")) as proxy:
        async with ringpost.connect(proxy.url) as client, working(client, queue, handle):
            task = await rp.submit(queue)
            assert await task.result(WAIT_S)


async def test_a_stopping_worker_reports_progress_and_finishes_its_task(rp, queue):
    started, release = threading.Event(), threading.Event()

    def handle(job):
        started.set()
        while not release.wait(0.001):
            job.progress()
        return b"%d" % job.attempt

    with Proxy(URL.removeprefix("nats://")) as proxy:
        async with ringpost.connect(proxy.url) as client, working(client, queue, handle):
            began, task = time.monotonic(), await rp.submit(queue)
            try:
                await until(started)
                client.stop()
                async with asyncio.timeout(WAIT_S):
                    while proxy.seen[UP].count(b".progress.") < 3:
                        await asyncio.sleep(0.01)
            finally:
                release.set()
            assert await task.result(WAIT_S) == b"1"
        assert proxy.seen[UP].count(b".progress.") <= 1 + (time.monotonic() - began) / ringpost._job.PROGRESS_S


@pytest.mark.parametrize("read_bytes", [1, 7, 1000])
def test_reads_may_end_anywhere(read_bytes):
    block = b"NATS/1.0 503 No one\r\nA:  b: c \r\nno colon\r\nx y: z\r\nB: \xff\r\n\r\n"
    stream = (b"PING\r\nMSG a 1 7\r\nPONG\r\n.\r\nHMSG b 2 reply %d %d\r\n%sdata\r\nINFO {}\r\nMSG c 1 0\r\n\r\n"
              % (len(block), len(block) + 4, block))
    control_lines, messages = [], []
    wire = ringpost._wire.Wire(control_lines.append, pytest.fail)
    wire.subscribe(messages.extend)
    for start in range(0, len(stream), read_bytes):
        part = stream[start:start + read_bytes]
        wire.get_buffer(-1)[:len(part)] = part
        wire.buffer_updated(len(part))
    headers = {"Status": "503", "Description": "No one", "A": "b: c", "B": "\ufffd"}
    assert messages == [("a", b"PONG\r\n.", None), ("b", b"data", headers), ("c", b"", None)]
    assert control_lines == [b"PING", b"INFO {}"]


@pytest.mark.parametrize("read_bytes", [999, 1 << 16, 1 << 30])
def test_large_messages_survive_the_changes_of_the_buffer(read_bytes):
    payloads = [os.urandom(size) for size in (1 << 20, 5, 65536, 65520, 3 << 20, 70000, 0)]
    stream = memoryview(b"".join(b"MSG a 1 %d\r\n%s\r\nPING\r\n" % (len(payload), payload) for payload in payloads))
    control_lines, messages = [], []
    wire = ringpost._wire.Wire(control_lines.append, pytest.fail)
    wire.subscribe(messages.extend)
    while stream:
        wire.trim()
        space = wire.get_buffer(-1)
        size = min(len(space), len(stream), read_bytes)
        space[:size], stream = stream[:size], stream[size:]
        wire.buffer_updated(size)
    assert [message.data for message in messages] == payloads
    assert control_lines == [b"PING"] * len(payloads)


async def test_an_idle_connection_gives_its_large_buffer_back(rp, queue):
    def buffer_bytes():
        return len(rp._connection()._wire.get_buffer(-1).obj)

    async def measure(_):
        return b"%d" % buffer_bytes()

    async with working(rp, queue, measure), asyncio.timeout(WAIT_S):
        assert int(await rp.call(queue, bytes(1000000))) > 1000000
        while buffer_bytes() > 1 << 16:
            await asyncio.sleep(0.05)


@pytest.mark.parametrize("scheme, greeting, answer, text", [
    ("nats", b"SSH-2.0\r\n", b"", "does not speak NATS"), ("nats", b"INFO {}\r\n-ERR 'full'\r\n", b"", "full"),
    ("nats", b"INFO {}\r\nPONG\r\n", b"", "closed the connection"), ("nats", b"INFO {}\r\n", b"what\r\n", "unknown line"),
    ("nats", b"INFO {}\r\n", bytes(2 << 20), "a line of more than"), ("tls", b"INFO {}\r\n", b"PONG\r\n", "requires TLS"),
], ids=["other_protocol", "refusal", "early_pong", "unknown_line", "endless_line", "no_tls"])
async def test_a_wrong_server_is_refused_with_the_reason(scheme, greeting, answer, text):
    async def serve(reader, writer):
        with contextlib.closing(writer), contextlib.suppress(EOFError, ConnectionError):
            writer.write(greeting)
            await reader.readuntil(b"PING\r\n")
            writer.write(answer)

    async with await asyncio.start_server(serve, "127.0.0.1", 0) as server:
        with pytest.raises(ConnectionError, match=text):
            await ringpost.connect(f"{scheme}://127.0.0.1:{server.sockets[0].getsockname()[1]}")


async def test_messages_wait_while_the_transport_is_full():
    transport = unittest.mock.Mock(is_closing=lambda: False)
    wire = ringpost._wire.Wire(pytest.fail, pytest.fail)
    wire.connection_made(transport)
    wire.pause_writing()
    wire.queue("a", b"1", "", None)
    wire.queue("b", b"2", "reply", {"A": " b "})
    wire.write()
    transport.write.assert_not_called()
    wire.resume_writing()
    await asyncio.sleep(0)
    transport.write.assert_called_once_with(b"PUB a  1\r\n1\r\nHPUB b reply 18 19\r\nNATS/1.0\r\nA: b\r\n\r\n2\r\n")


def test_an_interrupted_call_cancels_its_job(blocking, queue):
    cancelled = threading.Event()

    async def interrupt(_):
        try:
            # Python overlooks a signal that arrives at the very start of a wait.
            while True:
                signal.pthread_kill(threading.main_thread().ident, signal.SIGUSR1)
                await asyncio.sleep(0.05)
        finally:
            cancelled.set()

    def raise_once(*_):
        signal.signal(signal.SIGUSR1, lambda *_: None)
        raise KeyboardInterrupt

    previous = signal.signal(signal.SIGUSR1, raise_once)
    worker = threading.Thread(target=blocking.work, args=(queue, interrupt))
    worker.start()
    try:
        with pytest.raises(KeyboardInterrupt):
            blocking.call(queue, timeout=500)
        assert cancelled.wait(WAIT_S)
    finally:
        blocking.stop()
        worker.join()
        signal.signal(signal.SIGUSR1, previous)


async def test_wrong_arguments_send_nothing():
    with Proxy(URL.removeprefix("nats://")) as proxy:
        async with ringpost.connect(proxy.url) as rp:
            sent = threading.Event()
            proxy.trap = (UP, b"PUB ", sent)
            wrong = [{"queue": q} for q in ("", "a/b", "q" * 256, b"q", None, [])] + [
                {"data": "text"}, {"data": 5}, {"data": None}, {"timeout": 0}, {"timeout": float("nan")},
                {"timeout": "5"}, {"headers": {"a b": "c"}}, {"headers": {"a": "b\r\n"}}, {"headers": {"a": 1}},
                {"headers": {"ringpost-need": "x"}}, {"headers": ["a"]}, {"headers": {"a": "x" * 60000}},
                {"priority": 10}, {"priority": 1.5}, {"delay": -1}, {"delay": float("nan")}, {"delay": 1e7},
                {"delay": "5"}, {"group": ""}, {"group": 7}, {"group": "a "}, {"affinity": "\u20ac" * 86},
                {"affinity": "a\r\nb: c"}]
            for_jobs = [{"need": ["a,b"]}, {"need": [1]}, {"need": 1},
                        {"need": list("abcdefghijklmnopq")}, {"wait": "yes"}, {"delay": 5, "timeout": 5}]
            for_tasks = [{"id": ""}, {"id": "a/b"}, {"id": "a\nb"}, {"id": 17}, {"attempts": 0}, {"keep": 0.5},
                         {"keep": math.inf}, {"max_bytes": 0}]
            for method, arguments in [*itertools.product((rp.call, rp.stream), wrong + for_jobs),
                                      *itertools.product([rp.publish], [*wrong, {"key": ""}, {"key": "a\nb"}]),
                                      *itertools.product([rp.submit], wrong + for_tasks)]:
                with pytest.raises((TypeError, ValueError), match=next(iter(arguments)).rstrip("s")):
                    await method(**{"queue": "q", **arguments})
            for arguments in ({"handler": None}, {"handler": lambda: 0}, {"slots": 0}, {"capabilities": [""]},
                              {"slots": -1}, {"name": ""}, {"name": "a;b"}, {"name": "\u00e9"}, {"name": "n" * 64}):
                with pytest.raises((TypeError, ValueError), match=next(iter(arguments))):
                    await rp.work(**{"queue": "q", "handler": print, **arguments})
        assert not sent.is_set()
    for arguments in ({"servers": []}, {"servers": "http://a"}, {"servers": "a:b"}, {"servers": 1}, {"user": "u"},
                      {"ca": "/missing"}, {"key": "k"}, {"tls": True}, {"token": 1}, {"wait_for_node": -1},
                      {"wait_for_node": True}, {"wait_for_node": math.nan}, {"user": "u", "password": "p", "token": str}):
        with pytest.raises((TypeError, ValueError)):
            ringpost.connect(**arguments)
    with pytest.raises(RuntimeError, match="not connected"):
        await rp.call("q")


async def test_use_outside_of_the_event_loop(rp):
    for use in (lambda: rp.stream("q"), lambda: asyncio.run(rp.call("q")),
                lambda: asyncio.run(rp.publish("q"))):
        with pytest.raises(RuntimeError, match="another event loop"):
            await asyncio.to_thread(use)
    with pytest.raises(TypeError, match="connect_blocking"), ringpost.connect(URL):
        pass


async def test_a_silent_server_is_passed_over(queue):
    with socket.create_server(("127.0.0.1", 0)) as silent:
        async with ringpost.connect([f"127.0.0.1:{silent.getsockname()[1]}"] * 2 + [URL]) as rp:
            await rp.publish(queue)


async def test_a_slow_lookup_and_a_silent_address_leave_time_to_connect(queue):
    host, port = URL.removeprefix("nats://").split(":")
    timeout_s = 2

    def look_up(*_, **__):
        time.sleep(timeout_s + 0.1)
        return [(socket.AF_INET, socket.SOCK_STREAM, 0, "", (ip, int(port))) for ip in ("127.0.0.77", host)]

    with (socket.create_server(("127.0.0.77", int(port))),
          unittest.mock.patch("ringpost._socket._GREETING_S", timeout_s),
          unittest.mock.patch("socket.getaddrinfo", look_up)):
        async with ringpost.connect(f"node.test:{port}", wait_for_node=WAIT_S) as rp:
            await rp.publish(queue)


async def test_the_lookup_and_the_token_need_no_thread_of_the_application(queue):
    loop, release = asyncio.get_running_loop(), threading.Event()
    loop.set_default_executor(concurrent.futures.ThreadPoolExecutor(1))
    loop.run_in_executor(None, release.wait)
    try:
        client = ringpost.connect(f"localhost:{URL.rpartition(':')[2]}", token=lambda: "unchecked")
        async with asyncio.timeout(WAIT_S), client as rp:
            await rp.publish(queue)
    finally:
        release.set()


@pytest.fixture
def impatient(monkeypatch):
    """Makes the reply with a result overdue after 0.2 s."""
    for name in ("_tasks._FIRST_WAIT_S", "_tasks._REPLY_S", "_overdue._QUIET_S"):
        monkeypatch.setattr(f"ringpost.{name}", 0.1)


@pytest.mark.parametrize("count, size", [(1, 4_000_000), (40, 400_000)], ids=["large", "many"])
async def test_a_slow_download_is_requested_once(rp, queue, impatient, count, size):
    async with working(rp, queue, lambda job: bytes(size)):
        tasks = [await rp.submit(queue) for _ in range(count)]
        await tasks[-1].result(WAIT_S)
    with Proxy(URL.removeprefix("nats://")) as proxy:
        proxy.bytes_per_s = count * size / 2
        async with asyncio.timeout(WAIT_S), ringpost.connect(proxy.url) as reader:
            results = await asyncio.gather(*(reader.task(queue, task.id).result() for task in tasks))
    assert results == [bytes(size)] * count
    assert proxy.seen[UP].count(b"$RP.TASK.RESULT") == count


async def test_a_lost_result_is_requested_again_on_a_busy_connection(rp, queue, impatient):
    async with working(rp, queue, lambda job: bytes(100_000)):
        task = await rp.submit(queue)
        await task.result(WAIT_S)
    with Proxy(URL.removeprefix("nats://")) as proxy:
        async with asyncio.timeout(WAIT_S), ringpost.connect(proxy.url) as reader:
            connection = reader._connection()
            # The client does not recognize the first reply.
            proxy.hidden = f"HMSG {connection._inbox}{connection._last_number + 1} ".encode()
            unlucky = asyncio.create_task(reader.task(queue, task.id).result())
            await asyncio.sleep(0)
            while not unlucky.done():
                await reader.task(queue, task.id).result()
    assert unlucky.result() == bytes(100_000)
    assert proxy.seen[DOWN].count(proxy.hidden) == proxy.seen[UP].count(b"CONNECT {") == 1


async def test_a_client_outlasts_an_outage(queue, caplog):
    target, port = URL.removeprefix("nats://"), int(os.environ["RP_FREE_PORT"])
    caplog.set_level(logging.WARNING, "ringpost")
    with Proxy(target, port) as proxy:
        rp = await ringpost.connect(proxy.url)
        rp._dialer.learn = lambda _: None
    async with asyncio.timeout(WAIT_S):
        while not any(record.name == "ringpost" for record in caplog.records):
            await asyncio.sleep(0.01)
    stream = rp.stream(queue, b"late", timeout=WAIT_S)
    with Proxy(target, port):
        async with working(rp, queue, lambda job: job.data):
            assert await anext(stream) == b"late"
    await rp.close()


async def test_nothing_hangs_without_a_node(queue):
    with Proxy(URL.removeprefix("nats://")) as proxy:
        rp = await ringpost.connect(proxy.url)
        rp._dialer.learn = lambda _: None  # The client must not use the address that the node announces.
    with pytest.raises(ringpost.JobError, match="DEADLINE_EXCEEDED"):
        await rp.call(queue, timeout=0.1)
    with pytest.raises(ringpost.JobError, match="UNAVAILABLE"):
        await rp.publish(queue, timeout=0.1)
    with pytest.raises(ringpost.JobError, match="UNAVAILABLE") as caught:
        await rp.submit(queue, timeout=0.1)
    task = rp.task(queue, caught.value.task_id)
    with pytest.raises(TimeoutError, match="no node"):
        await task.result(0.1)
    stream, wait = rp.stream(queue), asyncio.create_task(task.result())
    await asyncio.sleep(0)
    await rp.close()
    with pytest.raises(ringpost.JobError, match="CANCELLED: the client was closed"):
        await wait
    with pytest.raises(ringpost.JobError, match="CANCELLED"):
        await anext(stream)


def test_priorities_groups_and_delays_order_messages(blocking):
    order = []

    def handle(job):
        order.append((job.data, job.headers))
        if len(order) == 6:
            blocking.stop()

    blocking.publish("order", b"late", priority=9, delay=3600)
    for data, group in ((b"a1", "a/\u20ac"), (b"a2", "a/\u20ac"), (b"a3", "a/\u20ac"), (b"b1", "b" * 255)):
        blocking.publish("order", data, group=group)
    blocking.publish("order", b"high", priority=8)
    blocking.publish("order", b"a4", group="a/\u20ac", delay=0.0001)
    blocking.work("order", handle)
    assert order == [(data, {}) for data in (b"high", b"a1", b"b1", b"a2", b"a3", b"a4")]


def test_priorities_groups_and_delays_order_jobs():
    order = []
    with ringpost.connect_blocking(URL) as rp, concurrent.futures.ThreadPoolExecutor(1) as pool:
        streams = [rp.stream("turns", data, timeout=7200, **attributes) for data, attributes in (
            (b"late", {"priority": 9, "delay": 3600}), (b"a1", {"group": "a"}), (b"a2", {"group": "a"}),
            (b"b1", {"group": "b"}), (b"high", {"priority": 8}))]
        # The refusal shows that the queue has the earlier jobs.
        with pytest.raises(ringpost.JobError, match="NO_WORKER"):
            rp.call("turns", fail_fast=True)
        pool.submit(rp.work, "turns", lambda job: order.append(job.data))
        for stream in streams[1:]:
            list(stream)
        assert order == [b"high", b"a1", b"b1", b"a2"]
        start = time.monotonic()
        rp.call("turns", delay=0.2, timeout=WAIT_S)
        assert time.monotonic() - start > 0.19
        rp.stop()


def test_affinity_keeps_a_key_on_its_worker():
    with ringpost.connect_blocking(URL) as rp, concurrent.futures.ThreadPoolExecutor(2) as pool:
        for name in "ab":
            pool.submit(rp.work, "sticky", lambda _, name=name: name.encode(), slots=8, capabilities=name)
            rp.call("sticky", need=name, wait=True, affinity=name, timeout=WAIT_S)
        assert b"".join(rp.call("sticky", affinity=key) for key in "aaabbb") == b"aaabbb"
        assert [b"".join(rp.stream("sticky", affinity=key)) for key in "bbaa"] == [b"b", b"b", b"a", b"a"]
        rp.stop()


def test_threads_share_a_client():
    cancelled, consumed = threading.Event(), threading.Event()

    def handle(job):
        if job.key:
            return consumed.set()
        if not job.data:
            raise ringpost.JobError("EMPTY", "no data")
        try:
            yield from itertools.repeat(b"x") if job.data == b"endless" else job.data.split()
        except GeneratorExit:
            cancelled.set()

    with concurrent.futures.ThreadPoolExecutor(5) as pool, ringpost.connect_blocking(URL) as rp:
        worker = pool.submit(rp.work, "blocking", handle, slots=2)
        assert set(pool.map(lambda _: rp.call("blocking", b"a b"), range(20))) == {b"ab"}
        assert list(rp.stream("blocking", b"a b")) == [b"a", b"b"]
        with pytest.raises(ringpost.JobError, match="EMPTY: no data"):
            rp.call("blocking")
        with pytest.raises(TypeError):
            rp.stream("blocking", "text")
        stream = rp.stream("blocking", b"endless", timeout=500)
        for _ in stream:
            break
        rp.publish("blocking")
        assert cancelled.wait(WAIT_S) and consumed.wait(WAIT_S)
        rp.stop()
        worker.result(WAIT_S)
    with pytest.raises(RuntimeError, match="closed"):
        rp.call("blocking")


def test_signals_stop_a_worker_gracefully():
    for number in (signal.SIGTERM, signal.SIGINT):
        before = signal.getsignal(number)
        with ringpost.connect_blocking(URL) as rp:
            stream = rp.stream("signals")
            rp.work("signals", lambda _, number=number: os.kill(os.getpid(), number) or b"finished")
            assert list(stream) == [b"finished"]
        assert signal.getsignal(number) == before


def test_a_child_process_gets_its_own_connection(blocking, queue):
    task, stream = blocking.submit(queue, b"parent"), blocking.stream(queue, b"job", timeout=500)
    if (child := os.fork()) == 0:
        status = 1
        try:
            signal.alarm(WAIT_S)
            with pytest.raises(RuntimeError, match="after the fork"):
                next(stream)
            with concurrent.futures.ThreadPoolExecutor(4) as pool:
                assert set(pool.map(lambda _: task.status().state, range(4))) == {"waiting"}
            blocking.submit(queue, b"child", id="child")
            blocking.close()
            with pytest.raises(RuntimeError, match="closed"):
                task.status()
            status = 0
        finally:
            os._exit(status)
    assert os.waitpid(child, 0)[1] == 0
    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        pool.submit(blocking.work, queue, lambda job: job.data)
        try:
            assert (task.result(WAIT_S), blocking.task(queue, "child").result(WAIT_S)) == (b"parent", b"child")
            assert list(stream) == [b"job"]
            assert (task.created, task.retry().state, task.forget()) == (True, "succeeded", True)
        finally:
            blocking.stop()


def test_an_exit_of_a_handler_ends_the_worker_after_its_other_jobs():
    started, failed = threading.Event(), threading.Event()

    def handle(job):
        if job.data == b"exit":
            assert started.wait(WAIT_S)
            sys.exit("gone")
        started.set()
        assert failed.wait(WAIT_S)
        return b"finished"

    with ringpost.connect_blocking(URL) as rp, concurrent.futures.ThreadPoolExecutor(1) as pool:
        worker = pool.submit(rp.work, "exits", handle, slots=2)
        other = rp.stream("exits", timeout=WAIT_S)
        with pytest.raises(ringpost.JobError, match="WORKER_ERROR.*gone"):
            rp.call("exits", b"exit")
        failed.set()
        assert list(other) == [b"finished"]
        with pytest.raises(SystemExit, match="gone"):
            worker.result(WAIT_S)


def test_no_handler_freezes_the_client(blocking):
    def interrupt(_):
        raise KeyboardInterrupt

    async def leave():
        sys.exit(3)

    async def leave_in_a_task(_):
        await asyncio.create_task(leave())

    async def close(_):
        blocking.stop()
        blocking.close()

    for handler, expectation in ((interrupt, pytest.raises(KeyboardInterrupt)),
                                 (leave_in_a_task, pytest.raises(SystemExit)), (close, contextlib.nullcontext())):
        stream = blocking.stream("freezes")
        with expectation:
            blocking.work("freezes", handler)
        with pytest.raises(ringpost.JobError, match="WORKER_ERROR"):
            list(stream)


def test_the_children_of_a_handler_behave_as_elsewhere(blocking):
    def handle(_):
        blocking.stop()
        for _ in range(5):
            child = multiprocessing.get_context("fork").Process(target=time.sleep, args=(WAIT_S,))
            child.start()
            child.terminate()
            child.join()
            yield b"%d" % child.exitcode
        pid = os.fork()
        if pid == 0:
            sys.exit(7)
        yield b"%d" % os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])

    stream = blocking.stream("children", timeout=WAIT_S)
    blocking.work("children", handle)
    assert list(stream) == [b"-15"] * 5 + [b"7"]


def test_a_child_exits_when_it_yields(blocking):
    def generator(_):
        blocking.stop()
        pid = os.fork()
        if pid == 0:
            signal.alarm(WAIT_S)
            yield b"child"
            os._exit(1)
        yield b"%d" % os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])

    async def async_generator(job):
        for chunk in generator(job):
            yield chunk

    for handler in (generator, async_generator):
        stream = blocking.stream("yields", timeout=WAIT_S)
        blocking.work("yields", handler)
        assert list(stream) == [b"0"]


def test_no_server():
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        address = f"127.0.0.1:{closed.getsockname()[1]}"
        with pytest.raises(ConnectionError, match=address):
            ringpost.connect_blocking(address)
        start = time.monotonic()
        with pytest.raises(ConnectionError, match=address):
            ringpost.connect_blocking(address, wait_for_node=0.3)
        assert time.monotonic() - start >= 0.3


def run_program(name):
    return subprocess.run([sys.executable, PROGRAMS, name], stderr=subprocess.PIPE, text=True, timeout=WAIT_S)


def test_gevent():
    result = run_program("under_gevent")
    assert (result.returncode, result.stderr) == (0, "")


def test_an_async_handler_exits_with_its_status(blocking):
    stream = blocking.stream("exiting_async_handler", timeout=WAIT_S)
    assert run_program("exiting_async_handler").returncode == 3
    with pytest.raises(ringpost.JobError, match=r"WORKER_ERROR.*sys.exit\(3\)"):
        list(stream)


def test_a_worker_without_threads_returns_its_job(blocking):
    stream = blocking.stream("without_main_thread", timeout=WAIT_S)
    assert "keep the main thread alive" in run_program("without_main_thread").stderr
    blocking.work("without_main_thread", lambda _: blocking.stop() or b"served")
    assert list(stream) == [b"served"]


def test_a_child_does_not_keep_the_connection_of_a_dead_worker(blocking):
    stream = blocking.stream("leaving_a_child", timeout=WAIT_S, idempotent=True)
    with subprocess.Popen([sys.executable, PROGRAMS, "leaving_a_child"], stdin=subprocess.PIPE) as worker:
        worker.wait(WAIT_S)
        blocking.work("leaving_a_child", lambda _: blocking.stop() or b"served")
    assert list(stream) == [b"served"]


def test_programs_of_the_readme():
    programs = re.findall(r"```python\n(.*?)```", README.read_text().replace("nats://localhost:4222", URL), re.S)
    assert all(len(program.splitlines()) <= 10 for program in programs)
    with subprocess.Popen([sys.executable, "-c", programs[0]]) as worker:
        try:
            outputs = [subprocess.check_output([sys.executable, "-c", program]) for program in programs[1:]]
            assert outputs == [b"TWO\nPIZZAS\n", b"TWO\nPIZZAS\n", b"TWOPIZZAS\n"]
        finally:
            worker.send_signal(signal.SIGINT)
    assert worker.returncode == 0


def test_no_call_that_races_with_close_is_left_waiting(queue):
    def call(rp, start):
        start.wait()
        try:
            rp.call(queue, timeout=500)
        except (ringpost.JobError, RuntimeError) as error:
            return str(error)

    for _ in range(20):
        rp, start = ringpost.connect_blocking(URL), threading.Barrier(9)
        with concurrent.futures.ThreadPoolExecutor(8) as pool:
            calls = [pool.submit(call, rp, start) for _ in range(8)]
            start.wait()
            rp.close()
            assert {each.result(WAIT_S) for each in calls} <= {"CANCELLED: the client was closed", "the client is closed"}


def test_a_call_that_close_overtakes_is_cancelled(queue, monkeypatch):
    rp = ringpost.connect_blocking(URL)
    connection = rp._runner.client._requester.connection
    post = connection.post
    monkeypatch.setattr(connection, "post", lambda callback: rp.close() or post(callback))
    with pytest.raises(ringpost.JobError, match="CANCELLED"):
        rp.call(queue, timeout=500)

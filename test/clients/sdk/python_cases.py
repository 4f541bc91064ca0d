# SPDX-License-Identifier: Apache-2.0
"""Tests what only the Python SDK has, against the node at $RP_URL. conformance.py covers the rest."""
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
import re
import signal
import socket
import subprocess
import sys
import threading
import time
import unittest
import unittest.mock

import ringpost
from proxy import UP, WAIT_S, Proxy

URL = os.environ["RP_URL"]
README = pathlib.Path(__file__).resolve().parents[3] / "lib/sdk/python/README.md"
PROGRAMS = pathlib.Path(__file__).with_name("python_programs.py")
logging.getLogger("ringpost").setLevel(logging.ERROR)


async def until(event):
    """Waits for a threading.Event."""
    assert await asyncio.to_thread(event.wait, WAIT_S)


class AsyncClient(unittest.IsolatedAsyncioTestCase):
    async def asyncSetUp(self):
        self.rp = await ringpost.connect(URL)
        self.addAsyncCleanup(self.rp.close)
        self.queue = self.id()

    @contextlib.asynccontextmanager
    async def working(self, handler, **options):
        task = asyncio.create_task(self.rp.work(self.queue, handler, **options))
        yield
        self.rp.stop()
        await asyncio.wait_for(task, WAIT_S)

    async def test_every_kind_of_handler(self):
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
            async with self.working(handler):
                self.assertEqual([chunk async for chunk in self.rp.stream(self.queue, b"x")], [b"x"])

    async def test_faulty_handlers(self):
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
                (invalid_code, "WORKER_ERROR", "two words: why"), (long_text, "WORKER_ERROR", "\u20ac" * 1365),
                (unprintable, "WORKER_ERROR", "Unprintable"), (lambda _: iter([bytes(2 << 20)]), "TOO_LARGE", "smaller chunks")):
            async with self.working(handler):
                with self.assertRaises(ringpost.JobError) as caught:
                    await self.rp.call(self.queue)
                self.assertEqual(caught.exception.code, code)
                self.assertIn(text, caught.exception.reason)

    async def test_a_result_has_no_size_limit(self):
        data = os.urandom(5 << 20)
        async with self.working(lambda job: data[:int(job.data)]):
            limit = self.rp._requester.connection.max_payload
            for size in (limit, limit + 1, len(data)):
                self.assertTrue(await self.rp.call(self.queue, b"%d" % size, timeout=WAIT_S) == data[:size])

    async def test_the_code_of_a_nested_call_is_not_the_code_of_the_job(self):
        async def nested(job):
            if job.data == b"publish":
                await self.rp.publish("nobody", bytes(2 << 20))
            await self.rp.call("nobody", fail_fast=True)

        async with self.working(nested):
            for data, inner_code in ((b"call", "NO_WORKER"), (b"publish", "TOO_LARGE")):
                with self.assertRaisesRegex(ringpost.JobError, f"^WORKER_ERROR: .*{inner_code}"):
                    await self.rp.call(self.queue, data)

    @unittest.skipIf(sys.version_info < (3, 11), "task groups need Python 3.11")
    async def test_a_task_group_does_not_hide_its_error(self):
        async def refuse():
            raise ringpost.JobError("BAD_INPUT", "empty")

        async def handle(_):
            async with asyncio.TaskGroup() as group:
                group.create_task(refuse())

        async with self.working(handle):
            with self.assertRaisesRegex(ringpost.JobError, "^BAD_INPUT: empty"):
                await self.rp.call(self.queue)

    async def test_errors_without_a_requester_are_logged(self):
        logged = asyncio.Queue()

        def handle(job):
            if job.key:
                raise ringpost.JobError("BAD_MESSAGE")
            try:
                yield from itertools.repeat(b"x")
            finally:
                raise ValueError("bad cleanup")

        with unittest.mock.patch.object(logging.getLogger("ringpost"), "warning",
                                        lambda *_, exc_info: logged.put_nowait(str(exc_info))):
            async with self.working(handle):
                async for _ in self.rp.stream(self.queue):
                    break
                self.assertEqual(await asyncio.wait_for(logged.get(), WAIT_S), "bad cleanup")
                await self.rp.publish(self.queue)
                self.assertEqual(await asyncio.wait_for(logged.get(), WAIT_S), "BAD_MESSAGE")

    async def test_every_kind_of_token_function(self):
        async def coroutine():
            return "token"

        for function in (coroutine, lambda: "token", lambda: coroutine()):
            async with ringpost.connect(URL, token=function) as rp:
                self.assertEqual(rp._requester.connection._socket.options["token"], "token")
        for function, text in ((lambda: None, "NoneType"), (lambda: 1 / 0, "ZeroDivisionError")):
            with self.assertRaisesRegex(ConnectionError, f"token function.*{text}"):
                await ringpost.connect(URL, token=function)

    async def test_a_worker_raises_if_the_server_never_answers(self):
        self.rp._requester.connection.send = lambda *_: None
        with unittest.mock.patch("ringpost._connection._UNANSWERED_S", 0):
            with self.assertRaisesRegex(ringpost.JobError, "UNAVAILABLE.*Ringpost node"):
                await asyncio.wait_for(self.rp.work(self.queue, print), WAIT_S)

    async def test_a_worker_raises_if_the_client_cannot_reconnect(self):
        with Proxy(URL.removeprefix("nats://")) as proxy:
            rp = await ringpost.connect(proxy.url)
            self.addAsyncCleanup(rp.close)
            rp._dialer.dial = unittest.mock.Mock(side_effect=RuntimeError("no thread"))
        with self.assertRaisesRegex(ringpost.JobError, "INTERNAL.*no thread"):
            await asyncio.wait_for(rp.work(self.queue, print), WAIT_S)

    async def test_blocking_handlers_have_a_thread_for_each_slot(self):
        barrier, variable = threading.Barrier(40), contextvars.ContextVar("variable")
        variable.set(b"inherited")

        def meet(_):
            barrier.wait(WAIT_S)
            return variable.get()

        async with self.working(meet, slots=40):
            results = await asyncio.gather(*(self.rp.call(self.queue) for _ in range(40)))
        self.assertEqual(set(results), {b"inherited"})

    async def test_cancellation_reaches_blocking_handlers(self):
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
            async with self.working(handler):
                stream = self.rp.stream(self.queue, timeout=500)
                await until(started)
                await stream.aclose()
                await until(ended)

    async def test_every_way_of_leaving_cancels_the_job(self):
        """The generator never awaits, and shares its event loop with the requester."""
        ended = asyncio.Semaphore(0)

        async def endless(_):
            try:
                while True:
                    yield b""
            finally:
                ended.release()

        async with self.working(endless):
            stream = self.rp.stream(self.queue, timeout=500)
            async for _ in stream:
                break
            await asyncio.wait_for(ended.acquire(), WAIT_S)
            with self.assertRaises(KeyError):
                async for _ in self.rp.stream(self.queue, timeout=500):
                    raise KeyError
            await asyncio.wait_for(ended.acquire(), WAIT_S)
            stream = self.rp.stream(self.queue, timeout=500)
            await anext(stream)
            del stream
            await asyncio.wait_for(ended.acquire(), WAIT_S)

    async def test_a_chunk_leaves_before_the_generator_blocks(self):
        received = [threading.Event() for _ in range(3)]

        async def compute(_):
            for event in received:
                time.sleep(0.002)
                yield b"token"
                assert event.wait(WAIT_S)

        def read():
            with ringpost.connect_blocking(URL) as rp:
                for number, _ in enumerate(rp.stream(self.queue, timeout=500)):
                    received[number].set()

        async with self.working(compute):
            await asyncio.to_thread(read)

    async def test_a_cancelled_worker_returns_its_job(self):
        started = asyncio.Event()

        async def hang(_):
            started.set()
            await asyncio.Future()

        first = asyncio.create_task(self.rp.work(self.queue, hang))
        call = asyncio.create_task(self.rp.call(self.queue))
        await started.wait()
        first.cancel()
        async with self.working(lambda job: b"%d" % job.attempt):
            self.assertEqual(await call, b"2")

    async def test_message_keys(self):
        jobs = asyncio.Queue()
        async with self.working(jobs.put):
            await self.rp.publish(self.queue, b"x", key="a.b c..\u00e9")
            self.assertEqual((await jobs.get()).key, "a.b c..\u00e9")

    async def test_wrong_arguments_send_nothing(self):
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
                for method, arguments in [*itertools.product((rp.call, rp.stream), wrong + for_jobs),
                                          *itertools.product([rp.publish], [*wrong, {"key": ""}, {"key": "a\nb"}])]:
                    with self.assertRaisesRegex((TypeError, ValueError), next(iter(arguments)).rstrip("s")):
                        await method(**{"queue": "q", **arguments})
                for arguments in ({"handler": None}, {"handler": lambda: 0}, {"slots": 0}, {"capabilities": [""]}):
                    with self.assertRaisesRegex((TypeError, ValueError), next(iter(arguments))):
                        await rp.work(**{"queue": "q", "handler": print, **arguments})
            self.assertFalse(sent.is_set())
        for arguments in ({"servers": []}, {"servers": "http://a"}, {"servers": "a:b"}, {"servers": 1}, {"user": "u"},
                          {"ca": "/missing"}, {"key": "k"}, {"tls": True}, {"token": 1}, {"wait_for_node": -1},
                          {"wait_for_node": True}, {"wait_for_node": math.nan}, {"user": "u", "password": "p", "token": str}):
            with self.assertRaises((TypeError, ValueError)):
                ringpost.connect(**arguments)
        with self.assertRaisesRegex(RuntimeError, "not connected"):
            await rp.call("q")

    async def test_use_outside_of_the_event_loop(self):
        for use in (lambda: self.rp.stream("q"), lambda: asyncio.run(self.rp.call("q")),
                    lambda: asyncio.run(self.rp.publish("q"))):
            with self.assertRaisesRegex(RuntimeError, "another event loop"):
                await asyncio.to_thread(use)
        with self.assertRaisesRegex(TypeError, "connect_blocking"), ringpost.connect(URL):
            pass

    async def test_a_silent_server_is_passed_over(self):
        with socket.create_server(("127.0.0.1", 0)) as silent:
            async with ringpost.connect([f"127.0.0.1:{silent.getsockname()[1]}"] * 2 + [URL]) as rp:
                await rp.publish(self.queue)

    async def test_a_slow_lookup_and_a_silent_address_leave_time_to_connect(self):
        host, port = URL.removeprefix("nats://").split(":")
        timeout_s = 2

        async def look_up(*_, **__):
            await asyncio.sleep(timeout_s + 0.1)
            return [(socket.AF_INET, socket.SOCK_STREAM, 0, "", (ip, int(port))) for ip in ("127.0.0.77", host)]

        with (socket.create_server(("127.0.0.77", int(port))),
              unittest.mock.patch("ringpost._dialer._CONNECT_S", timeout_s),
              unittest.mock.patch.object(asyncio.get_running_loop(), "getaddrinfo", look_up)):
            async with ringpost.connect(f"node.test:{port}", wait_for_node=WAIT_S) as rp:
                await rp.publish(self.queue)

    async def test_a_client_outlasts_an_outage(self):
        target, port = URL.removeprefix("nats://"), int(os.environ["RP_FREE_PORT"])
        with self.assertLogs("ringpost", logging.WARNING) as logs:
            with Proxy(target, port) as proxy:
                self.rp = await ringpost.connect(proxy.url)
                self.addAsyncCleanup(self.rp.close)
                self.rp._dialer.learn = lambda _: None
            for _ in range(WAIT_S * 100):
                if logs.output:
                    break
                await asyncio.sleep(0.01)
        stream = self.rp.stream(self.queue, b"late", timeout=WAIT_S)
        with Proxy(target, port):
            async with self.working(lambda job: job.data):
                self.assertEqual(await anext(stream), b"late")

    async def test_nothing_hangs_without_a_node(self):
        with Proxy(URL.removeprefix("nats://")) as proxy:
            rp = await ringpost.connect(proxy.url)
            rp._dialer.learn = lambda _: None  # The client must not use the address that the node announces.
        with self.assertRaisesRegex(ringpost.JobError, "DEADLINE_EXCEEDED"):
            await rp.call(self.queue, timeout=0.1)
        with self.assertRaisesRegex(ringpost.JobError, "UNAVAILABLE"):
            await rp.publish(self.queue, timeout=0.1)
        stream = rp.stream(self.queue)
        await rp.close()
        with self.assertRaisesRegex(ringpost.JobError, "CANCELLED"):
            await anext(stream)


class BlockingClient(unittest.TestCase):
    """The blocking client passes its arguments to the client for asyncio, so these tests cover both."""

    def test_priorities_groups_and_delays_order_messages(self):
        order = []

        def handle(job):
            order.append((job.data, job.headers))
            if len(order) == 6:
                rp.stop()

        with ringpost.connect_blocking(URL) as rp:
            rp.publish("order", b"late", priority=9, delay=3600)
            for data, group in ((b"a1", "a/\u20ac"), (b"a2", "a/\u20ac"), (b"a3", "a/\u20ac"), (b"b1", "b" * 255)):
                rp.publish("order", data, group=group)
            rp.publish("order", b"high", priority=8)
            rp.publish("order", b"a4", group="a/\u20ac", delay=0.0001)
            rp.work("order", handle)
        self.assertEqual(order, [(data, {}) for data in (b"high", b"a1", b"b1", b"a2", b"a3", b"a4")])

    def test_priorities_groups_and_delays_order_jobs(self):
        order = []
        with ringpost.connect_blocking(URL) as rp, concurrent.futures.ThreadPoolExecutor(1) as pool:
            streams = [rp.stream("turns", data, timeout=7200, **attributes) for data, attributes in (
                (b"late", {"priority": 9, "delay": 3600}), (b"a1", {"group": "a"}), (b"a2", {"group": "a"}),
                (b"b1", {"group": "b"}), (b"high", {"priority": 8}))]
            # The refusal shows that the queue has the earlier jobs.
            self.assertRaisesRegex(ringpost.JobError, "NO_WORKER", rp.call, "turns", fail_fast=True)
            pool.submit(rp.work, "turns", lambda job: order.append(job.data))
            for stream in streams[1:]:
                list(stream)
            self.assertEqual(order, [b"high", b"a1", b"b1", b"a2"])
            start = time.monotonic()
            rp.call("turns", delay=0.2, timeout=WAIT_S)
            self.assertGreater(time.monotonic() - start, 0.19)
            rp.stop()

    def test_affinity_keeps_a_key_on_its_worker(self):
        with ringpost.connect_blocking(URL) as rp, concurrent.futures.ThreadPoolExecutor(2) as pool:
            for name in "ab":
                pool.submit(rp.work, "sticky", lambda _, name=name: name.encode(), slots=8, capabilities=name)
                rp.call("sticky", need=name, wait=True, affinity=name, timeout=WAIT_S)
            self.assertEqual(b"".join(rp.call("sticky", affinity=key) for key in "aaabbb"), b"aaabbb")
            self.assertEqual([b"".join(rp.stream("sticky", affinity=key)) for key in "bbaa"], [b"b", b"b", b"a", b"a"])
            rp.stop()

    def test_threads_share_a_client(self):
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
            self.assertEqual(set(pool.map(lambda _: rp.call("blocking", b"a b"), range(20))), {b"ab"})
            self.assertEqual(list(rp.stream("blocking", b"a b")), [b"a", b"b"])
            self.assertRaisesRegex(ringpost.JobError, "EMPTY: no data", rp.call, "blocking")
            self.assertRaises(TypeError, rp.stream, "blocking", "text")
            stream = rp.stream("blocking", b"endless", timeout=500)
            for _ in stream:
                break
            rp.publish("blocking")
            self.assertTrue(cancelled.wait(WAIT_S) and consumed.wait(WAIT_S))
            rp.stop()
            worker.result(WAIT_S)
        self.assertRaisesRegex(RuntimeError, "closed", rp.call, "blocking")

    def test_signals_stop_a_worker_gracefully(self):
        for number in (signal.SIGTERM, signal.SIGINT):
            before = signal.getsignal(number)
            with ringpost.connect_blocking(URL) as rp:
                stream = rp.stream("signals")
                rp.work("signals", lambda _, number=number: os.kill(os.getpid(), number) or b"finished")
                self.assertEqual(list(stream), [b"finished"])
            self.assertEqual(signal.getsignal(number), before)

    def test_a_child_process_cannot_use_the_client(self):
        with ringpost.connect_blocking(URL) as rp:
            if (child := os.fork()) == 0:
                status = 1
                try:
                    signal.alarm(WAIT_S)
                    self.assertRaisesRegex(RuntimeError, "after the fork", rp.call, "forked")
                    rp.close()
                    status = 0
                finally:
                    os._exit(status)
            self.assertEqual(os.waitpid(child, 0)[1], 0)
            rp.publish("forked")

    def test_an_exit_of_a_handler_ends_the_worker_after_its_other_jobs(self):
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
            self.assertRaisesRegex(ringpost.JobError, "WORKER_ERROR.*gone", rp.call, "exits", b"exit")
            failed.set()
            self.assertEqual(list(other), [b"finished"])
            self.assertRaisesRegex(SystemExit, "gone", worker.result, WAIT_S)

    def test_no_handler_freezes_the_client(self):
        def interrupt(_):
            raise KeyboardInterrupt

        async def leave():
            sys.exit(3)

        async def leave_in_a_task(_):
            await asyncio.create_task(leave())

        async def close(_):
            rp.stop()
            rp.close()

        with ringpost.connect_blocking(URL) as rp:
            for handler, expectation in ((interrupt, self.assertRaises(KeyboardInterrupt)),
                                         (leave_in_a_task, self.assertRaises(SystemExit)), (close, contextlib.nullcontext())):
                stream = rp.stream("freezes")
                with expectation:
                    rp.work("freezes", handler)
                self.assertRaisesRegex(ringpost.JobError, "WORKER_ERROR", list, stream)

    def test_the_children_of_a_handler_behave_as_elsewhere(self):
        def handle(_):
            rp.stop()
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

        with ringpost.connect_blocking(URL) as rp:
            stream = rp.stream("children", timeout=WAIT_S)
            rp.work("children", handle)
            self.assertEqual(list(stream), [b"-15"] * 5 + [b"7"])

    def test_a_child_exits_when_it_yields(self):
        def generator(_):
            rp.stop()
            pid = os.fork()
            if pid == 0:
                signal.alarm(WAIT_S)
                yield b"child"
                os._exit(1)
            yield b"%d" % os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])

        async def async_generator(job):
            for chunk in generator(job):
                yield chunk

        with ringpost.connect_blocking(URL) as rp:
            for handler in (generator, async_generator):
                stream = rp.stream("yields", timeout=WAIT_S)
                rp.work("yields", handler)
                self.assertEqual(list(stream), [b"0"])

    def test_no_server(self):
        with socket.socket() as closed:
            closed.bind(("127.0.0.1", 0))
            address = f"127.0.0.1:{closed.getsockname()[1]}"
            self.assertRaisesRegex(ConnectionError, address, ringpost.connect_blocking, address)
            start = time.monotonic()
            self.assertRaisesRegex(ConnectionError, address, ringpost.connect_blocking, address, wait_for_node=0.3)
            self.assertGreaterEqual(time.monotonic() - start, 0.3)


class Programs(unittest.TestCase):
    def setUp(self):
        self.rp = ringpost.connect_blocking(URL)
        self.addCleanup(self.rp.close)

    def run_program(self, name):
        return subprocess.run([sys.executable, PROGRAMS, name], stderr=subprocess.PIPE, text=True, timeout=WAIT_S)

    def test_gevent(self):
        result = self.run_program("under_gevent")
        self.assertEqual((result.returncode, result.stderr), (0, ""))

    def test_an_async_handler_exits_with_its_status(self):
        stream = self.rp.stream("exiting_async_handler", timeout=WAIT_S)
        self.assertEqual(self.run_program("exiting_async_handler").returncode, 3)
        self.assertRaisesRegex(ringpost.JobError, r"WORKER_ERROR.*sys.exit\(3\)", list, stream)

    def test_a_worker_without_threads_returns_its_job(self):
        stream = self.rp.stream("without_main_thread", timeout=WAIT_S)
        self.assertIn("keep the main thread alive", self.run_program("without_main_thread").stderr)
        self.rp.work("without_main_thread", lambda _: self.rp.stop() or b"served")
        self.assertEqual(list(stream), [b"served"])

    def test_a_child_does_not_keep_the_connection_of_a_dead_worker(self):
        stream = self.rp.stream("leaving_a_child", timeout=WAIT_S)
        with subprocess.Popen([sys.executable, PROGRAMS, "leaving_a_child"], stdin=subprocess.PIPE) as worker:
            worker.wait(WAIT_S)
            self.rp.work("leaving_a_child", lambda _: self.rp.stop() or b"served")
        self.assertEqual(list(stream), [b"served"])


class Readme(unittest.TestCase):
    def test_programs(self):
        programs = re.findall(r"```python\n(.*?)```", README.read_text().replace("nats://localhost:4222", URL), re.S)
        self.assertTrue(all(len(program.splitlines()) <= 10 for program in programs))
        with subprocess.Popen([sys.executable, "-c", programs[0]]) as worker:
            try:
                for program in programs[1:]:
                    self.assertEqual(subprocess.check_output([sys.executable, "-c", program]), b"TWO\nPIZZAS\n")
            finally:
                worker.send_signal(signal.SIGINT)
        self.assertEqual(worker.returncode, 0)


unittest.main()

# SPDX-License-Identifier: Apache-2.0
"""Tests the promptness, the backpressure and the end of generators' streams. test_functions.py runs this file."""
import asyncio
import contextlib
import itertools
import os
import pathlib
import time
import unittest.mock

import pytest
import stream_programs as programs
import worker_cases
from function_cases import WAIT_S, fails_with, wait_until, with_both_kinds_of_slot
from ringpost import _blocking, _outlet, codes

worker = worker_cases.worker


def read_blocking(function, *arguments):
    return function.options(timeout=WAIT_S).stream(*arguments)


def read_async(function, *arguments):
    """Makes astream() look like stream()."""
    values = function.options(timeout=WAIT_S).astream(*arguments)
    with contextlib.closing(asyncio.new_event_loop()) as loop:
        async def take():
            return await anext(values, None)

        try:
            while (value := loop.run_until_complete(take())) is not None:
                yield value
        finally:
            loop.run_until_complete(values.aclose())
            loop.run_until_complete(loop.shutdown_asyncgens())


@with_both_kinds_of_slot
def test_no_value_waits_for_a_step_that_holds_the_gil(worker, slots):
    os.mkfifo("gate")
    worker(slots, "1", app="stream_programs:app")
    for read, is_list, count in itertools.product((read_blocking, read_async), (False, True), (1, 2, 500)):
        values = read(programs.then_hold_the_gil, count, is_list)
        assert list(itertools.islice(values, count)) == list(range(count))
        pathlib.Path("gate").write_text("x")
        assert not list(values)


@with_both_kinds_of_slot
@pytest.mark.parametrize("read, is_list", [
    pytest.param(read_blocking, False, marks=pytest.mark.long), (read_blocking, True), (read_async, True)])
def test_small_values_pause_for_a_slow_reader_and_leaving_closes_the_generator(worker, slots, read, is_list):
    def count():
        return int(pathlib.Path("count").read_text())

    def has_paused():
        before = count()
        time.sleep(0.3)
        assert before < 500000
        return count() == before

    worker(slots, "1", app="stream_programs:app")
    values = read(programs.endless, is_list)
    assert next(values) == 0
    wait_until(has_paused)
    end = count() + 2000
    assert list(itertools.islice(values, end - 1)) == list(range(1, end))
    values.close()
    wait_until(lambda: os.path.exists("closed"))


@with_both_kinds_of_slot
def test_a_failure_follows_all_earlier_values(worker, slots):
    worker(slots, "1", app="stream_programs:app")
    endings = ["wrong value", "exception"] + ["crash"] * (slots == "--processes")
    for read, ending in itertools.product((read_blocking, read_async), endings):
        values = read(programs.numbers, 700, ending)
        assert list(itertools.islice(values, 700)) == list(range(700))
        with fails_with(codes.WORKER_ERROR):
            next(values)


@pytest.mark.parametrize("read", [read_blocking, read_async])
def test_values_that_are_ready_share_a_change_of_threads(ringpost_node, monkeypatch, read):
    def counting(cls, name):
        return unittest.mock.patch.object(cls, name, autospec=True, side_effect=getattr(cls, name))

    monkeypatch.setattr(_outlet, "_TRIP_S", WAIT_S)
    ringpost_node.serve(programs.app)
    with counting(_outlet.Outlet, "_add_all") as trips, counting(_blocking._Runner, "_start") as handoffs:
        assert list(read(programs.numbers, 1000)) == list(range(1000))
    assert trips.call_count == 1 and handoffs.call_count < 10


def test_a_busy_reader_lets_other_tasks_run_and_cancel_it(ringpost_node, tmp_path, monkeypatch):
    async def read(has_begun):
        async for value in programs.endless.options(timeout=WAIT_S).astream(True):
            has_begun.set()
            time.sleep(0.002)
            assert value < 500

    async def main():
        has_begun = asyncio.Event()
        reader = asyncio.create_task(read(has_begun))
        await has_begun.wait()
        reader.cancel()
        with pytest.raises(asyncio.CancelledError):
            await reader

    monkeypatch.chdir(tmp_path)
    ringpost_node.serve(programs.app)
    asyncio.run(main())
    wait_until(lambda: os.path.exists("closed"))

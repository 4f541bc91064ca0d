# SPDX-License-Identifier: Apache-2.0
"""Tests a worker whose GPU is lost or full. test_functions.py runs this file."""
import functools

import gpu_programs as programs
import pytest
import worker_cases
from function_cases import WAIT_S, fails_with, wait_until
from ringpost import codes
from worker_cases import lines, log, pids

worker = worker_cases.worker
LOSSES = pytest.mark.parametrize("token, reason", [(-1, "device-side assert"), (-4, "the TPU is gone")])


@pytest.fixture
def start(worker):
    return functools.partial(worker, app="gpu_programs:app")


def fail(token, count=1):
    for _ in range(count):
        with fails_with(codes.WORKER_ERROR):
            programs.infer.call(token)


@LOSSES
def test_a_child_with_a_lost_device_fails_no_other_call(start, token, reason):
    start("--processes", "1")
    first = programs.infer.call(1)
    assert not lines("queries")
    fail(-2)
    fail(-3)
    assert (programs.infer.call(1), lines("queries")) == (first, ["1", "1"])

    fail(token)
    second = programs.infer.call(1)
    assert second != first and f"lost its device ({reason}" in log().replace("CUDA error: ", "")
    # The limit of failures has not doubled.
    fail(-5, 8)
    assert programs.infer.call(1) != second


@LOSSES
def test_a_thread_worker_with_a_lost_device_exits_and_fails_no_other_call(start, token, reason):
    bad, good = programs.infer.options(attempts=1).submit(token), programs.infer.submit(1)
    assert start().wait(WAIT_S) == 1
    assert reason in str(bad.status().error) and "lost its device" in log()
    assert good.status().error is None
    start()
    assert good.result(WAIT_S) == pids("loads", 2)[1]


@pytest.mark.parametrize("slots", ["--slots", "--processes"])
def test_a_failed_batch_is_not_repeated_on_a_lost_device(start, slots):
    process = start(slots, "1", queue="batches")
    first = programs.embed.submit(0)
    pids("batches")
    good, bad = programs.embed.submit(1), programs.embed.options(attempts=1).submit(-1)
    wait_until(lambda: bad.status().state == "running")
    programs.note("gate")
    lost = first.result(WAIT_S)
    if slots == "--slots":
        assert process.wait(WAIT_S) == 1
        start(queue="batches")
    wait_until(lambda: bad.status().state == "failed")
    assert good.result(WAIT_S)
    # The worker may have read the two items apart.
    assert sum(int(line.split()[1]) for line in lines("batches") if line.startswith(f"{lost} ")) == 3


def test_an_abandoned_item_frees_the_tensors_of_its_error(start):
    start(queue="checked")
    task = programs.count_tensors.submit(-5)
    wait_until(lambda: task.status().progress)
    task.cancel()
    wait_until(lambda: "is cancelled" in log())
    programs.note("gate")
    assert programs.count_tensors.call(1) == 0

# SPDX-License-Identifier: Apache-2.0
"""The app of worker_cases.py, which hosts a model. The functions and the test exchange files in the current directory."""
import atexit
import concurrent.futures
import ctypes
import gc
import logging.config
import multiprocessing
import os
import queue
import resource
import signal
import subprocess
import sys
import threading
import time
import weakref
from collections.abc import Iterator

import ringpost
from opentelemetry import trace
from ringpost.opentelemetry import TracingHook

app = ringpost.App(hooks=[TracingHook()])
gpu = weakref.WeakSet()
leaked = []
# Stands for the state that torch keeps for each thread.
per_thread = threading.local()
is_broken = False
# The first use starts a thread that never ends.
executor = concurrent.futures.ThreadPoolExecutor(1)


def note(name, value=""):
    with open(name, "a") as file:
        file.write(f"{value}\n")


def wait_for(name):
    while not os.path.exists(name):
        time.sleep(0.01)


@app.on_start
def load():
    note("loads", os.getpid())
    atexit.register(note, "exits")
    logging.config.dictConfig({"version": 1})
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    gc.disable()
    per_thread.has_run_hook = True
    exec(os.environ.get("ON_START", ""))


@app.on_start(queue="batches")
def load_for_batches():
    note("batch-loads")


@app.function
def where(seconds: float = 0) -> tuple[int, int]:
    time.sleep(seconds)
    return os.getpid(), ringpost.process_index()


@app.function
def gated() -> int:
    note("began", os.getpid())
    wait_for("gate")
    return ringpost.current_job().attempt


def hang() -> None:
    """Starts a subprocess, and then holds the GIL."""
    note("hung", f"{os.getpid()} {subprocess.Popen(['sleep', '300']).pid}")
    ctypes.PyDLL(None).sleep(300)


unlimited = app.function(hang)
limited = app.function(name="limited", time_limit=3)(hang)


@app.function
def crash_once() -> int:
    if ringpost.current_job().attempt == 1:
        ctypes.string_at(0)
    return ringpost.current_job().attempt


@app.function
def end_child_once(how: str) -> None:
    note("attempts", time.monotonic())
    if ringpost.current_job().attempt > 1:
        return
    if how == "crash":
        ctypes.string_at(0)
    elif how == "exit":
        sys.exit(2)
    elif how == "kill":
        os.kill(os.getpid(), signal.SIGKILL)
    leak(300)
    raise MemoryError


@app.function
def polite() -> None:
    for page in range(10_000):
        ringpost.progress(page)
    while not ringpost.current_job().cancelled:
        time.sleep(0.01)
    note("cancelled")
    wait_for("gate")


@app.function
def endless() -> Iterator[bytes]:
    try:
        while True:
            note("chunks")
            yield bytes(256 << 10)
    finally:
        note("closed")


@app.function
def with_children() -> list[int]:
    """Returns the statuses of children that were terminated."""
    children = [multiprocessing.get_context(method).Process(target=time.sleep, args=(300,)) for method in ("fork", "spawn")]
    for child in children:
        child.start()
        child.terminate()
        child.join()
    return [child.exitcode for child in children]


@app.function
def leak(mib: int) -> int:
    leaked.append(b"x" * (mib << 20))
    return os.getpid()


@app.function
def trace_id() -> int:
    return trace.get_current_span().get_span_context().trace_id


class Tensor:
    def __init__(self):
        if len(gpu) == 2:
            raise MemoryError("the GPU is full")
        gpu.add(self)


@app.function
def infer(size: int) -> None:
    tensors = []
    try:
        for _ in range(size):
            tensors.append(Tensor())
    except MemoryError as error:
        failure = RuntimeError("inference has failed")
        raise failure from error


@app.batch(size=8, idempotent=True, queue="batches", attempts=1)
def embed(items: list[int]) -> list[int]:
    wait_for("gate")
    infer(len(items))
    return items


def misbehave(items: list[str]) -> list[tuple[int, bool]]:
    """An item names a misdeed, or else a file to wait for."""
    note("batches", " ".join(items))
    ringpost.progress(len(items))
    for item in items:
        if item == "crash":
            ctypes.string_at(0)
        elif item == "exit":
            sys.exit(2)
        elif item == "hang":
            hang()
        elif item.startswith("gate"):
            wait_for(item)
    return [(os.getpid(), hasattr(per_thread, "has_run_hook"))] * len(items)


fragile = app.batch(size=4, idempotent=True, name="fragile", queue="fragile", attempts=1)(misbehave)
hasty = app.batch(size=4, idempotent=True, name="hasty", queue="hasty", attempts=1, time_limit=3)(misbehave)


@app.batch(size=4, idempotent=True, queue="outer", attempts=1)
def outer(items: list[str]) -> list[int]:
    note("began")
    wait_for("gate")
    return [fragile.call(item)[0] for item in items]


@app.function
def predict(token: int) -> int:
    """The token -1 breaks the process for good, as a failed assertion in CUDA does."""
    global is_broken
    is_broken = is_broken or token == -1
    if is_broken or token == -2:
        raise RuntimeError("device-side assert triggered")
    if token == -3:
        raise ringpost.Fail("BAD_TOKEN")
    return os.getpid()


@app.batch(size=4, idempotent=True, queue="checked", attempts=1)
def checked(tokens: list[int]) -> list[int | Exception]:
    """Returns what predict() raises."""
    def outcome(token):
        try:
            return predict(token)
        except Exception as error:
            return error

    return list(map(outcome, tokens))


def generate(tokens):
    """Begins to look at its job only after a while, as a model that reads a long prompt does."""
    tokens.put("first")
    while not os.path.exists("prompt"):
        sum(range(10_000))
    while not ringpost.current_job().cancelled:
        ringpost.progress("generating")
        sum(range(10_000))
    note("stopped")


@app.function
def chat(helper: str) -> Iterator[str]:
    tokens = queue.Queue()
    if helper == "executor":
        executor.submit(generate, tokens)
    else:
        threading.Thread(target=generate, args=(tokens,), daemon=helper == "daemon").start()
    while True:
        yield tokens.get()
        tokens.put("next")


@app.function
def essay() -> None:
    executor.submit(generate, queue.Queue()).result()


@app.function
def stopped_helpers() -> tuple[int, int]:
    with open("stopped") as file:
        return os.getpid(), len(file.readlines())


@app.function(queue="mixed")
def blocking_pid() -> int:
    return os.getpid()


@app.function(queue="mixed")
async def async_pid() -> int:
    return os.getpid()


exec(os.environ.get("ON_IMPORT", ""))
if os.path.exists("broken"):
    raise ImportError("the new version is broken")

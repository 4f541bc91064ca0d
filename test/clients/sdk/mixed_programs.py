# SPDX-License-Identifier: Apache-2.0
"""The Python worker of the tests in go/functions. Those tests serve the queue `go`."""
from collections.abc import Iterator
from datetime import datetime, timedelta
from typing import Any

import pydantic
import ringpost

app = ringpost.App(queue="python")


class Everything(pydantic.BaseModel):
    data: bytes
    text: str
    number: float
    small: int
    big: int
    wait: timedelta
    at: datetime
    numbers: list[float]
    by_name: dict[str, bytes]
    by_number: dict[int, timedelta]
    untyped: Any
    inner: "Everything | None"


class Options(pydantic.BaseModel):
    dry_run: bool = False
    # The Go worker lacks this field.
    note: str = ""


class Limits(pydantic.BaseModel):
    max_n: int
    min_n: int = 1


@app.function(queue="go")
def echo(value: Everything) -> Everything:
    raise NotImplementedError


@app.function(queue="go")
def configure(options: Options) -> None:
    raise NotImplementedError


@app.function(queue="go")
def reverse(data: bytes) -> bytes:
    raise NotImplementedError


@app.function(queue="go")
def count(up_to: int) -> Iterator[timedelta]:
    yield timedelta()


@app.function
def relay(value: Everything) -> Everything:
    return echo.call(value)


@app.function
def call_go(task_id: str) -> None:
    """Checks the calls from Python to Go. Go has submitted the task."""
    assert reverse.call(b"\xff\0") == reverse.submit(b"\xff\0").result() == reverse.task(task_id).result() == b"\0\xff"
    # The fingerprints agree only if Go also sends the bytes without JSON.
    assert not reverse.options(id="raw").submit(b"\1").created
    assert list(count.stream(2)) == [timedelta(seconds=0), timedelta(seconds=1)]
    assert configure.call(Options(dry_run=True)) is None
    try:
        configure.call(Options(note="new"))
    except ringpost.JobError as error:
        assert error.code == ringpost.codes.REJECTED and "options.note is unknown" in error.reason, error
    else:
        raise AssertionError("the worker has dropped a field")


@app.function
def describe(data: bytes, wait: timedelta = timedelta(), options: Options = Options()) -> str:
    return f"{data!r} {wait} {options.dry_run} {ringpost.current_job().header('x-tenant')}"


@app.function
def split(data: bytes) -> Iterator[bytes]:
    yield from data.split(b",")


@app.function
def limits() -> Limits:
    return Limits(max_n=5)


@app.function
def all_limits() -> Iterator[list[Limits]]:
    yield [Limits(max_n=5)]


@app.function
def set_limits(value: list[Limits]) -> None:
    pass


@app.batch(size=4, idempotent=True)
def double(items: list[int]) -> list[int]:
    return [2 * item for item in items]

# SPDX-License-Identifier: Apache-2.0
"""Tests the Python SDK's functions, with the SDK's own pytest fixture. test_functions.py runs this file."""
import asyncio
import concurrent.futures
import contextlib
import dataclasses
import datetime
import decimal
import enum
import functools
import gc
import importlib.metadata
import inspect
import json
import math
import multiprocessing
import os
import pathlib
import re
import socket
import subprocess
import sys
import threading
import time
import tracemalloc
import unittest.mock
import uuid
from collections.abc import AsyncIterator, Iterator, Sequence
from typing import Annotated, Any

import cloudpickle
import function_programs as programs
import numpy
import pydantic
import pytest
import ringpost
import ringpost.testing
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter
from ringpost import codes
from ringpost._exit import ExitRule
from ringpost._processes import ProcessSettings
from ringpost._service import ServiceOptions
from ringpost.opentelemetry import TracingHook
from typing_extensions import TypeAliasType

WAIT_S = 60


class Colour(enum.Enum):
    RED = "red"


@dataclasses.dataclass
class Page:
    number: int
    image: bytes = b""


class Document(pydantic.BaseModel, strict=True):
    title: str = pydantic.Field(alias="Title")
    pages: list[Page] = []
    cover: bytes = b""
    score: float = 0.0
    day: datetime.date = datetime.date(2000, 1, 1)


def wait_until(condition):
    deadline = time.monotonic() + WAIT_S
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.01)


@contextlib.contextmanager
def fails_with(code, text=""):
    with pytest.raises(ringpost.JobError) as failure:
        yield
    assert failure.value.code == code
    assert text in failure.value.reason


@pytest.fixture
def app():
    return ringpost.App()


def serve_in_processes(node, folder, app):
    """Runs a worker in this process. Its children cannot import a test's local functions, and so load a pickle of the app."""
    app._locks.clear()
    (folder / "pickled.py").write_text(f"import pickle\napp = pickle.loads({cloudpickle.dumps(app)!r})\n")
    processes = ProcessSettings("pickled:app", folder, dict(os.environ, PYTHONPATH=os.path.dirname(__file__)), children=1)
    node._serve(app, None, ServiceOptions(4, ExitRule(None, None, WAIT_S), processes=processes))


@pytest.fixture(params=["threads", "processes", "in_process"])
def serve(request, tmp_path):
    """serve(app) runs the app's functions in a worker's threads, in its child processes, or without a worker."""
    with contextlib.ExitStack() as stack:
        if request.param == "threads":
            yield request.getfixturevalue("ringpost_node").serve
        elif request.param == "processes":
            yield functools.partial(serve_in_processes, request.getfixturevalue("ringpost_node"), tmp_path)
        else:
            yield lambda app: stack.enter_context(ringpost.testing.in_process(app))


in_a_worker = pytest.mark.parametrize("serve", ["threads", "processes"], indirect=True)
with_both_kinds_of_slot = pytest.mark.parametrize("slots", ["--slots", "--processes"])


@pytest.fixture
def rp(ringpost_node):
    with ringpost.connect_blocking(ringpost_node.url) as client:
        yield client


@pytest.fixture
def worker(tmp_path):
    """worker(...) starts the command with the app of function_programs.py, and waits for its signal handlers."""
    def start(*options, **variables):
        log = tmp_path / f"worker-{len(processes)}.log"
        with log.open("w") as output:
            processes.append(subprocess.Popen(
                [pathlib.Path(sys.executable).with_name("ringpost"), "worker", "function_programs:app", *options],
                cwd=pathlib.Path(__file__).parent, env=os.environ | variables, stderr=output))
        wait_until(lambda: "slots for" in log.read_text())
        return processes[-1]

    processes = []
    yield start
    for process in processes:
        process.kill()
        process.wait()


def has_begun(path):
    wait_until(pathlib.Path(f"{path}.began").exists)


@in_a_worker
def test_a_caller_gets_the_traceback_of_the_worker(app, serve):
    def check(total):
        password = "".join(["hunter", "2"])
        assert total > len(password)

    @app.function(attempts=1)
    def charge(total: int) -> None:
        try:
            check(total)
        except AssertionError:
            raise ValueError("x" * 10000) from KeyError(total)

    serve(app)
    for call in (lambda: charge.call(0), lambda: charge.submit(0).result(WAIT_S)):
        with pytest.raises(ringpost.JobError) as failure:
            call()
        error = failure.value
        assert re.match(r"[^/]+:\d+ in charge", error.frame)
        assert "KeyError: 0" in error.traceback and "in charge" in error.traceback and "hunter2" not in error.traceback
        assert os.path.dirname(ringpost.__file__) not in error.traceback
        assert error.traceback in error.__notes__[0] and "Traceback" not in str(error) and "\0" not in error.reason


@in_a_worker
def test_an_error_is_printed_as_plain_text(app, serve, caplog, capfd):
    raw = "é\x1b[2J\a\r\x9b\u202e."

    @app.function(attempts=1)
    def garble() -> None:
        raise ValueError(raw)

    serve(app)
    for call in (garble.call, lambda: garble.submit().result(WAIT_S)):
        with pytest.raises(ringpost.JobError) as failure:
            call()
        error = failure.value
        assert raw in error.traceback and error.reason.endswith("\x9b\u202e.")
        assert str(error).isprintable() and str(error).endswith(r"\x9b\u202e.")
        assert error.__notes__[0].endswith("\n" + r"ValueError: é\x1b[2J\x07\r\x9b\u202e.")
    logged = caplog.text + capfd.readouterr().err
    assert "\nValueError: é" in logged and logged.replace("\n", "").isprintable()


def test_the_order_of_a_set_or_a_dict_is_no_other_input(app, ringpost_node):
    @app.function
    def tag(tags: set[int], weights: dict[str, int], path: list[int]) -> None:
        pass

    ringpost_node.serve(app)
    submit = tag.options(id="1").submit
    # These two numbers share a bucket, so a set keeps them in the order of their insertion.
    assert submit({0, 8}, {"a": 1, "b": 2}, [1, 2]).created
    assert not submit(path=[1, 2], weights={"b": 2, "a": 1}, tags=set([8, 0])).created
    assert not submit([8, 0], {"a": 1, "b": 2}, [1, 2]).created
    for other in (({0, 9}, {"a": 1, "b": 2}, [1, 2]), ({0, 8}, {"a": 1, "b": 2}, [2, 1])):
        with pytest.raises(ringpost.IdReused):
            submit(*other)
    # ringpostctl computes the same fingerprint.
    subprocess.run([os.environ["RINGPOSTCTL"], "--endpoints", ringpost_node.endpoint, "task", "submit", "tasks", "--id", "tag:1",
                    "--header", "Content-Type: application/json; function=tag",
                    '{"weights": {"b": 2, "a": 1}, "tags": [0, 8], "path": [1, 2]}'], check=True)


def test_a_set_does_not_hide_the_order_of_a_list_beside_it(app, ringpost_node):
    @app.function
    def move(order: tuple[list[str], set[str]]) -> None:
        pass

    ringpost_node.serve(app)
    submit = move.options(id="1").submit
    assert submit((["alice", "bob"], {"x", "y"})).created
    assert not submit((["alice", "bob"], {"y", "x"})).created
    with pytest.raises(ringpost.IdReused):
        submit((["bob", "alice"], {"x", "y"}))


def test_the_frame_is_in_the_code_of_the_application(app, ringpost_node):
    @app.function(attempts=1)
    def convert() -> None:
        subprocess.run(["false"], check=True)

    ringpost_node.serve(app)
    task = convert.submit()
    with fails_with(codes.WORKER_ERROR):
        task.result(WAIT_S)
    error = task.status().error
    assert re.match(r"function_cases.py:\d+ in convert", error.frame) and "subprocess.py" in error.traceback


def test_the_frame_explains_an_exception_without_a_text(app, ringpost_node):
    @app.function(attempts=1)
    def bare() -> None:
        raise AssertionError

    ringpost_node.serve(app)
    task = bare.submit()
    with fails_with(codes.WORKER_ERROR):
        task.result(WAIT_S)
    assert re.fullmatch(r"function_cases.py:\d+ in bare: raise AssertionError", task.status().error.frame)


@in_a_worker
def test_a_task_has_a_history_and_knows_its_wait(app, serve):
    @app.function
    def flaky() -> float:
        if ringpost.current_job().attempt == 1:
            raise ringpost.Retry(0, "not yet")
        return ringpost.current_job().waited

    serve(app)
    task = flaky.options(delay=0.2).submit()
    assert 0.2 <= task.result(WAIT_S) < WAIT_S
    history = task.status().history
    first, second = history.attempts
    assert (first.attempt, first.cause, first.error.reason, first.error.frame) == (1, "error", "not yet", "")
    assert (second.attempt, second.cause, second.error, second.worker) == (2, "succeeded", None, first.worker)
    assert history.submitted < first.started <= first.ended <= second.started <= second.ended
    assert first.worker.endswith(f":{os.getpid()}") and history.waited >= 0.2 and not history.incomplete


def test_tasks_are_listed_in_pages(rp):
    """The first failure lies beyond the part of the queue that a node searches for one request."""
    async def fill():
        async with ringpost.connect(os.environ["RINGPOST_SERVERS"]) as client:
            await asyncio.gather(*(client.submit("q", b"", id=str(number)) for number in range(1100)))

    assert rp.tasks("q") == ([], None)
    asyncio.run(fill())
    rp.task("q", "7").cancel()
    (listed,), cursor = rp.tasks("q", state="cancelled")
    assert (listed.id, listed.status.state, listed.status.error.code, cursor) == ("7", "cancelled", codes.CANCELLED, None)
    pages = [rp.tasks("q", limit=400)]
    while pages[-1].cursor and len(pages) < 10:
        pages.append(rp.tasks("q", limit=400, cursor=pages[-1].cursor))
    assert sorted(int(task.id) for page in pages for task in page.tasks) == list(range(1100))
    with fails_with(codes.INVALID_ARGUMENT, "state must be"):
        rp.tasks("q", state="broken")


def test_every_kind_of_function_works_with_every_kind_of_caller(app, serve):
    @app.function
    def blocking(a: int, b: int = 10) -> int:
        return a + b

    @app.function
    async def awaited(a: int, *, b: int = 10) -> int:
        return a + b

    @app.batch(size=4, idempotent=True)
    def batch(numbers: list[int]) -> list[int]:
        return [number + 10 for number in numbers]

    @app.batch(size=4, idempotent=True)
    async def awaited_batch(numbers: list[int]) -> list[int]:
        return [number + 10 for number in numbers]

    @app.function
    def generator(count: int) -> Iterator[Page]:
        yield from map(Page, range(count))

    @app.function
    async def awaited_generator(count: int) -> AsyncIterator[Page]:
        for number in range(count):
            yield Page(number)

    async def call_all():
        for function in (blocking, awaited, batch, awaited_batch):
            assert await function.acall(1) == 11
            assert await (await function.asubmit(2)).aresult(WAIT_S) == 12
        for function in (generator, awaited_generator):
            assert [page async for page in function.astream(2)] == [Page(0), Page(1)]

    assert (blocking(1, b=2), asyncio.run(awaited(1)), batch([1]), list(generator(1))) == (3, 11, [11], [Page(0)])
    serve(app)
    for function in (blocking, awaited, batch, awaited_batch):
        assert function.call(1) == 11
        assert function.submit(2).result(WAIT_S) == 12
    for function in (generator, awaited_generator):
        assert list(function.stream(2)) == [Page(0), Page(1)]
    assert awaited.call(b=1, a=1) == 2
    asyncio.run(call_all())


@pytest.mark.parametrize("hint, value", [
    (bytes, b""), (bytes, bytes(range(256))), (bytes | None, b"\xff"), (bytes | str, b"text"), (None, None),
    (list[float], [math.nan, math.inf, -math.inf, 0.1]), (int, 1 << 80), (str, 'say "$bytes" \u20ac'),
    (Document, Document(Title="t", pages=[Page(1, b"\xff\0")], cover=b"\x80", score=math.nan)),
    (Any, {"a": [b"\xff", math.nan]}), (Any, {"$bytes": "AA=="}), (Any, {"$$float": {"$float": b"x"}}),
    (dict[int, tuple[Colour, set[int]]], {1: (Colour.RED, {2})}),
    (dict[uuid.UUID, decimal.Decimal], {uuid.uuid4(): decimal.Decimal("1.10")}),
    (datetime.datetime, datetime.datetime(2000, 1, 2, 3, 4, 5, 6)), (datetime.timedelta, datetime.timedelta(1, 2, 3)),
    (pydantic.SecretStr, pydantic.SecretStr("secret")),
], ids=lambda value: type(value).__name__)
def test_a_value_survives_both_ways(app, hint, value):
    def echo(value: hint) -> hint:
        return value

    with ringpost.testing.in_process(app):
        result = app.function(echo).call(value)
    assert repr(result) == repr(value)
    assert result == value or "nan" in repr(value)


def test_a_wrong_argument_fails_before_anything_is_sent(app):
    @app.function
    def ingest(doc: Document, page: Page | None = None, copies: Annotated[int, pydantic.Field(gt=0)] = 1, extra=None):
        pass

    good = Document(Title="t")
    for args, kwargs, text in (((), {}, "'doc'"), ((good,), {"colour": 1}, "'colour'"), (({"Title": 5},), {}, "doc.Title"),
                               ((good, Page("one")), {}, "page.number"), ((good,), {"copies": 0}, "copies: "),
                               ((good,), {"doc": good}, "multiple values"), ((good,) * 5, {}, "too many"),
                               ((good,), {"extra": object()}, "extra cannot be sent")):
        with pytest.raises(TypeError, match=rf"ingest\(\): .*{text}"):
            ingest.submit(*args, **kwargs)
    with pytest.raises(TypeError, match="only a task has the option id"):
        ingest.options(id="1").call(good)
    with pytest.raises(TypeError, match="only a job has the option need"):
        ingest.options(need="gpu").submit(good)
    for options in ({"id": ""}, {"id": "x" * 250}, {"priority": 10}, {"headers": {"Content-Type": "text/plain"}}):
        with pytest.raises(ValueError):
            ingest.options(**options)


def test_a_value_that_no_receiver_could_read_fails_in_the_sender(app):
    @app.function
    def plot(heights: dict[tuple[int, int], float]):
        pass

    with pytest.raises(TypeError, match="heights"):
        plot.submit({(1, 2): 0.5})


def test_in_process_refuses_a_test_that_it_would_hide(app):
    async def async_test():
        pass

    for test in (async_test, Page):
        with pytest.raises(TypeError, match="only a blocking test"):
            ringpost.testing.in_process(app)(test)


def test_a_node_ignores_the_configuration_of_the_project(tmp_path, monkeypatch):
    (tmp_path / "config.yml").write_text("database: shop\n")
    monkeypatch.chdir(tmp_path)
    with ringpost.testing.Node() as node:
        assert node.url


def test_a_wrong_definition_is_refused(app):
    def variadic(*args: int):
        pass

    def opaque(connection: socket.socket):
        pass

    def single(text: str) -> list[int]:
        pass

    for function, text in ((variadic, "by name"), (opaque, "cannot be sent"), ("name", "needs a function")):
        with pytest.raises(TypeError, match=text):
            app.function(function)
    with pytest.raises(TypeError, match="must be a list"):
        app.batch(size=2, idempotent=True)(single)
    app.function(single)
    with pytest.raises(ValueError, match="already has"):
        app.function(single)
    with pytest.raises(ValueError, match="queue of its own"):
        app.batch(size=2, idempotent=True, name="batch", queue="tasks")(lambda items: items)


def test_failures_reach_the_caller_and_the_log(app, serve, caplog, capfd):
    @app.function(attempts=1)
    def fail(how: str) -> int:
        if how == "own":
            raise ringpost.Fail("BAD_INPUT", "no pizza")
        return "many" if how == "result" else 1 // 0

    @app.function
    def stream() -> Iterator[int]:
        yield 1
        raise ValueError("no more")

    @app.function
    async def block() -> int:
        return fail.call("own")

    serve(app)
    for how, code, text in (("own", "BAD_INPUT", "no pizza"), ("result", codes.WORKER_ERROR, "fail(): result: "),
                            ("raise", codes.WORKER_ERROR, "ZeroDivisionError: ")):
        with fails_with(code, text):
            fail.call(how)
        with fails_with(code, text):
            fail.options(id=how).submit(how).result(WAIT_S)
    assert fail.task("raise").status().error.task_id == "raise"
    assert re.search(r"ERROR .*fail\(\).*\nTraceback.*\n( .*\n)+ZeroDivisionError", caplog.text + capfd.readouterr().err)
    values = stream.stream()
    assert next(values) == 1
    with fails_with(codes.WORKER_ERROR, "no more"):
        next(values)
    with fails_with(codes.WORKER_ERROR, "would block its worker"):
        block.call()


class Declined(ringpost.Fail):
    def __init__(self):
        super().__init__("card declined")


# What a function raises, the code of its task, and whether the task gets its second attempt.
OUTCOMES = {
    "a code": (lambda: ringpost.Fail("DECLINED", "no funds"), "DECLINED", False),
    "a sentence": (lambda: ringpost.Fail("card declined"), codes.WORKER_ERROR, False),
    "a number": (lambda: ringpost.Fail(402, "no funds"), codes.WORKER_ERROR, False),
    "a subclass": (lambda: Declined(), codes.WORKER_ERROR, False),
    "a JobError": (lambda: ringpost.JobError("DECLINED"), "DECLINED", False),
    "a JobError with a sentence": (lambda: ringpost.JobError("card declined"), codes.WORKER_ERROR, True),
    "a retry": (lambda: ringpost.Retry(0), codes.WORKER_ERROR, True),
    "an exception": (lambda: KeyError("card"), codes.WORKER_ERROR, True),
}


@in_a_worker
def test_an_exception_means_the_same_in_every_kind_of_function(app, serve):
    errors = {name: outcome[0] for name, outcome in OUTCOMES.items()}

    def fail(name):
        raise errors[name]()

    async def await_failure(name):
        fail(name)

    async def await_batch(names):
        return [fail(name) for name in names]

    functions = [app.function(fail), app.function(await_failure), app.batch(size=4, idempotent=True)(await_batch),
                 app.batch(size=4, idempotent=True, name="raising")(lambda names: [fail(name) for name in names]),
                 app.batch(size=4, idempotent=True, name="returning")(lambda names: [errors[name]() for name in names])]
    serve(app)
    tasks = {(f.name, name): f.options(attempts=2).submit(name) for name in OUTCOMES for f in functions}
    for (function, name), task in tasks.items():
        _, code, is_retried = OUTCOMES[name]
        with fails_with(code):
            task.result(WAIT_S)
        assert task.status().attempt == 1 + is_retried, (function, name)


def test_the_version_is_that_of_the_node_and_of_the_package():
    command = pathlib.Path(sys.executable).with_name("ringpost")
    assert subprocess.check_output([command, "--version"], text=True) == f"ringpost {ringpost.__version__}\n"
    assert ringpost.__version__ in subprocess.check_output([os.environ["RINGPOSTD"], "--version"], text=True)
    assert importlib.metadata.version("ringpost") == ringpost.__version__
    assert "Apache License" in importlib.metadata.distribution("ringpost").read_text("licenses/LICENSE")


def test_an_app_that_nobody_keeps_is_closed_too():
    """Its thread would try to reconnect while the interpreter ends, which crashes Python before 3.11.6."""
    before = set(threading.enumerate())
    with ringpost.testing.Node():
        ringpost.App().function(name="nothing")(lambda: None).submit()
        gc.collect()
    assert [thread for thread in set(threading.enumerate()) - before if thread.name == "ringpost"] == []


def test_a_timer_starts_a_function(app, ringpost_node):
    """The command is that of docs/how-to/celery.md."""
    @app.function
    def report(month: int) -> str:
        return f"{month} {ringpost.current_job().headers['path']}"

    ringpost_node.serve(app)
    subprocess.run([os.environ["RINGPOSTCTL"], "--endpoints", ringpost_node.endpoint, "task", "submit", "tasks", "--id", "report:a",
                    "--header", "Content-Type: application/json; function=report", "-H", "path:/a;b", '{"month": 3}'], check=True)
    assert report.task("a").result(WAIT_S) == "3 /a;b"


def test_a_published_message_has_its_headers(app, ringpost_node):
    seen = concurrent.futures.Future()

    @app.function
    def note(text: str) -> None:
        seen.set_result((text, ringpost.current_job().headers["trace"]))

    ringpost_node.serve(app)
    subprocess.run([os.environ["RINGPOSTCTL"], "--endpoints", ringpost_node.endpoint, "publish", "tasks", "--priority", "3",
                    "-H", "Content-Type: application/json; function=note", "-H", 'trace: "\u20ac"', '{"text": "a"}'], check=True)
    assert seen.result(WAIT_S) == ("a", '"\u20ac"')


def test_a_function_reports_its_progress(app, ringpost_node):
    @app.function
    async def convert() -> None:
        ringpost.progress("page 3")
        await asyncio.Event().wait()

    ringpost_node.serve(app)
    task = convert.submit()
    while task.status().progress != "page 3":
        time.sleep(0.01)
    task.cancel()


def test_each_function_has_its_own_ids(app, serve):
    @app.function
    def charge(order: int) -> str:
        ringpost.progress()
        return f"{ringpost.current_job().key} {ringpost.current_job().headers.get('Lang')}"

    @app.function
    def ship(order: int) -> int:
        return order

    assert charge(1) == "None None"
    serve(app)
    assert charge.options(id="17").options(headers={"Lang": "en"}).submit(1).created
    assert ship.options(id="17").submit(2).created
    assert not ship.options(id="17").submit(order=2).created
    with pytest.raises(ringpost.IdReused) as refusal:
        ship.options(id="17").submit(3)
    assert (refusal.value.task_id, refusal.value.task.result(WAIT_S)) == ("17", 2)
    assert cloudpickle.loads(cloudpickle.dumps(refusal.value)).code == codes.ID_REUSED
    assert charge.task("17").result(WAIT_S) == "charge:17 en"
    assert ship.task("17").result(WAIT_S) == 2
    assert ship.task("17").forget()
    with fails_with(codes.NOT_FOUND):
        ship.task("17").status()


@in_a_worker
def test_any_client_can_call_a_function(app, serve, rp):
    def call(name, data, media="application/json"):
        return rp.call("tasks", data, headers={"Content-Type": f"{media}; function={name}"})

    @app.function
    def scan(image: bytes, number: int = 1) -> Page:
        return Page(number, image)

    @app.function
    def count(up_to: int) -> Iterator[float]:
        yield from (*range(up_to), math.inf)

    serve(app)
    assert json.loads(call("scan", b'{"image": {"$bytes": "/w=="}, "number": 2}')) == {"number": 2, "image": {"$bytes": "/w=="}}
    assert json.loads(call("scan", b"\xff", "application/octet-stream")) == {"number": 1, "image": {"$bytes": "/w=="}}
    assert call("count", b'{"up_to": 1}') == b'0.0\n{"$float":"Infinity"}\n'
    for name, data, code, text in (
            ("count", b'{"up_to": "x"}', codes.INVALID_ARGUMENT, "up_to: "), ("count", b"", codes.INVALID_ARGUMENT, "missing"),
            ("count", b"[1]", codes.INVALID_ARGUMENT, "JSON object"), ("count", b'{"$', codes.INVALID_ARGUMENT, "valid JSON"),
            ("count", b'{"step": 2}', codes.REJECTED, "no argument 'step'"), ("other", b"{}", codes.REJECTED, "no function")):
        with fails_with(code, text):
            call(name, data)
    with fails_with(codes.INVALID_ARGUMENT, "names no function"):
        rp.call("tasks", b"{}")


@in_a_worker
def test_a_lone_bytes_value_may_fill_a_message(app, serve):
    @app.function
    def echo(data: bytes) -> bytes:
        return data

    serve(app)
    data = os.urandom(8 << 20)
    assert echo.submit(data).result(WAIT_S) == data
    with fails_with(codes.TOO_LARGE):
        echo.submit(data + data)


def test_too_large_names_base64_if_that_is_the_cause(app, ringpost_node):
    @app.function
    def scan(page: Page | str, size: int = 0) -> Page:
        return Page(1, bytes(size))

    ringpost_node.serve(app)
    for send in (scan.submit, scan.call):
        with fails_with(codes.TOO_LARGE, "base64 has added"):
            send(Page(1, bytes(7 << 20)))
    with fails_with(codes.TOO_LARGE, "base64 has added"):
        scan.submit("", 7 << 20).result(WAIT_S)
    with pytest.raises(ringpost.JobError, match="^TOO_LARGE(?!.*base64)"):
        scan.call("x" * (9 << 20))


@pytest.mark.parametrize("hint, value, expected", [
    (dict, {"score": numpy.float32(0.5), "box": numpy.ones((1, 2))}, {"score": 0.5, "box": [[1.0, 1.0]]}),
    (Any, {numpy.int64(1): (numpy.bool_(True), numpy.str_("a"), numpy.array(2))}, {"1": [True, "a", 2]}),
    (Any, numpy.array([math.nan, math.inf], "float16"), [math.nan, math.inf]),
    (Any, [numpy.longdouble(1), numpy.datetime64("2020-01-01", "ns")], [1.0, "2020-01-01T00:00:00"]),
    (Sequence[int], numpy.arange(2), [0, 1]), (list[list[bool]], numpy.ones((1, 1), bool), [[True]]),
    (Page, Page(numpy.int64(3)), Page(3)), (Any, [Page(numpy.uint8(3))], [{"number": 3, "image": b""}]),
    (dict[str, float | list[float]], {"a": numpy.ones(1), "b": numpy.float32(2)}, {"a": [1.0], "b": 2.0}),
    (int, numpy.int64(2**62 + 1), 2**62 + 1), (list[int | float | bool], [numpy.int64(3), numpy.bool_(True)], [3, True]),
    (Annotated[numpy.ndarray, pydantic.PlainValidator(lambda data: numpy.frombuffer(data, "uint8")),
               pydantic.PlainSerializer(lambda array: array.tobytes())], numpy.ones(2, "uint8"), numpy.ones(2, "uint8")),
])
def test_numpy_converts_inside_any_result(app, hint, value, expected):
    @app.function
    def infer() -> hint:
        return value

    with ringpost.testing.in_process(app):
        assert repr(infer.call()) == repr(expected)


def test_a_long_wrong_list_takes_little_memory_for_its_error(app):
    @app.function
    def total(numbers: list[int] = [], doc: Document | None = None):
        pass

    wrong = [""] * 100_000
    tracemalloc.start()
    try:
        with pytest.raises(TypeError, match="numbers.0: Input should be a valid integer"):
            total.call(wrong)
        with pytest.raises(TypeError, match="doc: 100000 values do not fit"):
            total.call(doc={"Title": "t", "pages": wrong})
        assert tracemalloc.get_traced_memory()[1] < 4 << 20
    finally:
        tracemalloc.stop()


@in_a_worker
def test_the_timeout_of_a_result_has_the_last_error(app, serve):
    @app.function
    def fetch() -> None:
        raise ringpost.Retry(after=10 * WAIT_S, reason="the shop is closed")

    serve(app)
    task = fetch.submit()
    wait_until(lambda: task.status().error)
    with unittest.mock.patch("ringpost._tasks._LAST_ERROR_S", WAIT_S):
        with pytest.raises(TimeoutError, match="is delayed, and its last error was WORKER_ERROR: the shop is closed"):
            task.result(0)


def test_start_hooks_run_once_and_in_order_before_the_functions(app, serve):
    events = []
    app.on_start(lambda: events.append("blocking"))

    @app.on_start(queue="tasks")
    async def connect():
        events.append("async")

    @app.function
    def seen() -> list[str]:
        return events

    assert seen() == []
    serve(app)
    assert seen.call() == asyncio.run(seen.acall()) == ["blocking", "async"]


def test_a_start_hook_for_an_unknown_queue_is_refused(app):
    app.function(name="f")(lambda: None)
    app.on_start(queue="gpu")(print)
    with pytest.raises(ValueError, match="a start hook has the queue 'gpu'"):
        app.work()


def test_a_cancelled_blocking_function_keeps_the_slot_that_all_functions_share(app, ringpost_node):
    events, gate = [], threading.Event()

    @app.function
    def slow() -> None:
        events.append("began")
        wait_until(lambda: ringpost.current_job().cancelled)
        events.append("cancelled")
        gate.wait(WAIT_S)
        events.append("ended")

    @app.function
    async def quick() -> None:
        events.append("quick")

    async def cancel_a_call():
        call = asyncio.create_task(slow.acall())
        await asyncio.to_thread(wait_until, lambda: events)
        call.cancel()

    ringpost_node.serve(app, slots=1)
    asyncio.run(cancel_a_call())
    wait_until(lambda: "cancelled" in events)
    task = quick.submit()
    with pytest.raises(TimeoutError):
        task.result(0.3)
    gate.set()
    task.result(WAIT_S)
    assert events == ["began", "cancelled", "ended", "quick"]


def test_leaving_a_stream_closes_the_generator(app, ringpost_node):
    closed = threading.Semaphore(0)

    @app.function
    def endless() -> Iterator[int]:
        try:
            while True:
                yield 1
        finally:
            closed.release()

    async def leave():
        async for _ in endless.options(timeout=10 * WAIT_S).astream():
            break

    ringpost_node.serve(app)
    for _ in endless.options(timeout=10 * WAIT_S).stream():
        break
    assert closed.acquire(timeout=WAIT_S)
    asyncio.run(leave())
    assert closed.acquire(timeout=WAIT_S)


@with_both_kinds_of_slot
def test_threads_loops_and_forked_children_share_an_app(ringpost_node, worker, slots):
    async def gather(start):
        return await asyncio.gather(*(programs.double.acall(number) for number in range(start, start + 5)))

    def check(start):
        assert programs.double.call(start) == 2 * start
        for _ in range(2):
            assert asyncio.run(gather(start)) == [2 * number for number in range(start, start + 5)]

    worker(slots, "4", "--queue", "tasks")
    with concurrent.futures.ThreadPoolExecutor() as threads:
        list(threads.map(check, range(4)))
    child = multiprocessing.get_context("fork").Process(target=check, args=(100,))
    child.start()
    check(200)
    child.join(WAIT_S)
    assert child.exitcode == 0


def test_an_async_call_ends_if_its_app_closes_in_the_same_loop_iteration(app, ringpost_node):
    @app.function
    def unserved() -> None:
        pass

    async def call_and_close():
        call = asyncio.ensure_future(unserved.options(timeout=10 * WAIT_S, wait=True).acall())
        await asyncio.sleep(0)
        app.close()
        await asyncio.wait_for(call, WAIT_S)

    with fails_with(codes.CANCELLED):
        asyncio.run(call_and_close())


def test_callers_and_workers_wait_for_their_first_node(worker, monkeypatch, tmp_path):
    with socket.create_server(("127.0.0.1", 0)) as placeholder:
        address = f"127.0.0.1:{placeholder.getsockname()[1]}"
    monkeypatch.setenv("RINGPOST_SERVERS", address)
    with fails_with(codes.UNAVAILABLE):
        programs.double.options(timeout=0.2).submit(1)
    worker()
    stopped = worker()
    stopped.terminate()
    assert stopped.wait(WAIT_S) == 0

    command = [os.environ["RINGPOSTD"], "--nats-listen", address, "--listen-client-urls", f"unix://{tmp_path}/etcd"]
    with subprocess.Popen(command, cwd=tmp_path) as node, contextlib.closing(programs.app):
        try:
            assert programs.double.options(timeout=WAIT_S).submit(2).result(WAIT_S) == 4
        finally:
            node.kill()


def test_a_time_limit_cancels_an_async_function_and_fails_its_task_for_good(app, ringpost_node):
    cancelled = threading.Semaphore(0)

    @app.function(time_limit=0.1)
    async def hang() -> None:
        try:
            await asyncio.Event().wait()
        except asyncio.CancelledError:
            cancelled.release()

    ringpost_node.serve(app, slots=1)
    task = hang.submit()
    for wait in (functools.partial(task.result, WAIT_S), hang.call):
        with fails_with(codes.DEADLINE_EXCEEDED, "time limit of 0.1 s"):
            wait()
        assert cancelled.acquire(timeout=WAIT_S)
    assert task.status()[:2] == ("failed", 1)


@pytest.mark.parametrize("function, options", [(programs.limited, ()), (programs.stubborn, ("--exit-if-stuck", "0.1"))],
                         ids=["blocking", "async"])
def test_a_function_that_overstays_its_time_limit_ends_its_worker(ringpost_node, worker, tmp_path, function, options):
    process = worker("--slots", "2", *options)
    healthy = programs.gated.submit(str(tmp_path / "gate"))
    has_begun(tmp_path / "gate")
    with fails_with(codes.DEADLINE_EXCEEDED, "time limit"):
        function.submit(str(tmp_path / "never")).result(WAIT_S)
    wait_until(lambda: "is stuck" in (tmp_path / "worker-0.log").read_text())
    (tmp_path / "gate").touch()
    assert healthy.result(WAIT_S) == 1
    assert process.wait(WAIT_S) == 1


@with_both_kinds_of_slot
def test_a_stopping_worker_still_runs_the_batches_of_its_own_functions(ringpost_node, worker, tmp_path, slots):
    process = worker(slots, "1")
    task = programs.gated_caller.submit(str(tmp_path / "gate"))
    has_begun(tmp_path / "gate")
    process.terminate()
    (tmp_path / "gate").touch()
    assert task.result(WAIT_S) == 1
    assert process.wait(WAIT_S) == 0


def test_sys_exit_fails_only_its_call(app, serve):
    @app.function(attempts=1)
    def leave(status: int) -> int:
        return sys.exit(status) if status else 0

    @app.function
    def stream(status: int) -> Iterator[int]:
        yield leave(status)

    @app.function
    async def awaited(status: int) -> int:
        return leave(status)

    @app.function
    async def gathered(status: int) -> int:
        return sum(await asyncio.gather(awaited(status), asyncio.to_thread(leave, status)))

    batch = app.batch(size=2, idempotent=True, name="batch")(lambda statuses: list(map(leave, statuses)))
    serve(app)
    for call in (leave.call, awaited.call, gathered.call, batch.call, lambda status: sum(stream.stream(status)),
                 lambda status: leave.submit(status).result(WAIT_S)):
        with fails_with(codes.WORKER_ERROR, "sys.exit(7)"):
            call(7)
        assert call(0) == 0


def test_a_worker_outlives_sys_exit_in_a_thread(ringpost_node, worker):
    process = worker("--slots", "1")
    for _ in range(2):
        with fails_with(codes.WORKER_ERROR, "sys.exit(7)"):
            programs.leave.call()
    process.terminate()
    assert process.wait(WAIT_S) == 0


@in_a_worker
def test_an_old_worker_passes_on_a_call_with_a_new_field(app, serve, rp):
    @dataclasses.dataclass
    class Old:
        account: int

    @dataclasses.dataclass
    class New(Old):
        dry_run: bool = False

    @app.function
    def close(requests: list[Old]) -> str:
        return "deleted"

    @ringpost.App().function(name="close")
    def newer(requests: list[New]) -> str:
        raise NotImplementedError

    serve(app)
    assert newer.call([New(account=1)]) == "deleted"
    with fails_with(codes.REJECTED, "no field requests.dry_run"):
        newer.call([New(account=1), New(account=2, dry_run=True)])
    plain = b'{"requests": [{"account": 1, "dry_run": true}]}'
    assert rp.call("tasks", plain, headers={"Content-Type": "application/json; function=close"}) == b'"deleted"'


@in_a_worker
def test_a_refused_result_fails_its_task_for_good_but_only_for_a_python_caller(app, serve, rp):
    class Scan(Page):
        pass

    @app.function
    def scan() -> Page:
        return Scan(1)

    serve(app)
    task = scan.submit()
    with fails_with(codes.WORKER_ERROR, "result: a Scan would arrive as a Page; name Scan in the hint"):
        task.result(WAIT_S)
    assert task.status().attempt == 1
    assert json.loads(rp.call("tasks", b"{}", headers={"Content-Type": "application/json; function=scan"}))["number"] == 1


@with_both_kinds_of_slot
def test_a_deployment_that_adds_a_function_fails_nothing(ringpost_node, worker, slots):
    def keep_calling(function, factor):
        count = 0
        while not (count and has_ended.is_set()):
            tasks = [function.options(attempts=1).submit(number) for number in range(4)]
            assert function.options(timeout=WAIT_S).call(count) == factor * count
            assert [task.result(WAIT_S) for task in tasks] == [factor * number for number in range(4)]
            count += 1

    @ringpost.App().function
    def triple(number: int) -> int:
        raise NotImplementedError

    old_workers, has_ended = [worker(slots, "2") for _ in range(2)], threading.Event()
    too_early = triple.submit(5)
    wait_until(lambda: too_early.status().error)
    assert "deploy workers before their callers" in too_early.status().error.reason
    assert too_early.cancel().state == "cancelled"  # The task had attempts left for a newer worker.
    with concurrent.futures.ThreadPoolExecutor() as threads:
        callers = [threads.submit(keep_calling, programs.double, 2)]
        try:
            for old in old_workers:
                worker(slots, "2", NEWER="1")
                old.terminate()
                assert old.wait(WAIT_S) == 0
            callers.append(threads.submit(keep_calling, triple, 3))
        finally:
            has_ended.set()
        for caller in callers:
            caller.result()


class Batches:
    """A batch function whose runs wait for a permit each, and which fails on the item "bad" and refuses some others."""

    def __init__(self, app, node, is_async=False, idempotent=True):
        def upper(texts: list[str]) -> list[str]:
            self.seen.append(list(texts))
            assert self.permits.acquire(timeout=WAIT_S)
            assert "bad" not in texts
            return [returned.get(text) or text.upper() for text in texts]

        async def awaited_upper(texts: list[str]) -> list[str]:
            return await asyncio.to_thread(upper, texts)

        returned = {"fail": ringpost.Fail("EMPTY", "no text"), "error": KeyError("no text"), "exit": SystemExit(2)}
        self.seen, self.permits = [], threading.Semaphore(0)
        self.function = app.batch(size=3, idempotent=idempotent, attempts=1)(awaited_upper if is_async else upper)
        self.barrier = app.function(name="barrier")(lambda: None)
        node.serve(app)

    def queue_behind_a_first_batch(self, *texts):
        self.function.submit("first")
        wait_until(lambda: self.seen)
        tasks = [self.function.submit(text) for text in texts]
        wait_until(lambda: all(task.status().state == "running" for task in tasks))
        self.barrier.call()  # The worker has read the earlier deliveries.
        return tasks


@pytest.mark.parametrize("is_async", [False, True], ids=["blocking", "async"])
def test_a_batch_takes_what_waits_and_one_bad_item_fails_alone(app, ringpost_node, is_async):
    batches = Batches(app, ringpost_node, is_async)
    a, bad, b, c, d = batches.queue_behind_a_first_batch("a", "bad", "b", "c", "d")
    assert batches.seen == [["first"]]
    batches.permits.release(10)
    assert [task.result(WAIT_S) for task in (a, b, c, d)] == ["A", "B", "C", "D"]
    with fails_with(codes.WORKER_ERROR, "AssertionError"):
        bad.result(WAIT_S)
    assert batches.seen == [["first"], ["a", "bad", "b"], ["a"], ["bad"], ["b"], ["c", "d"]]


@pytest.mark.parametrize("is_async", [False, True], ids=["blocking", "async"])
def test_a_returned_exception_fails_only_its_item_and_repeats_nothing(app, ringpost_node, is_async):
    batches = Batches(app, ringpost_node, is_async)
    fail, a, error, exit_, b = batches.queue_behind_a_first_batch("fail", "a", "error", "exit", "b")
    batches.permits.release(10)
    assert [task.result(WAIT_S) for task in (a, b)] == ["A", "B"]
    for task, *failure in (fail, "EMPTY", "no text"), (error, codes.WORKER_ERROR, "KeyError"), (exit_, codes.WORKER_ERROR, "Exit"):
        with fails_with(*failure):
            task.result(WAIT_S)
    assert batches.seen == [["first"], ["fail", "a", "error"], ["exit", "b"]]


@pytest.mark.parametrize("hint, value, data", [
    (int | ringpost.Fail, 7, b"7"), (bytes | Exception, b"raw", b"raw"), (int | None | KeyError | ringpost.Retry, None, b"null"),
    (Annotated[bytes | ringpost.Fail, "note"], b"raw", b"raw"), (TypeAliasType("Checked", bytes | ringpost.Fail), b"raw", b"raw")])
def test_the_exceptions_in_the_hint_of_a_batch_do_not_change_its_results(app, hint, value, data):
    @app.batch(size=2, idempotent=True)
    def pick(wanted: list[bool]) -> list[hint]:
        return [value if item else ringpost.Fail("UNWANTED") for item in wanted]

    assert pick._definition.signature.result.encode(value) == data
    with ringpost.testing.in_process(app):
        assert pick.call(True) == value
        with fails_with("UNWANTED"):
            pick.call(False)


@pytest.mark.parametrize("is_async", [False, True], ids=["blocking", "async"])
def test_a_cancelled_item_harms_no_other(app, ringpost_node, is_async):
    batches = Batches(app, ringpost_node, is_async)
    waiting, running, kept = batches.queue_behind_a_first_batch("waiting", "running", "kept")
    waiting.cancel()
    batches.barrier.call()
    batches.permits.release()
    wait_until(lambda: len(batches.seen) == 2)
    running.cancel()
    batches.barrier.call()
    batches.permits.release()
    assert kept.result(WAIT_S) == "KEPT"
    assert batches.seen == [["first"], ["running", "kept"]]


def test_the_items_of_a_failed_batch_run_again_unchanged(app, ringpost_node):
    sizes, gate = [], threading.Event()

    @app.batch(size=2, idempotent=True, attempts=1)
    def turn(pages: list[Page]) -> list[int]:
        sizes.append(len(pages))
        assert gate.wait(WAIT_S)
        for page in pages:
            page.number += 1
        assert len(pages) == 1
        return [pages[0].number]

    barrier = app.function(name="barrier")(lambda: None)
    ringpost_node.serve(app)
    turn.submit(Page(0))
    wait_until(lambda: sizes)
    tasks = [turn.submit(Page(number)) for number in (10, 20)]
    wait_until(lambda: all(task.status().state == "running" for task in tasks))
    barrier.call()  # The worker has read the earlier deliveries.
    gate.set()
    assert [task.result(WAIT_S) for task in tasks] == [11, 21]
    assert sizes == [1, 2, 1, 1]


@pytest.mark.parametrize("time_limit, given, expected", [(None, None, 30), (5, None, 30), (100, None, 100), (100, 2, 2)])
def test_exit_grace_defaults_to_the_longest_time_limit_and_at_least_30_s(app, monkeypatch, time_limit, given, expected):
    """The test reads the rule, because an exit would take the whole time. test_stuck_handlers.py shows the rule's effect."""
    def report(exit_if_stuck, exit_grace):
        raise LookupError(exit_grace)

    app.function(name="limited", time_limit=time_limit)(lambda: None)
    app.function(name="unlimited")(lambda: None)
    monkeypatch.setattr(ringpost._app, "check_exit_rule", report)
    with pytest.raises(LookupError) as reported:
        app.work(exit_grace=given)
    assert reported.value.args == (expected,)


@pytest.mark.parametrize("client", [ringpost.Client, ringpost.BlockingClient])
def test_exit_grace_of_a_client_defaults_to_30_s(client):
    assert inspect.signature(client.work).parameters["exit_grace"].default == 30


def test_only_the_slow_item_of_an_async_batch_exceeds_the_time_limit(app, ringpost_node):
    @app.batch(size=3, idempotent=True, time_limit=0.5)
    async def upper(texts: list[str]) -> list[str]:
        if "hang" in texts:
            await asyncio.Event().wait()
        return [text.upper() for text in texts]

    first, a, slow, b = (upper.submit(text) for text in ("hang", "a", "hang", "b"))
    ringpost_node.serve(app)
    assert (a.result(WAIT_S), b.result(WAIT_S)) == ("A", "B")
    for task in (first, slow):
        with fails_with(codes.DEADLINE_EXCEEDED, "time limit"):
            task.result(WAIT_S)


def test_a_stuck_batch_ends_its_worker_and_fails_only_the_guilty_item(ringpost_node, worker, tmp_path):
    def supervise():
        if processes[-1].poll() is not None:
            assert processes[-1].returncode == 1
            processes.append(worker("--exit-if-stuck", "0.1", "--exit-grace", "600"))
        return all(task.status().state in ("succeeded", "failed") for task in tasks)

    tasks = [programs.gated_batch.submit(str(path)) for path in (tmp_path / "never", *[tmp_path / "open"] * 6)]
    (tmp_path / "open").touch()
    processes = [worker("--exit-if-stuck", "0.1", "--exit-grace", "600")]
    wait_until(supervise)
    assert [task.status().state for task in tasks] == ["failed", *["succeeded"] * 6]
    assert len(processes) > 1 or processes[0].wait(WAIT_S) == 1


def test_a_batch_with_the_wrong_number_of_results_fails(app):
    with ringpost.testing.in_process(app), fails_with(codes.WORKER_ERROR, "0 results for 1 items"):
        app.batch(size=2, idempotent=True, name="lose")(lambda items: []).call(1)


class Table:
    """Yields the names of its columns, as a DataFrame does."""

    columns = ["name"]

    def __iter__(self):
        return iter(self.columns)


@pytest.mark.parametrize("result", [{1}, frozenset([1]), {1: 1}, {1: 1}.keys(), "a", b"a", bytearray(1), Table()])
def test_a_batch_must_not_return_what_would_mix_up_its_results(app, result):
    with ringpost.testing.in_process(app), fails_with(codes.WORKER_ERROR, f"must return a list, not {type(result).__name__}"):
        app.batch(size=2, idempotent=True, name="mix")(lambda items: result).call(1)


@pytest.mark.parametrize("convert", [tuple, iter, numpy.array, lambda items: (item for item in items)])
def test_a_batch_may_return_anything_that_has_the_order_of_its_items(app, convert):
    with ringpost.testing.in_process(app):
        assert app.batch(size=2, idempotent=True, name="keep")(lambda items: convert(items)).call(7) == 7


def test_the_stub_of_a_generator_streams(app, ringpost_node):
    """The stub is that of docs/how-to/celery.md."""
    @ringpost.App().function
    def words(text: str) -> Iterator[str]:
        raise NotImplementedError
        yield

    @app.function(name="words")
    def split(text: str) -> Iterator[str]:
        yield from text.split()

    ringpost_node.serve(app)
    assert list(words.stream("two pizzas")) == ["two", "pizzas"]


def test_a_batch_function_must_say_whether_it_is_idempotent(app):
    with pytest.raises(TypeError, match="needs idempotent=True or idempotent=False.*side effects"):
        app.batch(size=2)


@pytest.mark.parametrize("idempotent", [True, False])
def test_a_worker_cannot_contradict_its_batch_function(app, idempotent):
    app.batch(size=2, idempotent=idempotent, name="pairs")(lambda items: items)
    with pytest.raises(ValueError, match=rf"at_most_once={idempotent} cannot hold for pairs\(\)"):
        app.work(at_most_once=idempotent)


@in_a_worker
@pytest.mark.parametrize("idempotent", [True, False])
@pytest.mark.parametrize("fault", [ValueError, SystemExit])
def test_the_worker_says_whether_the_jobs_of_a_failed_batch_run_again(app, serve, rp, tmp_path, idempotent, fault):
    runs, gate = tmp_path / "runs", tmp_path / "gate"

    @app.batch(size=4, idempotent=idempotent, attempts=1)
    def charge(cards: list[str]) -> list[str]:
        with runs.open("a") as file:
            print(*sorted(cards), file=file)
        programs.wait_for(gate)
        if "secret" in cards:
            raise fault(cards)
        return cards

    barrier = app.function(name="barrier")(lambda: None)
    serve(app)
    charge.submit("first")
    has_begun(gate)
    headers = {"Content-Type": "application/json; function=charge"}
    jobs = [rp.stream(charge.queue, b'{"item": "%b"}' % card, headers=headers, timeout=WAIT_S) for card in (b"good", b"secret")]
    rp.call("tasks", b"{}", headers={"Content-Type": "application/json; function=barrier"})
    task = charge.submit("task")
    wait_until(lambda: task.status().state == "running")
    barrier.call()  # The worker has read the earlier deliveries.
    gate.touch()
    assert task.result(WAIT_S) == "task"
    if idempotent:
        assert list(jobs.pop(0)) == [b'"good"']
    for job in jobs:
        with pytest.raises(ringpost.JobError, match=codes.WORKER_ERROR) as failure:
            list(job)
        assert ("secret" in failure.value.reason) == idempotent
    repeated = ["good", "secret", "task"] if idempotent else ["task"]
    assert runs.read_text().splitlines() == ["first", "good secret task", *repeated]


@pytest.mark.parametrize("function", [programs.repeatable, programs.unrepeatable], ids=lambda function: function.name)
def test_the_worker_says_whether_the_jobs_of_a_batch_survive_its_death(rp, worker, tmp_path, function):
    process = worker()
    job = rp.stream(function.queue, json.dumps({"item": str(tmp_path / "gate")}).encode(), timeout=WAIT_S,
                    headers={"Content-Type": f"application/json; function={function.name}"})
    has_begun(tmp_path / "gate")
    process.kill()
    process.wait()
    (tmp_path / "gate").touch()
    worker()
    with contextlib.nullcontext() if function is programs.repeatable else fails_with(codes.WORKER_LOST):
        assert list(job) == [b"1"]


def test_a_job_that_must_not_run_twice_fails_with_its_slow_batch(app, ringpost_node):
    runs = []

    @app.batch(size=3, idempotent=False, time_limit=0.5)
    async def hang(texts: list[str]) -> list[str]:
        runs.extend(texts)
        await asyncio.Event().wait()

    async def call_all():
        return await asyncio.gather(*map(hang.options(timeout=WAIT_S).acall, "abc"), return_exceptions=True)

    ringpost_node.serve(app)
    assert [(error.code, "time limit" in error.reason) for error in asyncio.run(call_all())] == [(codes.DEADLINE_EXCEEDED, True)] * 3
    assert sorted(runs) == ["a", "b", "c"]


def test_hooks_wrap_a_run_in_its_own_thread(serve):
    class Note(ringpost.Hook):
        @contextlib.contextmanager
        def wrap(self, run):
            events.append(("before", run.function, threading.get_ident()))
            with contextlib.suppress(KeyError):
                yield
            events.append(("after", run.function, threading.get_ident()))

    events, app = [], ringpost.App(hooks=[Note()])

    @app.function
    def where(fails: bool) -> int:
        return {}["key"] if fails else threading.get_ident()

    @app.function
    def noted() -> list[tuple]:
        return [event for event in events if event[1] == "where"]

    serve(app)
    thread = where.call(False)
    assert noted.call() == [("before", "where", thread), ("after", "where", thread)]
    with fails_with(codes.WORKER_ERROR, "a hook has suppressed"):
        where.call(True)


def test_a_run_continues_the_trace_of_its_caller(ringpost_node):
    provider, exporter = TracerProvider(), InMemorySpanExporter()
    provider.add_span_processor(SimpleSpanProcessor(exporter))
    batches = Batches(ringpost.App(hooks=[TracingHook(provider)]), ringpost_node)
    with provider.get_tracer("test").start_as_current_span("request") as request:
        tasks = batches.queue_behind_a_first_batch("a", "b")
    batches.permits.release(2)
    assert [task.result(WAIT_S) for task in tasks] == ["A", "B"]

    spans = exporter.get_finished_spans()
    runs = [span for span in spans if span.name in ("upper", "barrier")]
    assert [span.parent.span_id for span in runs] == [request.get_span_context().span_id] * 4
    batch, = (span for span in spans if span.name == "upper batch")
    assert len(batch.links) == 2

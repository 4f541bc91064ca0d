# SPDX-License-Identifier: Apache-2.0
"""Helps to test an application's functions: without a node in in_process(), or against a real one with Node."""
import asyncio
import contextlib
import inspect
import os
import shutil
import socket
import subprocess
import tempfile
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from typing import Any, TypeVar

from ._app import App, close_all
from ._exit import GRACE_S, ExitRule
from ._functions import BackendOf
from ._in_process import InProcess, Outcome
from ._service import Service, ServiceOptions
from ._starts import PendingHooks

__all__ = ["Node", "in_process"]

_Test = TypeVar("_Test", bound=Callable[..., Any])

_START_S = 60
_STOP_S = 10
# The status of a ringpostd whose port another process has taken in the meantime.
_EXIT_ADDRESS_IN_USE = 10
_START_ATTEMPTS = 5
_VARIABLES = ("RINGPOST_SERVERS", "RINGPOST_USER", "RINGPOST_PASSWORD", "RINGPOST_TOKEN", "RINGPOST_CACERT",
              "RINGPOST_CERT", "RINGPOST_KEY")


class in_process(contextlib.ContextDecorator):
    """Runs the app's jobs and tasks in this process, within a `with` block or a decorated test. No node is needed.

    Arguments, results and exceptions are converted as by a worker, and the hooks run. submit() returns when the task has
    had its only attempt, and a generator runs to its end before its first value is returned. Delays, deadlines and limits
    do not apply. A blocking function of a blocking caller runs in the caller's thread, and thus in its transaction.
    A start hook runs before the first function of the block that needs the hook.
    """

    def __init__(self, app: App) -> None:
        self._app = app
        self._previous: list[BackendOf | None] = []

    def __enter__(self) -> None:
        app = self._app
        tasks: dict[str, Outcome | None] = {}
        hooks = PendingHooks(app._start_hooks)
        self._previous.append(app._in_process)
        app._in_process = lambda is_async: InProcess(app._definitions, hooks, tasks, is_async)

    def __exit__(self, *exception: object) -> None:
        self._app._in_process = self._previous.pop()

    def __call__(self, test: _Test) -> _Test:
        # The wrapper would hide the tests of a class, and would never await a coroutine.
        if inspect.isclass(test) or inspect.iscoroutinefunction(test):
            raise TypeError("in_process() decorates only a blocking test; use `with in_process(app):` within the test")
        return super().__call__(test)


class Node:
    """A ringpostd on free ports of localhost, for a `with` block. The pytest fixture `ringpost_node` is such a node.

    Within the block, every App of the process uses this node, whatever its settings, so a test cannot reach a real
    cluster. RINGPOST_SERVERS names the node for the programs that the test starts. The node keeps everything in memory and
    leaves no files, unless the flags or their configuration file name a data directory.

    Args:
        flags: Further flags of ringpostd.
        program: The path of ringpostd. The default is the variable RINGPOSTD, or else the program on PATH.

    Attributes:
        url: The address for connect().
        endpoint: The address for `ringpostctl --endpoints`.

    Raises:
        FileNotFoundError: ringpostd is not installed.
        RuntimeError: The node does not start. The text has the node's log.
    """

    def __init__(self, *flags: str, program: str | os.PathLike[str] | None = None) -> None:
        wanted = os.fspath(program or os.environ.get("RINGPOSTD") or "ringpostd")
        found = shutil.which(wanted)
        if found is None:
            raise FileNotFoundError(f"cannot find the program {wanted}; install Ringpost, or set RINGPOSTD to the path of "
                                    "ringpostd")
        # ringpostd would otherwise read the file config.yml of the tests' directory.
        has_config = any(flag.startswith("--config") for flag in flags)
        no_file = [] if has_config else ["--config", os.devnull]
        self._command = [found, "--default-data-dir=", *no_file, *flags]
        self._cleanup = contextlib.ExitStack()
        self.url = ""
        self.endpoint = ""

    def __enter__(self) -> "Node":
        with contextlib.ExitStack() as stack:
            self._start(stack)
            stack.enter_context(_redirected(self.url))
            self._cleanup = stack.pop_all()
        return self

    def __exit__(self, *exception: object) -> None:
        self._cleanup.close()

    def serve(self, app: App, *, queues: str | Iterable[str] | None = None, slots: int = 4) -> None:
        """Runs a worker for the app in a thread of this process, until the node stops. See App.work().

        The functions see the test's patches. A stuck function does not end the process.
        """
        self._serve(app, queues, ServiceOptions(slots, ExitRule(None, None, GRACE_S)))

    def _serve(self, app: App, queues: str | Iterable[str] | None, options: ServiceOptions) -> None:
        async def work() -> None:
            await client._connect_in_background()
            serving = asyncio.create_task(Service(client, definitions, app._start_hooks, options).run())
            while not (has_to_stop.is_set() or serving.done()):
                await asyncio.wait([serving], timeout=0.02)
            serving.cancel()
            try:
                with contextlib.suppress(asyncio.CancelledError):
                    await serving
            finally:
                await client.close()

        client, definitions, has_to_stop = app._new_client(), app._definitions_by_queue(queues), threading.Event()
        thread = threading.Thread(target=asyncio.run, args=(work(),), name="ringpost-worker", daemon=True)
        thread.start()
        self._cleanup.callback(thread.join, _STOP_S)
        self._cleanup.callback(has_to_stop.set)

    def _start(self, stack: contextlib.ExitStack) -> None:
        log = stack.enter_context(tempfile.TemporaryFile())
        for _ in range(_START_ATTEMPTS):
            nats_port, client_port = _free_ports()
            self.url, self.endpoint = f"nats://127.0.0.1:{nats_port}", f"http://127.0.0.1:{client_port}"
            command = [*self._command, "--nats-listen", f"127.0.0.1:{nats_port}", "--listen-client-urls", self.endpoint]
            process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
            stack.callback(process.wait)
            stack.callback(process.kill)
            deadline = time.monotonic() + _START_S
            while process.poll() is None and time.monotonic() < deadline:
                if _greets(nats_port):
                    return
                time.sleep(0.01)
            if process.returncode != _EXIT_ADDRESS_IN_USE:
                break
        log.seek(0)
        raise RuntimeError(f"{self._command[0]} has not started:\n{log.read().decode(errors='replace')}")


@contextlib.contextmanager
def _redirected(url: str) -> Iterator[None]:
    """Makes all apps, and those of child processes, use a node."""
    variables = {name: os.environ.pop(name) for name in _VARIABLES if name in os.environ}
    os.environ["RINGPOST_SERVERS"] = url
    previous, App._test_url = App._test_url, url
    close_all()
    try:
        yield
    finally:
        close_all()
        App._test_url = previous
        os.environ.pop("RINGPOST_SERVERS", None)
        os.environ.update(variables)


def _free_ports() -> tuple[int, int]:
    with socket.create_server(("127.0.0.1", 0)) as first, socket.create_server(("127.0.0.1", 0)) as second:
        return first.getsockname()[1], second.getsockname()[1]


def _greets(port: int) -> bool:
    try:
        with socket.create_connection(("127.0.0.1", port), timeout=1) as connection:
            return connection.recv(4) == b"INFO"
    except OSError:
        return False

# SPDX-License-Identifier: Apache-2.0
"""The program of a worker's child process, which runs one call at a time in its main thread. _processes.py starts it."""
import contextlib
import contextvars
import fcntl
import functools
import os
import signal
import socket
import sys
import threading
import time
import traceback
from collections.abc import Generator
from typing import Any

from . import _channel, _runs
from ._definition import refuse
from ._exit import end_fork
from ._failures import BadCall, BadResult, Reported, drop_tracebacks, has_own_code, only_cause, text_of
from ._job import PROGRESS_S, Handler, Job
from ._loading import load_app
from ._processes import log_failure
from ._protocol import Fail, JobError, Retry
from ._signals import ignore_stop_signals
from ._starts import PendingHooks, StartError


class _Server:
    """Answers the messages of the parent."""

    def __init__(self, queue: str, channel: socket.socket) -> None:
        self._queue = queue
        self._channel = channel
        self._input = channel.makefile("rb")
        self._pid = os.getpid()
        self._handlers: dict[str, Handler] = {}
        # The lock protects the channel's output and the fields below, because any thread may report progress.
        self._lock = threading.RLock()
        self._job: Job | None = None
        # The numbers of the latest call and of the latest cancelled call. A cancellation can overtake its call.
        self._number = 0
        self._cancelled_number = 0
        self._next_report_at = 0.0

    def start(self, target: str) -> None:
        """Imports the app, runs its start hooks, and reports the outcome. The parent kills a child that has failed."""
        try:
            app = load_app(target)
            definitions = app._definitions_by_queue(self._queue)[self._queue]
            self._handlers = {definition.name: definition.handler() for definition in definitions if not definition.is_async}
            PendingHooks(app._start_hooks).run_for(self._queue)
        except StartError as error:
            self._send(_channel.CANNOT_START, str(error))
        except (Exception, SystemExit) as error:
            traceback.print_exc()
            self._send(_channel.CANNOT_START, f"the import of {target} has failed with {error!r}")
        else:
            self._send(_channel.READY)

    def serve_call(self) -> None:
        """Waits for a call, and runs it. Raises EOFError when the child has to exit."""
        _, (name, arguments) = _channel.read(self._input)
        job = Job(*arguments)
        if job.key is not None:
            job._forward_progress(functools.partial(self._report_progress, job))
        with self._lock:
            self._job = job
            self._number += 1
            self._next_report_at = 0
            job.cancelled = self._number == self._cancelled_number
        verb, outcome = contextvars.copy_context().run(self._outcome_of, name, job)
        job._end_forwarding()
        with self._lock:
            self._job = None
            self._send(verb, (outcome, job.is_fault))

    def watch_cancellations(self, descriptor: int) -> None:
        """Marks cancelled jobs until the parent has died, and then kills the process group. Runs in a thread."""
        with open(descriptor, "rb", buffering=0) as numbers:
            for line in numbers:
                with self._lock:
                    self._cancelled_number = int(line)
                    if self._job and self._number == self._cancelled_number:
                        self._job.cancelled = True
        os.killpg(self._pid, signal.SIGKILL)

    def _outcome_of(self, name: str, job: Job) -> tuple[str, object]:
        try:
            # A replacement imports the code that is on disk now, which may lack a function of the parent.
            result: Any = self._handlers.get(name, refuse)(job)
            if not isinstance(result, bytes):
                self._stream(result)
                result = b""
        except BaseException as error:
            self._exit_if_forked(error)
            portable = self._portable(name, job, error)
            drop_tracebacks(error)
            return _channel.ERROR, portable
        self._exit_if_forked(None)
        return _channel.RESULT, result

    def _stream(self, chunks: Generator[bytes, None, None]) -> None:
        with contextlib.closing(chunks):
            for chunk in chunks:
                self._exit_if_forked(None)
                self._send(_channel.CHUNK, chunk)
                _, is_wanted = _channel.read(self._input)
                if not is_wanted:
                    return

    def _portable(self, name: str, job: Job, error: BaseException) -> BaseException:
        """Returns an exception with the same effect on the delivery. An application's own class may not survive a pickle."""
        cause = only_cause(error)
        if isinstance(cause, SystemExit):
            return SystemExit(cause.code if isinstance(cause.code, int | None) else str(cause.code))
        if isinstance(cause, Retry):
            return Retry(cause.after, str(cause))
        if has_own_code(cause):
            kind = next(kind for kind in (BadCall, BadResult, Fail, JobError) if isinstance(cause, kind))
            # The code may be a member of an enum.
            return kind(cause.code.encode().decode(), str(cause.reason))
        reason = text_of(cause, with_type=True)
        log_failure(name, self._queue, job, reason, error)
        return Reported(reason)

    def _report_progress(self, job: Job) -> None:
        """Serves a call of Job.progress(), at once or when the previous report is old enough."""
        if os.getpid() != self._pid:
            return
        with self._lock:
            if job is not self._job:
                return
            now = time.monotonic()
            if now < self._next_report_at:
                threading.Timer(self._next_report_at - now, self._report_progress, (job,)).start()
                return
            self._next_report_at = now + PROGRESS_S
            self._send(_channel.PROGRESS, job._take_progress())

    def _send(self, verb: str, value: object = None) -> None:
        with self._lock:
            self._channel.sendall(_channel.encode(verb, value))

    def _exit_if_forked(self, error: BaseException | None) -> None:
        if os.getpid() != self._pid:
            end_fork(error)


def _die_with_parent(lifeline: int) -> None:
    """Makes Linux kill the process group when the parent's end of a pipe closes, even if a function holds the GIL."""
    if sys.platform == "linux":
        fcntl.fcntl(lifeline, fcntl.F_SETOWN, -os.getpid())
        fcntl.fcntl(lifeline, fcntl.F_SETSIG, signal.SIGKILL)
        fcntl.fcntl(lifeline, fcntl.F_SETFL, os.O_ASYNC)


def main() -> None:
    """Serves the parent. The arguments are MODULE:APP, the queue, the child's index and three file descriptors."""
    target, queue, *numbers = sys.argv[1:]
    _runs.child_index, channel, cancellations, lifeline = map(int, numbers)
    for descriptor in channel, cancellations, lifeline:
        os.set_inheritable(descriptor, False)
    _die_with_parent(lifeline)
    server = _Server(queue, socket.socket(fileno=channel))
    threading.Thread(target=server.watch_cancellations, args=(cancellations,), name="ringpost-parent", daemon=True).start()
    ignore_stop_signals()
    server.start(target)
    with contextlib.suppress(EOFError):
        while True:
            server.serve_call()


if __name__ == "__main__":
    main()

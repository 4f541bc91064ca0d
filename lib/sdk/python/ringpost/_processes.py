# SPDX-License-Identifier: Apache-2.0
"""Runs the blocking functions of a queue in child processes. _child.py is the program of a child.

Nobody can end a thread, but a process can be killed whatever it does. So the parent keeps the connection and the clocks,
and the Worker sees each blocking function as an async handler, which passes the call to an idle child.

The worker has one slot for each child that is idle or runs a wanted call. A cancelled handler therefore returns at once,
and its child's slot is missing until the child, or its replacement, is idle. The pools of the standard library cannot end
a single call, and multiprocessing's children would outlive a killed parent.
"""
import asyncio
import contextlib
import enum
import functools
import io
import os
import signal
import socket
import subprocess
import sys
import weakref
from collections.abc import AsyncIterator, Callable
from typing import Any, NamedTuple, cast

from . import _channel
from ._definition import Definition
from ._failures import NotBegun, Reported, TimeLimitExceeded
from ._job import Handler, Job
from ._log import log
from ._signals import signals_blocked
from ._slots import Slots
from ._starts import StartError, in_daemon_thread

# The default of --cancel-grace.
CANCEL_GRACE_S = 30
# The time in which an idle child runs its exit handlers, such as the export of its last spans.
_EXIT_S = 10
_READ_BYTES = 64 << 10

_pipes: weakref.WeakSet[io.FileIO] = weakref.WeakSet()


class ProcessSettings(NamedTuple):
    """The options of `ringpost worker --processes`. None stands for no limit."""

    # MODULE:APP, with the directory and the environment from before the parent's import of that module.
    target: str
    directory: str
    environment: dict[str, str]
    children: int
    cancel_grace_s: float = CANCEL_GRACE_S
    max_runs: int | None = None
    max_memory_mib: int | None = None


class _State(enum.Enum):
    STARTING = enum.auto()
    IDLE = enum.auto()
    RUNNING = enum.auto()
    CANCELLED = enum.auto()  # The child still runs a call that no handler waits for.
    ENDING = enum.auto()     # The child gets no further call.


_HAS_SLOT = (_State.IDLE, _State.RUNNING)


class Pool:
    """The children for one queue. All methods run on the worker's event loop.

    Attributes:
        slots: The slots for the queue's worker.
        idle: The children that wait for a call.
        unstarted: The indexes whose first child is not ready yet.
    """

    def __init__(self, queue: str, settings: ProcessSettings) -> None:
        self.queue = queue
        self.settings = settings
        self.slots = Slots(0)
        self.idle: list[_Child] = []
        self.unstarted = set(range(settings.children))
        # The latest child with each index.
        self._children: dict[int, _Child] = {}
        self._is_closed = False

    def handler(self, definition: Definition) -> Handler:
        """Returns the async handler of a blocking function. The handler enforces the function's time limit."""
        return functools.partial(self._stream if definition.is_generator else self._call, definition)

    async def supervise(self, index: int, is_stopping: Callable[[], bool]) -> None:
        """Keeps a child with this index running until the worker stops. A cancellation kills the child.

        A replacement starts only after its predecessor has ended, so two children never share a GPU.

        Raises:
            StartError: A child has ended before it was ready.
        """
        while not self._is_closed and not is_stopping():
            child = self._children[index] = _Child(self, index)
            await child.live()

    def close(self) -> None:
        """Makes the children of a worker that has left exit. A cancelled call still gets its grace period."""
        self._is_closed = True
        for child in self._children.values():
            child.dismiss()

    def _begin(self, definition: Definition, job: Job) -> "_Child":
        if not self.idle:
            raise NotBegun  # A child has died since the worker accepted the delivery.
        child = self.idle[0]
        child.begin(definition, job)
        return child

    async def _call(self, definition: Definition, job: Job) -> bytes:
        child = self._begin(definition, job)
        try:
            _, result = await child.reply()
            return result
        finally:
            child.release()

    async def _stream(self, definition: Definition, job: Job) -> AsyncIterator[bytes]:
        child = self._begin(definition, job)
        try:
            while True:
                verb, chunk = await child.reply()
                if verb != _channel.CHUNK:
                    return
                yield chunk
                child.continue_stream(True)
        finally:
            child.release()


class _Child(asyncio.BufferedProtocol):
    """The parent's end of one child process, which leads a process group with its own subprocesses."""

    _process: subprocess.Popen[bytes]
    _transport: asyncio.Transport
    # Carries the number of each cancelled call, which a running function could not read from the channel.
    _cancellations: io.FileIO

    def __init__(self, pool: Pool, index: int) -> None:
        self._pool = pool
        self._settings = pool.settings
        self._index = index
        self._loop = asyncio.get_running_loop()
        self._state = _State.STARTING
        self._buffer = memoryview(bytearray(_READ_BYTES))
        self._unparsed = bytearray()
        self._runs = 0
        # The call that the child has not finished, and the child's messages for that call's handler.
        self._job: Job | None = None
        self._function = ""
        self._replies: asyncio.Queue[tuple[str, Any]] = asyncio.Queue()
        self._has_unanswered_chunk = False
        # Each timer kills the child.
        self._timers: list[asyncio.TimerHandle] = []
        self._is_dismissed = False
        self._start_failure = ""

    def __str__(self) -> str:
        return f"process {self._index} of queue {self._pool.queue}"

    async def live(self) -> None:
        """Starts the child, and returns when the child and its process group have ended. Raises StartError."""
        with contextlib.ExitStack() as resources:
            try:
                channel = self._spawn(resources)
                resources.callback(self._kill)
                status = in_daemon_thread(self._wait_for_group, "ringpost-child")
            except (OSError, RuntimeError) as error:
                self._set_state(_State.ENDING)
                raise StartError(f"{self} cannot start: {error}") from error
            transport, _ = await self._loop.create_connection(lambda: self, sock=channel)
            resources.callback(transport.abort)
            self._on_exit(await status)
        if self._start_failure:
            raise StartError(f"{self} cannot start: {self._start_failure}")

    def begin(self, definition: Definition, job: Job) -> None:
        """Passes a call to an idle child. The call's handler must end with release()."""
        assert self._state is _State.IDLE
        self._set_state(_State.RUNNING)
        self._runs += 1
        self._job = job
        self._function = definition.name
        arguments = (job.data, job.headers, job.attempt, job.time_left, job.key, job.id, job.waited)
        self._transport.write(_channel.encode(_channel.CALL, (definition.name, arguments)))
        limit_s = definition.time_limit_s
        if limit_s is not None:
            self._timers.append(self._loop.call_later(limit_s, self._on_time_limit, job, limit_s))

    async def reply(self) -> tuple[str, bytes]:
        """Waits for the call's next CHUNK or its RESULT, and raises its ERROR."""
        verb, value = await self._replies.get()
        if verb == _channel.ERROR:
            raise value
        return verb, value

    def continue_stream(self, is_wanted: bool) -> None:
        """Lets a generator that waits after a chunk continue, or closes that generator."""
        if self._has_unanswered_chunk and self._state is not _State.ENDING:
            self._has_unanswered_chunk = False
            self._transport.write(_channel.encode(_channel.CONTINUE, is_wanted))

    def release(self) -> None:
        """Takes the child from its handler, and cancels the call unless the call has ended."""
        while not self._replies.empty():
            self._replies.get_nowait()
        if self._state is _State.ENDING:
            return
        if self._job is None:
            self._become_idle()
            return
        self._set_state(_State.CANCELLED)
        with contextlib.suppress(BrokenPipeError):
            self._cancellations.write(b"%d\n" % self._runs)
        self.continue_stream(False)
        grace_s = self._settings.cancel_grace_s
        self._kill_after(grace_s, f"{self._function}() still runs {grace_s:g} s after its cancellation; let the function "
                                  "check current_job().cancelled, or raise --cancel-grace")

    def dismiss(self) -> None:
        """Makes the child exit as soon as it has no call."""
        self._is_dismissed = True
        if self._state is _State.STARTING:
            self._kill()
        elif self._state is _State.IDLE:
            self._ask_to_exit()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)

    def connection_lost(self, exc: Exception | None) -> None:
        # Usually the child has died, and its status follows at once. Otherwise a function has closed the descriptor.
        if self._state is not _State.ENDING:
            self._timers.append(self._loop.call_later(_EXIT_S, self._kill_group))

    def get_buffer(self, sizehint: int) -> memoryview:
        return self._buffer

    def buffer_updated(self, nbytes: int) -> None:
        self._unparsed += self._buffer[:nbytes]
        while self._state is not _State.ENDING:
            message = _channel.take(self._unparsed)
            if message is None:
                return
            self._on_message(*message)

    def _spawn(self, resources: contextlib.ExitStack) -> socket.socket:
        """Starts the process, and returns the parent's end of the channel."""
        def pipe() -> tuple[int, io.FileIO]:
            reader, writer = os.pipe()
            theirs.callback(os.close, reader)
            file = resources.enter_context(io.FileIO(writer, "w"))
            _pipes.add(file)
            return reader, file

        # A child that is killed must not take its buffered output with it.
        interpreter = [sys.executable, "-u", *["-O"] * sys.flags.optimize]
        # The child inherits the mask, so a SIGTERM for all processes of a service waits until the child can ignore it.
        with contextlib.ExitStack() as theirs, signals_blocked():
            cancellations, self._cancellations = pipe()
            lifeline, _ = pipe()
            channel, their_channel = socket.socketpair()
            resources.enter_context(channel)
            theirs.enter_context(their_channel)
            descriptors = (their_channel.fileno(), cancellations, lifeline)
            arguments = (self._settings.target, self._pool.queue, self._index, *descriptors)
            self._process = subprocess.Popen(
                [*interpreter, "-m", "ringpost._child", *map(str, arguments)], cwd=self._settings.directory,
                env=self._settings.environment, stdin=subprocess.DEVNULL, pass_fds=descriptors, start_new_session=True)
        return channel

    def _wait_for_group(self) -> int:
        """Waits for the child's exit, kills its subprocesses, and returns its status. Runs in a thread."""
        status = self._process.wait()
        self._kill_group()
        # As the first process of a container, the worker inherits those subprocesses.
        with contextlib.suppress(ChildProcessError):
            while True:
                os.waitpid(-self._process.pid, 0)
        return status

    def _set_state(self, state: _State) -> None:
        previous, self._state = self._state, state
        if previous is _State.IDLE:
            self._pool.idle.remove(self)
        if state is _State.IDLE:
            self._pool.idle.append(self)
        change = (state in _HAS_SLOT) - (previous in _HAS_SLOT)
        if change:
            self._pool.slots.set(self._pool.slots.count + change)

    def _on_message(self, verb: str, value: Any) -> None:
        if verb == _channel.READY:
            self._on_ready()
        elif verb == _channel.CANNOT_START:
            self._start_failure = value
            self._kill()
        elif verb == _channel.PROGRESS:
            assert self._job
            self._job.progress(value)
        elif verb == _channel.CHUNK:
            self._on_chunk(value)
        else:
            self._on_outcome(verb, *value)

    def _on_ready(self) -> None:
        excess = self._memory_excess()
        if excess:
            # Every call would otherwise load the model again.
            self._start_failure = f"{excess} before its first call; raise that limit"
            self._kill()
            return
        log.info("%s is ready, with the pid %d", self, self._process.pid)
        self._pool.unstarted.discard(self._index)
        self._set_state(_State.IDLE)

    def _on_chunk(self, chunk: bytes) -> None:
        self._has_unanswered_chunk = True
        if self._state is _State.CANCELLED:
            self.continue_stream(False)
        else:
            self._replies.put_nowait((_channel.CHUNK, chunk))

    def _on_outcome(self, verb: str, outcome: object, is_fault: bool) -> None:
        assert self._job
        if is_fault:
            self._job.mark_fault()
        self._job = None
        self._cancel_timers()
        if self._state is _State.CANCELLED:
            self._become_idle()
        else:
            self._replies.put_nowait((verb, outcome))

    def _on_time_limit(self, job: Job, limit_s: float) -> None:
        self._kill(f"{self._function}() has exceeded its time limit")
        job._expire(TimeLimitExceeded(limit_s))

    def _on_exit(self, status: int) -> None:
        ending = _describe_status(status)
        if self._state is _State.STARTING:
            self._start_failure = f"the process {ending}"
        elif self._state is _State.ENDING:
            return
        elif self._job is None:
            log.error("%s had no call, and %s", self, ending)
        else:
            reason = f"the function's process {ending}"
            log_failure(self._function, self._pool.queue, self._job, reason)
            self._replies.put_nowait((_channel.ERROR, Reported(reason)))

    def _become_idle(self) -> None:
        """Frees the child for the next call, unless the child has to go."""
        if self._runs == self._settings.max_runs:
            wear = f"the process has reached --max-runs {self._runs}"
        else:
            wear = self._memory_excess()
        if self._is_dismissed:
            self._ask_to_exit()
        elif wear:
            log.info("replacing %s, because %s", self, wear)
            self._ask_to_exit()
        else:
            self._set_state(_State.IDLE)

    def _memory_excess(self) -> str:
        """Describes by how much the child exceeds its limit on memory, or returns ""."""
        limit_mib = self._settings.max_memory_mib
        if limit_mib is None:
            return ""
        used_mib = resident_mib(self._process.pid)
        return f"the process has {used_mib} MiB, which exceeds --max-memory {limit_mib}" if used_mib > limit_mib else ""

    def _ask_to_exit(self) -> None:
        self._set_state(_State.ENDING)
        # Unlike a close, a shutdown reaches the child even if a fork of the parent has a copy of the socket.
        with contextlib.suppress(OSError):
            self._transport.write_eof()
        self._kill_after(_EXIT_S, f"the process has not exited within {_EXIT_S} s")

    def _kill_after(self, delay_s: float, reason: str) -> None:
        self._timers.append(self._loop.call_later(delay_s, self._kill, reason))

    def _kill(self, reason: str = "") -> None:
        if reason:
            log.warning("killing %s, because %s", self, reason)
        self._set_state(_State.ENDING)
        self._cancel_timers()
        # The pid of a child that has ended may belong to another process.
        if self._process.returncode is None:
            self._kill_group()

    def _kill_group(self) -> None:
        with contextlib.suppress(ProcessLookupError, PermissionError):
            os.killpg(self._process.pid, signal.SIGKILL)

    def _cancel_timers(self) -> None:
        while self._timers:
            self._timers.pop().cancel()


def log_failure(function: str, queue: str, job: Job, reason: str, error: BaseException | None = None) -> None:
    """Logs an uncaught exception or a crash, in the words that a worker has for a thread."""
    delivery = f"job {job.id}" if job.key is None else f"task {job.key!r}"
    log.error("the function %s() of queue %s has failed on %s, attempt %d: %s", function, queue, delivery, job.attempt,
              reason, exc_info=error)


def resident_mib(pid: int) -> int:
    """Returns the resident memory of a process, or 0 if the process has ended or the system has no /proc."""
    try:
        with open(f"/proc/{pid}/statm", "rb") as statistics:
            pages = int(statistics.read().split()[1])
    except OSError:
        return 0
    return pages * os.sysconf("SC_PAGE_SIZE") >> 20


def _describe_status(status: int) -> str:
    if status >= 0:
        return f"has exited with status {status}"
    if -status == signal.SIGKILL:
        return "was killed by SIGKILL, perhaps for lack of memory"
    try:
        return f"was killed by {signal.Signals(-status).name}"
    except ValueError:
        return f"was killed by signal {-status}"


def _close_pipes() -> None:
    """Keeps a fork of the parent from holding the children's lifelines."""
    for pipe in _pipes:
        pipe.close()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_close_pipes)

# SPDX-License-Identifier: Apache-2.0
"""Builds and controls the drivers, which are small programs with one interface for each client library.

    DRIVER work SERVERS QUEUE SLOTS CAPABILITIES
    DRIVER request SERVERS

Lists are separated by commas. The login is in RP_USER and RP_PASSWORD. The SDKs take TLS files from RP_CA, RP_CERT and
RP_KEY. They read the token for each login from the file RP_TOKEN_FILE, and wait for a node if RP_WAIT is set.
A driver prints `ready` when it is connected, or prints `fatal TEXT` and exits with 1. CRC is a CRC-32.

A worker runs until SIGTERM. Its name is RP_NAME, if that is set. SLOTS may be 0, and SIGUSR1 adds a slot.
SIGUSR2 makes the worker leave at once, in the middle of its handlers.
The first line of a job or message is `NAME STEP...`, and empty data means `- echo`.
The worker prints `start NAME ATTEMPT LEFT_MS SIZE CRC HEADERS`, runs the steps, and prints `end NAME` or
`cancelled NAME`. LEFT_MS is 0 for a plain message, and HEADERS is a sorted list of NAME:VALUE, or `-`.

    chunks:N:SIZE:PAUSE_MS  sends N chunks, as chunk() makes them, and prints `sent NAME NUMBER` if SIZE >= 4096
    echo                    sends the whole data as the last chunk
    await:PATH              waits until the file exists
    hang:PATH               does the same, but ignores a cancellation
    slots:N                 sets the worker's slots
    about                   prints `about NAME ID WAITED_MS`
    fault                   marks the result as the worker's fault
    reject:WORKER           rejects with the reason `not-here`, if the worker has that name
    fail:CODE:REASON        fails with a code
    raise:TEXT              fails with an ordinary error of the language
    flaky:N                 fails in the first N attempts

A requester starts a concurrent operation for each input line `stream|call|publish NAME QUEUE KEY=VALUE... -- STEP...`,
and exits at the end of the input. The line `cancel NAME` cancels an operation. The requester prints
`chunk NAME SIZE CRC` for each chunk, and then `done NAME`, `left NAME` or `error NAME CODE REASON`.
The SDKs' drivers also have the operation `task`, which submits a task and prints its result as one chunk.

    size=N                  pads the data to N bytes, as body() does
    leave=N                 leaves the loop after N chunks
    stall=PATH              reads nothing after the first chunk until the file exists
    timeout=MS, priority=N, need=LIST, wait=1, fail_fast=1, idempotent=1, group=NAME, header=NAME:VALUE
"""
import collections
import contextlib
import fcntl
import itertools
import os
import pathlib
import select
import signal
import subprocess
import tempfile
import threading
import time
import zlib

from clients.programs import HERE, sdk_python
from harness import build, toolchains
from harness.common import WAIT_S

# Each function prepares a driver, and returns its command.
DRIVERS = {"python": lambda: [sdk_python(), HERE / "sdk/driver.py"], "go": lambda: [toolchains.go_build(HERE / "sdk/go")],
           "c": lambda: [build.built("test/clients/sdk_driver")]}
OUTCOMES = ("done", "left", "error")
_numbers = itertools.count()


def unique(prefix):
    return f"{prefix}-{next(_numbers)}"


def chunk(number, size):
    text = b"%d " % number
    return (text * (size // len(text) + 1))[:size]


def chunks(*sizes):
    return [chunk(number, size) for number, size in enumerate(sizes)]


def body(name, steps, size):
    script = f"{name} {steps}\n".encode()
    return (script + (bytes(range(251)) * (size // 251 + 1))[len(script):])[:size]


def digest(data):
    return [str(len(data)), str(zlib.crc32(data))]


class Gate:
    """A file for which a step or a reader waits."""

    def __init__(self):
        self.path = os.path.join(tempfile.gettempdir(), unique("gate"))
        self.step = f"await:{self.path}"
        self.hang = f"hang:{self.path}"

    def open(self):
        pathlib.Path(self.path).touch()


class Driver:
    """A running driver. `lines` has the words of its output, and `events[KIND, NAME]` the further words of each line.

    Both include every line that the driver has printed so far. A driver prints a line before the action that the line
    describes, so a test that has seen the action's effect in another process may check the line without waiting.
    """

    def __init__(self, argv, **login):
        env = dict(os.environ, **{f"RP_{name.upper()}": value for name, value in login.items()})
        self.process = subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, env=env)
        self.changed = threading.Condition()
        self.exited = False
        self._lines = []
        self._events = collections.defaultdict(list)
        self._partial_line = b""
        self._pipe = self.process.stdout.fileno()
        self._pipe_bytes = fcntl.fcntl(self._pipe, fcntl.F_GETPIPE_SZ)
        os.set_blocking(self._pipe, False)
        threading.Thread(target=self._follow, daemon=True).start()

    def __enter__(self):
        return self

    def __exit__(self, *exception):
        self.process.kill()
        self.process.wait()

    @property
    def lines(self):
        self._empty_pipe()
        return self._lines

    @property
    def events(self):
        self._empty_pipe()
        return self._events

    def _follow(self):
        while not self.exited:
            select.select([self._pipe], [], [])
            self._empty_pipe()

    def _empty_pipe(self):
        with self.changed, contextlib.suppress(BlockingIOError):
            data = os.read(self._pipe, self._pipe_bytes)
            *lines, self._partial_line = (self._partial_line + data).split(b"\n")
            for line in lines:
                words = line.decode().split()
                self._lines.append(words)
                self._events[tuple(words[:2])].append(words[2:])
            self.exited = not data
            self.changed.notify_all()

    def wait_until(self, what, condition, seconds=WAIT_S):
        end = time.monotonic() + seconds
        with self.changed:
            while True:
                # The condition can itself read further lines, and nothing would notify this thread of those.
                count = len(self._lines)
                is_last_try = self.exited or time.monotonic() >= end
                if condition():
                    return
                assert not is_last_try, f"{self.process.args} has not printed {what}; the output ends with {self._lines[-8:]}"
                self.changed.wait_for(lambda: len(self._lines) > count or self.exited, end - time.monotonic())

    def wait(self, *key, count=1):
        """Waits for `count` lines that start with a kind and a name, and returns the further words of the last one."""
        self.wait_until(key, lambda: len(self.events[key]) >= count)
        return self.events[key][count - 1]

    def finish(self):
        """Waits for the exit, and returns the status."""
        self.wait_until("its last line", lambda: self.exited)
        return self.process.wait(WAIT_S)


class Worker(Driver):
    def __init__(self, command, servers, queue, slots=1, capabilities="", **login):
        super().__init__([*command, "work", servers, queue, str(slots), capabilities], **login)
        self.queue = queue

    def terminate(self):
        self.wait("ready")
        self.process.send_signal(signal.SIGTERM)

    def add_slot(self):
        self.wait("ready")
        self.process.send_signal(signal.SIGUSR1)

    def runs(self, name):
        return len(self.events["start", name])


class Requester(Driver):
    def __init__(self, command, servers, **login):
        super().__init__([*command, "request", servers], **login)

    def write(self, line):
        self.process.stdin.write(line + "\n")
        self.process.stdin.flush()

    def start(self, queue, steps, *settings, verb="stream", name=None):
        """Starts an operation, and returns its name."""
        name = name or unique("job")
        self.write(" ".join([verb, name, queue, *settings, "--", steps]))
        return name

    def ended(self, name):
        """Returns the operation's last line without the name, or None."""
        return next(([kind, *self._events[kind, name][0]] for kind in OUTCOMES if self._events[kind, name]), None)

    def outcome(self, name, seconds=WAIT_S):
        self.wait_until(f"the outcome of {name}", lambda: self.ended(name), seconds)
        return self.ended(name)

    def expect(self, name, response, *outcome):
        """Checks the chunks, and the first words of the outcome. The default outcome is success."""
        outcome = list(outcome or ["done"])
        assert self.outcome(name)[:len(outcome)] == outcome, " ".join(self.ended(name))
        assert self.events["chunk", name] == [digest(data) for data in response]

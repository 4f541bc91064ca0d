# SPDX-License-Identifier: Apache-2.0
"""Ends a process that has a stuck handler, which is the only way to end a thread or a coroutine that ignores a cancellation.

All workers of the process stop first, so that the exit costs no other job or task an attempt.
"""
import contextlib
import os
import sys
import threading
import time
import traceback
from collections.abc import Iterator
from typing import NamedTuple, NoReturn, Protocol

from ._connection import TICK_S
from ._log import log

# The default of `exit_grace`.
GRACE_S = 30


class ExitRule(NamedTuple):
    """When a handler that keeps running counts as stuck, and ends the process. None stands for never."""

    # The seconds after any cancellation, and after the handler's time limit.
    after_cancellation_s: float | None
    after_time_limit_s: float | None
    # How long the other handlers of the process may then take.
    grace_s: float


class Member(Protocol):
    """A worker that an exit waits for. Any thread may call the methods."""

    def stop_soon(self) -> None:
        """Makes the worker take no further deliveries."""

    def has_finished(self) -> bool:
        """Returns true if the worker has left its queue, and only stuck handlers still run."""


_members: set[Member] = set()
# Holds the id of the process whose exit has begun, which a forked child does not share.
_exiting: dict[int, object] = {}


def has_begun() -> bool:
    """Returns true if this process is about to exit."""
    return os.getpid() in _exiting


@contextlib.contextmanager
def joined_by(member: Member) -> Iterator[None]:
    """Makes an exit within the block stop the worker, and wait for it."""
    _members.add(member)
    try:
        if has_begun():
            member.stop_soon()
        yield
    finally:
        _members.discard(member)


def begin(grace_s: float) -> None:
    """Stops all workers, and ends the process when they have finished, or after `grace_s`. Only the first call counts."""
    claim = object()
    if _exiting.setdefault(os.getpid(), claim) is not claim:
        return
    for member in _members.copy():
        member.stop_soon()
    try:
        # The thread is no daemon, so the interpreter cannot end with another status meanwhile.
        threading.Thread(target=_exit_when_finished, args=(grace_s,), name="ringpost-exit", daemon=False).start()
    except RuntimeError:
        _exit_when_finished(0)


def end_fork(error: BaseException | None) -> NoReturn:
    """Ends a forked process with the status and the output that Python gives to a script with this outcome."""
    status = 1
    try:
        if error is None:
            status = 0
        elif not isinstance(error, SystemExit):
            traceback.print_exception(error)
        elif isinstance(error.code, int | None):
            status = error.code or 0
        else:
            print(error.code, file=sys.stderr)
        sys.stdout.flush()
        sys.stderr.flush()
    finally:
        os._exit(status)


def _exit_when_finished(grace_s: float) -> None:
    deadline = time.monotonic() + grace_s
    try:
        while not all(member.has_finished() for member in _members.copy()):
            if time.monotonic() >= deadline:
                log.critical("the process exits although other handlers still run after %g s; raise exit_grace to let "
                             "them finish", grace_s)
                break
            time.sleep(TICK_S)
        sys.stdout.flush()
        sys.stderr.flush()
    finally:
        os._exit(1)  # An ordinary exit would wait for the stuck handler.


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_members.clear)

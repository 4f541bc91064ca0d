# SPDX-License-Identifier: Apache-2.0
"""Turns SIGTERM and SIGINT into a graceful stop while workers run in the main thread."""
import contextlib
import os
import signal
import threading
from collections.abc import Callable, Iterator
from types import FrameType
from typing import Any

_SIGNALS = (signal.SIGTERM, signal.SIGINT)

_stops: list[Callable[[int | None], None]] = []
_previous: dict[int, Any] = {}
_received: set[int] = set()
# `mask` has the signal mask that a thread had before its fork.
_forking = threading.local()


@contextlib.contextmanager
def stop_on_signal(stop: Callable[[int | None], None]) -> Iterator[None]:
    """Calls `stop` for each signal within the block. Has no effect outside the main thread.

    One call for the first signal of each kind has the signal's number, for the log. The other calls have None.
    """
    if threading.current_thread() is not threading.main_thread():
        yield
        return
    if not _stops:
        _received.clear()
        _previous.update({number: signal.signal(number, _on_signal) for number in _SIGNALS})
    _stops.append(stop)
    try:
        yield
    finally:
        if stop in _stops:  # A forked child has none.
            _stops.remove(stop)
        if not _stops:
            _restore_handlers()


@contextlib.contextmanager
def signals_blocked() -> Iterator[None]:
    """Keeps the signals pending within the block, and in a program that the block starts."""
    mask = signal.pthread_sigmask(signal.SIG_BLOCK, _SIGNALS)
    try:
        yield
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)


def ignore_stop_signals() -> None:
    """Leaves the signals to the parent of a program that has started under signals_blocked().

    The program's own subprocesses would inherit SIG_IGN, and terminate() would not end them. So the signals get a handler.
    """
    for number in _SIGNALS:
        signal.signal(number, _on_signal)
        signal.siginterrupt(number, False)
        _previous[number] = signal.SIG_DFL
    signal.pthread_sigmask(signal.SIG_UNBLOCK, _SIGNALS)


def _restore_handlers() -> None:
    for number, handler in _previous.items():
        if signal.getsignal(number) is _on_signal:
            signal.signal(number, signal.SIG_DFL if handler is None else handler)


def _on_signal(number: int, frame: FrameType | None) -> None:
    news = None if number in _received else number
    for stop in _stops:
        stop(news)
        news = None
    previous = _previous[number]
    # The application's own handler still runs. The handlers of Python and of asyncio.run() would abort the jobs,
    # so those get only a repeated SIGINT.
    module = getattr(getattr(previous, "func", previous), "__module__", None)
    aborts = previous is signal.default_int_handler or module == "asyncio.runners"
    repeated = signal.SIGINT in _received
    _received.add(number)
    if callable(previous) and (repeated or not aborts):
        previous(number, frame)


def _block_signals() -> None:
    # Python discards a signal that a child has caught before _reset_in_child(), so the signal must stay pending.
    _forking.mask = signal.pthread_sigmask(signal.SIG_BLOCK, _SIGNALS)


def _unblock_signals() -> None:
    mask = vars(_forking).pop("mask", None)  # A server that embeds Python may run only the child's hooks.
    if mask is not None:
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)


def _reset_in_child() -> None:
    """Gives a forked child, which has no worker to stop, the application's own signal handlers."""
    _stops.clear()
    _restore_handlers()
    _unblock_signals()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(before=_block_signals, after_in_parent=_unblock_signals, after_in_child=_reset_in_child)

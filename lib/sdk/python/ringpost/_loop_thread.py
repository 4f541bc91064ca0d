# SPDX-License-Identifier: Apache-2.0
"""Runs the event loop of a blocking client in the background, where the application does not see the loop."""
import asyncio
import contextlib
import os
import sys
import threading
import weakref
from typing import Any

# The running loop and the hooks for asynchronous generators, which Python stores for each operating system thread.
_ThreadState = tuple[asyncio.AbstractEventLoop | None, tuple[Any, ...]]

_running: set["LoopThread"] = set()
# The greenlets that run a loop. Each has its own state here while it waits, and the application's state while it runs.
_set_aside: dict[object, _ThreadState] = {}
# The greenlets that schedule the others, one for each operating system thread whose switches are traced.
_traced_hubs: weakref.WeakSet[Any] = weakref.WeakSet()


class LoopThread:
    """An event loop with a thread of its own. Under gevent or eventlet, that thread is a greenlet."""

    def __init__(self) -> None:
        self.loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._run, name="ringpost", daemon=True)
        _running.add(self)
        self._thread.start()

    def is_current(self) -> bool:
        """Returns true if the caller runs on the loop."""
        return threading.current_thread() is self._thread

    def close(self) -> None:
        """Stops the loop, and waits for the end of its thread."""
        self.loop.call_soon_threadsafe(self._stop)
        self._thread.join()
        self.loop.close()

    def _stop(self) -> None:
        _running.remove(self)
        self.loop.stop()

    def _run(self) -> None:
        pid = os.getpid()
        greenlet = _current_greenlet()
        if greenlet is not None:
            _trace_switches(greenlet.parent)
            _set_aside[greenlet] = (None, (None, None))
            _swap_state(greenlet)
        try:
            while self in _running:
                # asyncio leaves the loop for these exceptions. The task that raised one still passes it to its caller.
                with contextlib.suppress(SystemExit, KeyboardInterrupt):
                    self.loop.run_forever()
        finally:
            _swap_state(greenlet)
            _set_aside.pop(greenlet, None)
        if greenlet is not None and os.getpid() != pid:
            # In a forked child, the module threading has forgotten this thread, and would report its end as an error.
            greenlet.parent.switch()


def _current_greenlet() -> Any:
    """Returns the calling greenlet, or None in a thread of the operating system."""
    module = sys.modules.get("greenlet")
    if module is None or module.getcurrent().parent is None:
        return None
    return module.getcurrent()


def _trace_switches(hub: object) -> None:
    """Gives each loop's greenlet its own state.

    All greenlets share one operating system thread, so each would otherwise see the loop as running. Django then
    refuses database queries, and asyncio.run() fails.
    """
    if hub in _traced_hubs:
        return
    _traced_hubs.add(hub)
    module = sys.modules["greenlet"]
    previous = module.gettrace()

    def on_switch(event: str, greenlets: tuple[object, object]) -> None:
        origin, target = greenlets
        _swap_state(origin)
        _swap_state(target)
        if previous:
            previous(event, greenlets)

    module.settrace(on_switch)


def _swap_state(greenlet: object) -> None:
    if greenlet not in _set_aside:
        return
    loop, hooks = _set_aside[greenlet]
    _set_aside[greenlet] = (asyncio._get_running_loop(), sys.get_asyncgen_hooks())
    asyncio._set_running_loop(loop)
    sys.set_asyncgen_hooks(*hooks)


def _stop_in_child() -> None:
    # A greenlet survives a fork, unlike a thread. Its loop would reconnect and take over the parent's sessions.
    for thread in list(_running):
        thread._stop()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_stop_in_child)

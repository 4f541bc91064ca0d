# SPDX-License-Identifier: Apache-2.0
"""Finds the threads of a child process that still work for a cancelled call.

A function may compute in a helper thread, as streaming with transformers requires. Python gives a new thread none of its
creator's context, but a child runs one call at a time, so every thread gets that call's job. The next call must therefore
wait for the helpers. They would otherwise take the next job for theirs, miss the cancellation, and share the GPU.

A library may also start a thread that it keeps for good, such as that of an executor. Nothing marks such a thread, but it
rests when it has no work. So the child waits for a thread only while the thread uses the CPU.
"""
import sys
import threading
import time
import weakref

# A thread that has not run for so long is at rest.
_REST_S = 1
# The CPU time within _REST_S that a thread which lives on by design may spend on its housekeeping.
_HOUSEKEEPING_S = 0.05
_POLL_S = 0.005

# The threads that have ever asked for a job without a context, each with whether its latest job was cancelled by then.
_has_seen_cancellation: weakref.WeakKeyDictionary[threading.Thread, bool] = weakref.WeakKeyDictionary()


def note_question(is_cancelled: bool) -> None:
    """Records that the calling thread has asked for the child's job."""
    _has_seen_cancellation[threading.current_thread()] = is_cancelled


def wait_for_helpers(earlier: list[threading.Thread]) -> None:
    """Waits until the helpers of a cancelled call have ended or are at rest. `earlier` has the threads from before the call."""
    while helpers := _helpers(earlier):
        before_s = {thread: _cpu_s(thread) for thread in helpers}
        end = time.monotonic() + _REST_S
        while helpers and time.monotonic() < end:
            time.sleep(_POLL_S)
            helpers = _helpers(earlier)
        if not any(_has_worked(thread, before_s.get(thread), thread not in earlier) for thread in helpers):
            break
    for thread in threading.enumerate():
        if thread in _has_seen_cancellation:
            _has_seen_cancellation[thread] = False


def _helpers(earlier: list[threading.Thread]) -> list[threading.Thread]:
    """Returns the threads that the call has started, and the older ones that may still have to learn of the cancellation."""
    return [thread for thread in threading.enumerate() if thread is not threading.current_thread()
            and (thread not in earlier or not _has_seen_cancellation.get(thread, True))]


def _has_worked(thread: threading.Thread, before_s: float | None, is_new: bool) -> bool:
    """Returns true if a helper has worked since its CPU time was `before_s`, which is None for a later thread."""
    if before_s is None:
        return True
    lives_on = thread.daemon or not is_new
    return _cpu_s(thread) - before_s > (_HOUSEKEEPING_S if lives_on else 0)


def _cpu_s(thread: threading.Thread) -> float:
    """Returns the CPU time of a thread, or 0 if the thread has ended or the system does not tell."""
    if sys.platform != "linux" or thread.native_id is None:
        return 0
    try:
        # This is the id that time.pthread_getcpuclockid() returns, but that function can crash after the thread's end.
        return time.clock_gettime(~thread.native_id << 3 | 6)
    except OSError:
        return 0

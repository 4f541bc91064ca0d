# SPDX-License-Identifier: Apache-2.0
"""The ways in which a handler can fail, and what a requester or a task's reader learns of each."""
import contextlib
import re
import sys
from typing import NamedTuple, TypeGuard

from . import codes
from ._job import Job
from ._protocol import Fail, JobError, Reject, Retry

_CODE = re.compile(r"[!-~]{1,255}")


class NotBegun(Exception):
    """Returns a delivery on which its handler has done no work. No attempt is counted."""


class TimeLimitExceeded(Fail):
    """Fails a delivery whose handler has run for too long."""

    def __init__(self, limit_s: float) -> None:
        super().__init__(codes.DEADLINE_EXCEEDED, f"the function has exceeded its time limit of {limit_s:g} s")


class ChunkTooLarge(JobError):
    """Fails a job with its code like a handler's own JobError, but is logged as a fault of the handler."""


class BadResult(Fail):
    """Fails a task for good, because another attempt would produce the same result."""


class BadCall(JobError):
    """Refuses a call that does not fit the worker's functions. The log shows it, because nobody may read the outcome."""


class Reported(Exception):
    """Stands for an uncaught exception or a crash in a child process. The text is complete, and is already in the log."""

    # If the failure has cost a child: the least time until the next attempt, which may cost another one.
    retry_after_s = 0.0


class Exited(Reported):
    """Stands for a call of sys.exit() in a child process, or under in_process()."""


class ReportedFail(Reported):
    """Stands for a Fail without a valid code in a child process, which allows no retry either."""


class Raised(NamedTuple):
    """An exception in place of a result, for example as the result of a thread."""

    error: BaseException


def code_and_reason(error: BaseException, job: Job) -> tuple[str, str]:
    """Returns what a requester or a task's reader learns of a handler's exception."""
    if isinstance(error, Retry) and job.key is None:
        error = Reject(str(error))
    if has_own_code(error):
        return error.code, str(error.reason)
    return codes.WORKER_ERROR, text_of(error, with_type=True)


def drop_tracebacks(error: BaseException) -> None:
    """Frees the local variables of a failed handler, such as tensors, which would stay until a garbage collection.

    traceback.clear_frames() would also close each suspended coroutine through which the exception has passed.
    """
    pending: list[BaseException | None] = [error]
    seen = set()
    while pending:
        link = pending.pop()
        if link is None or id(link) in seen:
            continue
        seen.add(id(link))
        link.with_traceback(None)
        pending += (link.__cause__, link.__context__)
        if sys.version_info >= (3, 11) and isinstance(link, BaseExceptionGroup):
            pending += link.exceptions


def only_cause(error: BaseException) -> BaseException:
    """Returns the exception that a task group has wrapped, if there is only one."""
    if sys.version_info >= (3, 11):
        while isinstance(error, BaseExceptionGroup) and len(error.exceptions) == 1:
            error = error.exceptions[0]
    return error


def has_own_code(error: BaseException) -> TypeGuard[JobError]:
    """Returns true if the handler has chosen a valid code for its job."""
    if not isinstance(error, JobError) or error._from_client:
        return False
    return isinstance(error.code, str) and _CODE.fullmatch(error.code) is not None


def text_of(error: BaseException, with_type: bool) -> str:
    if isinstance(error, SystemExit):
        return f"the handler has called sys.exit({error.code!r})"
    if isinstance(error, JobError) and error._from_client:
        return f"a call of the handler has failed with {error}"
    with contextlib.suppress(Exception):
        text = str(error)
        if text and with_type and not isinstance(error, (Retry, Reported)):
            return f"{type(error).__name__}: {text}"
        return text or type(error).__name__
    return type(error).__name__

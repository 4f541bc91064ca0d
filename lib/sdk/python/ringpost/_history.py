# SPDX-License-Identifier: Apache-2.0
"""The history in the status of a task."""
import datetime
from typing import Any, NamedTuple

from ._protocol import TaskFailed
from ._tracebacks import with_traceback


class TaskAttempt(NamedTuple):
    """One delivery of a task to a worker.

    Attributes:
        attempt: 1 for the first delivery, 2 for the second, and so on.
        worker: The worker's name, or None if a crash has lost the name.
        started: The time of the delivery, or None if a crash has lost that time.
        ended: The time of the attempt's end, or None while the attempt runs.
        cause: Why the attempt has ended, such as "succeeded" or "worker_crashed", or None while the attempt runs.
        error: The error of an attempt that has failed, or None.
    """

    attempt: int
    worker: str | None
    started: datetime.datetime | None
    ended: datetime.datetime | None
    cause: str | None
    error: TaskFailed | None


class TaskHistory(NamedTuple):
    """What has happened to a task. The times are in UTC, and come from the clock of the queue's node.

    Attributes:
        submitted: The time of the submission, or of the last retry(). None if that time is unknown.
        waited: The seconds from then until the first delivery, or until now. None if that time is unknown.
        attempts: The last failed attempt, if any, and then the running or final attempt.
        incomplete: True if the queue has lost a part of the history, as in a restart or a failover.
    """

    submitted: datetime.datetime | None
    waited: float | None
    attempts: list[TaskAttempt]
    incomplete: bool


def failure_of(fields: dict[str, Any] | None, task_id: str) -> TaskFailed | None:
    """Decodes the member `error` of a status or of an attempt."""
    if not fields:
        return None
    failure = TaskFailed(fields["code"], fields.get("reason", ""))
    failure.task_id = task_id
    return with_traceback(failure, fields.get("frame", ""), fields.get("traceback", ""))


def history_of(fields: dict[str, Any] | None, task_id: str) -> TaskHistory | None:
    """Decodes the member `history` of a status."""
    if fields is None:
        return None
    attempts = [TaskAttempt(attempt["attempt"], attempt.get("worker"), _time_of(attempt.get("started_at_ms")),
                            _time_of(attempt.get("ended_at_ms")), attempt.get("cause"),
                            failure_of(attempt.get("error"), task_id))
                for attempt in fields["attempts"]]
    waited = fields["waited_ms"] / 1000 if "waited_ms" in fields else None
    return TaskHistory(_time_of(fields.get("submitted_at_ms")), waited, attempts, fields["incomplete"])


def _time_of(unix_ms: int | None) -> datetime.datetime | None:
    return None if unix_ms is None else datetime.datetime.fromtimestamp(unix_ms / 1000, datetime.timezone.utc)

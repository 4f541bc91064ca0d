# SPDX-License-Identifier: Apache-2.0
"""What a handler receives: a job, a task or a plain message."""
import math
import time
from collections.abc import AsyncIterable, Awaitable, Callable, Iterator

from ._protocol import Bytes

# The shortest time between two reports of a handler's progress.
PROGRESS_S = 0.1
# The part of a progress value that a queue keeps.
_PROGRESS_BYTES_MAX = 256


class Job:
    """A job, a task or a plain message, as its handler receives it.

    Attributes:
        data: The body.
        headers: The headers of the requester or producer. A repeated name has its last value.
        attempt: 1 for the first delivery, 2 for the second, and so on.
        key: The id of a task, the message key of a plain message, and None for a job.
        cancelled: True when the result is no longer wanted. A blocking function can poll this attribute.
        id: The id that `ringpostctl job list` shows. A task or a plain message has its message id.
        waited: The seconds from the submission of the job or task until this delivery. A plain message has 0.
        idempotent: True for a job whose caller has declared that a second run does no harm.
        is_fault: True after mark_fault().
    """

    def __init__(self, data: bytes, headers: dict[str, str] | None = None, attempt: int = 1,
                 time_left: float = math.inf, key: str | None = None, id: int = 0, waited: float = 0,
                 idempotent: bool = False) -> None:
        self.data = data
        self.headers = headers or {}
        self.attempt = attempt
        self.key = key
        self.cancelled = False
        self.id = id
        self.waited = waited
        self.idempotent = idempotent
        self.is_fault = False
        self._deadline = time.monotonic() + time_left
        # The callback of _forward_progress(), and whether its latest request is still open.
        self._request_report: Callable[[], None] | None = None
        self._is_report_due = False
        # Every report repeats the latest value, because a new dispatcher lacks it.
        self._progress = b""
        # The callback of _forward_expiry().
        self._on_expiry: Callable[[Exception], None] | None = None
        # The generator of a function, whose values the handler turns into chunks.
        self._values: object = None

    @property
    def time_left(self) -> float:
        """The seconds from now until the deadline, and at least 0. A task or a plain message has math.inf."""
        return max(0.0, self._deadline - time.monotonic())

    def header(self, name: str) -> str | None:
        """Returns the value of the header that has this name in any letter case. Go's HTTP packages capitalize names."""
        if name in self.headers:
            return self.headers[name]
        return next((value for other, value in self.headers.items() if other.lower() == name.lower()), None)

    def mark_fault(self) -> None:
        """Marks the handler's coming result, whether an error or a success, as the fault of this worker.

        The requester sees no difference, but the dispatcher ejects a worker after several faults in a row. An uncaught
        exception is a fault without this call, whereas a handler's own JobError is not.
        """
        self.is_fault = True

    def progress(self, value: str | bytes | float = "") -> None:
        """Restarts the ack timeout of a task or a plain message, as a chunk does. The deadline of a job does not change.

        Any thread may call this method, at any rate. The method does not wait for the node.

        Args:
            value: A text such as "page 3 of 10", or a number, which the status of a running task shows as a text. The
                queue keeps the first 256 bytes in memory until the attempt ends. An empty text keeps the last value.
        """
        text = value if isinstance(value, bytes) else str(value).encode(errors="replace")
        if text:
            # The further byte lets the node cut the value between two characters.
            self._progress = text[:_PROGRESS_BYTES_MAX + 1]
        request = self._request_report
        if request and not self._is_report_due:
            self._is_report_due = True
            request()

    # The methods below are for the code of the SDK that runs the handler.

    def _is_overdue(self, by_s: float) -> bool:
        """Returns true if the deadline has passed more than `by_s` ago."""
        return time.monotonic() > self._deadline + by_s

    def _forward_progress(self, request_report: Callable[[], None]) -> None:
        """Makes progress() call `request_report` in its own thread, once until the next _take_progress()."""
        self._request_report = request_report

    def _take_progress(self) -> bytes:
        """Returns the latest value for a report. The next call of progress() asks for another report."""
        self._is_report_due = False
        return self._progress

    def _forward_expiry(self, on_expiry: Callable[[Exception], None]) -> None:
        """Makes _expire() call `on_expiry`."""
        self._on_expiry = on_expiry

    def _expire(self, error: Exception) -> None:
        """Fails the delivery of a handler that has exceeded its time limit. Has no effect after the handler's end."""
        if self._on_expiry:
            self._on_expiry(error)

    def _end_forwarding(self) -> None:
        """Drops the references whose cycles would keep the data until the next garbage collection."""
        self._request_report = self._on_expiry = self._values = None


Handler = Callable[[Job], AsyncIterable[Bytes] | Awaitable[Bytes | None] | Iterator[Bytes] | Bytes | None]

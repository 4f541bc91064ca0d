# SPDX-License-Identifier: Apache-2.0
"""The SDK's logger. An application silences the logger `ringpost` by its level."""
import contextlib
import faulthandler
import logging

from ._printable import printable

# sys.stderr may be an object without a file descriptor.
_STDERR = 2


class _StaysEnabled(logging.LoggerAdapter):  # type: ignore[type-arg]
    """By default, dictConfig() disables each logger that it does not name. A worker would then hide its tracebacks."""

    def isEnabledFor(self, level: int) -> bool:
        self.logger.disabled = False
        return super().isEnabledFor(level)


def _escape_controls(record: logging.LogRecord) -> bool:
    """Escapes the control characters of a record's message and traceback, which may quote the data of a job.

    A record without such characters stays unchanged, so the application's formatter still gets its parts.
    """
    # An argument may have a faulty __str__(), which the logging module reports later.
    with contextlib.suppress(Exception):
        message = record.getMessage()
        if printable(message) != message:
            record.msg, record.args = printable(message), ()
        trace = logging.Formatter().formatException(record.exc_info) if record.exc_info else ""
        if printable(trace) != trace:
            record.exc_text = printable(trace)
    return True


log = _StaysEnabled(logging.getLogger("ringpost"))
log.logger.addFilter(_escape_controls)


def log_native_crashes() -> None:
    """Makes a crash in native code write the Python stacks to standard error, unless the application has chosen a file."""
    if not faulthandler.is_enabled():
        with contextlib.suppress(OSError):
            faulthandler.enable(_STDERR)

# SPDX-License-Identifier: Apache-2.0
"""The SDK's logger. An application silences the logger `ringpost` by its level."""
import contextlib
import faulthandler
import logging

# sys.stderr may be an object without a file descriptor.
_STDERR = 2


class _StaysEnabled(logging.LoggerAdapter):  # type: ignore[type-arg]
    """By default, dictConfig() disables each logger that it does not name. A worker would then hide its tracebacks."""

    def isEnabledFor(self, level: int) -> bool:
        self.logger.disabled = False
        return super().isEnabledFor(level)


log = _StaysEnabled(logging.getLogger("ringpost"))


def log_native_crashes() -> None:
    """Makes a crash in native code write the Python stacks to standard error, unless the application has chosen a file."""
    if not faulthandler.is_enabled():
        with contextlib.suppress(OSError):
            faulthandler.enable(_STDERR)

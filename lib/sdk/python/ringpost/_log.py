# SPDX-License-Identifier: Apache-2.0
"""The SDK's logger. An application silences the logger `ringpost` by its level."""
import logging


class _StaysEnabled(logging.LoggerAdapter):  # type: ignore[type-arg]
    """By default, dictConfig() disables each logger that it does not name. A worker would then hide its tracebacks."""

    def isEnabledFor(self, level: int) -> bool:
        self.logger.disabled = False
        return super().isEnabledFor(level)


log = _StaysEnabled(logging.getLogger("ringpost"))

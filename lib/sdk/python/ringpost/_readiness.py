# SPDX-License-Identifier: Apache-2.0
"""Tells systemd, and a probe that looks for a file, whether the worker is ready."""
import contextlib
import os
import pathlib
import socket

from ._log import log

_NOTIFY_S = 5


class Readiness:
    """The announcements of one `ringpost worker`."""

    def __init__(self, path: str | None) -> None:
        """Removes the file that a killed worker has left. Raises OSError unless the worker can create the file."""
        self._file = None if path is None else pathlib.Path(path).absolute()
        # The programs that functions start must not speak for the service.
        self._systemd = os.environ.pop("NOTIFY_SOCKET", "")
        if self._file:
            self._file.unlink(missing_ok=True)
            if not os.access(self._file.parent, os.W_OK):
                raise OSError(f"{self._file.parent} is not a writable directory")

    def announce(self) -> None:
        """Reports that the worker takes work. Raises OSError if the file cannot be created."""
        if self._file:
            self._file.touch()
        self._notify(b"READY=1")

    def withdraw(self) -> None:
        """Removes the file of a worker that takes no more work."""
        if self._file:
            with contextlib.suppress(OSError):
                self._file.unlink()

    def _notify(self, state: bytes) -> None:
        """Works as sd_notify(3)."""
        if not self._systemd:
            return
        address = "\0" + self._systemd[1:] if self._systemd.startswith("@") else self._systemd
        try:
            with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as notifier:
                notifier.settimeout(_NOTIFY_S)
                notifier.sendto(state, address)
        except OSError as error:
            log.warning("cannot notify systemd at %s (NOTIFY_SOCKET): %s", self._systemd, error)

# SPDX-License-Identifier: Apache-2.0
"""Follows the TLS files of a client, which a tool such as cert-manager may renew at any time."""
import os
import pathlib
import ssl

from ._log import log

Path = str | os.PathLike[str]


class TlsFiles:
    """The arguments `ca`, `cert` and `key` of connect()."""

    def __init__(self, ca: Path | None, cert: Path | None, key: Path | None) -> None:
        """Raises ValueError unless the files are usable."""
        if key and not cert:
            raise ValueError("key is set without cert; give the client certificate too")
        # The application may change its directory later.
        self._paths = [pathlib.Path(path).absolute() if path else None for path in (ca, cert, key)]
        self._contents: list[bytes] | None = None
        self._failure = ""
        self._load_if_changed()

    def context(self) -> ssl.SSLContext:
        """Returns the configuration for an attempt to connect. While the files are unusable, their earlier contents apply."""
        try:
            self._load_if_changed()
        except ValueError as error:
            if str(error) != self._failure:
                log.warning("%s; using their earlier contents", error)
            self._failure = str(error)
        else:
            self._failure = ""
        return self._context

    def _load_if_changed(self) -> None:
        ca, cert, key = self._paths
        try:
            # Loading the system's authorities takes much longer than this comparison. A pipe can be read only once.
            contents = [path.read_bytes() for path in self._paths if path and path.is_file()]
            if contents == self._contents:
                return
            context = ssl.create_default_context(cafile=ca)
            if cert:
                context.load_cert_chain(cert, key)
        except OSError as error:
            raise ValueError(f"cannot load the TLS files (ca={ca}, cert={cert}, key={key}): {error}") from error
        self._contents, self._context = contents, context

# SPDX-License-Identifier: Apache-2.0
"""Follows the TLS files of a client, which a tool such as cert-manager may renew at any time."""
import contextlib
import os
import pathlib
import ssl
from collections.abc import Iterator
from typing import NoReturn

from ._log import log

Path = str | os.PathLike[str]

# OpenSSL's reasons for another key of the same algorithm, and for a key of another algorithm.
_MISMATCHES = ("KEY_VALUES_MISMATCH", "KEY_TYPE_MISMATCH", "NO_CERTIFICATE_ASSIGNED")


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
        except OSError as error:
            raise ValueError(f"cannot load the TLS files: {error}") from error
        with _explaining(f"ca={ca}", "the file must have certificates in PEM format"):
            context = ssl.create_default_context(cafile=ca)
        if cert:
            with _explaining(f"cert={cert}, key={key}", "the files must have a certificate and its private key in PEM format"):
                context.load_cert_chain(cert, key, password=_refuse_passphrase)
        self._contents, self._context = contents, context


def _refuse_passphrase() -> NoReturn:
    """Keeps OpenSSL from asking at the terminal, which would stop the event loop."""
    raise OSError("the key is encrypted; remove its passphrase with `openssl pkey`, or load the key into the context `tls`")


@contextlib.contextmanager
def _explaining(files: str, expected: str) -> Iterator[None]:
    """Turns the errors of loading some files into a ValueError with the cause."""
    try:
        yield
    except OSError as error:
        cause = str(error)
        if isinstance(error, ssl.SSLError):
            is_mismatch = error.reason in _MISMATCHES
            cause = "the key does not match the certificate; use the key that was made with it" if is_mismatch else expected
        raise ValueError(f"cannot load the TLS files ({files}): {cause}") from error

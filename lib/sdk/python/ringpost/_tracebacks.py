# SPDX-License-Identifier: Apache-2.0
"""Carries the traceback of a handler's exception from the worker to the exception of its caller."""
import os
import sysconfig
import traceback
from typing import NamedTuple, TypeVar

from ._printable import printable
from ._protocol import JobError

# The limits of a node.
_FRAME_BYTES = 160
_TRACEBACK_BYTES = 4096
# An exception with a long text must not push the frames out of the traceback.
_PART_CHARS = 1000
_SDK_FOLDER = os.path.dirname(__file__) + os.sep
_STANDARD_LIBRARY = sysconfig.get_path("stdlib") + os.sep
_PACKAGE_FOLDERS = ("site-packages", "dist-packages")

E = TypeVar("E", bound=JobError)


class Origin(NamedTuple):
    """Where an exception was raised. Both texts are empty if that is unknown, and neither has local variables."""

    frame: str = ""
    traceback: str = ""

    def encode(self) -> bytes:
        """Returns what follows the reason in a worker's report."""
        if not self.traceback:
            return b""
        frame = _encode(self.frame)[:_FRAME_BYTES].decode(errors="ignore")
        text = _encode(self.traceback)[-_TRACEBACK_BYTES:].decode(errors="ignore")
        return f"\0{frame}\0{text}".encode()


def origin_of(error: BaseException) -> Origin:
    """Returns the origin of an exception that has passed through the application's code, or of its stand-in."""
    kept = vars(error).get("_origin")
    if isinstance(kept, Origin):
        return kept
    try:
        return _describe(error)
    except Exception:
        # The exception's class may be faulty, and the failure must be reported anyway.
        return Origin()


def with_origin(stand_in: Exception, origin: Origin) -> Exception:
    """Makes origin_of() return `origin` for an exception of the SDK, also after a pickle."""
    vars(stand_in)["_origin"] = origin
    return stand_in


def with_traceback(error: E, frame: str, text: str) -> E:
    """Gives the exception of a caller the worker's traceback, which Python 3.11 and later print as a note."""
    error.frame, error.traceback = frame, text
    if text:
        vars(error)["__notes__"] = [f"The worker has reported:\n{printable(text)}"]
    return error


def _describe(error: BaseException) -> Origin:
    summary = traceback.TracebackException.from_exception(error)
    own = [frame for frame in summary.stack if not frame.filename.startswith(_SDK_FOLDER)]
    if not own:
        return Origin()
    # The frames that have called the handler are the same for every failure.
    del summary.stack[:summary.stack.index(own[0])]
    handler_package = _package_of(own[0].filename)
    last = next((frame for frame in reversed(own) if _is_of_application(frame.filename, handler_package)), own[-1])
    place = f"{os.path.basename(last.filename)}:{last.lineno} in {last.name}"
    parts = (part if len(part) <= _PART_CHARS else part[:_PART_CHARS] + "...\n" for part in summary.format())
    return Origin(f"{place}: {last.line}" if last.line else place, "".join(parts).rstrip("\n"))


def _package_of(path: str) -> str | None:
    """Returns the installed package that has a file, or None."""
    parts = path.split(os.sep)
    return next((name for folder, name in zip(parts, parts[1:]) if folder in _PACKAGE_FOLDERS), None)


def _is_of_application(path: str, handler_package: str | None) -> bool:
    """Returns false for the file of a library. The application may be an installed package too, which then has the handler."""
    package = _package_of(path)
    if package is not None:
        return package == handler_package
    return not path.startswith((_STANDARD_LIBRARY, "<frozen "))


def _encode(text: str) -> bytes:
    return text.replace("\0", " ").encode(errors="replace")

# SPDX-License-Identifier: Apache-2.0
"""Encodes the values of proto/sessions.md, and checks the application's arguments."""
import functools
import math
import os
import re
import socket
from collections.abc import Iterable, Mapping
from typing import Any

from . import codes
from ._printable import printable

Bytes = bytes | bytearray | memoryview

# The data of a job that may be on its way, or unread, before the job's sender has to wait.
WINDOW_BYTES = 256 << 10
WINDOW_CHUNKS = 1024
# The ability that stands for tickets and rejoins.
RECOVERY = "recovery"
# The ability that stands for tracebacks, and for the time that a task has waited.
HISTORY = "history"

_NAME_BYTES = 255
_WORKER_NAME_BYTES = 63
_HEADER_BYTES = 60000
_NEEDS = 16
_ATTEMPTS = 65535
_KEEP_S = 366 * 86400
_UINT32_MAX = (1 << 32) - 1
_TIMEOUT_S = (1 << 40) // 1000
_DELAY_S = (1 << 32) // 1000
_ESCAPED = re.compile(rb"[^A-Za-z0-9_:-]")
_HEADER_NAME = re.compile(r"[!#$%&'*+.^_`|~0-9A-Za-z-]+")
_CAPABILITY = re.compile(r"[^,;/\x00-\x20\x7f]+")
_NOT_IN_ATTRIBUTE = re.compile(r"[\r\n\0]")
_NOT_IN_WORKER_NAME = re.compile(r"[^!-~]|;")
_BASE64 = re.compile(rb'\{"\$bytes":"[^"]*')


class JobError(Exception):
    """Reports that a job, a task or a message was refused or has failed.

    A handler can raise this exception to fail its job or task for good, with a code of its own. An exception that a
    client has raised is about another job, so it counts as any other exception: a job fails, and a task is retried.

    str() and the note show control characters as escapes. The attributes have the texts as they have arrived.

    Attributes:
        code: The kind of failure, such as "DEADLINE_EXCEEDED". A code has 1 to 255 visible ASCII characters.
        reason: An explanation for people.
        task_id: The id of the task that a client's call was about, or None.
        frame: The place at which the worker's handler has failed, such as "shop.py:12 in charge: assert total", or "".
        traceback: The last 4 KiB of the handler's traceback, or "". The exception also has this text as a note.
    """

    code = ""
    reason = ""
    task_id: str | None = None
    frame = ""
    traceback = ""
    _from_client = False

    def __init__(self, code: str, reason: str = "") -> None:
        super().__init__(code, reason)
        self.code = code
        self.reason = reason

    def __str__(self) -> str:
        return printable(f"{self.code}: {self.reason}" if self.reason else str(self.code))


class Reject(JobError):
    """Passes a handler's job, task or message to another worker. This exception is short for JobError("REJECTED", reason).

    The job fails with REJECTED instead if the handler has yielded a chunk, or if every capable worker has rejected it.
    """

    def __init__(self, reason: str = "") -> None:
        super().__init__(codes.REJECTED, reason)
        self.args = (reason,)  # copy and pickle pass these to the constructor.


class Fail(JobError):
    """Fails a handler's plain message for good. For a job or a task, this is a JobError."""


class Retry(Exception):
    """Asks for another attempt of a handler's task or message. For a job, this exception acts as Reject.

    The retry uses an attempt, but is not logged and is no fault of the worker.

    Attributes:
        after: The seconds until the next attempt, or None for the usual backoff.
        reason: The explanation that a task shows as its last error.
    """

    def __init__(self, after: float | None = None, reason: str = "") -> None:
        super().__init__(after, reason)
        self.after = None if after is None else check_seconds("after", after, 0, _DELAY_S)
        self.reason = reason

    def __str__(self) -> str:
        return str(self.reason) or "the handler has asked for a retry"


class DeviceLost(Exception):
    """Reports that a handler's process cannot use its GPU or another device any more. With torch, a worker finds out itself.

    The call fails as after any other exception. The worker then replaces its child process, or else exits.
    """


class TaskFailed(JobError):
    """The outcome of a task that has failed or was cancelled. Any other JobError is a failure of the call itself."""

    _from_client = True


class IdReused(JobError):
    """Refuses a submission whose id belongs to a task with other data. The code is "ID_REUSED", and that task is unchanged.

    Attributes:
        task: The object for the first task, as submit() would return it. A copy or a pickle of the exception has None.
    """

    task: Any = None
    _from_client = True

    def __reduce__(self) -> tuple[Any, ...]:
        return type(self), self.args, {**vars(self), "task": None}


def id_reused(task: Any, key: str) -> IdReused:
    """Returns the error for a submission under the id of `task`, which is `key` within its queue."""
    error = IdReused(codes.ID_REUSED, f"task {key!r} already exists with other data; use another id, or forget that task first")
    error.task, error.task_id = task, key
    return error


class FieldsOnly:
    """Accepts that a function's parameter or result arrives without its private attributes and caches.

        def answer(question: str) -> Annotated[ChatCompletion, ringpost.FieldsOnly]: ...

    A cache is a dataclass's field with init=False that also has compare=False, or whose name begins with an underscore.
    """


class Mismatch(TypeError):
    """Reports a value that does not fit its type hint. The text names the field, and never shows the value."""


class UnknownArgument(Mismatch):
    """Reports an argument that a later version of the function may have."""


def reply_error(headers: Mapping[str, str] | None) -> JobError | None:
    """Returns the error in the headers of a reply, if there is one."""
    if not headers:
        return None
    if headers.get("Status") == "503":
        return client_error(codes.UNAVAILABLE, "the server does not accept messages for queues")
    code = headers.get("Nats-Service-Error-Code")
    return None if code is None else client_error(code, headers.get("Nats-Service-Error", ""))


def client_error(code: str, reason: str) -> JobError:
    """Returns an error for a method of a client to raise."""
    error = JobError(code, reason)
    error._from_client = True
    return error


def base64_note(data: bytes) -> str:
    """Returns an addition to the reason of TOO_LARGE if most of a function's JSON is base64, and otherwise ""."""
    encoded_bytes = sum(match.end() - match.start() for match in _BASE64.finditer(data))
    if 2 * encoded_bytes <= len(data):
        return ""
    return (f"; base64 has added about {encoded_bytes // 4} bytes, because bytes travel unchanged only as the sole argument or "
            "the whole result, with the type hint `bytes`")


def join_chunks(chunks: list[bytes]) -> bytes:
    """Returns the payload that carries one or more chunks."""
    parts: list[bytes] = []
    for chunk in chunks:
        parts += (len(chunk).to_bytes(4, "big"), chunk)
    del parts[-2]
    return b"".join(parts)


def split_chunks(payload: bytes, count: int) -> list[bytes]:
    """Returns the `count` chunks of a payload. `count` is at least 1."""
    chunks, start = [], 0
    for _ in range(count - 1):
        end = start + 4 + int.from_bytes(payload[start:start + 4], "big")
        chunks.append(payload[start + 4:end])
        start = end
    chunks.append(payload[start:])
    return chunks


def check_bytes(what: str, value: object) -> bytes:
    """Returns the value as immutable bytes."""
    if type(value) is bytes:
        return value
    if not isinstance(value, Bytes):
        remedy = "; use str.encode()" if isinstance(value, str) else ""
        raise TypeError(f"{what} must be bytes, not {type(value).__name__}{remedy}")
    return bytes(value)


def check_name(what: str, name: str) -> str:
    """Returns a valid queue name, message key or task id."""
    if not isinstance(name, str):
        raise TypeError(f"{what} must be a str, not {type(name).__name__}")
    if not name or len(name.encode()) > _NAME_BYTES or "/" in name or "\0" in name:
        raise ValueError(f"{what} must have 1 to {_NAME_BYTES} bytes and no slash or zero byte, but is {name!r}")
    return name


def check_worker_name(name: str | None) -> str:
    """Returns a valid name for a worker. The default is HOST:PID."""
    if name is None:
        suffix = f":{os.getpid()}"
        host = _NOT_IN_WORKER_NAME.sub("_", socket.gethostname())
        return host[:_WORKER_NAME_BYTES - len(suffix)] + suffix
    if not isinstance(name, str):
        raise TypeError(f"name must be a str, not {type(name).__name__}")
    if not 0 < len(name) <= _WORKER_NAME_BYTES or _NOT_IN_WORKER_NAME.search(name):
        raise ValueError(f"name must have 1 to {_WORKER_NAME_BYTES} visible ASCII characters and no semicolon, "
                         f"but is {name!r}")
    return name


@functools.lru_cache(maxsize=1024)
def escape(queue: str) -> str:
    """Returns a queue's name as a part of a subject."""
    return _ESCAPED.sub(lambda match: b"%%%02X" % match[0][0], queue.encode()).decode()


def check_integer(what: str, value: int, lowest: int, highest: int) -> int:
    """Returns an integer that is within the limits."""
    if not isinstance(value, int) or isinstance(value, bool):
        raise TypeError(f"{what} must be an int, not {type(value).__name__}")
    if not lowest <= value <= highest:
        raise ValueError(f"{what} must be from {lowest} to {highest}, but is {value}")
    return int(value)


def check_seconds(what: str, value: float, lowest: int = 0, highest: int = _TIMEOUT_S) -> float:
    """Returns a time that is within the limits."""
    if not isinstance(value, (int, float)) or isinstance(value, bool):
        raise TypeError(f"{what} must be a number of seconds, not {type(value).__name__}")
    if not lowest <= value <= highest:
        raise ValueError(f"{what} must be from {lowest} to {highest} seconds, but is {value}")
    return value


def check_timeout(timeout: float, what: str = "timeout") -> float:
    """Returns a valid timeout in seconds."""
    if not isinstance(timeout, (int, float)) or isinstance(timeout, bool):
        raise TypeError(f"{what} must be a number of seconds, not {type(timeout).__name__}")
    if not 0 < timeout <= _TIMEOUT_S:
        raise ValueError(f"{what} must be above 0 and at most {_TIMEOUT_S} seconds, but is {timeout}")
    return timeout


def check_job_timeout(timeout: float | None, delay: float) -> float | None:
    """Returns a timeout within which a job with this delay can start."""
    if timeout is None:
        return None
    if check_timeout(timeout) <= delay:
        raise ValueError(f"timeout includes the delay, so it must be above {delay} seconds, but is {timeout}")
    return timeout


def check_capabilities(what: str, value: str | Iterable[str]) -> list[str]:
    """Returns a list of valid capabilities. A string is one capability."""
    names = list(value) if isinstance(value, Iterable) and not isinstance(value, str) else [value]
    for name in names:
        if not isinstance(name, str):
            raise TypeError(f"{what} must consist of strings, but has a value of type {type(name).__name__}")
        if not _CAPABILITY.fullmatch(name):
            raise ValueError(f"{what} has the invalid capability {name!r}; use a name without commas, semicolons, "
                             "slashes and white space")
    if len(",".join(names).encode()) > _NAME_BYTES:
        raise ValueError(f"{what} has more than {_NAME_BYTES} bytes; use fewer or shorter capabilities")
    return names


def check_headers(headers: Mapping[str, str] | None) -> dict[str, str]:
    """Returns a copy of valid headers."""
    if headers is None:
        return {}
    if not isinstance(headers, Mapping):
        raise TypeError(f"headers must be a mapping from names to values, not {type(headers).__name__}")
    for name, value in headers.items():
        if not isinstance(name, str) or not isinstance(value, str):
            raise TypeError(f"the name and the value of header {name!r} must be strings")
        if not _HEADER_NAME.fullmatch(name):
            raise ValueError(f"header name {name!r} is invalid; use the characters of an HTTP header name")
        if name.lower().startswith("ringpost-"):
            raise ValueError(f"header name {name!r} is reserved; use the keyword arguments to set attributes")
        if "\r" in value or "\n" in value:
            raise ValueError(f"the value of header {name!r} must not contain a line break")
    if header_bytes(headers) > _HEADER_BYTES:
        raise ValueError(f"headers have more than {_HEADER_BYTES} bytes; move large values into the data")
    return dict(headers)


def header_bytes(headers: Mapping[str, str]) -> int:
    """Returns the size of the header lines."""
    return sum(len(name) + len(value.encode()) + 4 for name, value in headers.items())


def check_attribute(what: str, value: str) -> str:
    """Returns a text that a header carries without a change."""
    if not isinstance(value, str):
        raise TypeError(f"{what} must be a str, not {type(value).__name__}")
    if not 0 < len(value.encode()) <= _NAME_BYTES or value != value.strip() or _NOT_IN_ATTRIBUTE.search(value):
        raise ValueError(f"{what} must have 1 to {_NAME_BYTES} bytes, without a line break, a zero byte or white space "
                         f"at its ends, but is {value!r}")
    return value


def message_headers(headers: Mapping[str, str] | None, priority: int | None, delay: float, group: str | None,
                    affinity: str | None) -> dict[str, str]:
    """Returns the application's headers together with those that carry the scheduling attributes."""
    result = check_headers(headers)
    if priority is not None:
        result["Ringpost-Priority"] = str(check_integer("priority", priority, 0, 9))
    if check_seconds("delay", delay, 0, _DELAY_S):
        result["Ringpost-Delay-Ms"] = str(math.ceil(delay * 1000))
    if group is not None:
        result["Ringpost-Group"] = check_attribute("group", group)
    if affinity is not None:
        result["Ringpost-Affinity"] = check_attribute("affinity", affinity)
    return result


def task_headers(result: dict[str, str], id: str, attempts: int | None, keep: float | None,
                 max_bytes: int | None) -> dict[str, str]:
    """Adds the attributes that only a task has to a result of message_headers(), and returns that result."""
    result["Ringpost-Task-Id"] = check_attribute("id", id)
    if attempts is not None:
        result["Ringpost-Attempts"] = str(check_integer("attempts", attempts, 1, _ATTEMPTS))
    if keep is not None:
        result["Ringpost-Keep-Ms"] = str(math.ceil(check_seconds("keep", keep, 1, _KEEP_S) * 1000))
    if max_bytes is not None:
        result["Ringpost-Max-Bytes"] = str(check_integer("max_bytes", max_bytes, 1, _UINT32_MAX))
    return result


def check_flag(name: str, value: bool) -> bool:
    """Returns an argument that must be True or False. A text such as "no" would count as true."""
    if not isinstance(value, bool):
        raise TypeError(f"{name} must be True or False")
    return value


def job_headers(result: dict[str, str], need: str | Iterable[str], wait: bool, fail_fast: bool) -> dict[str, str]:
    """Adds the attributes that only a job has to a result of message_headers(), and returns that result."""
    if need != () and (names := check_capabilities("need", need)):
        if len(names) > _NEEDS:
            raise ValueError(f"need may have {_NEEDS} capabilities, but has {len(names)}")
        result["Ringpost-Need"] = ",".join(names)
    if not isinstance(wait, bool) or not isinstance(fail_fast, bool):
        raise TypeError("wait and fail_fast must be True or False")
    if wait:
        result["Ringpost-Wait"] = "true"
    if fail_fast:
        result["Ringpost-Fail-Fast"] = "true"
    return result

# SPDX-License-Identifier: Apache-2.0
"""The messages between a worker and one of its child processes.

A message is a verb and a value. Both ends are the same program, so a message is a pickle, which has only plain values and
the SDK's own exceptions. The data of a call stays bytes, and the child converts that data as a thread would.
"""
import pickle
import struct
from typing import Any, BinaryIO

# The parent's verbs.
CALL = "call"          # The value has the function's name, and the arguments of Job() for each job.
CONTINUE = "continue"  # Answers each PAUSE. The value False closes the generator.

# The child's verbs. Each CALL ends with a RESULT or an ERROR, whose value has the outcome and each Job.is_fault.
# The outcome in the RESULT of a batch is a list.
READY = "ready"
CANNOT_START = "cannot_start"  # The value is the reason.
PROGRESS = "progress"  # The value has the progress of each job.
CHUNK = "chunk"
PAUSE = "pause"  # The generator waits until the parent has passed its chunks on.
RESULT = "result"
ERROR = "error"

# Precedes each message, with the message's size.
HEAD = struct.Struct("Q")


def encode(verb: str, value: object = None) -> bytes:
    """Returns the bytes of a message."""
    body = pickle.dumps((verb, value))
    return HEAD.pack(len(body)) + body


def read(source: BinaryIO) -> Any:
    """Waits for a message, and returns its verb and its value. Raises EOFError if the other end has closed."""
    head = source.read(HEAD.size)
    if len(head) < HEAD.size:
        raise EOFError
    size, = HEAD.unpack(head)
    return pickle.loads(source.read(size))


def take(unparsed: bytearray) -> Any:
    """Removes the first message from a buffer, and returns its verb and its value. Returns None for an incomplete message."""
    if len(unparsed) < HEAD.size:
        return None
    size, = HEAD.unpack_from(unparsed)
    end = HEAD.size + size
    if len(unparsed) < end:
        return None
    message = pickle.loads(unparsed[HEAD.size:end])
    del unparsed[:end]
    return message

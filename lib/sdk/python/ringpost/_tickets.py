# SPDX-License-Identifier: Apache-2.0
"""What a worker keeps so that a requester can rejoin a job. proto/sessions.md, "Recovery", has the rules."""
import collections
import itertools
import secrets
from typing import Generic, NamedTuple, TypeVar

from ._protocol import WINDOW_BYTES

# How long a job without a delivery waits for its requester, which first has to notice the loss.
REJOIN_S = 40
# Meanwhile the handler may run ahead of its credit, so that it ends and frees its slot even if no rejoin comes. These are
# the limits of the unconfirmed chunks for one such job, and for all jobs of a worker beyond their credit.
LOST_JOB_BYTES_MAX = 16 << 20
EXCESS_BYTES_MAX = 128 << 20
# A confirmation says only that an inbox has the chunks, so a job keeps this much besides the newest confirmed ones.
_KEPT_BYTES_MIN = 2 * WINDOW_BYTES
# What a chunk takes in an inbox and in this process, besides its data.
_INBOX_OVERHEAD_BYTES = 8
CHUNK_OVERHEAD_BYTES = 48
# The memory for the finished jobs of a worker, and what each takes besides its chunks.
_FINISHED_BYTES_MAX = 32 << 20
_FINISHED_OVERHEAD_BYTES = 4 << 10

_R = TypeVar("_R")


class _Batch(NamedTuple):
    chunks: list[bytes]
    size: int


class Ticket:
    """Names one run of a handler, and keeps the confirmed chunks that the requester may lack."""

    # The number of the latest rejoin.
    leg = 0
    is_sent = False
    # When a node has lost the delivery, on the monotonic clock, or None.
    lost_at: float | None = None

    def __init__(self) -> None:
        self.secret = secrets.token_hex(16).encode()
        self._batches: list[_Batch] = []
        self._size = 0

    def keep(self, chunks: list[bytes], data_bytes: int) -> None:
        """Adds the chunks of a confirmation, and frees those that the requester must have by now."""
        while self._batches and self._size - self._batches[0].size >= _KEPT_BYTES_MIN:
            self._size -= self._batches.pop(0).size
        batch = _Batch(chunks, data_bytes + _INBOX_OVERHEAD_BYTES * len(chunks))
        self._batches.append(batch)
        self._size += batch.size

    def kept_chunks(self) -> list[bytes]:
        """Returns the confirmed chunks that are kept, in their order."""
        return list(itertools.chain.from_iterable(batch.chunks for batch in self._batches))

    def memory_bytes(self, unconfirmed_chunks: int, unconfirmed_bytes: int) -> int:
        """Estimates the memory of a finished job with this ticket."""
        count = unconfirmed_chunks + sum(len(batch.chunks) for batch in self._batches)
        return _FINISHED_OVERHEAD_BYTES + self._size + unconfirmed_bytes + CHUNK_OVERHEAD_BYTES * count

    def begin_leg(self, leg: int) -> None:
        """Prepares for the delivery of a rejoin, in which nothing is confirmed yet."""
        self.leg, self.is_sent, self.lost_at = leg, False, None
        self._batches, self._size = [], 0


class Tickets(Generic[_R]):
    """The responses of a worker by their secrets. A finished response stays for a while, and the oldest goes first."""

    def __init__(self) -> None:
        self._responses: dict[bytes, _R] = {}
        # The memory of each finished response, and the time of its end.
        self._finished: collections.OrderedDict[bytes, tuple[int, float]] = collections.OrderedDict()
        self._finished_bytes = 0

    def find(self, secret: bytes) -> _R | None:
        """Returns the response with a secret, or None."""
        return self._responses.get(secret)

    def add(self, secret: bytes, response: _R) -> None:
        """Keeps a response that has a delivery, until remove() or retain()."""
        self.remove(secret)
        self._responses[secret] = response

    def remove(self, secret: bytes) -> None:
        """Forgets a response, if it is known."""
        self._responses.pop(secret, None)
        size, _ = self._finished.pop(secret, (0, 0))
        self._finished_bytes -= size

    def retain(self, secret: bytes, size: int, now: float) -> None:
        """Notes that a node has confirmed the end of a response, which takes `size` bytes."""
        self._finished[secret] = (size, now)
        self._finished_bytes += size
        self.expire(now)

    def expire(self, now: float) -> None:
        """Forgets the finished responses that are too old or too many."""
        while self._finished:
            secret, (_, ended_at) = next(iter(self._finished.items()))
            if self._finished_bytes <= _FINISHED_BYTES_MAX and now - ended_at < REJOIN_S:
                return
            self.remove(secret)

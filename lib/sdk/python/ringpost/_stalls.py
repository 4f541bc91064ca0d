# SPDX-License-Identifier: Apache-2.0
"""Decides which jobs may have ended while they waited in the socket of a stalled worker.

A job's event has the time that was left when the node wrote the event. If the process, its event loop or the network
has stalled, the job may be long over, and its revocation may lie further back in the socket. After such a stall, a
worker therefore asks the node about each job before the handler starts. The first positive answer shows that the
worker has read everything from the time of the stall.
"""
import time

from ._connection import TICK_S

# A longer gap between two signs of life is a stall.
_STALL_S = TICK_S + 0.3


class Stalls:
    """Numbers the stalls of a worker from 1 on."""

    def __init__(self) -> None:
        self._awake_at = time.monotonic()
        self._latest = 0
        self._cleared = 0

    def note_awake(self) -> None:
        """Records a sign of life. The worker calls this method at least once in TICK_S."""
        now = time.monotonic()
        if now - self._awake_at > _STALL_S:
            self._latest += 1
        self._awake_at = now

    def note_silence(self) -> None:
        """Records a silence of the node, during which jobs may wait in the network."""
        self._latest += 1

    def pending(self) -> int:
        """Returns the number of the stall that may have delayed the current event, or 0."""
        self.note_awake()
        return self._latest if self._latest > self._cleared else 0

    def clear(self, number: int) -> None:
        """Records that the node has answered a question that was sent after this stall."""
        self._cleared = max(self._cleared, number)

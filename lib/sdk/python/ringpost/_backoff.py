# SPDX-License-Identifier: Apache-2.0
"""The pauses between attempts. proto/sessions.md, "Reconnecting", has the rule for connections."""
import random
from collections.abc import Iterator

_FIRST_PAUSE_S = 0.02
# The default of queues.resume_ms. For this long, a pause is at most RESUME_PAUSE_MAX_S.
_RESUME_S = 5
RESUME_PAUSE_MAX_S = 0.5
PAUSE_MAX_S = 2
# An ordinary election ends within the first pause before a probe.
_FIRST_PROBE_PAUSE_S = 3
_PROBE_PAUSE_S = 6
_FIRST_RETRY_S = 1
_RETRY_MAX_S = 60
# The longest backoff that a node gives to a task.
TASK_RETRY_MAX_S = 120

# The processes of an application may share a seed, or the state that a fork has copied.
_random = random.SystemRandom()


def probe_pauses() -> Iterator[float]:
    """Yields the pauses before the searches for a leader. The pauses are random, so that the probes are spread out."""
    ceiling_s = _FIRST_PROBE_PAUSE_S
    while True:
        yield _random.uniform(ceiling_s / 2, ceiling_s)
        ceiling_s = _PROBE_PAUSE_S


def retry_delay(attempt: int, max_s: int = _RETRY_MAX_S) -> float:
    """Returns the seconds after a failed attempt of a message. Those that fail together return spread out."""
    ceiling_s = min(_FIRST_RETRY_S << min(max(attempt - 1, 0), 16), max_s)
    return _random.uniform(ceiling_s / 2, ceiling_s)


class Backoff:
    """Doubles the pause after each failure."""

    def __init__(self) -> None:
        self._ceiling_s = 0.0

    def next(self, outage_s: float) -> float:
        """Returns the next pause of an outage that has lasted for some time.

        The pause is random, so that the clients of a restarted node do not return in waves.
        """
        limit_s = RESUME_PAUSE_MAX_S if outage_s < _RESUME_S else PAUSE_MAX_S
        self._ceiling_s = min(max(2 * self._ceiling_s, _FIRST_PAUSE_S), limit_s)
        return _random.uniform(self._ceiling_s / 2, self._ceiling_s)

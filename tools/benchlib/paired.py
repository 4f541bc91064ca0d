# SPDX-License-Identifier: Apache-2.0
"""Estimates the ratio between two systems from rounds in which both were measured.

The machine's speed drifts, but two runs of one round suffer alike, so their ratio stays. The estimate is the median of the rounds'
ratios. Its confidence interval is that of the sign test, which assumes no distribution, and which a few disturbed rounds cannot
move far.
"""
import math
import statistics
import typing
from collections.abc import Sequence

CONFIDENCE = 0.95
# With fewer rounds, even the range of the ratios has less than that confidence.
ROUNDS_MIN = 6
# An interval is narrow if both of its ends are within this share of the median.
TOLERANCE = 0.1
# The ends of a published interval are at most this factor apart.
PUBLISHED_FACTOR = 1.5


class Ratio(typing.NamedTuple):
    median: float
    low: float
    high: float
    rounds: int

    def is_narrow(self) -> bool:
        return (self.rounds >= ROUNDS_MIN and
                self.low >= self.median * (1 - TOLERANCE) and self.high <= self.median * (1 + TOLERANCE))

    def is_publishable(self) -> bool:
        return self.rounds >= ROUNDS_MIN and self.high <= self.low * PUBLISHED_FACTOR


def quotient(ours: float, theirs: float) -> float:
    """Divides two figures. A count of failures can be zero, and two zeros are a tie."""
    if theirs == 0:
        return math.inf if ours else 1.0
    return ours / theirs


def excluded(rounds: int) -> int:
    """Returns how many of the smallest ratios, and of the largest, lie outside the interval.

    Each ratio is below the true median with a probability of one half. The interval without k ratios at each end misses the
    median if at most k ratios are on one side of it.
    """
    k, outcomes = 0, 1
    while 2 * (outcomes + math.comb(rounds, k + 1)) / 2 ** rounds <= 1 - CONFIDENCE:
        k += 1
        outcomes += math.comb(rounds, k)
    return k


def ratio(ours: Sequence[float], theirs: Sequence[float]) -> Ratio:
    """Compares the figures of at least one round. With fewer than ROUNDS_MIN rounds, the interval is the range."""
    ratios = sorted(map(quotient, ours, theirs))
    k = excluded(len(ratios))
    return Ratio(statistics.median(ratios), ratios[k], ratios[-1 - k], len(ratios))

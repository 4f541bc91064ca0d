# SPDX-License-Identifier: Apache-2.0
"""Decides in which order the systems of a benchmark run, and how often."""
import dataclasses
import time
import typing
from collections.abc import Callable, Iterable, Iterator, Sequence

from . import paired

Run = typing.TypeVar('Run')


@dataclasses.dataclass
class Group(typing.Generic[Run]):
    """The runs whose figures are compared with each other."""
    runs: Sequence[Run]
    measurements: set[str] = dataclasses.field(default_factory=set)
    spent_s: float = 0


class Rounds:
    """Gives each group `count` rounds. Unless `limit_s` is None, a group with ratios gets enough rounds for an interval, and then
    goes on until all its intervals satisfy `is_enough`, or until the group has taken `limit_s`.

    ratios_of(measurements) returns the ratios that those measurements have so far.
    """

    def __init__(self, count: int, limit_s: float | None, ratios_of: Callable[[set[str]], list[paired.Ratio]],
                 clock: Callable[[], float] = time.monotonic,
                 is_enough: Callable[[paired.Ratio], bool] = paired.Ratio.is_narrow) -> None:
        self.is_enough = is_enough
        self.count, self.limit_s, self.ratios_of, self.clock = count, limit_s, ratios_of, clock
        self.index = 0    # of the current round, which can serve as a random seed
        self.group: Group = Group(())

    def __call__(self, groups: Iterable[Sequence[Run]]) -> Iterator[Run]:
        """Yields the runs of each unfinished group in each round. Every second round has a group's runs in reverse, so that
        neither a drift nor the previous run favours one system."""
        unfinished = [Group(runs) for runs in groups]
        self.index = 0
        while unfinished:
            for group in unfinished:
                self.group, began = group, self.clock()
                yield from reversed(group.runs) if self.index % 2 else group.runs
                group.spent_s += self.clock() - began
            self.index += 1
            unfinished = [group for group in unfinished if self.needs_more(group)]

    def note(self, measurement: str) -> None:
        """Records that the current run has added figures to a measurement."""
        self.group.measurements.add(measurement)

    def needs_more(self, group: Group) -> bool:
        if self.index < self.count:
            return True
        ratios = self.ratios_of(group.measurements)
        if self.limit_s is None or not ratios:
            return False
        if self.index < paired.ROUNDS_MIN:
            return True
        return group.spent_s < self.limit_s and not all(map(self.is_enough, ratios))

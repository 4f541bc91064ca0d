# SPDX-License-Identifier: Apache-2.0
"""Lets an application change the slots of a running worker."""
import contextlib
from collections.abc import Callable, Iterator

from ._protocol import check_integer

SLOTS_MAX = 65535


class Slots:
    """A number of slots that can change while work() runs. Each worker that has this object has that many slots.

        slots = ringpost.Slots(0)
        worker = asyncio.create_task(rp.work("llm", generate, slots=slots))
        await load_model()
        slots.set(4)

    A worker with 0 slots is not ready. Such a worker gets no jobs, but still counts as a worker with its capabilities.
    """

    def __init__(self, count: int) -> None:
        self._watchers: list[Callable[[], None]] = []
        self.set(count)

    @property
    def count(self) -> int:
        """The number that was last set."""
        return self._count

    def set(self, count: int) -> None:
        """Changes the number of slots, which is from 0 to 65,535. A lower number interrupts no running handler.

        Any thread, handler or signal handler may call this method, which does not wait for the node.
        """
        # A lock could deadlock a signal handler. The watchers read the latest number, so their order does not matter.
        self._count = check_integer("slots", count, 0, SLOTS_MAX)
        for watcher in self._watchers.copy():
            watcher()

    @contextlib.contextmanager
    def _watched_by(self, watcher: Callable[[], None]) -> Iterator[None]:
        """Calls `watcher` after each set() within the block, in the thread of that set()."""
        self._watchers.append(watcher)
        try:
            yield
        finally:
            self._watchers.remove(watcher)


def check_slots(slots: int | Slots) -> Slots:
    """Returns the argument `slots` of work() as an object."""
    if isinstance(slots, Slots):
        return slots
    fixed = Slots(slots)
    if fixed.count == 0:
        raise ValueError("a worker with slots=0 would never be ready; pass ringpost.Slots(0), and call its set() later")
    return fixed

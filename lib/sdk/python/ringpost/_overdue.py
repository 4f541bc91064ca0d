# SPDX-License-Identifier: Apache-2.0
"""Tells a reply that is lost from a reply that only waits behind other downloads.

A node sends the results of tasks a few at a time, in their order, as the client reads them. On a slow link, a result can
therefore be minutes late, and asking again would only add a second copy to the backlog. Only the replies to earlier
requests can be ahead of an overdue reply. So that reply is lost once those replies have ceased, however busy the
connection is with later ones.
"""
import asyncio
from collections.abc import Callable

from ._socket import Socket

# How long the replies to the earlier requests must have ceased.
_QUIET_S = 5


class Overdue:
    """The overdue requests of one connection. A request is known by its inbox, which ends with the request's number."""

    def __init__(self, socket: Socket, last_number: Callable[[], int], give_up: Callable[[str], None]) -> None:
        """`give_up` gets each request that was overdue, and must ignore a request that has ended meanwhile."""
        self._socket = socket
        self._last_number = last_number
        self._give_up = give_up
        self._inboxes: list[str] = []
        self._has_inboxes = asyncio.Event()
        # The number of the last request whose reply can be ahead of the replies under watch, or 0.
        self._horizon = 0
        self._has_advanced = False

    def add(self, inbox: str) -> None:
        """Begins to watch a request whose reply should have arrived."""
        self._inboxes.append(inbox)
        self._has_inboxes.set()

    def note_reply(self, inbox: str) -> None:
        """Records any reply, even one that nobody awaits any more."""
        if self._horizon:
            number = inbox.rpartition(".")[2]
            if number.isdecimal() and int(number) <= self._horizon:
                self._has_advanced = True

    async def watch(self) -> None:
        """Gives up the lost requests. Raises the connection's failure, or runs until a cancellation."""
        while True:
            await self._has_inboxes.wait()
            self._has_inboxes.clear()
            inboxes, self._inboxes = self._inboxes, []
            await self._wait_for_earlier_replies()
            for inbox in inboxes:
                self._give_up(inbox)

    async def _wait_for_earlier_replies(self) -> None:
        self._horizon = self._last_number()
        self._has_advanced = True
        while self._has_advanced:
            self._has_advanced = False
            await asyncio.sleep(_QUIET_S)
            # The PONG follows a large message that is on its way, and the second one what the node has sent meanwhile.
            await self._socket.flush(None)
            await self._socket.flush(None)
        self._horizon = 0

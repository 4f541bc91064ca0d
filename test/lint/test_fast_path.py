# SPDX-License-Identifier: Apache-2.0
"""Checks that code gets a queue's state from queue_state(), which promotes the records of the fast path."""
import re

from lint import tree

SOURCES = {tree.name(path): tree.without_comments(path.read_text())
           for path in tree.files("*.c", "*.h", under=["lib/queue", "lib/durable"])}
# These files define the accessors, or only prefetch.
READERS = {"lib/queue/base/directory.h", "lib/queue/warm.c"}
# Before you add a use, make sure that the code is right for a state with fast records; see lib/queue/dispatch/fast.h.
UNPROMOTED_USES = {
    "lib/durable/hooks.c": 1,
    "lib/queue/base/directory.h": 1,
    "lib/queue/direct.c": 5,
    "lib/queue/dispatch/dispatcher.c": 4,
    "lib/queue/dispatch/fast.h": 1,
    "lib/queue/fit.c": 1,
    "lib/queue/inspect.c": 1,
    "lib/queue/peers.c": 2,
    "lib/queue/receive.c": 1,
    "lib/queue/step.c": 2,
    "lib/queue/submit.c": 5,
    "lib/queue/transfer/target.c": 1,
    "lib/queue/transfer/transfer.h": 1,
}


def test_only_the_accessors_read_the_state_of_a_queue():
    readers = {name for name, text in SOURCES.items() if re.search(r"\b(roles|r)->state\b(?! = )", text)}
    assert readers == READERS


def test_each_use_of_an_unpromoted_state_is_known():
    uses = {name: text.count("queue_state_unpromoted(") for name, text in SOURCES.items()}
    assert {name: count for name, count in uses.items() if count} == UNPROMOTED_USES

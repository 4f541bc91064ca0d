# SPDX-License-Identifier: Apache-2.0
"""Checks that a spinning shard seldom polls an idle kernel socket, and still notices the socket's input."""
import pathlib
import sys
import time

import pytest

from harness import build, nats_wire
from harness.common import skip, wait_until

POLL_INTERVAL_S = 50e-6


@pytest.mark.unsanitized
def test_idle_client(start):
    if build.is_sanitized():
        skip("a sanitizer's library must be the first one that is loaded")
    cluster = nats_wire.make_cluster()
    node, = cluster.nodes
    node.extra["shards"] = {"idle": "poll"}
    node.launcher = ["env", f"LD_PRELOAD={build.built('test/integration/limits/libsocket_polls.so')}"]
    counter = pathlib.Path(node.dir, "socket-polls")
    counter.write_bytes(bytes(8))
    start(cluster)
    client = nats_wire.Client(node.nats)

    def polls():
        return int.from_bytes(counter.read_bytes(), sys.byteorder)

    def is_paced():
        begin, before = time.monotonic(), polls()
        wait_until("the shard polls its sockets", lambda: polls() > before + 2000)
        # The links and the clients each have a set of sockets.
        return polls() - before <= 2 * (time.monotonic() - begin) / POLL_INTERVAL_S

    wait_until("the shard polls at most every 50 us", is_paced)
    client.flush()

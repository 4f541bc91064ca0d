# SPDX-License-Identifier: Apache-2.0
"""The nodes of the tests of shared memory."""
import pytest

from harness import nats_wire
from harness.libringpost import with_sockets
from harness.users import AuthCluster


@pytest.fixture
def nodes(start):
    """nodes(count, **options) starts nodes with a shm.socket and a NATS listener.

    By default a node has three shards, so that most queues are not on their client's shard.
    """
    def start_nodes(count=1, required=False, shm=None, **config):
        cluster = AuthCluster(count, required, **{"shards": nats_wire.THREE_SHARDS, "in_memory": count > 1, **config})
        return start(nats_wire.with_listeners(with_sockets(cluster, **(shm or {})))).nodes
    return start_nodes

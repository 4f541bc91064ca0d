# SPDX-License-Identifier: Apache-2.0
"""Tests the start of a node whose Raft log has the NATS streams of version 0.2."""
import shutil
from pathlib import Path

from harness import bulk
from harness.common import MIB, WAIT_S


def test_streams_of_version_0_2_are_refused():
    """The queue files would be refused first, so the test removes them."""
    cluster = bulk.make_cluster(1, 16 * MIB, stop={"grace_ms": 0}, dpdk={"hugepages": "off"})
    node, = cluster.nodes
    shutil.unpack_archive(Path(__file__).parent.parent / "durable/data-0.2.1.tar.xz", node.dir)
    shutil.rmtree(Path(node.dir, "data/queues"))
    with cluster:
        node.process.wait(WAIT_S)
        assert node.stop() != 0
        assert "NATS streams of version 0.2" in node.log_text() and "start version 0.3 once" in node.log_text()

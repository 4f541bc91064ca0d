# SPDX-License-Identifier: Apache-2.0
"""The fixtures of the tests of ringpost-http."""
import glob

import pytest

from harness import http_proxy, namespaces
from harness.cluster import Cluster
from harness.nats_wire import with_listeners
from integration.http.rig import Rig


@pytest.fixture(autouse=True)
def without_drivers(sandbox):
    """Lets the nodes start sooner. The sandbox leaves all of DPDK's drivers to a test with the marker `downloads`."""
    if glob.glob("/usr/lib/*/dpdk/pmds-*") and namespaces.enter_new_mounts():
        namespaces.sh(namespaces.only_drivers())


@pytest.fixture
def program(sandbox):
    return http_proxy.program()


@pytest.fixture
def rig(enter, program, start):
    """A Rig with one node, which has the default settings."""
    return Rig(enter, program, start(with_listeners(Cluster(nodes=1, resume_ms=None))))

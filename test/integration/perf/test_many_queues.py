# SPDX-License-Identifier: Apache-2.0
"""Runs test/load/many_queues.c, which has the limits for the memory and the latency of a node with very many queues."""
import pytest

from harness import build
from harness.common import run


@pytest.mark.long
@pytest.mark.xdist_group("memory")
@pytest.mark.timeout(900)
def test_a_million_queues():
    print(run(build.built("test/load/many_queues"), timeout=None).stdout)

# SPDX-License-Identifier: Apache-2.0
import pytest

from harness.load import Load


@pytest.fixture
def start_load(enter):
    """start_load(nodes, option=value, ...) starts the load client, which runs until the test ends at the latest."""
    return lambda nodes, **options: enter(Load(nodes, **options))

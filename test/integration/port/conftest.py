# SPDX-License-Identifier: Apache-2.0
"""All tests of this folder use virtual devices."""
import pytest


@pytest.fixture(autouse=True)
def quick_start(virtual_drivers):
    pass

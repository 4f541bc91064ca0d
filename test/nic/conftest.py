# SPDX-License-Identifier: Apache-2.0
"""The fixture of the tests that boot a QEMU guest."""
import pytest

from nic import rig


@pytest.fixture
def guest(tmp_path):
    """A guest that has not booted yet. The test needs the marker `downloads`."""
    rig.need_qemu()
    rig.fetch_kernel()
    rig.enter()
    return rig.Guest(tmp_path)

# SPDX-License-Identifier: Apache-2.0
import os

import pytest


@pytest.fixture(autouse=True)
def runtime_folder(tmp_path):
    """Gives DPDK a folder for its runtime files, which it needs unless the account is root."""
    os.environ.setdefault("XDG_RUNTIME_DIR", str(tmp_path))

# SPDX-License-Identifier: Apache-2.0
import pytest

from harness.standalone import Etcd, Ringpostd


@pytest.fixture
def servers(enter):
    """A real etcd and a ringpostd. Both are at the same revision, and hash passwords cheaply."""
    return enter(Etcd("--bcrypt-cost", 4)), enter(Ringpostd("--auth-bcrypt-cost", 4))

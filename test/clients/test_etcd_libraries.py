# SPDX-License-Identifier: Apache-2.0
"""Runs unmodified etcd client libraries against ringpostd and a real etcd. matrix.py describes the method."""
import pytest

from clients import matrix
from clients.programs import DOWNLOADS

# The full tier has etcdctl, the current Go library and one other library. The other clients are in the long tier.
MARKS = {"etcdctl": [], "go-3.6": DOWNLOADS, "python-etcd3": [], "python-etcd3gw": [pytest.mark.long]}
LONG = [*DOWNLOADS, pytest.mark.long]


@pytest.mark.parametrize("client", [pytest.param(c, marks=MARKS.get(c, LONG)) for c in matrix.CLIENTS])
def test_results_agree_with_etcd_and_with_the_page(client):
    column = matrix.run_client(client)
    assert matrix.faults(column) == []
    assert matrix.compare_page(column, matrix.read_page(matrix.PAGE.read_text())[client]) == []

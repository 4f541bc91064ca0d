# SPDX-License-Identifier: Apache-2.0
"""Runs unmodified etcd client libraries against ringpostd and a real etcd. matrix.py describes the method."""
import pytest

from clients import matrix
from clients.programs import DOWNLOADS

# The Rust library takes minutes to compile.
MARKS = {"etcdctl": [], "python-etcd3": [], "python-etcd3gw": [], "rust": [*DOWNLOADS, pytest.mark.long]}


@pytest.mark.parametrize("client", [pytest.param(c, marks=MARKS.get(c, DOWNLOADS)) for c in matrix.CLIENTS])
def test_results_agree_with_etcd_and_with_the_page(client):
    column = matrix.run_client(client)
    assert matrix.faults(column) == []
    assert matrix.compare_page(column, matrix.read_page(matrix.PAGE.read_text())[client]) == []

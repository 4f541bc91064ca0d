# SPDX-License-Identifier: Apache-2.0
"""Checks the number of stable metrics, and that the dashboard and the alerts use no others."""
import re

import pytest

from harness import metric_names
from lint import tree

STABLE_MAX = 130


def test_few_metrics_are_stable():
    marked = re.findall(r"^RP_STABLE\((\w+)\)", (tree.LIB / "node/metrics/stable.def").read_text(), re.M)
    assert len(marked) <= STABLE_MAX
    assert len(marked) == len(metric_names.stable()), "regenerate docs/reference/metrics.md"


@pytest.mark.parametrize("name", ["ringpost.json", "alerts.yml"])
def test_grafana_uses_stable_metrics(name):
    suffixes = {"counter": ["_total"], "gauge": [""], "histogram": ["_bucket", "_sum", "_count"]}
    stable = {family + suffix for family, (kind, _) in metric_names.stable().items() for suffix in suffixes[kind]}
    # test_http.py checks this page against the sources of ringpost-http.
    for family in re.findall(r"^\| `(ringpost_http_\w+)`", (tree.ROOT / "docs/reference/http.md").read_text(), re.M):
        stable |= {family + suffix for suffix in (suffixes["histogram"] if family.endswith("_seconds") else [""])}
    used = set(re.findall(r"\b(?:ringpost|etcd|grpc_server|process)_\w+", (tree.ROOT / "tools/grafana" / name).read_text()))
    assert used
    assert used - stable == set()

# SPDX-License-Identifier: Apache-2.0
"""Checks that docs/reference/http.md lists exactly the metrics of ringpost-http."""
import re

from lint import tree


def in_sources(pattern):
    paths = [path for path in tree.files("*.go", under=["app/ringpost-http"]) if not path.name.endswith("_test.go")]
    return {name for path in paths for name in re.findall(pattern, path.read_text())}


def in_first_column(pattern):
    cells = re.findall(r"^\| (`[^|]*)\|", (tree.ROOT / "docs/reference/http.md").read_text(), re.M)
    return set(re.findall(pattern, " ".join(cells)))


def test_metrics():
    metrics = in_sources(r'(?:\b(?:counter|gauge|histogram)\(|metricPrefix \+ )"(\w+)"')
    assert metrics and metrics == in_first_column(r"`ringpost_http_(\w+)")

# SPDX-License-Identifier: Apache-2.0
"""Runs Go's own checks on the program. The unit tests are beside its sources."""
from clients.programs import DOWNLOADS
from harness import http_proxy, toolchains
from harness.common import run

pytestmark = DOWNLOADS


def test_vet():
    toolchains.go(http_proxy.SOURCE, "vet", ".")
    go_root = run(toolchains.GO, "env", "GOROOT", timeout=toolchains.FETCH_S).stdout.strip()
    assert run(f"{go_root}/bin/gofmt", "-l", http_proxy.SOURCE).stdout == ""


def test_units():
    http_proxy.go_with_race("test", "-vet=off", "-count=1", "-timeout=5m", ".")

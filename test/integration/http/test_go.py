# SPDX-License-Identifier: Apache-2.0
"""Runs Go's own checks on the program. The unit tests are beside its sources."""
import pytest

from clients.programs import DOWNLOADS
from harness import http_proxy, toolchains
from harness.common import run

pytestmark = DOWNLOADS


def test_vet():
    toolchains.go(http_proxy.SOURCE, "vet", ".")
    go_root = run(toolchains.GO, "env", "GOROOT", timeout=toolchains.FETCH_S).stdout.strip()
    assert run(f"{go_root}/bin/gofmt", "-l", http_proxy.SOURCE).stdout == ""


@pytest.mark.parametrize("race", [pytest.param(False, id="plain"), pytest.param(True, id="race", marks=pytest.mark.long)])
def test_units(race):
    assert http_proxy.has_race_detector() or not race
    http_proxy.go("test", "-vet=off", "-count=1", "-timeout=5m", ".")

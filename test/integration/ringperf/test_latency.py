# SPDX-License-Identifier: Apache-2.0
"""The schedule of a run, the correction of its latencies, and its reports."""
import json
import re
import sys

import pytest

from harness import timing
from harness.build import ROOT
from harness.common import run
from integration.ringperf.programs import PATIENT, SHARED, echo_server, result, ringperf


def against(port):
    return ["tcp-rr", "--peer", "127.0.0.1", "--port", port, *SHARED]


@timing.has_bounds
def test_a_stall_shows_only_in_the_corrected_latency(enter, tmp_path):
    hgrm, csv, json_file = (tmp_path / name for name in ("hgrm", "csv", "json"))
    value = result(*against(enter(echo_server(stall_at_s=1))), "--rate", 600, "--seconds", 3, *PATIENT,
                   "--hgrm", hgrm, "--csv", csv, "--json-file", json_file)
    done, latency = value["rate"]["done"], value["latency_us"]
    assert latency["corrected"]["p99.9"] > 0.9e6
    assert latency["corrected"]["p90"] > 0.3e6
    if timing.is_checked():
        assert latency["raw"]["p99.9"] < 0.5e6
    assert latency["raw"]["max"] > 0.9e6
    assert latency["of"] == "round trip"
    assert latency["samples"] == done >= 0.99 * 1800
    assert "p99.99" not in latency["corrected"]

    assert json.loads(json_file.read_text()) == value
    assert re.match(r" +Value +Percentile TotalCount 1/\(1-Percentile\)\n\n", hgrm.read_text())
    rows = [[float(word) for word in line.split()] for line in hgrm.read_text().splitlines()[2:] if not line.startswith("#")]
    assert len(rows) > 20
    assert rows == sorted(rows)
    assert rows[-2][1] < 0.9995
    assert rows[-1][1:] == [1, done]
    lines = csv.read_text().splitlines()
    assert lines[1] == "kind,at,corrected_us,raw_us,count,max_us"
    assert len(lines) > 50


def test_the_reports_can_be_plotted(enter, tmp_path):
    pytest.importorskip("matplotlib")
    hgrm, json_file, png, svg = (tmp_path / name for name in ("hgrm", "json", "picture.png", "picture.svg"))
    result(*against(enter(echo_server())), "--rate", 600, "--seconds", 0.3, *PATIENT, "--hgrm", hgrm, "--json-file", json_file)
    run(sys.executable, ROOT / "tools/plot", json_file, hgrm, "--raw", "-o", png, "-o", svg)
    assert png.read_bytes().startswith(b"\x89PNG")
    # Matplotlib's first two colours belong to the two runs, whatever number of curves each run has.
    assert [colour in svg.read_text() for colour in ("#1f77b4", "#ff7f0e", "#2ca02c")] == [True, True, False]


def test_an_unreachable_rate_fails(enter):
    port = enter(echo_server(delay_s=0.005))
    assert "of 1000/s: NOT MET" in ringperf(*against(port), "--rate", 1000, "--seconds", 0.5, "--connect-s", 1, status=1).stdout


def test_the_search_finds_the_servers_capacity(enter):
    port = enter(echo_server(delay_s=0.005))
    # Four halvings of 640/s are within the server's capacity, and each gives a whole number of requests in 0.3 s.
    value = result(*against(port), "--search", 640, "--search-steps", 6, "--seconds", 0.3, "--warmup-ms", 50, "--connect-s", 1)
    assert len(value["search"]) == 6
    assert 20 <= value["rate"]["wanted"] <= 200

# SPDX-License-Identifier: Apache-2.0
"""Runs those commands of the performance engineer's path that need no NIC."""
import json
import os
import re

import pytest

from harness import build, guides, timing
from harness.common import run
from integration.docs.test_tutorials import follow_page

# The nodes take hugepages if the host has some, and load/test_peer_loss.py counts the free pages.
pytestmark = pytest.mark.xdist_group("hugepages")
# All that follows the heading of a run at a fixed rate, or of a sweep.
RESULTS_UNDER_LOAD = r"(?s:(?<=open loop, no window)\n.*|(?<=ideal)\n.*)"
TYPIST = 'while read -r line; do sleep 1; echo "$line"; done <typed'


@timing.has_bounds
def test_path(tmp_path, monkeypatch):
    pytest.importorskip("matplotlib")
    monkeypatch.setenv("PATH", str(build.ROOT / "tools"), prepend=os.pathsep)
    page = (build.ROOT / "docs/paths/performance.md").read_text()
    (tmp_path / "typed").write_text("".join(re.findall(r"^ringperf> (.*\n)", page, re.M)))
    page = page.replace(" -- -i\n", f" -- -i < <({TYPIST if timing.is_checked() else 'cat typed'})\n")
    if not timing.is_checked():
        # Without pauses, the shell can stop before it has sent a frame.
        page = page.replace("<!-- stays: txonly", "<!-- varies: [\\d.]+|Gbit/s(\\n.*on the wire.*)? -->\n<!-- stays: txonly")
        # A busy machine misses the rate of the frames, and saturates the first load, which leaves nothing to plot.
        page = page.replace("\nslowdown.svg\n", " >/dev/null\n")
        page = re.sub(r"^\$ (ringperf udp|plot) .*", r"\g<0> || [ $? = 1 ]", page, flags=re.M)
        page = page.replace("-->\n```", f"-->\n<!-- varies: {RESULTS_UNDER_LOAD} -->\n```")

    follow_page(tmp_path, page)

    sweeps = [json.loads((tmp_path / name).read_text())["sweep"] for name in ("dpdk.json", "kernel.json")]
    assert (tmp_path / "slowdown.svg").exists() or any(sweep["points"][0]["saturated"] for sweep in sweeps)


@pytest.mark.timing
def test_round_trips_in_the_reference(tmp_path, monkeypatch, netns):
    """The page's command fails unless it reaches its rate, for which both ends need a CPU of their own."""
    pytest.importorskip("matplotlib")
    monkeypatch.setenv("PATH", os.path.dirname(build.program("ringperf")), prepend=os.pathsep)
    commands = guides.block("reference/performance.md", "rr.json").replace("ringperf-plot", str(build.ROOT / "tools/plot"))

    run("bash", "-ec", f"trap 'kill $!' EXIT\n{commands}", cwd=tmp_path)

    assert "<svg" in (tmp_path / "rr.svg").read_text()


def test_no_mark_accepts_results_of_zero():
    """A run that has moved nothing must not pass for the page's output."""
    for command, expected in guides.steps((build.ROOT / "docs/paths/performance.md").read_text()):
        if command.startswith("ringperf") and expected.text:
            heading, _, results = expected.text.partition("\n")
            # The settings and the loads have fewer digits, and stay.
            zeros = re.sub(r"\b\d+\.\d\d\b|\b\d{4,}\b", "0", results)
            assert guides.matches(command, expected, expected.text)
            assert not guides.matches(command, expected, f"{heading}\n{zeros}"), command

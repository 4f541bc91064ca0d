# SPDX-License-Identifier: Apache-2.0
"""Checks the GitHub workflow with actionlint, and that its tests gate a release."""
import pytest
import yaml

from harness import long_parts
from harness.common import need, run
from lint import tree

WORKFLOW = tree.ROOT / ".github/workflows/ci.yml"


@pytest.mark.style
def test_workflow():
    need("actionlint")
    run("actionlint", WORKFLOW)


@pytest.mark.style
def test_a_tag_publishes_only_what_has_passed():
    jobs = yaml.safe_load(WORKFLOW.read_text())["jobs"]
    assert jobs["publish"]["needs"] == "release" and "if" not in jobs["publish"]
    assert {"check", "long"} <= set(jobs["release"]["needs"])
    assert "github.ref_type == 'tag'" in jobs["long"]["if"]
    assert jobs["long"]["strategy"]["matrix"]["part"] == [*long_parts.NAMES, "sanitizers", "fuzz"]
    assert jobs["long"]["continue-on-error"] == "${{ matrix.part == 'timing' }}"

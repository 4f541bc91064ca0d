# SPDX-License-Identifier: Apache-2.0
"""Checks that the next release can still be built, and that no new setting bypasses the cluster version."""
import re

import pytest

from integration.upgrade import next_release
from lint import tree


def test_edits_of_next_release_apply():
    assert next_release.edited_sources()


@pytest.mark.parametrize("path, pattern, count", [
    ("lib/model/record.c", r'rp_span_is\(f->name, "(\w+)"', 24),
    ("lib/catalog/quota.h", r'\bX\((\w+), "', 5),
    ("lib/catalog/policy.h", r'\bX\((\w+), "', 8),
], ids=["settings of consumers and dispatchers", "quota resources", "choices of queue settings"])
def test_settings_without_version_column(path, pattern, count):
    names = set(re.findall(pattern, (tree.ROOT / path).read_text()))
    assert len(names) == count, (f"an older node ignores a new setting of {path}; refuse the setting unless "
                                 "rp_catalog_has_version() allows it, and then update the count")

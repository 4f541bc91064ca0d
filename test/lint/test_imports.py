# SPDX-License-Identifier: Apache-2.0
"""Checks that each module of the status page imports the functions of other modules that it calls.

A browser reports a missing import only when the call runs, and the tests with a browser are in the long tier.
"""
import re

from lint import tree


def test_imports():
    modules = {path: path.read_text() for path in tree.folder_files("node/admin/status_page", "*.js")}
    exported = set(re.findall(r"^export (?:async )?(?:function|const|class) (\w+)", "\n".join(modules.values()), re.M))
    assert exported
    for path, text in modules.items():
        known = set(re.findall(r"\w+", " ".join(re.findall(r"^import \{(.*?)\}", text, re.M | re.S))))
        known |= set(re.findall(r"\b(?:function|const|let|class) (\w+)", text))
        missing = [name for name in exported - known if re.search(rf"(?<![\w.]){name}\(", text)]
        assert not missing, f"{path} calls functions that it does not import"

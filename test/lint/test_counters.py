# SPDX-License-Identifier: Apache-2.0
"""Checks that drop_reason.def lists every counter whose name says "drop", and that each of its entries exists."""
import re

from harness import metric_names
from lint import tree

# These counters count keys of the store, not frames or messages.
NOT_FRAMES = {("repl", "resync_keys_dropped"), ("repl", "tombstones_dropped")}
DROP = re.compile(r"(^|_)(drop|drops|dropped)(_|$)")


def test_drop_reasons():
    counters, faults = set(), []
    for path in tree.files("*.h", "*.def", under=["lib"]):
        text = tree.without_comments(path.read_text())
        module = tree.counter_module(path)
        if path.name.endswith("_counters.def"):
            counters |= {(module, n) for n in re.findall(r"^(?:[XY]|RP_\w+)\((\w+),", text, re.M)}
        for listing in re.findall(r"#define RP_\w+_COUNTERS\(X\)((?:[^\n]*\\\n)*[^\n]*)", text):
            counters |= {(module, n) for n in re.findall(r"\bX\((\w+)", listing)}

    registry = re.findall(r"^X\((\w+),\s*(\w+),\s*(\w+)\)",
                          (tree.LIB / "base/stats" / "drop_reason.def").read_text(), re.M)
    registered = {(m, c) for m, c, _ in registry}
    if len(registered) != len(registry):
        faults.append("lib/base/stats/drop_reason.def: an entry appears twice")
    for module, name in sorted(registered - counters):
        faults.append(f"lib/base/stats/drop_reason.def: {module} counts no {name}")
    for module, name in sorted(counters - registered - NOT_FRAMES):
        if DROP.search(name):
            faults.append(f"lib/{module}: {name} counts drops and is not in lib/base/stats/drop_reason.def")
    # `ringpostctl show drops` finds each counter by the name of its metric.
    metrics = metric_names.every()
    for module, name in sorted(registered):
        if f"ringpost_{module}_{name}" not in metrics:
            faults.append(f"lib/base/stats/drop_reason.def: there is no metric ringpost_{module}_{name}")
    assert not faults, "\n".join(faults)
    assert counters

#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Checks that every refusal reason, down reason and counter of the links is produced by lib/ and asserted by a unit
test.

The reasons that come from the network must also appear in an integration test.
"""
import re

import tree

# The values that need no assertion, with the reason.
ELSEWHERE = {
    "DOWN_INCOMPLETE": "a bundle that was never up does not go down; `incomplete` counts it",
    "REFUSAL_NONE": "no refusal",
}
# The texts that each integration test must look for.
NODES = {
    "links/links.py": ["links.per_peer differs", "TLS", "the secret is wrong"],
    "links/links_cut.py": ["timeout", "no heartbeat within links.dead_after_ms",
                     "handshake_limit", "malformed", "unknown_version",
                     "tls_mismatch", "closed_early"],
    "load/rotate.py": ["the secret is wrong", "link_secret_previous"],
    "security/peer_trust.py": ["another cluster"],
}


def listed(path, macro):
    text = tree.without_comments((tree.ROOT / path).read_text())
    body = re.search(r"#define %s\(X\)((?:[^\n]*\\\n)*[^\n]*)" % macro, text).group(1)
    return re.findall(r"\bX\((\w+)", body)


def assertions(folders):
    """Returns the text of all assertions in the unit tests of these folders."""
    found = []
    for path in tree.files("*.c", "*.h", under=folders):
        text = tree.without_comments(path.read_text())
        found += re.findall(r"\bassert_\w+\((?:[^;]|\n)*;", text)
        # Also include the rows of tables that a loop asserts.
        found += re.findall(r"^\s*\{?RP_LINK_\w+[^;\n]*\}?,.*$", text, re.M)
        found += re.findall(r"= \{RP_LINK_REFUSAL_(?:[^;]|\n)*;", text)
        found += re.findall(r"^\s*\{RP_CLOSE_\w+, RP_LINK_DOWN_\w+\},$", text, re.M)
    return "\n".join(found)


faults, checked = [], 0
link = assertions(["test/unit/cluster/link", "test/unit/net/ktcp"])
code = "\n".join(tree.without_comments(p.read_text()) for p in tree.files("*.c", under=["lib/cluster/link", "lib/net/ktcp"]))
for kind, macro in (("DOWN", "RP_LINK_DOWNS"), ("REFUSAL", "RP_LINK_REFUSALS")):
    for name in listed("lib/cluster/link/link.h", macro):
        checked += 1
        whole = f"RP_LINK_{kind}_{name}"
        if not re.search(rf"\b{whole}\b", code):
            faults.append(f"lib/cluster/link: no code produces {whole}")
        if f"{kind}_{name}" not in ELSEWHERE and not re.search(rf"\b{whole}\b", link):
            faults.append(f"test/unit/cluster/link: no assertion names {whole}")
for path, macro in (("lib/cluster/link/link.h", "RP_LINK_COUNTERS"), ("lib/net/ktcp/ktcp.h", "RP_KTCP_COUNTERS")):
    for name in listed(path, macro):
        checked += 1
        if not re.search(rf"counters\.{name}\b", code):
            faults.append(f"{path}: nothing counts {name}")
        if not re.search(rf"(?:->|, ){name}\b", link):
            faults.append(f"test/unit: no assertion names the counter {name} of {path}")
for program, texts in NODES.items():
    path = tree.ROOT / "test/integration" / program
    for text in texts:
        checked += 1
        if not path.exists() or text not in path.read_text():
            faults.append(f"test/integration/{program}: does not look for {text!r}")
tree.verdict("link_tests", faults, checked=checked)

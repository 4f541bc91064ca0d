# SPDX-License-Identifier: Apache-2.0
"""Helpers for the tests that compare the NATS listener with nats-server. RP_SEED selects their operations.

Every place that tolerates a difference calls differs() with the name under which nats-differences.md describes
that difference. A test fails unless both lists of names are the same.
"""
import contextlib
import os
import re
import tempfile

from clients.programs import Program, nats_tool
from harness import build
from harness.ports import free_port

SEED = int(os.environ.get("RP_SEED", "1"))
tolerated = set()


def differs(name):
    tolerated.add(name)


def documented(heading):
    """Returns the names of the differences in a section of that page."""
    section = (build.ROOT / "test/clients/nats-differences.md").read_text().split(heading)[1].split("\n#")[0]
    return set(re.findall(r"^\| `([a-z-]+)` \|", section, re.M))


@contextlib.contextmanager
def nats_server():
    """Starts nats-server, and yields its address."""
    port = str(free_port())
    with Program(nats_tool("nats-server"), "-js", "-a", "127.0.0.1", "-p", port, "-sd", tempfile.mkdtemp()):
        yield f"127.0.0.1:{port}"

# SPDX-License-Identifier: Apache-2.0
"""Counts what a node spends on the TLS records of small jobs. The counts do not depend on the machine's load."""
import pathlib
import re

import pytest

from harness import build
from harness.cluster import Cluster
from harness.common import need, run, skip
from harness.nats_wire import connect, frame, with_listeners

JOBS = 200
# A block from the thread's cache takes a few hundred instructions, and a block from the arena takes thousands.
ALLOCATOR_INSTRUCTIONS_MAX = 6000


def own_instructions(profile, library):
    """Adds up the costs of a library's functions, without those of the functions that they call."""
    profile = re.sub(r"^calls=.*\n.*\n", "", profile, flags=re.M)
    parts = [part for part in profile.split("\nob=") if library in part.partition("\n")[0]]
    return sum(int(cost) for part in parts for cost in re.findall(r"^[-+*\d]+ (\d+)", part, re.M))


@pytest.mark.long
def test_a_record_takes_one_read_and_a_cached_buffer(start, ca):
    need("valgrind")
    if build.is_sanitized():
        skip("valgrind cannot run a build with sanitizers")
    cluster = with_listeners(Cluster(nodes=1, config={"tls": ca.server_options()}), "tls: true")
    node, = cluster.nodes
    node.launcher = ["valgrind", "--tool=callgrind", "--fair-sched=try", "--instr-atstart=no", "--compress-strings=no",
                     "--separate-threads=yes", "--callgrind-out-file=profile"]
    start(cluster)
    worker, requester = (connect(node.nats, tls=ca.context()) for _ in range(2))
    worker.subscribe("$RP.JOB.q", "workers")
    requester.subscribe("_INBOX.r")

    run("vgdb", f"--pid={node.process.pid}", "instrumentation", "on")
    for _ in range(JOBS):
        requester.send(frame("$RP.JOB.q", "ping", "_INBOX.r"))
        worker.send(frame(worker.take("sub").reply, "pong"))
        assert requester.take("sub").data == b"pong"
    run("vgdb", f"--pid={node.process.pid}", "dump")
    node.kill()

    shard, = [text for path in pathlib.Path(node.dir).glob("profile.*") if "fn=SSL_read" in (text := path.read_text())]
    reads = sum(map(int, re.findall(r"^cfn=SSL_read\S*\ncalls=(\d+)", shard, re.M)))
    # The clients also answer a few PINGs.
    assert 2 <= reads / JOBS < 2.5
    assert own_instructions(shard, "libjemalloc") / JOBS < ALLOCATOR_INSTRUCTIONS_MAX

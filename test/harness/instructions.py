# SPDX-License-Identifier: Apache-2.0
"""Counts instructions with callgrind, for the regression tests."""
import os
import pathlib
import re
import tempfile

from harness.common import need, run

# The operations of tcp_cost and of message_cost. Maps a description to (the program's mode, a number of operations).
MODES = {
    "tcp": {
        "request and reply of 64 bytes, both ends": ("rr", 5000),
        "request and reply of 64 bytes with checksum offloads, both ends": ("rr-offload", 5000),
        "full segment sent and received": ("stream", 5000),
    },
    "messages": {
        "engine only: a message between two nodes, both ends": ("deliver", 25600),
        "engine only: a message within one node": ("deliver-alone", 25600),
        "engine only: a request and its reply between two nodes, both ends": ("rr", 4000),
    },
}

# Maps a scenario of test/unit/queue/scaling.c to (a small count, a large count, the highest ratio of their costs).
SCENARIOS = {
    "close": (10, 4000, 1.25),
    "needs": (10, 4000, 1.25),
    "match": (10, 4000, 1.25),
    "busy": (10, 10000, 1.25),
    "prefixes": (0, 1000, 1.5),
    "patterns": (0, 1000, 1.5),
    "caps": (0, 1000, 1.5),
    "shared": (0, 1000, 1.5),
    "sets": (0, 1000, 1.5),
    "rejected": (0, 4000, 1.5),
    "delayed": (0, 4000, 1.25),
    "groups": (10, 20000, 1.5),
    "delays": (10, 20000, 1.5),
    "chunks": (0, 10000, 1.5),
    "leave": (0, 10000, 1.5),
    "status": (1000, 50000, 1.1),
    "outcomes": (10, 20000, 1.25),
}


def callgrind(*words):
    """Runs callgrind for a program that starts the instrumentation itself, and returns the CompletedProcess."""
    need("valgrind")
    # With meson's MALLOC_PERTURB_, the counts would include the filling of every allocated and freed block.
    env = {name: value for name, value in os.environ.items() if name != "MALLOC_PERTURB_"}
    return run("valgrind", "--tool=callgrind", "--fair-sched=try", "--instr-atstart=no", *words, env=env, timeout=600)


def cost(program, mode, n):
    """Returns the instructions of one operation, accurate to an instruction or two.

    The program runs on a virtual clock, with n and with 2n operations, and the difference counts.
    """
    def count(operations):
        report = callgrind("--callgrind-out-file=/dev/null", program, "steps", mode, operations).stderr
        return int(re.search(r"Collected : (\d+)", report)[1])

    once, twice = count(n), count(2 * n)
    assert twice > once, f"{program} was built without valgrind/callgrind.h"
    return round((twice - once) / n, 1)


def profiles(program, runs, *options):
    """Runs queue_scaling for each (scenario, count). Returns the instructions in each part of each run's profile."""
    with tempfile.TemporaryDirectory() as folder:
        pids = callgrind("--toggle-collect=measure*", f"--callgrind-out-file={folder}/%p", *options, program,
                         *(word for pair in runs for word in pair)).stdout.split()
        texts = [pathlib.Path(folder, pid).read_bytes() for pid in pids]
    parts = [[int(n) for n in re.findall(rb"^totals: (\d+)", text, re.M)] for text in texts]
    assert len(parts) == len(runs) and all(any(counts) for counts in parts)
    return dict(zip(runs, parts))


def growth(program, scenarios):
    """Returns, for each scenario, how many times more instructions its large count needs than its small count."""
    parts = profiles(program, [(name, count) for name in scenarios for count in SCENARIOS[name][:2]])
    ratios = {}
    for name in scenarios:
        small, large, _ = SCENARIOS[name]
        ratios[name] = sum(parts[name, large]) / sum(parts[name, small])
    return ratios

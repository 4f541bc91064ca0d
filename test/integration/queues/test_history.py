# SPDX-License-Identifier: Apache-2.0
"""Checks the history of clients through drains and faults. RP_SEED selects the disturbances."""
import os

import pytest

from harness import history
from harness.namespaces import NamespaceCluster

LONG = [pytest.mark.long, pytest.mark.timeout(3600)]


@pytest.mark.repetition(keep=["faults-3"])
@pytest.mark.parametrize("scenario, rounds", [
    ("graceful", 1), ("faults", 3), pytest.param("graceful", 10, marks=LONG), pytest.param("faults", 10, marks=LONG),
    pytest.param("drains", 15, marks=LONG)])
def test_history(enter, scenario, rounds):
    seed = int(os.environ.get("RP_SEED", 1))
    print("seed", seed)
    strict = scenario != "faults"
    # A slow machine must not turn a graceful disturbance into a failure.
    timeout_ms = 30000 if strict else 1000
    config = {"links": {"dead_after_ms": timeout_ms}, "stop": {"grace_ms": 30000}}
    cluster = enter(NamespaceCluster(3, config, resume_ms=timeout_ms))
    cluster.enter_hub()
    cluster.join()
    run = history.Run(cluster, strict, seed)
    try:
        for number in range(rounds):
            run.round(scenario, number)
    finally:
        run.load.finished, run.load.producing = True, False

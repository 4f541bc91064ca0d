# SPDX-License-Identifier: Apache-2.0
"""Checks what is particular to the Go SDK. test_conformance.py covers the rest."""
import os

import pytest

from clients.programs import DOWNLOADS, HERE, Program, functions_python
from harness import toolchains
from harness.cluster import LONG_RESUME_MS, SHORT_RESUME_MS
from harness.common import run
from harness.nats_wire import make_cluster, with_listeners
from harness.secure_cluster import PASSWORD, SecureCluster

pytestmark = DOWNLOADS

TESTS = "test/clients/sdk/go"


def test_vet():
    # Vetting the SDK's own folder also compiles the examples.
    for folder in ("lib/sdk/go", "lib/sdk/go/internal/codec", TESTS, "tools/benchlib/httpload", "tools/benchlib/jobload", "tools/benchlib/storm"):
        toolchains.go(folder, "vet", ".")


# The race detector needs a second build of Go's standard library.
@pytest.mark.parametrize("race", [pytest.param(False, id="plain"), pytest.param(True, id="race", marks=pytest.mark.long)])
def test_cases(start, tmp_path, race):
    program = tmp_path / "cases"
    toolchains.go(TESTS, "test", f"-race={race}", "-vet=off", "-c", "-o", program, CGO_ENABLED="1" if race else "0")
    policies = [{"match": "impatient-*", "resume_ms": SHORT_RESUME_MS}, {"match": "timed-*", "ack_timeout_ms": 1000},
                {"match": "letters", "dead_letter": "letters-dead"}]
    node, = start(make_cluster(resume_ms=LONG_RESUME_MS, queues={"policies": policies})).nodes
    run(program, "-test.timeout=5m", env={"RP_NATS": node.nats}, timeout=400)


def test_functions_with_python(enter, start, tmp_path):
    """Both SDKs take the node, its authority and the login from the environment."""
    program = tmp_path / "cases"
    toolchains.go(TESTS, "test", "-vet=off", "-c", "-o", program, "./functions")
    cluster = start(with_listeners(SecureCluster(nodes=1)))
    env = dict(os.environ, RINGPOST_SERVERS=f"tls://{cluster.nodes[0].nats}", RINGPOST_CACERT=str(cluster.ca),
               RINGPOST_USER="root", RINGPOST_PASSWORD=PASSWORD, PYTHONDONTWRITEBYTECODE="1")
    enter(Program(functions_python(), "-m", "ringpost", "worker", "mixed_programs:app", "--queue=python", "--queue=python-double",
                  cwd=HERE / "sdk", env=env))
    run(program, "-test.timeout=5m", cwd=HERE / "sdk", env=env, timeout=400)

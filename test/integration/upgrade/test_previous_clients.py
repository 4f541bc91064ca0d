# SPDX-License-Identifier: Apache-2.0
"""Runs the SDKs, libringpost and ringpost-http of the previous release against nodes of this build."""
import functools
import http.server
import json
import os
import threading

import pytest

from clients.programs import DOWNLOADS
from clients.sdk.drivers import DRIVERS
from clients.sdk.test_conformance import CASES, Pairing
from harness import build, http_proxy, toolchains
from harness.cluster import LONG_RESUME_MS, SHORT_RESUME_MS, Cluster
from harness.common import run, wait_until
from harness.libringpost import with_sockets
from harness.nats_wire import make_cluster, with_listeners
from harness.ports import free_port
from integration.upgrade.previous_release import CLIENTS, SDK_TESTS, c_driver, python, sources

pytestmark = [pytest.mark.long, pytest.mark.xdist_group("previous-release"), *DOWNLOADS]

OLD_DRIVERS = {name: CLIENTS[name] for name in DRIVERS} | {"c with the new library": lambda: c_driver(build.folder())}


@pytest.mark.parametrize("driver", OLD_DRIVERS)
def test_conformance(start, driver):
    """An old requester works with a new worker, and a new requester with an old worker."""
    old = driver.split()[0]
    commands = {old: OLD_DRIVERS[driver](), "new": DRIVERS["python"]()}
    cluster = start(with_sockets(with_listeners(Cluster(resume_ms=LONG_RESUME_MS, in_memory=True))))
    near, far = cluster.nodes
    for requester, worker in ((old, "new"), ("new", old)):
        with Pairing(commands, cluster, (requester, near), (worker, far)) as pairing:
            for case in CASES:
                case(pairing)


def test_tasks_in_python(start):
    node, = start(make_cluster()).nodes
    env = dict(os.environ, RP_URL=f"nats://{node.nats}", RP_FREE_PORT=str(free_port()), PYTEST_ADDOPTS="")
    run(python(), "-m", "pytest", "-c", os.devnull, "--noconftest", "-p", "no:cacheprovider", "--asyncio-mode=auto", "--tb=short",
        "-k", "task or result or submission", sources() / SDK_TESTS / "python_cases.py", env=env, timeout=900)


def test_cases_of_go(start, tmp_path):
    toolchains.go(sources() / SDK_TESTS / "go", "test", "-vet=off", "-c", "-o", tmp_path / "cases")
    policies = [{"match": "impatient-*", "resume_ms": SHORT_RESUME_MS}, {"match": "timed-*", "ack_timeout_ms": 1000},
                {"match": "letters", "dead_letter": "letters-dead"}]
    # One old case takes the client's question about the Raft leader for a published message.
    node, = start(make_cluster(resume_ms=LONG_RESUME_MS, queues={"policies": policies}, in_memory=True)).nodes
    run(tmp_path / "cases", "-test.timeout=5m", env={"RP_NATS": node.nats}, timeout=400)


@pytest.mark.parametrize("old_side", ["serve", "work"])
def test_ringpost_http(start, enter, tmp_path, old_side):
    def curl(*words):
        return run("curl", "-sS", "--fail-with-body", "--noproxy", "*", *words).stdout

    paths = dict.fromkeys(("serve", "work"), http_proxy.program())
    paths[old_side] = CLIENTS["http"]()
    page = "pizza" * 100_000
    (tmp_path / "page").write_text(page)
    handler = functools.partial(http.server.SimpleHTTPRequestHandler, directory=tmp_path)
    server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), handler)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    node, = start(make_cluster()).nodes
    enter(http_proxy.Relay(paths["work"], node.nats, "web", f"http://127.0.0.1:{server.server_port}"))
    door = enter(http_proxy.FrontDoor(paths["serve"], node.nats, "--queue=web"))
    wait_until("the relay is ready", lambda: curl(f"{door.url}/q/web/"))

    assert curl(f"{door.url}/q/web/page") == page
    task = json.loads(curl("-H", "Prefer: respond-async", f"{door.url}/q/web/page"))
    assert curl("-H", "Prefer: wait=60", door.url + task["url"]) == page

# SPDX-License-Identifier: Apache-2.0
"""Large requests and results: the sizes that pass, and the uploads that wait."""
import os
from concurrent.futures import ThreadPoolExecutor

import pytest

from clients.programs import DOWNLOADS
from harness.cluster import Cluster
from harness.common import MIB, wait_until
from harness.large_paths import same
from harness.nats_wire import with_listeners
from integration.http.rig import GATE, OK, Call, Rig, Script, fetch, whole
from integration.http.test_tasks import ASYNC, outcome, submit

pytestmark = DOWNLOADS


@pytest.mark.parametrize("mib, config", [
    (8, {}), pytest.param(32, {"limits": {"message_bytes": "33 MiB"}}, marks=pytest.mark.long)])
def test_the_largest_bodies_and_results_cross_nodes(enter, program, start, mib, config):
    rig = Rig(enter, program, start(with_listeners(Cluster(nodes=2, resume_ms=None, config=config))))
    server, door = rig.server(), rig.door("--queue=python", "--queue=go", node=rig.cluster.nodes[1])
    body, padding = b"- echo\n".ljust(mib * MIB, b"x"), "p" * 30000
    fields = {"X-Padding": padding, **Script(whole(200, body, f"X-Padding: {padding}")).fields}
    for sdk in "python", "go":
        rig.sdk_worker(sdk, sdk)
    for target in "/q/q/", "/jobs/python", "/jobs/go":
        same(fetch(door, target, fields, body).body, body)
        same(outcome(door, submit(door, target, fields, body)).body, body)
    assert [request.body == body for request in server.requests()] == [True, True]


def test_uploads_wait_for_memory_and_small_requests_pass(rig):
    server, door = rig.server("--slots=2"), rig.door("--memory-mib=16")
    held, body = Script(GATE, whole()), os.urandom(2 * MIB)
    first = Call(door, "/q/q/first", held.fields, body)
    server.wait_request("/first")
    assert fetch(door, "/q/q/", {"Ringpost-Timeout-Ms": "100"}, body).error == (429, "OVERLOADED")
    assert "--memory-mib" in fetch(door, "/q/q/", {"Ringpost-Timeout-Ms": "100"}, iter([body])).message
    with ThreadPoolExecutor(10) as pool:
        # An iterator gives a body of unknown length.
        uploads = [pool.submit(fetch, door, "/q/q/", body=data) for _ in range(5) for data in (body, iter([body]))]
        assert fetch(door, "/q/q/small", body=b"small").result == OK
        assert server.targets() == ["/first", "/small"]
        held.open()
        assert [upload.result().result for upload in uploads] == [OK] * 10
    assert first.reply().result == OK
    assert sum(request.body == body for request in server.requests()) == 11


@pytest.mark.parametrize("option", ["queue_bytes", "queue_memory_bytes"])
def test_uploads_wait_for_a_full_queue(enter, program, start, option):
    rig = Rig(enter, program, start(with_listeners(Cluster(nodes=1, resume_ms=None, config={"limits": {option: "4 MiB"}}))))
    server, door, held = rig.server("--slots=8"), rig.door(), Script(GATE, whole())
    with ThreadPoolExecutor(10) as pool:
        uploads = [pool.submit(fetch, door, "/q/q/", held.fields, bytes(MIB)) for _ in range(10)]
        wait_until("the queue has refused uploads", lambda: rig.node.stat("queue_refusals") >= 10)
        assert fetch(door, "/q/q/", body=b"small").result == OK
        assert fetch(door, "/q/q/", ASYNC, bytes(MIB)).error == (429, "OVERLOADED")
        held.open()
        assert [upload.result().status for upload in uploads] == [200] * 10
    wait_until("each request has run once", lambda: len(server.requests()) == 11)

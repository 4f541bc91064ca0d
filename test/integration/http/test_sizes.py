# SPDX-License-Identifier: Apache-2.0
"""Large requests and results: the sizes that pass, and the uploads that wait."""
import json
import os
from concurrent.futures import ThreadPoolExecutor

import pytest

from clients.programs import DOWNLOADS
from harness.cluster import Cluster
from harness.common import KIB, MIB, wait_until
from harness.large_paths import same
from harness.nats_wire import with_listeners
from integration.http.rig import GATE, OK, Call, Rig, Script, fetch, whole
from integration.http.test_tasks import ASYNC, outcome, submit

pytestmark = DOWNLOADS

# So many bodies of image_request() exceed the share of one model.
UPLOADS = 16


@pytest.mark.parametrize("mib, config", [
    (8, {}), pytest.param(32, {"limits": {"message_bytes": "33 MiB"}}, marks=pytest.mark.long)])
def test_the_largest_bodies_and_results_cross_nodes(enter, program, start, mib, config):
    rig = Rig(enter, program, start(with_listeners(Cluster(nodes=2, resume_ms=None, config=config, in_memory=True))))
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


def image_request(model, order):
    """Returns a body that needs a turn at a front door with 16 MiB. `order` has the names of its members."""
    members = {"model": model, "image": "x" * (600 * KIB)}
    return json.dumps({name: members[name] for name in order})


def test_uploads_for_a_cold_model_wait_unread_and_others_pass(rig):
    rig.server()
    door, order = rig.door("--model=q", "--model=cold", "--memory-mib=16"), ("model", "image")
    with ThreadPoolExecutor(UPLOADS) as pool:
        uploads = [pool.submit(fetch, door, "/v1/completions", body=image_request("cold", order)) for _ in range(UPLOADS)]
        wait_until("the cold model has used its turns", lambda: door.metric("requests_active", queue="cold") >= 2)
        assert fetch(door, "/v1/completions", body=image_request("q", order)).result == OK
        assert fetch(door, "/q/q/", body=image_request("q", order)).result == OK
        rig.server(queue="cold")
        assert [upload.result().result for upload in uploads] == [OK] * UPLOADS


@pytest.mark.repetition
def test_uploads_that_name_a_cold_model_last_are_refused_beyond_its_share(rig):
    rig.server()
    door, order = rig.door("--model=q", "--model=cold", "--memory-mib=16"), ("image", "model")
    with ThreadPoolExecutor(UPLOADS) as pool:
        uploads = [pool.submit(fetch, door, "/v1/completions", body=image_request("cold", order)) for _ in range(UPLOADS)]
        wait_until("each upload waits in the queue or is refused",
                   lambda: door.metric("requests_active", queue="cold") + door.metric("requests_total", status=429) == UPLOADS)
        assert fetch(door, "/v1/completions", body=image_request("q", order)).result == OK
        rig.server(queue="cold")
        replies = [upload.result() for upload in uploads]
    assert {reply.error for reply in replies} == {(200, None), (429, "OVERLOADED")}
    assert all('queue "cold"' in reply.message for reply in replies if reply.status == 429)


def test_small_requests_for_a_cold_model_leave_memory_for_others(rig):
    rig.server()
    door = rig.door("--queue=cold", "--memory-mib=16")
    # The memory has space for 256 requests.
    calls = []
    while not door.metric("requests_total", status=429):
        calls += [Call(door, "/q/cold/") for _ in range(16)]
        wait_until("each request waits or is refused",
                   lambda: door.metric("requests_active") + door.metric("requests_total") == len(calls))
    assert fetch(door, "/q/q/").result == OK


def test_a_reloaded_size_limit_needs_no_restart(enter, program, start):
    rig = Rig(enter, program, start(with_listeners(Cluster(nodes=1, resume_ms=None))))
    rig.node.reload(limits={"message_bytes": "1 MiB"})
    server, door, body = rig.server(), rig.door(), bytes(2 * MIB)
    wait_until("the body is too large", lambda: fetch(door, "/q/q/", body=body).status == 413)
    rig.node.reload(limits={"message_bytes": "3 MiB"})
    wait_until("the body passes", lambda: fetch(door, "/q/q/", body=body).result == OK)
    assert server.requests()[-1].body == body
    large = Script(whole(200, body))
    wait_until("the relay stores a large result", lambda: outcome(door, submit(door, "/q/q/", large.fields)).body == body)


@pytest.mark.repetition(keep=["queue_bytes"])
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

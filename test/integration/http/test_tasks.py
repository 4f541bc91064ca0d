# SPDX-License-Identifier: Apache-2.0
"""Requests with `Prefer: respond-async`, which become tasks, and the URLs of those tasks."""
import hashlib
import json
import re
import select

import psutil
import pytest

from clients.programs import DOWNLOADS
from harness.common import MIB, WAIT_S, wait_until
from harness.shell import Shell
from integration.http.rig import CLOSE, GATE, OK, Call, Rig, Script, chunk, curl, fetch, head, whole
from integration.http.test_safety import key, secret, write_keys
from integration.tasks.test_sick_workers import next_task, task_worker
from modules.nats.job_clients import worker
from modules.nats.test_raft import make_raft_cluster

pytestmark = DOWNLOADS

ASYNC = {"Prefer": "respond-async"}
WAIT = {"Prefer": "wait=60"}
STATE = "Ringpost-Task-State"


def submit(door, target, fields=None, *arguments, **options):
    """Returns the URL of a new task."""
    reply = fetch(door, target, {**ASYNC, **(fields or {})}, *arguments, **options)
    assert (reply.status, reply.fields["Preference-Applied"]) == (202, "respond-async"), reply.body
    assert options.get("method") == "HEAD" or json.loads(reply.body)["url"] == reply.fields["Location"]
    return reply.fields["Location"]


def outcome(door, url, fields=None):
    return fetch(door, url, {**WAIT, **(fields or {})})


def state(reply):
    described = json.loads(reply.body)
    assert described["state"] == reply.fields[STATE]
    return reply.status, described["state"], described["attempt"]


def test_a_stored_response_is_not_compressed_for_its_submitter(rig):
    server, door = rig.server(), rig.door()
    url = submit(door, "/q/q/", {"Accept-Encoding": "gzip, br", **Script(whole(200, b"page")).fields})
    assert outcome(door, url).result == (200, b"page")
    request, = server.requests()
    assert request.field("Accept-Encoding") == "identity"


def test_any_front_door_gives_the_state_and_the_stored_response(rig):
    first = rig.door()
    script = Script(GATE, whole(202, b"made", "Set-Cookie: a=1", "Set-Cookie: b=2", f"{STATE}: running",
                                "Access-Control-Expose-Headers: X-Own"))
    url = submit(first, "/q/q/make?size=2", {"Prefer": "return=minimal, Respond-Async, wait=5", **script.fields}, "pizza")
    assert state(fetch(first, url)) == (202, "waiting", 0)
    assert first.stop() == 0

    server, door = rig.server(), rig.door("--origin=https://app.example")
    server.wait_request("/make?size=2")
    assert state(fetch(door, url, {"Prefer": "wait=1"})) == (202, "running", 1)
    waiting = Call(door, url, WAIT)
    script.open()
    for reply in (waiting.reply(), fetch(door, url, {"Origin": "https://app.example"})):
        assert (reply.result, reply.fields.get_all(STATE)) == ((202, b"made"), ["succeeded"])
        assert (reply.fields.get_all("Set-Cookie"), reply.fields["Cache-Control"]) == (["a=1", "b=2"], "no-store")
    assert reply.fields["Access-Control-Allow-Origin"] == "https://app.example"
    assert reply.fields.get_all("Access-Control-Expose-Headers") == ["X-Own", STATE]
    request, = server.requests()
    assert (request.method, request.body, request.field("Prefer")) == ("POST", b"pizza", "return=minimal")

    door.wait_metric("requests_total", 3, queue="q", status="202")
    wait_until("the log has all requests", lambda: len(door.access_log()) == 3)
    assert {(line["path"], line["task"]) for line in door.access_log()} == {("/tasks/", first.access_log()[0]["task"])}
    for wrong in (url + "x", url + "/x", url.replace("/q/q/", "/jobs/q/"), url.replace("/q/q/", "/q/other/")):
        assert fetch(door, wrong).error == (404, "NOT_FOUND")
    assert fetch(door, url, body="").error == (405, "INVALID_ARGUMENT")


def test_the_state_has_the_progress(rig):
    door = rig.door()
    url = submit(door, "/jobs/q", None, "pizza")
    session = task_worker(rig.node)
    session.command(f"progress.{next_task(session)[0]}", b"in the oven")
    wait_until("the state has the value", lambda: json.loads(fetch(door, url).body).get("progress") == "in the oven")


def check_only_the_log_has(door, reply, text):
    assert text not in f"{reply.fields}{reply.body}"
    request_id = re.search(r"under the id (\S+)$", reply.message)[1]
    wait_until(f"the log has {text}", lambda: re.search(f"id={request_id} .*{text}", door.log_text()))


@pytest.mark.parametrize("sdk", ["python", "go"])
def test_only_the_log_has_the_text_of_an_exception(rig, sdk):
    door = rig.door("--access-log=false")
    rig.sdk_worker(sdk=sdk)
    reply = fetch(door, "/jobs/q", {"X-Request-Id": "order-17"}, "a raise:private")
    assert reply.error == (502, "WORKER_ERROR") and reply.message.endswith("order-17")
    check_only_the_log_has(door, reply, "private")
    url = submit(door, "/jobs/q", None, "b raise:private")
    wait_until("an attempt has failed", lambda: fetch(door, url).message)
    check_only_the_log_has(door, fetch(door, url), "private")
    assert b"private" not in fetch(door, url, method="DELETE").body
    for code in "NO_GPU", "INVALID_ARGUMENT":
        data = f"c fail:{code}:public"
        for reply in fetch(door, "/jobs/q", None, data), outcome(door, submit(door, "/jobs/q", None, data)):
            assert (reply.error[1], reply.message) == (code, "public")


def test_a_client_sees_no_exception_traceback_frame_or_worker(rig):
    door = rig.door()
    session = worker(rig.node.nats, "q", name="private-host", abilities=["tasks", "history"])
    failure = b"WORKER_ERROR\nbroken, as the command exited with status 1\0private.py:1 in f\0Traceback: private"
    url = submit(door, "/jobs/q", None, "pizza")
    session.command(f"retry.{next_task(session)[0]}.0.1", failure.partition(b"\n")[2])
    delivery, _ = next_task(session)
    replies = [fetch(door, url)]
    session.command(f"fail.{delivery}", failure)
    replies.append(outcome(door, url))
    call = Call(door, "/jobs/q", None, "pizza")
    session.command(f"error.{session.job()[0]}.0", failure)
    replies.append(call.reply())
    for reply in replies:
        assert "private" not in f"{reply.fields}{reply.body}"
        check_only_the_log_has(door, reply, "broken")

    session.command("close")
    Shell(rig.cluster).work("q", "--", "sh", "-c", "echo private >&2; exit 65")
    for reply in (fetch(door, "/jobs/q", None, "pizza"), outcome(door, submit(door, "/jobs/q", None, "pizza"))):
        assert reply.message.startswith("the command exited with status 65;")
        check_only_the_log_has(door, reply, "private")


def test_delete_frees_the_name_of_a_finished_task(rig):
    rig.server()
    door = rig.door()
    for text in (b"first", b"second"):
        url = submit(door, "/q/q/", {"Idempotency-Key": "order-17", **Script(whole(200, text)).fields})
        assert outcome(door, url).result == (200, text)
        assert state(fetch(door, url, method="DELETE")) == (200, "succeeded", 1)
        assert [fetch(door, url, method=method).status for method in ("GET", "DELETE")] == [404, 404]


def test_every_route_and_kind_of_response(rig):
    door = rig.door("--model=large=models", "--queue=plain")
    rig.server(), rig.server(queue="models"), rig.sdk_worker("plain", "go")
    assert outcome(door, submit(door, "/v1/completions", body='{"model": "large"}')).result == OK

    reply = outcome(door, submit(door, "/jobs/plain", body="a echo"))
    assert (reply.result, reply.fields["Content-Type"]) == ((200, b"a echo"), "application/octet-stream")
    assert fetch(door, "/jobs/plain", {**ASYNC, "Ringpost-Timeout-Ms": "5"}, "").error == (400, "INVALID_ARGUMENT")
    assert outcome(door, submit(door, "/q/plain/")).error == (502, "WORKER_ERROR")
    assert outcome(door, submit(door, "/jobs/q", body="no request")).error == (400, "INVALID_ARGUMENT")

    streamed = Script(head(200, "Transfer-Encoding: chunked", "Trailer: X-Sum"), chunk(b"one "), 0.6, chunk(b"two"),
                      b"0\r\nX-Sum: 7\r\n\r\n")
    raw = curl("--raw", "-H", "Prefer: wait=60", door.url + submit(door, "/q/q/", streamed.fields))
    assert raw == b"7\r\none two\r\n0\r\nX-Sum: 7\r\n\r\n"
    for method, status, fields in (("HEAD", 200, ["Content-Length: 5"]), ("GET", 204, [])):
        url = submit(door, "/q/q/", Script(head(status, *fields)).fields, method=method)
        assert outcome(door, url).result == (status, b"")
    large = bytes(range(256)) * 5000
    url = submit(door, "/q/q/", Script(whole(200, large)).fields, large)
    assert [outcome(door, url).result for _ in range(2)] == [(200, large)] * 2


def test_only_a_request_without_a_response_is_retried(rig):
    server, door = rig.server("--slots=4"), rig.door()
    urls = [submit(door, "/q/q/error", Script(whole(500, b"oops")).fields),
            submit(door, "/q/q/large", Script(whole(200, b"x" * (9 << 20))).fields),
            submit(door, "/q/q/broken", Script(head(200, "Content-Length: 9"), CLOSE).fields),
            submit(door, "/q/q/hanging", {"Ringpost-Timeout-Ms": "200", **Script(GATE, whole()).fields})]
    error, large, broken, hanging = (outcome(door, url) for url in urls)
    assert (error.result, error.fields[STATE]) == ((500, b"oops"), "succeeded")
    assert [(reply.error, reply.fields[STATE]) for reply in (large, broken, hanging)] == [
        ((502, "TOO_LARGE"), "failed"), ((502, "WORKER_LOST"), "failed"), ((504, "DEADLINE_EXCEEDED"), "failed")]
    assert [server.targets().count(target) for target in ("/error", "/large", "/broken")] == [1, 1, 3]
    assert state(fetch(door, urls[-1], method="DELETE")) == (200, "failed", 1)


def test_a_task_outlives_its_relay_and_can_be_cancelled(rig):
    rig.node.etcdctl("put", "/ringpost/queues/q", '{"resume_ms": 100}')
    first, door = rig.server(), rig.door()
    url = submit(door, "/q/q/slow", Script(GATE, whole()).fields)
    first.wait_request("/slow")
    first.relay.kill()
    second = rig.server("--abort-on-close")
    second.wait_request("/slow")
    waiting = Call(door, url, WAIT)
    assert state(fetch(door, url, method="DELETE")) == (200, "cancelled", 2)
    second.wait_left("/slow")
    reply = waiting.reply()
    assert (reply.error, reply.fields[STATE]) == ((410, "CANCELLED"), "cancelled")


def test_a_task_belongs_to_the_name_of_its_key(rig, tmp_path):
    entries = [{"name": name, "queues": [queue]} for name, queue in (("alice", "q"), ("bob", "q"), ("carol", "other"))]
    entries.append({"name": "alice", "key": secret("successor"), "queues": ["q"]})
    server, door = rig.server(), rig.door(write_keys(tmp_path / "keys", entries))

    def order(name, text, task='"order/17"'):
        return submit(door, "/q/q/", {"Idempotency-Key": task, **key(name), **Script(whole(200, text)).fields})

    url = order("alice", b"for alice")
    assert order("successor", b"repeated", "order/17") == url == "/tasks/q/q/order%2F17"
    for method in ("GET", "DELETE"):
        assert [fetch(door, url, key(name), method=method).status for name in ("bob", "carol", "nobody")] == [404, 403, 401]
    assert order("bob", b"for bob") == url
    assert [outcome(door, url, key(name)).body for name in ("successor", "bob")] == [b"for alice", b"for bob"]
    assert len(server.requests()) == 2 and "secret-of" not in str(server.requests())
    for name in ("..", "a b", "x" * 256):
        assert fetch(door, "/q/q/", {"Idempotency-Key": name, **ASYNC, **key("bob")}).error == (400, "INVALID_ARGUMENT")


def form(boundary, text="pizza"):
    body = f'--{boundary}\r\nContent-Disposition: form-data; name="dish"\r\n\r\n{text}\r\n--{boundary}--\r\n'
    return {"Content-Type": f"multipart/form-data; boundary={boundary}"}, body


IDENTITIES = ["Authorization", "Cookie", "X-Auth-Token", "X-User-Id", "Remote-User", "X-Forwarded-User", "X-Forwarded-Email",
              "X-Forwarded-Client-Cert", "Proxy-Authorization", "Ringpost-Group"]
RETRY = {"X-Request-Id": "retry", "Traceparent": "other", "X-B3-SpanId": "other", "X-Forwarded-For": "192.0.2.1",
         "X-Real-IP": "192.0.2.1", "X-Stainless-Retry-Count": "1", "Connection": "close", "Ringpost-Timeout-Ms": "90000",
         "Prefer": "respond-async, wait=5"}


@pytest.mark.parametrize("has_keys", [False, True])
def test_an_idempotency_key_refuses_another_request(rig, tmp_path, has_keys):
    def refuses_the_others():
        others = [("/q/q/b", {}, "pizza", "POST"), ("/q/q/a?b", {}, "pizza", "POST"), ("/q/q/a", {}, "salad", "POST"),
                  ("/q/q/a", {}, "pizza", "PUT")]
        for field in () if has_keys else IDENTITIES:
            others.append(("/q/q/a", {field: "bob"}, "pizza", "POST"))
        for target, changed, body, method in others:
            reply = fetch(door, target, {**ASYNC, **fields, **changed}, body, method)
            assert (reply.error, reply.fields["Location"]) == ((422, "KEY_REUSED"), None), (target, changed, body, method)
        assert submit(door, "/q/q/a", {**fields, **RETRY}, "pizza") == url

    door = rig.door(*[write_keys(tmp_path / "keys", [{"name": "alice", "queues": ["q"]}])] * has_keys)
    fields = {"Idempotency-Key": "order-17", **key("alice")}
    url = submit(door, "/q/q/a", fields, "pizza")
    refuses_the_others()
    server = rig.server()
    assert outcome(door, url, key("alice")).result == OK
    refuses_the_others()
    assert len(server.requests()) == 1


def test_a_repetition_may_have_another_boundary_but_no_other_function(rig):
    def post(target, fields, body):
        return fetch(door, target, {**ASYNC, "Idempotency-Key": "order-17", **fields}, body).status

    door = rig.door()
    for target in "/q/q/", "/jobs/q":
        assert [post(target, *request) for request in (form("one"), form("another"), form("one", "salad"))] == [202, 202, 422]
    door = rig.door("--queue=functions")
    assert [post("/jobs/functions", {"Content-Type": f"application/json; function={name}"}, "{}")
            for name in ("charge", "refund")] == [202, 422]


def test_without_keys_only_the_whole_url_reaches_a_task(rig):
    rig.server()
    door = rig.door()
    url, other = (submit(door, "/q/q/", {"Idempotency-Key": name}) for name in ("order-17", "order-18"))
    assert outcome(door, url).result == OK
    for guess in "/tasks/q/q/order-17", other.replace("order-18", "order-17"):
        assert [fetch(door, guess, WAIT, method=method).error for method in ("GET", "DELETE")] == [(404, "NOT_FOUND")] * 2
    assert fetch(door, url).result == OK


def test_a_task_without_a_fingerprint_keeps_its_url(rig):
    """The front door of 0.10 has submitted its tasks in this way."""
    task = "http-" + hashlib.sha256(b'jobs "" "order-17"').hexdigest()[:32]
    rig.node.etcdctl("put", f"/q/q/t/{task}", "a echo")
    door = rig.door()
    assert submit(door, "/jobs/q", {"Idempotency-Key": "order-17"}, "a echo") == "/tasks/jobs/q/order-17"
    assert rig.node.run_ctl("task", "list", "q").stdout.count("http-") == 1
    assert state(fetch(door, "/tasks/jobs/q/order-17")) == (202, "waiting", 0)


def test_a_fingerprint_outlasts_a_restart_of_its_node(enter, program, start):
    rig = Rig(enter, program, start(make_raft_cluster(1)))
    door = rig.door()
    urls = [submit(door, "/jobs/q", {"Idempotency-Key": name}, "pizza") for name in ("waiting", "cancelled")]
    assert fetch(door, urls[1], method="DELETE").status == 200
    rig.node.kill()
    rig.node.start()
    wait_until("the queue is back", lambda: [fetch(door, url).status for url in urls] == [202, 410])
    for name in "waiting", "cancelled":
        assert fetch(door, "/jobs/q", {**ASYNC, "Idempotency-Key": name}, "salad").error == (422, "KEY_REUSED")


def test_each_idempotency_key_names_one_task(rig, tmp_path):
    server, door = rig.server(), rig.door(write_keys(tmp_path / "keys", [{"name": "alice", "queues": ["q"]}]))
    names = ["pizza-12", 'pizza-12"', secret("alice") + "-17"]
    urls, repeated = ([submit(door, "/q/q/", {"Idempotency-Key": name, **key("alice")}) for name in names] for _ in range(2))
    assert urls == repeated and len(set(urls)) == len(names)
    assert [outcome(door, url, key("alice")).result for url in urls] == [OK] * len(names)
    assert secret("alice") not in str((server.requests(), door.access_log()))


def test_waits_count_against_their_key_and_end_with_the_front_door(rig, tmp_path):
    entries = [{"name": name, "queues": ["q"]} for name in ("alice", "bob")]
    door = rig.door(write_keys(tmp_path / "keys", entries), "--memory-mib=16")
    url = submit(door, "/q/q/", key("alice"))
    # The memory has space for 256 requests, of which a key gets half.
    calls = [Call(door, url, {**WAIT, **key("alice")}) for _ in range(129)]
    assert select.select([call.sock for call in calls], [], [], WAIT_S)[0]
    assert fetch(door, submit(door, "/q/q/", key("bob")), key("bob")).status == 202
    assert door.stop() == 0
    assert sorted(call.reply().status for call in calls) == [202] * 128 + [429]


def read_bytes(door):
    return psutil.Process(door.process.pid).io_counters().read_chars


def test_abandoned_requests_fetch_no_results(rig):
    def check_few_results_follow(calls, earlier):
        for call in calls:
            call.close()
        before = read_bytes(door)
        wait_until("at most one request remains", lambda: door.metric("requests_total", queue="q") >= earlier + len(calls) - 1)
        script.open()
        assert outcome(door, url).body == result
        assert read_bytes(door) - before < len(calls) / 4 * len(result)

    server, door, result = rig.server(), rig.door(), b"x" * (8 * MIB)
    script = Script(GATE, whole(200, result))
    url = submit(door, "/q/q/large", script.fields)
    server.wait_request("/large")

    waits = [Call(door, url, WAIT) for _ in range(40)]
    # This request gives the others time to reach the node before their clients leave.
    assert fetch(door, url, {"Prefer": "wait=1"}).status == 202
    check_few_results_follow(waits, earlier=2)

    earlier, fetches = door.metric("requests_total"), [Call(door, url) for _ in range(40)]
    assert select.select([call.sock for call in fetches], [], [], WAIT_S)[0]
    check_few_results_follow(fetches, earlier)


def test_a_running_task_and_its_wait_outlast_a_restart_of_the_node(enter, program, start):
    rig = Rig(enter, program, start(make_raft_cluster(1)))
    rig.node.etcdctl("put", "/ringpost/queues/q", '{"durability": "disk", "resume_ms": 60000}')
    server, door, script = rig.server(), rig.door(), Script(GATE, whole())
    url = submit(door, "/q/q/slow", script.fields)
    server.wait_request("/slow")
    waiting = Call(door, url, WAIT)
    assert rig.node.stop() == 0
    rig.node.start()
    script.open()
    assert (waiting.reply().result, server.targets()) == (OK, ["/slow"])

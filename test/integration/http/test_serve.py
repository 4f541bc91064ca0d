# SPDX-License-Identifier: Apache-2.0
"""The routes of the command `serve`, and the status for each way in which a request can fail."""
import http.client
import json
import re
import time
import zlib

import psutil
import pytest

from clients.programs import DOWNLOADS, Program
from clients.sdk.drivers import Gate
from harness import namespaces
from harness.cluster import Cluster
from harness.common import run, wait_until
from harness.http_proxy import FrontDoor
from harness.ports import free_port
from integration.http.rig import GATE, LAST_CHUNK, OK, STREAM, Backend, Call, Script, chunk, curl, fetch, whole
from modules.nats.job_clients import worker

pytestmark = DOWNLOADS

MESSAGE_BYTES = 8320 << 10  # the default of limits.message_bytes


def test_the_default_addresses(enter, program, start, tmp_path):
    """The front door listens only on localhost, and both commands find a node at the default NATS port."""
    if namespaces.unshare(namespaces.CLONE_NEWNET):
        namespaces.ip("link", "set", "lo", "up")
    start(Cluster(nodes=1, resume_ms=None, config={"nats": "{}"}))
    server = enter(Backend())
    door = enter(Program(program, "serve", "--queue", "sdxl"))
    enter(Program(program, "work", "sdxl", "--to", server.url, "--slots", "1", "--health", "/health"))
    (tmp_path / "request.json").write_text('{"prompt": "a cat"}')
    wait_until("the front door listens", lambda: "listening" in door.output())
    assert curl("-N", "localhost:8000/q/sdxl/generate", "-d", f"@{tmp_path}/request.json") == b"ok"
    assert [(r.method, r.target, r.body) for r in server.requests()] == [("POST", "/generate", b'{"prompt": "a cat"}')]
    assert [c.laddr for c in psutil.Process(door.pid).connections() if c.status == "LISTEN"] == [("127.0.0.1", 8000)]


def test_mistakes_on_the_command_line_have_a_remedy(program, tmp_path):
    to = "--to=http://127.0.0.1:1"
    for arguments, status, text in [
            (["relay"], 2, "use serve or work"), (["serve"], 2, "at least one --queue"), (["serve", "q"], 2, "--queue q"),
            (["serve", "--model=org/name"], 2, "--model org/name=QUEUE"), (["serve", "--queue=q", "--origin=*"], 2, "one scheme"),
            (["serve", "--queue=q", "--host=a:1"], 2, "or a port"), (["serve", f"--models={tmp_path}/none"], 1, "--models: "),
            (["serve", "--queue=q", "--tls-cert=a"], 2, "--tls-key"), (["serve", "--queue=q", "--user=a"], 2, "PASSWORD"),
            (["serve", "--queue=q", f"--keys={tmp_path}/none"], 1, "no such file"), (["work", "q"], 2, "--to http://"),
            (["serve", "--queue=q", "--access-log", "a.log"], 2, "only =true or"), (["work", "q", f"{to}00000"], 2, "65535"),
            (["work", "--queue=q", to], 2, "work QUEUE --to URL"), (["serve", "--queue=q", "--key=a"], 2, "--keys"),
            (["work", "q", f"{to}/v1"], 2, "takes no path"), (["work", "q", to, "--slots=0"], 2, "from 1 to"),
            (["work", "q", to, "--health=http://a/"], 2, "begin with a slash"), (["work", "q", to, "--servers=a:b"], 1, "URL")]:
        assert text in run(program, *arguments, status=status, env={"GORACE": "atexit_sleep_ms=0"}).stderr, arguments


def test_plain_jobs_run_on_an_sdk_worker(rig):
    sdk, door = rig.sdk_worker(), rig.door()
    data = b"binary echo\n" + bytes(range(256))
    assert curl("--data-binary", "@-", f"{door.url}/jobs/q", input=data) == data
    assert sdk.wait("start", "binary")[2:4] == [str(len(data)), str(zlib.crc32(data))]
    assert fetch(door, "/jobs/q", body=b"").result == (200, b"")

    # The worker waits until the client has the first chunk.
    gate = Gate()
    response = Call(door, "/jobs/q", body=f"stream chunks:1:4:0 {gate.step} chunks:1:4:0").getresponse()
    assert response.read(4) == b"0 0 "
    gate.open()
    assert response.read() == b"1 1 "

    leaving = Call(door, "/jobs/q", body=f"leaving {Gate().step}")
    sdk.wait("start", "leaving")
    leaving.close()
    sdk.wait("cancelled", "leaving")

    reply = fetch(door, "/jobs/q", body="own fail:NO_GPU:none-left")
    assert (reply.error, reply.message) == ((422, "NO_GPU"), "none-left")
    assert fetch(door, "/jobs/q", body="crash raise:bug").error == (502, "WORKER_ERROR")
    assert fetch(door, "/jobs/q", {"Ringpost-Timeout-Ms": "100"}, f"late {Gate().step}").error == (504, "DEADLINE_EXCEEDED")
    with pytest.raises(http.client.IncompleteRead):
        fetch(door, "/jobs/q", body="broken chunks:1:4:0 raise:bug")

    reply = fetch(door, "/jobs/q")
    assert (reply.status, reply.fields["Allow"]) == (405, "POST")
    assert fetch(door, "/jobs/q/path", body=b"").error == (400, "INVALID_ARGUMENT")
    assert fetch(door, "/jobs/q", {"Ringpost-Need": "gpu"}, b"").error == (400, "INVALID_ARGUMENT")


def test_the_model_selects_the_queue(rig, tmp_path):
    small, large = rig.server(queue="small"), rig.server(queue="large")
    door = rig.door("--model=small", "--model=org/large:7b=large")
    listed = json.loads(curl(f"{door.url}/v1/models"))
    assert listed["object"] == "list" and [model["id"] for model in listed["data"]] == ["small", "org/large:7b"]
    for path in ("org/large:7b", "org%2Flarge%3A7b"):
        assert json.loads(fetch(door, f"/v1/models/{path}").body) == listed["data"][1]

    # Neither the spacing, the order, the escapes nor the numbers of the JSON change.
    body = rb'{ "tools":[{"function":{"name":"f","model":"small"}}],"seed":1.10e400, "x":"\u00e9\/<" ,"model" : "org\/large:7b"}'
    events = [rb'data: {"delta":{"tool_calls":[{"function":{"arguments":"{\"a\": 1"}}]}}' + b"\n\n", b"data: [DONE]\n\n"]
    script = Script(STREAM, *map(chunk, events), LAST_CHUNK)
    assert fetch(door, "/v1/chat/completions?a=1", script.fields, body).result == (200, b"".join(events))
    assert [(r.target, r.body) for r in large.requests()] == [("/v1/chat/completions?a=1", body)]

    (tmp_path / "speech").write_bytes(bytes(range(256)) * 400)
    assert curl("-F", f"file=@{tmp_path}/speech", "-F", "model=small", f"{door.url}/v1/audio/transcriptions") == b"ok"
    assert (tmp_path / "speech").read_bytes() in small.requests()[0].body

    for target, body, status in [
            ("/v1/completions", '{"model": "q"}', 404), ("/v1/completions", '{"model": "large"}', 404),
            ("/v1/models/q", None, 404), ("/v1/completions", "{}", 400), ("/v1/files", None, 404), ("/v1/models", "{}", 405),
            ("/v1/completions", '{"model": "small", "model": "org/large:7b"}', 400),
            # A model opens only some paths of its servers, and no other queue exists for the clients.
            ("/q/small/admin", None, 404), ("/jobs/small", "", 404), ("/q/other/", None, 404), ("/", None, 404)]:
        reply = fetch(door, target, body=body)
        assert reply.error[0] == status and reply.message, (target, body)
    assert len(small.requests()) == len(large.requests()) == 1


def test_a_model_opens_only_the_listed_paths(rig):
    server, door = rig.server(), rig.door("--model=q")
    allowed = ["/tokenize", "/rerank?a=/..", "/api/chat"]
    for target in allowed:
        assert fetch(door, target, body='{"model": "q"}').result == OK
    for target in ("/v1/load_lora_adapter", "/v1/responses/1", "/sleep", "/slots/0", "/props", "/models/unload", "/api/delete",
                   "/api/pull", "/tokenize/../sleep", "/sleep/../tokenize", "/api%2fchat", "/tokenize;/../sleep", "//tokenize"):
        assert fetch(door, target, body='{"model": "q"}').error == (404, "NOT_FOUND"), target
    assert server.targets() == allowed

    own, both = rig.door("--model=q", "--path=/a/*"), rig.door("--model=q", "--path=default", "--path=/b")
    targets = ("/a/1", "/a/%2e%2e/b", "/b", "/tokenize")
    assert [fetch(own, target).status for target in targets] == [200, 404, 404, 404]
    assert [fetch(both, target).status for target in targets] == [404, 404, 200, 200]


def test_the_only_model_needs_no_name(rig):
    server, door = rig.server(), rig.door("--model=q")
    assert fetch(door, "/tokenize", body='{"content": "a"}').result == OK
    assert curl("-F", "file=a", f"{door.url}/v1/audio/transcriptions") == b"ok"
    # The server may have further models.
    for query, body, status in [("", '{"model": "b"}', 404), ("", '{"model": "b"} x', 400), ("?model=b", "{}", 404)]:
        assert fetch(door, f"/api/chat{query}", body=body).status == status
    assert len(server.requests()) == 2


def expect_retry(reply, status, code):
    assert reply.error == (status, code) and int(reply.fields["Retry-After"]) > 0


def test_overload_gives_429_or_503(rig):
    server, door = rig.server(), rig.door("--wait=2s", "--queue=nobody")
    # This request runs for much longer than a request may wait.
    held = Script(GATE, whole())
    busy = Call(door, "/q/q/busy", held.fields)
    server.wait_request("/busy")
    for call in [Call(door, "/q/q/no-slot"), Call(door, "/q/nobody/")]:
        expect_retry(call.reply(), 503, "NO_WORKER")

    rig.wait_jobs(1)
    rig.node.run_ctl("queue", "set", "q", "depth_max=2")
    rig.node.run_ctl("queue", "set", "nobody", "fail_fast=true")
    patient = rig.door("--wait=1h", "--queue=nobody")
    queued = Call(patient, "/q/q/queued")
    rig.wait_jobs(2)
    expect_retry(fetch(patient, "/q/q/full"), 429, "OVERLOADED")
    expect_retry(fetch(patient, "/q/nobody/"), 503, "NO_WORKER")
    queued.close()
    rig.wait_jobs(1)

    too_late = Call(door, "/q/q/too-late")
    wait_until("the request is queued or has given up",
               lambda: len(rig.ask("job", "list", "q")["jobs"]) == 2 or len(door.access_log()) == 3)

    expect_retry(too_late.reply(), 503, "NO_WORKER")
    held.open()
    assert busy.reply().result == OK
    assert server.targets() == ["/busy"]


@pytest.mark.long
def test_a_request_waits_through_a_cold_start(rig):
    loading, door = rig.server("--health=/health"), rig.door("--queue=later")
    (loading.dir / "sick").touch()
    rig.wait_state(loading, "not ready")
    calls = [Call(door, f"/q/{queue}/", body=b"body") for queue in ("q", "later")]
    time.sleep(40)  # This exceeds the default deadline of a job, and the timeouts of a connection.
    (loading.dir / "sick").unlink()
    rig.server(queue="later")
    assert [call.reply().result for call in calls] == [OK, OK]


def check_deadline(server, door, name, *steps):
    """Returns the outcome of a request whose deadline has passed at the server. A slow machine needs a later deadline."""
    for timeout_ms in (300, 2000, 20000):
        fields = {"Ringpost-Timeout-Ms": str(timeout_ms), **Script(*steps).fields}
        response = Call(door, f"/q/q/{name}", fields).getresponse()
        if f"/{name}" in server.targets() and (response.status == 200) == (steps[0] != GATE):
            server.wait_left(f"/{name}")
            return response


def test_a_deadline_gives_504(rig):
    server, door, hasty = rig.server("--abort-on-close"), rig.door(), rig.door("--timeout=100ms", "--queue=nobody")
    assert check_deadline(server, door, "silent", GATE, whole()).status == 504
    with pytest.raises(http.client.IncompleteRead):
        check_deadline(server, door, "begun", STREAM, GATE, LAST_CHUNK).read()
    for target in ("/q/nobody/", "/jobs/nobody"):
        reply = fetch(hasty, target, body=b"")
        assert reply.error == (504, "DEADLINE_EXCEEDED") and re.search('queue "nobody"|passed before it completed', reply.message)
        assert fetch(hasty, target, {"Ringpost-Timeout-Ms": "101"}, b"").error == (400, "INVALID_ARGUMENT")
    rig.node.run_ctl("queue", "set", "q", "job_ttl_ms=100", "paused=true")
    assert fetch(door, "/jobs/q", body=b"").error == (504, "DEADLINE_EXCEEDED")


def test_each_outcome_of_a_job_has_a_status(rig):
    def answer(command, data, target="/q/q/"):
        call = Call(door, target, body=b"")
        w.command(command.replace("ID", w.job()[0]), data)
        return call.reply()

    w, door = worker(rig.node.nats, "q", slots=1, abilities=["exact_slots"]), rig.door("--queue=http")
    for code, status in {"INVALID_ARGUMENT": 400, "OWN_CODE": 422, "OVERLOADED": 429, "WORKER_ERROR": 502, "WORKER_LOST": 502,
                         "INTERNAL": 502, "TOO_LARGE": 502, "CANCELLED": 502, "OUTCOME_UNKNOWN": 502, "PERMISSION_DENIED": 502,
                         "NO_WORKER": 503, "UNAVAILABLE": 503, "DEADLINE_EXCEEDED": 504}.items():
        for target in ("/q/q/", "/jobs/q"):
            reply = answer("error.ID.0", f"{code}\nthe reason", target)
            assert reply.error == (status, code)
            assert (reply.message == "the reason") == (code != "WORKER_ERROR")
            assert ("Retry-After" in reply.fields) == (status in (429, 503))
    expect_retry(answer("reject.ID", "not here", "/jobs/q"), 503, "REJECTED")
    # The only relay rejects a request when its server has just begun to restart.
    waiting = Call(door, "/q/q/")
    w.command(f"reject.{w.job()[0]}", "no connection")
    w.command(f"final.{w.job()[0]}.0.1", b"HRPHTTP/1 204 0 w\r\n\r\n")
    assert waiting.reply().status == 204

    # Any worker of the queue can write these bytes.
    for data in (b"", b"hello", b"Bbody", b"T\r\n", b"S", b"HRPHTTP/1 101 0 w\r\n\r\n",
                 b"HRPHTTP/1 200 0 w\r\nA: b\nC: d\r\n\r\n"):
        assert answer("final.ID.0.1", data).error == (502, "WORKER_ERROR"), data
    with pytest.raises((http.client.HTTPException, ConnectionError)):
        answer("final.ID.0.1", b"HRPHTTP/1 200 0 w\r\nContent-Length: 1\r\n\r\n")

    server = rig.server(queue="http")
    reply = fetch(door, "/jobs/http", body=b"plain")
    assert reply.error == (400, "INVALID_ARGUMENT") and "/q/QUEUE/PATH" in reply.message
    assert not server.requests()


def test_a_front_door_without_a_node(rig):
    server, door = rig.server("--abort-on-close"), rig.door()
    orphan = rig.enter(FrontDoor(rig.program, f"127.0.0.1:{free_port()}", "--queue=q").unready())
    orphan.wait_log("listening")
    orphan.wait_log("check that ringpostd listens there")
    refused = Call(orphan, "/q/q/")
    assert (fetch(orphan, "/healthz").status, fetch(orphan, "/readyz").status) == (200, 503)

    running = Call(door, "/q/q/running", Script(STREAM, chunk(b"first"), GATE).fields)
    response = running.getresponse()
    rig.node.kill()
    for command in (door, server.relay):
        command.wait_metric("connected", 0)
        assert not command.is_ready()
    rig.node.start()
    rig.wait_jobs(1)
    response.close()
    running.close()
    server.wait_left("/running")
    assert fetch(door, "/q/q/later").result == OK
    assert server.targets() == ["/running", "/later"]

    expect_retry(refused.reply(), 503, "UNAVAILABLE")
    assert orphan.stop() == 0


def test_a_body_above_the_limit_gets_413(rig, tmp_path):
    server, door = rig.server(), rig.door("--model=q")
    (tmp_path / "large").write_bytes(bytes(MESSAGE_BYTES + 1))
    for target, *options in [("/q/q/",), ("/jobs/q",), ("/v1/completions",), ("/q/q/", "-H", "Transfer-Encoding: chunked")]:
        output = curl("-w", "%{http_code}", "--data-binary", f"@{tmp_path}/large", *options, door.url + target)
        assert output.endswith(b"413") and b"raise limits.message_bytes" in output, output
        assert b"plus 128 KiB for headers" in output, output

    # This client reads only after it has sent everything.
    reply = fetch(door, "/q/q/", body=bytes(2 * MESSAGE_BYTES))
    assert reply.error == (413, "TOO_LARGE")
    limit = int(re.search(r"at most (\d+) bytes", fetch(door, "/q/q/", body=bytes(MESSAGE_BYTES)).message)[1])
    assert MESSAGE_BYTES - 2048 < limit and fetch(door, "/q/q/", body=bytes(limit + 1)).status == 413
    assert not server.requests()
    assert fetch(door, "/q/q/", {"Ringpost-Group": "g" * 255, "Ringpost-Affinity": "a" * 255}, bytes(limit)).result == OK

    # The remedy works.
    rig.node.stop()
    rig.node.extra.update(limits={"message_bytes": 2 * MESSAGE_BYTES})
    rig.node.start()
    wait_until("the large body passes", lambda: curl("--data-binary", f"@{tmp_path}/large", f"{door.url}/q/q/") == b"ok")
    assert len(server.requests()[-1].body) == MESSAGE_BYTES + 1

# SPDX-License-Identifier: Apache-2.0
"""The command `work`: its slots, its server's health, cancellations, and the one host that it calls."""
import concurrent.futures
import http.client
import pathlib
import re
import socket
import time

import pytest

from clients.programs import DOWNLOADS
from harness.common import WAIT_S, wait_until
from harness.http_proxy import Relay
from harness.nats_wire import Client
from harness.ports import free_port
from integration.http.rig import (CLOSE, DEAF, GATE, JETTY, LAST_CHUNK, OK, STREAM, Backend, Call, Script, chunk, fetch,
                                  read_until, replace_file, start_curl, tls_options, whole)
from modules.nats.job_clients import call

pytestmark = DOWNLOADS


def test_slots_are_exact_through_several_front_doors(rig):
    server, doors = rig.server("--slots=2"), [rig.door() for _ in range(3)]
    held = Script(GATE, whole())
    calls = [Call(door, "/q/q/", held.fields) for door in doors * 2]
    jobs = rig.wait_jobs(6)
    wait_until("two requests run", lambda: len(server.requests()) >= 2)
    assert sum(job["state"] == "unacked" for job in jobs) == 2
    held.open()
    assert [c.reply().result for c in calls] == [OK] * 6

    short = Script(0.002, whole())
    with concurrent.futures.ThreadPoolExecutor(9) as pool:
        assert set(pool.map(lambda door: fetch(door, "/q/q/", short.fields).result, doors * 30)) == {OK}
    assert len(server.requests()) == 96
    assert max(request.running for request in server.requests()) == 2


def test_slots_are_offered_only_while_the_server_is_healthy(rig, freeze):
    def check_request_waits_for_recovery(target):
        rig.wait_state(server, "not ready")
        assert not server.relay.is_ready() and server.relay.metric("relay_server_healthy") == 0
        waiting = Call(door, f"/q/q{target}")
        job, = rig.wait_jobs(1)
        assert job["attempt"] == 0
        return waiting

    server, door = rig.server("--health=/health"), rig.door()
    held = Script(GATE, whole())
    running = Call(door, "/q/q/running", held.fields)
    server.wait_request("/running")
    (server.dir / "sick").touch()
    wait_until("the check fails", lambda: "503" in server.relay.probe("/readyz")[1])
    held.open()
    assert running.reply().result == OK
    waiting = check_request_waits_for_recovery("/sick")
    (server.dir / "sick").unlink()
    assert waiting.reply().result == OK

    with freeze(server):
        waiting = check_request_waits_for_recovery("/frozen")
    assert waiting.reply().result == OK

    server.kill()
    waiting = check_request_waits_for_recovery("/dead")
    assert server.relay.probe("/healthz")[0] == 200
    # The log shows a new cause, although the server has not been healthy in between.
    (server.dir / "sick").touch()
    server.start()
    wait_until("the log has the new cause", lambda: server.relay.log_text().count("status 503") > 1)
    (server.dir / "sick").unlink()
    assert waiting.reply().result == OK
    assert server.targets() == ["/running", "/sick", "/frozen", "/dead"]


def test_a_server_with_one_thread(rig):
    """Such a server answers no health check during a request."""
    server, door = rig.server("--health=/health", kind="single"), rig.door()
    held = Script(GATE, whole())
    first = Call(door, "/q/q/first", held.fields)
    server.wait_request("/first")
    later = [Call(door, "/q/q/later") for _ in range(3)]
    time.sleep(3.5)  # A check begins within 1 s, and would be late after 2 s.
    assert server.relay.is_ready() and rig.worker(server.name)["state"] == "full"
    held.open()
    assert [c.reply().result for c in (first, *later)] == [OK] * 4


def test_a_connection_on_loopback_ends_in_order(rig):
    """Only an orderly close leaves the relay's port in TIME_WAIT."""
    def is_in_time_wait():
        sockets = [line.split()[1:4] for line in pathlib.Path("/proc/net/tcp").read_text().splitlines()]
        return [f"0100007F:{server.requests()[0].port:04X}", f"0100007F:{server.port:04X}", "06"] in sockets

    server, door = rig.server(), rig.door()
    assert fetch(door, "/q/q/").result == OK
    wait_until("the relay has closed its connection in order", is_in_time_wait)


def test_a_crash_in_a_stream_is_noticed_if_the_server_frames_it_like_jetty(rig):
    server, door = rig.server(), rig.door()
    crash = Script(JETTY, STREAM, chunk(b"row 1"), CLOSE)
    with pytest.raises(http.client.IncompleteRead):
        fetch(door, "/q/q/job", crash.fields)
    url = fetch(door, "/q/q/task", {"Prefer": "respond-async", **crash.fields}).fields["Location"]
    ending = wait_until("the attempt has ended", lambda: re.search(b"WORKER_LOST|row 1", fetch(door, url).body))
    assert ending[0] == b"WORKER_LOST"
    assert server.targets()[:2] == ["/job", "/task"]


def test_headers_from_a_file(rig, tmp_path):
    def seen_keys():
        assert fetch(door, "/q/q/", {"X-Key": "forged", "x_key": "forged"}).result == OK
        return [value for name, value in server.requests()[-1].fields if "key" in name.lower()]

    path = tmp_path / "headers"
    path.write_text("x-key: secret-1\r\n\n")
    server, door = rig.server(f"--header-file={path}", "--health=/health?locked"), rig.door()
    assert seen_keys() == ["secret-1"]
    assert fetch(door, "/q/q/", method="TRACE").error == (400, "INVALID_ARGUMENT")
    replace_file(path, "X-Key: secret-2")
    wait_until("the relay sends the new key", lambda: seen_keys() == ["secret-2"])
    replace_file(path, "secret-3")
    server.relay.wait_log("line 1 is not a header")
    assert seen_keys() == ["secret-2"]
    assert server.relay.stop() == 0
    server.relay.start()
    assert server.relay.process.wait(WAIT_S) != 0
    assert "secret-" not in server.relay.log_text()


def test_5xx_counts_towards_ejection_and_4xx_does_not(rig):
    def load_both_servers():
        calls = [Call(door, "/q/q/", slow.fields) for _ in range(2)]
        return {c.reply().status for c in calls}

    good, bad, door = rig.server(), rig.server(), rig.door()
    slow = Script(0.02, whole())
    for status in (400, 401, 404, 408, 413, 422, 429, 499):
        bad.answer_all(Script(whole(status)))
        wait_until(f"a client gets {status}", lambda: status in load_both_servers())
    assert rig.worker(bad.name)["failures"] == 0

    # A response without a body ends its job with the first chunk.
    harmless = len(bad.requests())
    for status, body in [(500, b""), (503, b"busy")]:
        bad.answer_all(Script(whole(status, body)))
        wait_until(f"a client gets {status}", lambda: status in load_both_servers())
        wait_until("each 5xx counts", lambda: rig.worker(bad.name)["failures"] == len(bad.requests()) - harmless)
    wait_until("the worker is ejected", lambda: load_both_servers() and rig.worker(bad.name)["ejections"])
    assert rig.worker(good.name)["failures"] == 0


def pass_one_health_check(port):
    """Plays a server that has stopped listening by the time that it answers a health check."""
    with socket.create_server(("127.0.0.1", port)) as listener:
        listener.settimeout(WAIT_S)
        connection, _ = listener.accept()
    with connection, connection.makefile("rb") as stream:
        read_until(stream, b"\r\n\r\n")
        connection.sendall(whole())


def test_a_refused_connection_passes_the_job_on_and_counts_towards_ejection(rig):
    good, door, port = rig.server(), rig.door(), free_port()
    relay = Relay(rig.program, rig.node.nats, "q", f"http://127.0.0.1:{port}", "--health=/health", "--name=refusing")
    rig.enter(relay.unready())
    wait_until("the queue knows the worker", lambda: rig.worker("refusing"))
    for turn in range(30):
        relay.wait_log("is not healthy", turn + 1)
        held = Script(GATE, whole())
        busy = Call(door, f"/q/q/busy-{turn}", held.fields)
        good.wait_request(f"/busy-{turn}")
        refused = Call(door, "/q/q/refused")
        rig.wait_jobs(2)
        pass_one_health_check(port)
        relay.wait_log("is not healthy", turn + 2)
        held.open()
        assert [busy.reply().result, refused.reply().result] == [OK, OK]
        if rig.worker("refusing")["ejections"]:
            break
    assert rig.worker("refusing")["ejections"] == 1
    assert rig.worker("refusing")["failures"] == relay.metric("relay_jobs_total", result="REJECTED")


def test_a_client_that_leaves_cancels_its_request(rig, ca):
    server, door = rig.server("--abort-on-close"), rig.door()
    silent = Call(door, "/q/q/silent", Script(GATE, whole()).fields, b"body")
    server.wait_request("/silent")
    queued = Call(door, "/q/q/queued")
    rig.wait_jobs(2)
    queued.close()
    rig.wait_jobs(1)
    silent.close()
    server.wait_left("/silent")

    secure = rig.door(*tls_options(ca))
    stream = Script(STREAM, chunk(b"first"), GATE, LAST_CHUNK)
    for target, url in (("/plain", door.url), ("/tls", secure.url)):
        with start_curl(*stream.curl, "--cacert", ca.cert, f"{url}/q/q{target}") as client:
            read_until(client.stdout, b"first")
            client.terminate()
        server.wait_left(target)

    # An operator can cancel a request too.
    cancelled = Call(door, "/q/q/operator", Script(GATE, whole()).fields)
    server.wait_request("/operator")
    job, = rig.wait_jobs(1)
    rig.ask("job", "cancel", "q", job["key"])
    assert cancelled.reply().error == (502, "CANCELLED")
    server.wait_left("/operator")

    assert fetch(door, "/q/q/next").result == OK
    assert server.targets() == ["/silent", "/plain", "/tls", "/operator", "/next"]
    assert rig.worker(server.name)["failures"] == 0
    door.wait_metric("requests_total", 3, error="CLIENT_GONE")


def test_an_unwanted_request_keeps_its_slot_until_its_body_begins(rig):
    def check_slots_are_taken():
        waiting = Call(door, "/q/q/later")
        job, = rig.wait_jobs(1)
        assert (job["attempt"], len(server.requests()), server.left) == (0, 2, [])
        return waiting

    server, door = rig.server("--slots=2"), rig.door()
    silent, begun = Script(GATE, whole()), Script(STREAM, GATE, chunk(b"first"), GATE, LAST_CHUNK)
    leaving = Call(door, "/q/q/begun", begun.fields)
    server.wait_request("/begun")
    leaving.close()
    hasty = {"Ringpost-Timeout-Ms": "500", **silent.fields}
    wait_until("a deadline passes at the server", lambda: fetch(door, "/q/q/silent", hasty) and "/silent" in server.targets())
    rig.wait_jobs(0)
    check_slots_are_taken().close()

    rig.node.kill()
    rig.node.start()
    wait_until("the new node knows the worker", lambda: rig.worker(server.name))
    door.wait_ready()
    later = check_slots_are_taken()
    begun.open()
    server.wait_left("/begun")
    assert later.reply().result == OK

    server.relay.process.terminate()
    wait_until("the worker has left", lambda: server.name not in str(rig.ask("consumers", "q")))
    assert server.relay.metric("relay_jobs_active") == 1
    silent.open()
    assert server.relay.process.wait(WAIT_S) == 0


@pytest.mark.parametrize("options, pause", [((), GATE), (("--abort-on-close",), DEAF)])
def test_a_stalled_stream_keeps_its_slot_until_its_next_byte(rig, options, pause):
    server, door = rig.server(*options), rig.door()
    stalled = Script(STREAM, chunk(b"first"), pause, chunk(b"next"), GATE, LAST_CHUNK)
    assert server.relay.metric("relay_jobs_abandoned") == 0
    leaving = Call(door, "/q/q/stalled", stalled.fields)
    read_until(leaving.getresponse(), b"first")
    leaving.close()
    server.relay.wait_metric("relay_jobs_abandoned", 1, queue="q")
    rig.wait_jobs(0)
    later = Call(door, "/q/q/later")
    job, = rig.wait_jobs(1)
    assert (job["attempt"], server.targets()) == (0, ["/stalled"])
    stalled.open()
    server.wait_left("/stalled")
    assert later.reply().result == OK
    server.relay.wait_metric("relay_jobs_abandoned", 0)


def test_a_cancelled_task_frees_its_slot_at_the_next_byte(rig):
    server, door = rig.server(), rig.door()
    # A chunk before the gate could reach the relay after the cancellation, and would then be the next byte.
    script = Script(STREAM, GATE, chunk(b"next"), GATE, LAST_CHUNK)
    url = fetch(door, "/q/q/task", {"Prefer": "respond-async", **script.fields}).fields["Location"]
    server.wait_request("/task")
    assert fetch(door, url, method="DELETE").status == 200
    server.relay.wait_metric("relay_jobs_abandoned", 1)
    script.open()
    server.wait_left("/task")
    assert fetch(door, "/q/q/later").result == OK


def test_an_idempotent_task_leaves_a_hung_server_whose_slot_stays_taken(rig):
    hung, door, held = rig.server(), rig.door("--idempotent=q"), Script(GATE, whole())
    hung.answer_all(held)
    url = fetch(door, "/q/q/task", {"Prefer": "respond-async", "Ringpost-Timeout-Ms": "2000"}).fields["Location"]
    hung.wait_request("/task")
    rig.server()
    assert fetch(door, url, {"Prefer": "wait=60"}).result == OK
    rig.wait_state(hung, "not ready")
    assert (hung.targets(), hung.left) == (["/task"], [])
    (hung.dir / "script.0").touch()
    rig.wait_state(hung, "ready")


def test_a_server_that_ignores_an_abort_keeps_its_slot(rig):
    server, door = rig.server("--abort-on-close"), rig.door()
    held = Script(DEAF, whole())
    abandoned = Call(door, "/q/q/abandoned", held.fields)
    server.wait_request("/abandoned")
    abandoned.close()
    rig.wait_jobs(0)
    later = Call(door, "/q/q/later")
    job, = rig.wait_jobs(1)
    assert job["attempt"] == 0
    held.open()
    assert later.reply().result == OK
    assert [request.running for request in server.requests()] == [1, 1]


def reply_after_departures(rig, read_body=False):
    """Five clients leave after a long wait. Returns the reply to a request that has waited behind them."""
    door, calls, began = rig.door(), [], time.monotonic()
    script = Script(STREAM, *[chunk(b"first")] * read_body, GATE, LAST_CHUNK)
    for number in range(5):
        calls.append(Call(door, f"/q/q/{number}", script.fields))
        rig.wait_jobs(len(calls))
    # The last request must wait less than the others, but more than half as long.
    time.sleep(1 + time.monotonic() - began)
    late = Call(door, "/q/q/late")
    rig.wait_jobs(len(calls) + 1)
    time.sleep(time.monotonic() - began)
    for leaving in calls:
        response = leaving.getresponse()
        if read_body:
            read_until(response, b"first")
        leaving.close()
    reply = late.reply()
    assert fetch(door, "/q/q/fresh").result == OK
    return reply


def test_a_relay_refuses_the_requests_whose_clients_would_leave(rig):
    server = rig.server("--abort-on-close")
    reply = reply_after_departures(rig)
    assert (reply.error, reply.fields["Retry-After"]) == ((429, "OVERLOADED"), "1")
    assert "/late" not in server.targets()


def test_clients_that_stop_their_streams_get_nobody_refused(rig):
    rig.server("--abort-on-close")
    assert reply_after_departures(rig, read_body=True).result == OK


def test_the_shedding_can_be_turned_off(rig):
    rig.server("--abort-on-close", "--shed=false")
    assert reply_after_departures(rig).result == OK


def check_forged_jobs(rig, server, other):
    """Any client of the queue can write the data of a job, without the checks of a front door."""
    def submit(method, target, *fields):
        lines = (f"RPHTTP/1 0 {method} {target}", *fields, "")
        return call(client, "$RP.JOB.q", "".join(f"{line}\r\n" for line in lines))

    client = Client(rig.node.nats)
    for method, target, *fields in [("GET", f"{other.url}/"), ("GET", f"@{other.address}/"), ("GET", "*"), ("GET", ""),
                                    ("CONNECT", other.address), ("CONNECT", "/"), ("GET", "/ HTTP/1.1\nHost: a\n\nGET /"),
                                    ("GET", "/\nHost:a"), ("GET", "/?\nHost:a"), ("GET\n", "/"), ("GET", "/", "A: b\nHost: a")]:
        assert submit(method, target, *fields).startswith("INVALID_ARGUMENT"), (method, target)
    assert not server.requests()

    response = submit("POST", f"//{other.address}/", f"Host: {other.address}", "Content-Length: 5", "Transfer-Encoding: chunked",
                      "Connection: Upgrade", "Upgrade: h2c")
    # A slow response begins with the chunk S.
    assert re.match(rb"(S\d+ .*)?HRPHTTP/1 200 ", response)
    assert server.requests()[0].fields == [["Host", server.address], ["Content-Length", "0"]]


def test_no_request_reaches_another_host(rig):
    other = rig.enter(Backend())
    proxies = {name: other.url for name in ("HTTP_PROXY", "http_proxy", "HTTPS_PROXY", "ALL_PROXY")}
    # Go never uses a proxy for a loopback address, but does so for 0.0.0.0, which reaches the same server.
    server = rig.enter(Backend())
    server.address = f"0.0.0.0:{server.port}"
    rig.relay(f"http://{server.address}", env={**proxies, "NO_PROXY": "", "no_proxy": ""})
    door = rig.door()
    check_forged_jobs(rig, server, other)

    for target, expected in [(f"{other.url}/q/q/a", "/a"), (f"/q/q//{other.address}/a", f"//{other.address}/a"),
                             (f"/q/q/{other.url}/a", f"/{other.url}/a"), (f"/q/q?@{other.address}", f"/?@{other.address}"),
                             (f"/q/q/\\{other.address}", f"/\\{other.address}")]:
        assert fetch(door, target, {"Host": other.address, "X-Forwarded-Host": other.address}).result == OK
        assert (server.targets()[-1], server.requests()[-1].field("Host")) == (expected, server.address)
    for method, target in [("GET", f"{other.url}/"), ("CONNECT", other.address), ("GET", f"/q/q@{other.address}/")]:
        assert fetch(door, target, method=method).error == (404, "NOT_FOUND")
    assert fetch(door, "/q/q/", method="CONNECT").error == (400, "INVALID_ARGUMENT")
    for status in (301, 302, 303, 307, 308):
        reply = fetch(door, "/q/q/", Script(whole(status, b"", f"Location: {other.url}/")).fields)
        assert (reply.status, reply.fields["Location"]) == (status, f"{other.url}/")
    assert not other.requests()


def test_a_redirect_to_the_server_leads_through_the_front_door(rig):
    server, door = rig.server(), rig.door("--model=q")
    redirect = Script(whole(307, b"", f"Location: {server.url}/a%2Fb/?c=d")).fields
    assert fetch(door, "/q/q/a", redirect).fields["Location"] == "/q/q/a%2Fb/?c=d"
    assert fetch(door, "/v1/completions", redirect, '{"model": "q"}').fields["Location"] == "/a%2Fb/?c=d"


def test_a_server_with_tls_is_verified(rig, ca):
    server = rig.enter(Backend(tls_files=ca.issue("server")))
    doubting = rig.enter(Relay(rig.program, rig.node.nats, "q", server.url).unready())
    wait_until("the relay refuses the certificate", lambda: "unknown authority" in doubting.probe("/readyz")[1])
    rig.relay(server.url, env={"SSL_CERT_FILE": ca.cert})
    assert fetch(rig.door(), "/q/q/").result == OK

# SPDX-License-Identifier: Apache-2.0
"""Tests which requests share a connection between the relay and its server."""
import concurrent.futures

import pytest

from clients.programs import DOWNLOADS
from harness.common import KIB, wait_until
from integration.http.rig import CLOSE, GATE, LAST_CHUNK, OK, STREAM, TIRED, Backend, Call, Script, chunk, fetch, whole

pytestmark = DOWNLOADS


def reuse(server, door, script=None, **options):
    """Sends requests until two in a row have shared a connection."""
    def is_shared():
        before = len(server.requests())
        for _ in range(2):
            assert fetch(door, "/q/q/", script and script.fields, **options).result == OK
        return len({request.port for request in server.requests()[before:]}) == 1
    wait_until("two requests share a connection", is_shared)


@pytest.mark.parametrize("script", [[whole()], [STREAM, chunk(b"ok"), LAST_CHUNK]], ids=["whole", "stream"])
@pytest.mark.parametrize("size", [0, 200 * KIB])
def test_only_idempotent_requests_share_a_connection(rig, script, size):
    server, plain_door = rig.server("--slots=1"), rig.door()
    reuse(server, rig.door("--idempotent=q"), Script(*script), body=bytes(size))
    for _ in range(3):
        assert fetch(plain_door, "/q/q/").result == OK
    last = server.requests()[-4:]
    assert len({request.port for request in last}) == 4


def test_a_connection_with_tls_is_shared(rig, ca):
    server = rig.enter(Backend(tls_files=ca.issue("server")))
    rig.relay(server.url, env={"SSL_CERT_FILE": ca.cert})
    reuse(server, rig.door("--idempotent=q"))


def test_a_request_is_sent_again_if_its_kept_connection_ends(rig):
    server, door = rig.server("--slots=1"), rig.door("--idempotent=q")
    tired = Script(TIRED, whole())

    def is_sent_twice():
        before = len(server.requests())
        assert fetch(door, "/q/q/", tired.fields, b"body").result == OK
        return [request.body for request in server.requests()[before:]] == [b"body"] * 2
    wait_until("a request meets a used connection", is_sent_twice)
    assert "has failed" not in server.relay.log_text()


def test_keep_alive_shares_connections_and_sends_no_request_twice(rig):
    server, door = rig.server("--slots=1", "--keep-alive"), rig.door()
    reuse(server, door, body=b"body")
    tired, replies = Script(TIRED, whole()), []

    def has_failed():
        replies.append(fetch(door, "/q/q/", tired.fields, b"once"))
        return replies[-1].status != 200
    wait_until("a request meets a used connection", has_failed)
    assert replies[-1].error == (502, "WORKER_LOST")
    assert fetch(door, "/q/q/").result == OK
    assert [request.body for request in server.requests()].count(b"once") == len(replies)


@pytest.mark.parametrize("ending", [[whole() + b"HTTP/1.1 500 Late\r\n\r\n"], [whole(), CLOSE],
                                    [whole(200, b"ok", "Connection: close")]], ids=["spare bytes", "closed", "announced"])
def test_a_spoilt_connection_is_not_kept(rig, ending):
    server, door = rig.server("--slots=1"), rig.door("--idempotent=q")
    for _ in range(3):
        assert fetch(door, "/q/q/", Script(*ending).fields).result == OK
    assert len({request.port for request in server.requests()}) == 3


def test_the_response_of_an_abandoned_request_reaches_no_other(rig):
    server, door = rig.server("--slots=1"), rig.door("--idempotent=q")
    held = Script(GATE, whole(200, b"secret"))
    call = Call(door, "/q/q/held", held.fields)
    server.wait_request("/held")
    call.close()
    server.relay.wait_metric("relay_jobs_abandoned", 1, queue="q")
    held.open()
    assert fetch(door, "/q/q/").result == OK
    assert len({request.port for request in server.requests()}) == 2


def test_a_kept_connection_does_not_block_a_server_with_one_thread(rig):
    server = rig.server("--slots=2", "--health=/health", kind="single")
    doors = rig.door("--idempotent=q"), rig.door()
    with concurrent.futures.ThreadPoolExecutor(3) as pool:
        assert set(pool.map(lambda door: fetch(door, "/q/q/").result, doors * 5)) == {OK}
    assert fetch(doors[0], "/q/q/").result == OK
    assert fetch(server, "/direct").result == OK
    assert "not healthy" not in server.relay.log_text()

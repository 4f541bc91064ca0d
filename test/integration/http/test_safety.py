# SPDX-License-Identifier: Apache-2.0
"""What makes the front door safe to expose: keys, TLS, origins, and the limits for hostile clients."""
import contextlib
import functools
import json
import os
import resource
import select
import shutil
import socket
import threading
import time

import pytest

from clients.programs import DOWNLOADS
from harness.certificates import Authority
from harness.cluster import Cluster
from harness.common import WAIT_S, run, wait_until
from harness.nats_wire import PASSWORD, with_auth, with_listeners
from integration.http.rig import (FLOOD, GATE, LAST_CHUNK, OK, STREAM, UNREAD, Backend, Call, Rig, Script, chunk, curl,
                                  fetch, read_until, replace_file, start_curl, tls_options, whole)
from modules.nats.job_clients import worker

pytestmark = DOWNLOADS

KEYS = [{"name": "alice", "queues": ["q"], "priorities": [3, 7], "affinity": True},
        {"name": "bob", "group": "team", "queues": ["*"]}]


def secret(name):
    return f"secret-of-{name}-0123456789"


def key(name):
    return {"Authorization": f"Bearer {secret(name)}"}


def write_keys(path, entries):
    replace_file(path, json.dumps([{"key": secret(entry["name"]), **entry} for entry in entries]))
    return f"--keys={path}"


def check_keys_are_required(door):
    for fields in ({}, key("nobody"), {"Authorization": "Bearer "}, {"Authorization": f"Basic {secret('bob')}"},
                   {"Authorization": f"Bearer {secret('bob')[:-1]}"}, {"Cookie": secret("bob")}):
        for target in ("/q/q/", "/jobs/q", "/v1/models", "/q/unknown/"):
            reply = fetch(door, target, fields)
            assert (reply.error, reply.fields["WWW-Authenticate"]) == ((401, "UNAUTHENTICATED"), "Bearer")
    assert (fetch(door, "/healthz").status, fetch(door, "/readyz").status) == (200, 200)


def check_permissions(door):
    for target in ("/q/private/", "/q/%70rivate/", "/jobs/private", "/v1/completions"):
        assert fetch(door, target, key("alice"), '{"model": "large"}').error == (403, "PERMISSION_DENIED")
    for name, queues in [("alice", '["q"]'), ("bob", '["private" "q"]')]:
        reply = fetch(door, "/q/unserved/", key(name))
        assert reply.error == (404, "NOT_FOUND") and f"use one of {queues}" in reply.message
    for name, models in [("alice", ["q"]), ("bob", ["q", "large"])]:
        assert [model["id"] for model in json.loads(fetch(door, "/v1/models", key(name)).body)["data"]] == models
    assert fetch(door, "/v1/models/large", key("alice")).status == 404
    for name, field, value in [("alice", "Priority", "9"), ("bob", "Priority", "3"), ("alice", "Group", "team"),
                               ("bob", "Affinity", "a")]:
        assert fetch(door, "/q/q/", {f"ringpost-{field}": value, **key(name)}).error == (403, "PERMISSION_DENIED")


def check_the_key_reaches_no_worker(rig, door):
    w = worker(rig.node.nats, "private", slots=1)
    everywhere = {**key("bob"), "X-Api-Key": secret("alice"), "Api-Key": secret("nobody"), "Proxy-Authorization": secret("bob"),
                  "X-Goog-Api-Key": secret("bob"), "Baggage": f"key={secret('bob')}"}
    for target in ("/q/private/", "/jobs/private", "/v1/completions"):
        for fields in (everywhere, {"x-api-key": secret("bob")}, {"api-key": secret("bob")}):
            call = Call(door, target, fields, '{"model": "large"}')
            id_, data = w.job()
            assert "secret-of" not in f"{data} {w.headers}"
            w.command(f"error.{id_}.0", "SEEN\n")
            assert call.reply().error == (422, "SEEN")


def check_groups_and_priorities(rig, server, door):
    held = Script(GATE, whole())
    calls = [Call(door, "/q/q/busy", {**key("bob"), **held.fields})]
    server.wait_request("/busy")
    urgent = {"Ringpost-Priority": "7", "Ringpost-Affinity": "a", **key("alice")}
    for target, fields in [("/bob", key("bob")), ("/alice", key("alice")), ("/urgent", urgent)]:
        calls.append(Call(door, f"/q/q{target}", fields))
        jobs = rig.wait_jobs(len(calls))
    assert sorted((job["group"], job["priority"]) for job in jobs) == [("alice", 3), ("alice", 7), ("team", 0), ("team", 0)]
    held.open()
    assert [call.reply().result for call in calls] == [OK] * 4
    assert server.targets() == ["/busy", "/urgent", "/alice", "/bob"]
    assert not [r for r in server.requests() if r.field("Authorization") or r.field("Ringpost-Priority")]


def check_reload(server, door, path):
    held = Script(GATE, whole())
    running = Call(door, "/q/q/running", {**key("alice"), **held.fields})
    server.wait_request("/running")
    write_keys(path, [{"name": "alice", "queues": ["q"]}])
    door.wait_log("reloaded")
    assert fetch(door, "/q/q/", key("bob")).status == 401
    held.open()
    assert running.reply().result == OK
    write_keys(path, [{"name": "carol", "queues": ["q"]}])
    wait_until("alice is refused", lambda: fetch(door, "/v1/models", key("alice")).status == 401)

    # YAML's own error would quote this key.
    replace_file(path, f"- {secret('dave')}\n")
    door.wait_metric("reload_failed", 1)
    door.wait_log("cannot reload")
    assert fetch(door, "/q/q/", key("carol")).result == OK
    write_keys(path, [])
    door.wait_metric("reload_failed", 0)
    assert fetch(door, "/q/q/", key("carol")).status == 401


def test_a_key_decides_the_queues_the_group_and_the_priorities(rig, tmp_path):
    server = rig.server()
    door = rig.door(write_keys(tmp_path / "keys", KEYS), "--queue=private", "--model=q", "--model=large=private")
    check_keys_are_required(door)
    check_permissions(door)
    assert not server.requests()
    check_the_key_reaches_no_worker(rig, door)
    check_groups_and_priorities(rig, server, door)
    assert fetch(door, f"/q/q/?api_key={secret('bob')}").status == 401
    check_reload(server, door, tmp_path / "keys")

    metrics = door.probe("/metrics")[1]
    assert door.stop() == 0 and server.relay.stop() == 0
    assert {line["key"] for line in door.access_log()} == {"", "alice", "bob", "carol"}
    for text in (metrics, str(door.access_log()), door.log_text(), server.relay.log_text(), rig.node.log_text()):
        assert "secret" not in text


def test_tls_and_logins(enter, program, start, ca):
    """The front door reloads its certificate, and both commands reach a node that requires TLS and a login."""
    os.environ["ETCDCTL_USER"] = f"root:{PASSWORD}"
    cluster = with_listeners(with_auth(Cluster(nodes=1, config={"tls": ca.server_options(ca_file=ca.cert)})), "tls: true")
    rig = Rig(enter, program, start(cluster))
    certificate, private_key = ca.issue("door")
    login = [f"--cacert={ca.cert}", f"--cert={certificate}", f"--key={private_key}", "--user=root"]
    server = enter(Backend())
    rig.relay(server.url, *login, env={"RINGPOST_PASSWORD": PASSWORD})
    door = rig.door(f"--tls-cert={certificate}", f"--tls-key={private_key}", *login, env={"RINGPOST_PASSWORD": PASSWORD})
    assert curl("--cacert", ca.cert, f"{door.url}/q/q/") == b"ok"
    assert fetch(door, "/q/q/plain").status == 400
    assert len(server.requests()) == 1
    refused = run(program, "work", "q", f"--to={server.url}", f"--servers={rig.node.nats}", *login, status=1,
                  env={"RINGPOST_PASSWORD": "wrong", "GORACE": "atexit_sleep_ms=0"})
    assert 'refuse the login of the user "root"' in refused.stderr

    ca.sign("door", certificate, "DNS:renewed")
    renewed = ["--cacert", ca.cert, "--connect-to", f"::{door.address}", "https://renewed/healthz"]
    wait_until("the front door has the new certificate", lambda: curl(*renewed) == b"ok\n", pause_max_s=0.5)


def test_a_renewed_authority_applies_to_the_next_connection(enter, program, start, ca, tmp_path):
    rig = Rig(enter, program, start(with_listeners(Cluster(nodes=1, config={"tls": ca.server_options()}), "tls: true")))
    server = enter(Backend())
    trusted = tmp_path / "trusted.pem"
    shutil.copy(ca.cert, trusted)
    rig.relay(server.url, f"--cacert={trusted}")
    door = rig.door(f"--cacert={trusted}")
    assert fetch(door, "/q/q/").status == 200
    rig.node.kill()
    successor = Authority(ca.dir, "successor")
    shutil.copy(successor.cert, trusted)
    rig.node.start()
    wait_until("both commands have reconnected", lambda: fetch(door, "/q/q/").status == 200)


def test_foreign_origins_are_refused(rig, tmp_path):
    friend = "https://app.example.com"
    server, door = rig.server(), rig.door(f"--origin={friend}", "--model=q")
    for fields in [{"Origin": "https://evil.example"}, {"Origin": "null"}, {"Origin": f"{friend}.evil.example"},
                   {"Origin": "http://localhost:1"}, {"Sec-Fetch-Site": "cross-site"}, {"Sec-Fetch-Site": "same-site"},
                   # The page has pointed its own name at localhost.
                   {"Host": "evil.example"}, {"Host": "evil.example", "Origin": "http://evil.example"},
                   # A browser does not mark the image of a foreign page at this address.
                   {"Host": "0.0.0.0", "User-Agent": "Mozilla/5.0"}]:
        for method, target in [("POST", "/q/q/"), ("POST", "/jobs/q"), ("GET", "/v1/models"), ("OPTIONS", "/q/q/")]:
            reply = fetch(door, target, {"Access-Control-Request-Method": "POST", **fields}, method=method)
            assert reply.error == (403, "PERMISSION_DENIED") and not reply.fields["Access-Control-Allow-Origin"], fields
    assert not server.requests()
    assert fetch(door, "/q/q/", {"Origin": door.url, "Sec-Fetch-Site": "same-origin"}).result == OK

    keyed = rig.door(f"--origin={friend}", write_keys(tmp_path / "keys", KEYS))
    page = {"Origin": friend, "Sec-Fetch-Site": "cross-site", "Host": "api.example.com"}
    asked = {"Access-Control-Request-Method": "PUT", "Access-Control-Request-Headers": "authorization"}
    preflight = fetch(keyed, "/q/q/", {**page, **asked}, method="OPTIONS")
    assert [preflight.fields[f"Access-Control-Allow-{x}"] for x in ("Methods", "Headers")] == ["PUT", "authorization"]
    permissive = Script(whole(200, b"ok", "Access-Control-Allow-Origin: *"))
    replies = [preflight, fetch(keyed, "/q/q/", page), fetch(keyed, "/q/q/", {**page, **key("bob"), **permissive.fields})]
    assert [reply.status for reply in replies] == [204, 401, 200]
    assert all(reply.fields.get_all("Access-Control-Allow-Origin") == [friend] for reply in replies)
    assert fetch(keyed, "/q/q/", {"Origin": "https://evil.example", **key("bob")}).status == 403
    assert len(server.requests()) == 2


def test_a_list_of_hosts_refuses_other_names(rig, tmp_path):
    def statuses(door, fields=None):
        return [fetch(door, "/v1/models", {"Host": host, **(fields or {})}).status
                for host in ("door.example:8000", door.address, "evil.example")]

    assert statuses(rig.door("--host=door.example")) == [200, 200, 403]
    keys = write_keys(tmp_path / "keys", KEYS)
    assert statuses(rig.door(keys, "--host=door.example"), key("bob")) == [200, 200, 403]


def test_a_request_hides_no_other_request_or_model(rig):
    server, door = rig.server(), rig.door("--model=q")
    hidden = b"GET /hidden HTTP/1.1\r\nHost: a\r\n\r\n"
    # The last two bodies would become the beginning of the next client's request.
    for method, body, status in [("POST", hidden, 200), ("GET", hidden, 200), ("GET", b"junk ", 200), ("POST", b"junk ", 404)]:
        assert fetch(door, "/q/q/ignored", Script(UNREAD, whole(status)).fields, body, method).status == status
        assert fetch(door, "/q/q/next").result == OK
    assert server.targets() == ["/ignored", "/next"] * 4
    idempotent = rig.door("--idempotent=q")
    assert fetch(idempotent, "/q/q/ignored", Script(UNREAD, whole()).fields, hidden).result == OK
    assert (fetch(idempotent, "/q/q/next").result, server.targets()[8:]) == (OK, ["/ignored", "/next"])
    assert [fetch(door, f"/v1/completions?model={name}", body='{"model": "q"}').status for name in ("q", "other")] == [200, 400]


def dial(door, data=b"", seconds=WAIT_S):
    connection = socket.create_connection(("127.0.0.1", door.port), seconds)
    connection.sendall(data)
    return connection


def rest_of(connection):
    """Reads until the front door closes the connection."""
    data = b""
    with connection, contextlib.suppress(ConnectionResetError):
        while piece := connection.recv(1 << 20):
            data += piece
    return data


def trickle(connection):
    """Sends a few bytes a second in the background, until the connection is closed."""
    def send():
        with contextlib.suppress(OSError):
            for _ in range(4 * WAIT_S):
                connection.sendall(b"a")
                time.sleep(0.5)
    threading.Thread(target=send, daemon=True).start()
    return connection


def test_large_headers_and_slow_clients_are_cut_off(rig, ca):
    server, door, secure = rig.server("--slots=3"), rig.door(), rig.door(*tls_options(ca))
    # These clients have sent their requests, and wait for longer than a client may take for that.
    held = Script(GATE, whole())
    patient = [start_curl(*held.curl, "-d", "body", "--cacert", ca.cert, f"{d.url}/q/q/{d.port}") for d in (door, secure)]
    for d in (door, secure):
        server.wait_request(f"/{d.port}")

    upload = b"POST /q/q/ HTTP/1.1\r\nHost: localhost\r\nContent-Length: 9999\r\n\r\n"
    silent = [dial(door), dial(secure), trickle(dial(secure, b"\x16\x03\x01\x10\x00")),
              trickle(dial(door, b"GET /q/q/ HTTP/1.1\r\nHost: localhost\r\nA: "))]
    uploads = [dial(door, upload), trickle(dial(door, upload))]
    refused = trickle(dial(door, upload.replace(b"/q/q/", b"/unknown")))
    assert fetch(door, "/q/q/", {"X-Long": "v" * 40_000}).status == 431
    assert fetch(door, "/q/q/", {f"X-{n}": "" for n in range(201)}).status == 431
    assert rest_of(dial(door, b"GET /q/q/ HTTP/1.1\r\n" + b"A:\r\n" * 201)).startswith(b"HTTP/1.1 431 ")
    assert fetch(door, f"/q/q/{'p' * 40_000}").status == 431
    assert fetch(door, "/q/q/").result == OK

    assert rest_of(refused).startswith(b"HTTP/1.1 404 ")
    for connection in silent:
        rest_of(connection)
    for connection in uploads:
        assert rest_of(connection).startswith(b"HTTP/1.1 408 ")
    held.open()
    assert [client.communicate()[0] for client in patient] == [b"ok", b"ok"]
    assert len(server.requests()) == 3


@pytest.mark.long
def test_the_long_timeouts(rig, ca):
    server, door, secure = rig.server("--slots=4"), rig.door("--queue=nobody"), rig.door(*tls_options(ca))
    idle = dial(door, b"GET /healthz HTTP/1.1\r\nHost: localhost\r\n\r\n", 4 * WAIT_S)
    unserved = Call(door, "/q/nobody/")
    # A pause of the server is no fault of the client.
    paused, flood = Script(STREAM, chunk(b"a"), GATE, chunk(b"b") + LAST_CHUNK), Script(STREAM, FLOOD)
    patient = [start_curl(*paused.curl, "--cacert", ca.cert, f"{d.url}/q/q/paused") for d in (door, secure)]
    for client in patient:
        read_until(client.stdout, b"a")

    # Nobody reads the output of these clients.
    stalled = [start_curl(*flood.curl, "--cacert", ca.cert, f"{d.url}/q/q/{d.port}") for d in (door, secure)]
    for d in (door, secure):
        server.wait_left(f"/{d.port}")
    for client in stalled:
        client.communicate()
        assert client.returncode != 0
    # By default, only its deadline ends a request's wait for a server.
    assert not select.select([unserved.sock], [], [], 0)[0]
    paused.open()
    assert [client.communicate()[0] for client in patient] == [b"b", b"b"]
    assert rest_of(idle).endswith(b"ok\n")


def test_neither_strangers_nor_one_key_lock_a_client_out(rig, tmp_path):
    descriptors, connections = 64, 32
    limit_descriptors = functools.partial(resource.setrlimit, resource.RLIMIT_NOFILE, (descriptors, descriptors))
    server, door = rig.server(), rig.door(write_keys(tmp_path / "keys", KEYS), preexec_fn=limit_descriptors)
    held = Script(GATE, whole())
    calls = [Call(door, "/q/q/busy", {**key("alice"), **held.fields})]
    server.wait_request("/busy")

    calls += [Call(door, "/q/q/", key("alice")) for _ in range(connections // 2 - 1)]
    rig.wait_jobs(connections // 2)
    reply = fetch(door, "/q/q/", key("alice"))
    assert reply.error == (429, "OVERLOADED") and reply.fields["Retry-After"]

    strangers = [dial(door) for _ in range(descriptors)]
    calls.append(Call(door, "/q/q/", key("bob")))
    rig.wait_jobs(len(calls))
    assert rest_of(strangers[0]) == b""
    held.open()
    assert {call.reply().result for call in calls} == {OK}
    assert fetch(door, "/q/q/", key("alice")).result == OK
    assert "too many open files" not in door.log_text()

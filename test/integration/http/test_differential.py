# SPDX-License-Identifier: Apache-2.0
"""Sends the same requests with curl to a server directly and through Ringpost, and compares what both ends see."""
import collections
import gzip
import pathlib
import random
import re
import tempfile

from clients.programs import DOWNLOADS
from integration.http.rig import (CLOSE, GATE, LAST_CHUNK, OK, STREAM, UNREAD, Script, chunk, curl, fetch, head,
                                  read_until, start_curl, tls_options, whole)

pytestmark = DOWNLOADS

# A proxy frames a body in its own way, and adds these fields.
FRAMING = {"connection", "transfer-encoding"}
OWN_IN_REQUEST = FRAMING | {"host", "expect", "content-length", *(f"x-forwarded-{x}" for x in ("for", "host", "proto", "prefix"))}
OWN_IN_RESPONSE = FRAMING | {"date", "server-timing"}
CURL_BOUNDARY = r"-{20,}\w+"
ODD_TARGETS = ["/", "/a%2Fb%2f%41", "//twice//", "/a/../b/./", "/%2e%2E/x", "/caf%C3%A9%ff", "/a;v=1,2", '/{a}|b^"`', "/x?",
               "/?a=1&a=2&b=%zz+c;d", "/q/q/x", "/healthz", "//a%2fb"]
NEED_CHUNKS = ("upload of unknown length", "trailers", "unannounced trailers")
EVENTS = [b"data: one\n\n", b"event: two\ndata: 2\n\n", b": comment\n\n"]


def cases(folder):
    """Returns each case's name, with its target, its script and the options of curl."""
    def file(name, content):
        (folder / name).write_bytes(content)
        return f"@{folder / name}"

    noise, ok = random.Random(1).randbytes(1_100_000), Script(whole())
    upload, small, packed = file("upload", noise), file("small", noise[:70_000]), gzip.compress(noise[:99] * 999)
    chunked = "Transfer-Encoding: chunked"
    return {
        "upload": ("/", ok, "--data-binary", upload),
        "upload of unknown length": ("/", ok, "--data-binary", small, "-H", chunked),
        "upload without a type": ("/", ok, "--data-binary", small, "-H", "Content-Type:", "-H", "User-Agent:"),
        "empty upload": ("/", ok, "-d", ""),
        "form": ("/", ok, "-F", "a=1", "-F", "a=2", "-F", f"file={small};type=audio/wav"),
        "compressed request": ("/", ok, "--data-binary", file("packed", packed), "-H", "Content-Encoding: gzip"),
        "compressed response": ("/", Script(whole(200, packed, "Content-Encoding: gzip")), "-H", "Accept-Encoding: gzip"),
        "compressed without a request": ("/", Script(whole(200, packed, "Content-Encoding: gzip"))),
        "download above the limit of a job": ("/", Script(whole(200, noise * 2))),
        "download until the close": ("/", Script(head(200, "Connection: close") + noise[:70_000], CLOSE)),
        "events": ("/", Script(STREAM, *map(chunk, EVENTS), LAST_CHUNK)),
        "empty stream": ("/", Script(STREAM, LAST_CHUNK)),
        "HEAD": ("/", Script(head(200, "Content-Length: 12345", "Content-Type: image/png")), "--head"),
        "HEAD of a stream": ("/", Script(STREAM), "--head"),
        "redirect": ("/", Script(whole(302, b"moved", "Location: /elsewhere?a=%2F"))),
        "redirect of an upload": ("/", Script(whole(307, b"", "Location: https://example.com/")), "-d", "x"),
        "repeated fields": ("/", Script(whole(200, b"", "Set-Cookie: b=2", "X-A: 1, 2", "Set-Cookie: a=1", "X-A: 1", "X-A:")),
                            "-H", "X-A: 2", "-H", "x-a: 1, 2", "-H", "X-A;", "-H", "Cookie: a=1; b=2"),
        "odd fields": ("/", Script(whole(200, b"", "X-Text: caf\xe9:\tb", "Nats-Status: 503", f"X-Long: {'v' * 20_000}")),
                       "-H", "X_Text: café: b", "-H", "Nats-Msg-Id: 1", "-H", f"X-Long: {'v' * 20_000}", "-u", "user:secret"),
        "no type": ("/", Script(whole(200, b"<html><script>"))),
        "range": ("/", Script(whole(206, b"bc", "Content-Range: bytes 1-2/9")), "-r", "1-2"),
        "no content": ("/", Script(head(204))),
        "not modified": ("/", Script(head(304, 'ETag: "a"')), "-H", 'If-None-Match: "a"'),
        "trailers": ("/", Script(head(200, chunked, "Trailer: X-Sum") + chunk(b"a") + b"0\r\nX-Sum: 1\r\nX-More: 2\r\n\r\n")),
        "unannounced trailers": ("/", Script(STREAM + b"0\r\nX-Sum: 1\r\n\r\n")),
        **{status: ("/", Script(whole(status, b'{"error": "own"}', "Retry-After: 7", "Content-Type: application/json")))
           for status in (400, 401, 404, 418, 429, 500, 503, 599)},
        **{method: ("/", ok, "-X", method, "-d", "body") for method in ("GET", "PUT", "DELETE", "OPTIONS", "PROPFIND", "odd!")},
        **{target: (target, ok) for target in ODD_TARGETS},
    }


def by_name(fields, ignored):
    """Only the order of the fields that have the same name has a meaning."""
    values = collections.defaultdict(list)
    for name, value in fields:
        values[name.lower()].append(re.sub(CURL_BOUNDARY, "", value.strip()))
    return {name: texts for name, texts in values.items() if name not in ignored}


def describe(request, dump, body):
    """Returns what the server has received, and what curl has received."""
    text = re.sub(r"^HTTP/\S+ 100 .*\r\n\r\n", "", dump.decode("latin-1"))
    (status_line, *lines), trailers = (part.split("\r\n") for part in text.split("\r\n\r\n", 1))
    return {"method": request.method, "target": request.target, "request fields": by_name(request.fields, OWN_IN_REQUEST),
            "request body": re.sub(CURL_BOUNDARY.encode(), b"", request.body), "status": status_line.split()[1],
            "fields": by_name((line.split(":", 1) for line in lines), OWN_IN_RESPONSE),
            "trailers": by_name((line.split(":", 1) for line in trailers if line), ()),
            "body": b"" if request.method == "HEAD" else body}


def observe(server, selected, url, *route_options):
    """Runs the cases in one process of curl, which reuses its connection, and returns their descriptions."""
    folder, before, arguments = pathlib.Path(tempfile.mkdtemp()), len(server.requests()), []
    for i, (target, script, *options) in enumerate(selected.values()):
        (folder / f"body-{i}").touch()
        arguments += ["--next", "--noproxy", "*", "--path-as-is", "--globoff", "-D", folder / f"head-{i}",
                      "-o", folder / f"body-{i}", *script.curl, *options, *route_options, url + target]
    curl("--fail-early", *arguments[1:])
    return {name: describe(request, (folder / f"head-{i}").read_bytes(), (folder / f"body-{i}").read_bytes())
            for i, (name, request) in enumerate(zip(selected, server.requests()[before:], strict=True))}


def check_cases(server, all_cases, routes):
    direct = observe(server, all_cases, server.url)
    for route in routes:
        selected = {name: case for name, case in all_cases.items() if "--http1.0" not in route or name not in NEED_CHUNKS}
        for name, description in observe(server, selected, *route).items():
            assert description == direct[name], (name, route)


def check_each_event_arrives_at_once(url, *options):
    """The server sends nothing more until curl has shown what the server has sent."""
    with_length = head(200, f"Content-Length: {len(b''.join(EVENTS)) + 1}")
    for first, frame, last in ((STREAM, chunk, LAST_CHUNK), (with_length, bytes, b".")):
        script = Script(first, *(step for event in EVENTS for step in (frame(event), GATE)), last)
        with start_curl(*script.curl, *options, url) as client:
            for event in EVENTS:
                assert read_until(client.stdout, event) == event
                script.open()
            client.communicate()
        assert client.returncode == 0


def check_an_early_refusal_arrives(door):
    """The server answers without reading the upload, and closes the connection."""
    script = Script(UNREAD, whole(413, b"too large for me", "Connection: close"), CLOSE)
    for _ in range(5):
        assert fetch(door, "/q/q/", script.fields, bytes(1_400_000)).result == (413, b"too large for me")


def check_hop_by_hop_fields_end(server, door):
    hop = {"Connection": "keep-alive, X-Hop", "X-Hop": "1", "Keep-Alive": "timeout=9", "Upgrade": "websocket", "TE": "trailers",
           "Proxy-Authorization": "Basic eDp5", "Proxy-Connection": "keep-alive", "Proxy-Authenticate": "Basic"}
    script = Script(whole(200, b"ok", *(f"{name}: {value}" for name, value in hop.items())))
    forged = {"X-Forwarded-For": "192.0.2.1", "X-Forwarded-Proto": "https", "X-Forwarded-Host": "a", "X-Forwarded-Prefix": "/b"}
    reply = fetch(door, "/q/q?x", {**hop, **forged, **script.fields})
    request = server.requests()[-1]
    assert reply.result == OK and request.target == "/?x"
    assert not [name for name in hop if request.field(name)]
    assert not [name for name in hop if reply.fields[name]]
    assert request.field("Host") == server.address
    assert [request.field(name) for name in forged] == ["127.0.0.1", "http", door.address, "/q/q"]


def test_ringpost_changes_nothing(rig, ca, tmp_path):
    server, door = rig.server(), rig.door()
    secure = rig.door(*tls_options(ca))
    routes = [(f"{door.url}/q/q", "--http1.1"), (f"{door.url}/q/q", "--http1.0"),
              (f"{secure.url}/q/q", "--http2", "--cacert", ca.cert)]
    assert curl("-w", " %{http_version}", *routes[-1]) == b"ok 1.1"
    assert server.requests()[-1].field("X-Forwarded-Proto") == "https"

    check_cases(server, cases(tmp_path), routes)
    for route in routes:
        check_each_event_arrives_at_once(*route)
    check_an_early_refusal_arrives(door)
    check_hop_by_hop_fields_end(server, door)

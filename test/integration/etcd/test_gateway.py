# SPDX-License-Identifier: Apache-2.0
"""Tests the JSON gateway and the other HTTP pages.

The responses must match those of a real etcd, except for the ids in headers and the differences that
docs/reference/etcd-compatibility.md lists.
"""
import base64
import http.client
import json
import re
import shutil
import socket
import time

import pytest

from harness import build, timing
from harness.cluster import consumer_key
from harness.common import WAIT_S, b64, run, wait_until
from harness.standalone import IN_MEMORY, Ringpostd

pytestmark = pytest.mark.core

RANGE = b'{"key":"YQ=="}'
# The metrics that etcd dashboards use. The two disk latency metrics are absent, because nothing is written to disk.
METRICS = """etcd_server_has_leader etcd_server_is_leader etcd_server_leader_changes_seen_total
    etcd_server_proposals_committed_total etcd_server_proposals_applied_total etcd_server_proposals_pending
    etcd_server_proposals_failed_total etcd_server_version etcd_server_id etcd_server_quota_backend_bytes
    etcd_mvcc_db_total_size_in_bytes etcd_mvcc_db_total_size_in_use_in_bytes etcd_mvcc_put_total etcd_mvcc_delete_total
    etcd_mvcc_range_total etcd_mvcc_txn_total etcd_debugging_mvcc_keys_total etcd_debugging_mvcc_current_revision
    etcd_debugging_mvcc_compact_revision etcd_debugging_mvcc_watcher_total etcd_debugging_mvcc_watch_stream_total
    etcd_debugging_mvcc_slow_watcher_total etcd_debugging_mvcc_events_total etcd_debugging_mvcc_pending_events_total
    etcd_network_client_grpc_received_bytes_total etcd_network_client_grpc_sent_bytes_total
    etcd_debugging_lease_granted_total etcd_debugging_lease_revoked_total etcd_debugging_lease_renewed_total
    etcd_debugging_server_lease_expired_total etcd_server_client_requests_total grpc_server_started_total
    grpc_server_handled_total grpc_server_msg_received_total grpc_server_msg_sent_total process_resident_memory_bytes
    process_cpu_seconds_total process_open_fds process_max_fds process_start_time_seconds""".split()
# Requests as (path below /v3/, body). The order matters, because later requests read earlier writes.
TABLE = [
    ("kv/put", {"key": b64("a"), "value": b64("1")}),
    ("kv/put", {"key": b64("a"), "value": b64("2"), "prev_kv": True}),
    ("kv/put", {"key": b64("a"), "value": b64("3"), "prevKv": True}),
    ("kv/put", {"key": b64("b")}),
    ("kv/put", {"key": b64("c"), "value": b64("x" * 1000)}),
    ("kv/range", {"key": b64("a")}),
    ("kv/range", {"key": b64("a"), "range_end": b64("z")}),
    ("kv/range", {"key": b64("a"), "rangeEnd": b64("z"), "limit": 1}),
    ("kv/range", {"key": b64("a"), "range_end": b64("z"), "limit": "2"}),
    ("kv/range", {"key": b64("a"), "range_end": b64("z"), "count_only": True}),
    ("kv/range", {"key": b64("a"), "range_end": b64("z"), "keys_only": True}),
    ("kv/range", {"key": b64("a"), "range_end": b64("z"), "sort_order": "DESCEND", "sort_target": "VALUE"}),
    ("kv/range", {"key": b64("a"), "range_end": b64("z"), "sort_order": 2, "sort_target": 3}),
    ("kv/range", {"key": b64("a"), "range_end": b64("z"), "min_mod_revision": "4"}),
    ("kv/range", {"key": b64("a"), "revision": "2"}),
    ("kv/range", {"key": b64("a"), "revision": "1000"}),
    ("kv/range", {"key": b64("none")}),
    ("kv/range", {}),
    ("kv/range", ""),
    ("kv/range", {"key": None}),
    ("kv/range", {"key": b64("a"), "unknown": {"x": [1, 2]}}),
    ("kv/range", "null"),
    ("kv/range", '{"key": "Y\\nQ=\\r\\n=\\n"}'),
    ("kv/range", '{"key": "Y Q=="}'),
    ("lease/keepalive", ""),
    ("lease/keepalive", '{"ID": "1"}'),
    ("kv/range", "[]"),
    ("kv/range", "{"),
    ("kv/range", '{"key": "YQ=="} trailing'),
    ("kv/range", '{"key": 1}'),
    ("kv/range", '{"key": "*"}'),
    ("kv/range", '{"key": "YQ==", "limit": "x"}'),
    ("kv/range", '{"key": "YQ==", "limit": true}'),
    ("kv/range", '{"key": "YQ==", "limit": 99999999999999999999}'),
    ("kv/range", '{"key": "YQ==", "sort_order": "SIDEWAYS"}'),
    ("kv/range", '{"key": "YQ==", "serializable": "yes"}'),
    ("kv/put", {"value": b64("1")}),
    ("kv/put", {"key": b64("a"), "lease": "12345"}),
    ("kv/put", {"key": b64("new"), "ignore_value": True}),
    ("kv/txn", {}),
    ("kv/txn", {"compare": [{"key": b64("a"), "target": "CREATE", "create_revision": "2"}],
                "success": [{"request_put": {"key": b64("t"), "value": b64("1")}},
                            {"request_range": {"key": b64("t")}},
                            {"request_delete_range": {"key": b64("b"), "prev_kv": True}}]}),
    ("kv/txn", {"compare": [{"key": b64("a"), "result": "GREATER", "target": "VERSION", "version": "100"}],
                "failure": [{"requestRange": {"key": b64("a")}}]}),
    ("kv/txn", {"compare": [{"key": b64("none"), "target": "VERSION", "version": 0}],
                "success": [{"request_txn": {"success": [{"request_put": {"key": b64("n"), "value": b64("1")}}]}}]}),
    ("kv/txn", {"success": [{"request_put": {"key": b64("d")}}, {"request_put": {"key": b64("d")}}]}),
    ("kv/txn", {"success": [{}]}),
    ("kv/txn", {"success": {}}),
    ("kv/deleterange", {"key": b64("c")}),
    ("kv/deleterange", {"key": b64("c")}),
    ("kv/deleterange", {"key": b64("a"), "range_end": b64("b"), "prev_kv": True}),
    ("kv/compaction", {"revision": "3"}),
    ("kv/compaction", {"revision": "3"}),
    ("kv/compaction", {"revision": "300"}),
    ("kv/range", {"key": b64("a"), "revision": "2"}),
    ("nothing/here", {}),
    ("kv", {}),
]


def masked(value):
    """Returns a response without the fields that differ between servers."""
    if isinstance(value, dict):
        own = {"cluster_id", "member_id", "raft_term"}
        # The text of a JSON syntax error depends on the parser.
        if "error" in value and "code" in value and "etcdserver: " not in str(value["error"]):
            return {"code": value["code"]}
        return {k: masked(v) for k, v in value.items() if k not in own and k != "details"}
    if isinstance(value, list):
        return [masked(v) for v in value]
    return value


def in_v1_format(body, status, answer):
    """Converts a response of grpc-gateway 2, which Debian 13 builds etcd with, to the format of etcd's releases."""
    if "SIDEWAYS" in str(body):
        # Only version 2 ignores an unknown enum value.
        return 400, {"error": "unknown enum value", "code": 3}
    if body == "null":
        # Version 1 reads null as an empty request, and version 2 reports a syntax error.
        answer = {**answer, "message": "etcdserver: key is not provided"}
    if answer == {"code": 5, "message": "Not Found"}:
        return status, "Not Found\n"
    if status != 200 and isinstance(answer, dict):
        return status, {"error": answer["message"], **answer}
    return status, answer


def same_responses(ours, etcd):
    is_gateway_v2 = "error" not in etcd.post("/v3/kv/range", {})[1]
    for path, body in TABLE:
        status, answer = ours.post(f"/v3/{path}", body)
        wanted = etcd.post(f"/v3/{path}", body)
        wanted_status, wanted_answer = in_v1_format(body, *wanted) if is_gateway_v2 else wanted
        assert status in (200, 400, 404)
        assert (status, masked(answer)) == (wanted_status, masked(wanted_answer)), (path, body)


def health_pages(server):
    status, data, _ = server.ask("GET", "/version")
    assert status == 200 and "etcdserver" in json.loads(data)
    status, data, _ = server.ask("GET", "/health")
    assert status == 200 and json.loads(data)["health"] == "true"
    for path in ("/livez", "/readyz"):
        assert server.ask("GET", path)[:2] == (200, b"ok\n")
        status, data, _ = server.ask("GET", f"{path}?verbose")
        assert status == 200 and b"[+]serializable_read ok\n" in data


def metrics(server):
    """/metrics uses the Prometheus text format by default, like etcd, and OpenMetrics on request."""
    status, data, response = server.ask("GET", "/metrics?all")
    text = data.decode()
    assert status == 200 and response.getheader("Content-Type").startswith("text/plain; version=0.0.4")
    assert "# EOF" not in text
    types = dict(re.findall(r"^# TYPE (\S+) (\S+)", text, re.M))
    names = set(re.findall(r"^[^#\s{]+", text, re.M))
    family_of = {family + suffix: family for family, kind in types.items() if kind == "histogram"
                 for suffix in ("_bucket", "_sum", "_count")}
    assert {family_of.get(name, name) for name in names} == set(types)
    assert names >= set(METRICS)
    assert re.search(r"^process_cpu_seconds_total \d+\.\d", text, re.M)
    of = 'grpc_method="Range",grpc_service="etcdserverpb.KV",grpc_type="unary"'
    for sample in (f"started_total{{{of}}}", f"msg_received_total{{{of}}}", f'handled_total{{grpc_code="OK",{of}}}',
                   f'handled_total{{grpc_code="InvalidArgument",{of}}}'):
        assert f"\ngrpc_server_{sample} " in text

    accept = "application/openmetrics-text;version=1.0.0,text/plain;version=0.0.4;q=0.5"
    _, data, response = server.ask("GET", "/metrics", headers={"Accept": accept})
    assert response.getheader("Content-Type").startswith("application/openmetrics-text") and data.endswith(b"# EOF\n")
    assert b"# TYPE process_cpu_seconds counter\n" in data and b"\nprocess_cpu_seconds_total " in data


def http_requests(server):
    assert server.ask("GET", "/v3/kv/range")[0] == 405
    assert server.ask("OPTIONS", "/v3/kv/range")[0] == 200
    response = server.ask("POST", "/v3/kv/range", RANGE)[2]
    assert response.getheader("Access-Control-Allow-Origin") is None
    assert response.getheader("Content-Type") == "application/json"
    status, data = server.post("/v3beta/kv/range", RANGE)
    assert status == 200 and "header" in data
    # A body in chunks, on a connection that is used again.
    c = server.connect()
    for _ in range(3):
        status, data, _ = server.ask("POST", "/v3/kv/range", iter([RANGE[:7], RANGE[7:]]), {"Transfer-Encoding": "chunked"}, c)
        assert status == 200 and "header" in json.loads(data)
    if shutil.which("curl"):
        over_http2 = run("curl", "-s", "--http2-prior-knowledge", "-d", RANGE, f"{server.url}/v3/kv/range").stdout
        assert "header" in json.loads(over_http2)


def raw_post(path, body):
    return b"POST %s HTTP/1.1\r\nHost: localhost\r\nContent-Length: %d\r\n\r\n%s" % (path, len(body), body)


def pipelining(server):
    with socket.create_connection(("127.0.0.1", server.port), timeout=WAIT_S) as s:
        s.sendall(raw_post(b"/v3/kv/range", RANGE) * 5 + b"GET /version HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n")
        assert s.makefile("rb").read().count(b"HTTP/1.1 200 OK") == 6


def put(server, key, value=""):
    status, data = server.post("/v3/kv/put", {"key": b64(key), "value": b64(value)})
    assert status == 200, data


def next_result(response):
    return json.loads(response.readline())["result"]


def events_of(response):
    while True:
        yield from next_result(response).get("events", [])


def watch(server, key, **fields):
    """Creates a watch, and returns its connection and an iterator of its events."""
    c = server.connect()
    c.request("POST", "/v3/watch", json.dumps({"create_request": {"key": b64(key), **fields}}))
    response = c.getresponse()
    assert next_result(response)["created"] is True
    return c, events_of(response)


def closing_a_connection_cancels_its_watches(server):
    def watchers():
        return server.metrics()["ringpost_kv_watchers"]

    before = watchers()
    connections = [watch(server, f"m{i}")[0] for i in range(20)]
    assert watchers() == before + 20
    for c in connections:
        c.close()
    wait_until("the watchers are gone", lambda: watchers() == before)


def watches(server):
    c, events = watch(server, "w", prev_kv=True)
    put(server, "w", "1")
    put(server, "w", "2")
    server.post("/v3/kv/deleterange", {"key": b64("w")})
    created, changed, deleted = next(events), next(events), next(events)
    assert "type" not in created and created["kv"]["value"] == b64("1")
    assert changed["prev_kv"]["value"] == b64("1")
    assert deleted["type"] == "DELETE" and "value" not in deleted["kv"]
    # Two creates in one body, one of them refused.
    c = server.connect()
    c.request("POST", "/v3/watch", '{"create_request":{"key":"YQ==","watch_id":"7"}}\n'
              '{"createRequest":{"key":"YQ==","watch_id":"7"}}')
    response = c.getresponse()
    assert next_result(response)["watch_id"] == "7"
    assert next_result(response)["canceled"] is True


def newer_than_etcd_3_4(server):
    assert server.post("/v3/kv/range", {"key": "YQ"})[0] == 200  # base64 without padding
    assert server.post("/v3/kv/range", {"key": "_-8="})[0] == 200  # base64 for URLs
    status, data = server.post("/v3/watch", "{")
    assert status == 400 and data["error"]["grpc_code"] == 3
    for body in ({}, {"action": "GET", "alarm": "NOSPACE"}):
        status, data = server.post("/v3/maintenance/alarm", body)
        assert (status, list(data)) == (200, ["header"])


def limits(server):
    status, data = server.post("/v3/kv/put", {"key": b64("big"), "value": b64("x" * 1572865)})
    assert status == 400 and "too large" in str(data)
    assert server.post("/v3/kv/put", b"{" + b" " * (5 << 20))[0] == 413
    assert server.post("/v3/kv/txn", '{"success":[{"request_txn":' * 1000 + "{}" + "}]}" * 1000)[0] == 400
    assert server.post("/v3/kv/txn", "[" * 100000)[0] == 400


def node_records(server):
    """The node records below /_ringpost/ are read-only, and appear only in requests that name that prefix."""
    everything, own = {"key": b64("\0"), "range_end": b64("\0")}, {"key": b64("/_ringpost/"), "range_end": b64("/_ringpost0")}
    before = server.post("/v3/kv/range", own)[1]
    record, = before["kvs"]
    assert before["count"] == "1"
    assert server.post("/v3/kv/range", {"key": record["key"]})[1]["kvs"] == [record]
    put(server, "!")
    put(server, "~")
    clients = server.post("/v3/kv/range", everything)[1]
    assert record["key"] not in [kv["key"] for kv in clients["kvs"]]
    assert clients["count"] == str(len(clients["kvs"]))
    assert server.post("/v3/kv/deleterange", everything)[1]["deleted"] == clients["count"]
    assert "kvs" not in server.post("/v3/kv/range", everything)[1]
    assert server.post("/v3/kv/range", own)[1]["kvs"] == [record]
    assert server.post("/v3/kv/deleterange", own)[0] == 403
    assert server.post("/v3/kv/deleterange", {"key": b64("/_ringpost/node/"), "range_end": b64("~")})[0] == 403
    assert server.post("/v3/kv/put", {"key": b64("/_ringpost/mine")})[0] == 403


def past_events_need_no_timer(server):
    """On an idle node, a watch from a past revision sends its events at once.

    A busy machine delays some watches, whereas a timer would delay every watch that follows another one.
    """
    def is_prompt():
        time.sleep(0.2)
        begin = time.monotonic()
        c, events = watch(server, "past", start_revision=revision)
        next(events)
        c.close()
        return time.monotonic() - begin < 0.2

    revision = server.post("/v3/kv/put", {"key": b64("past")})[1]["header"]["revision"]
    wait_until("three watches in a row are prompt", lambda: all(is_prompt() for _ in range(3)))


def consumer(server):
    """Consumes a queue over HTTP only: the watch streams the deliveries, and a delete acks each message."""
    c, events = watch(server, consumer_key("jobs"))
    for i in range(50):
        put(server, f"/q/jobs/producer/{i}", f"message {i}")
    values = set()
    for _ in range(50):
        message = next(events)["kv"]
        values.add(message["value"])
        assert server.post("/v3/kv/deleterange", {"key": message["key"]})[1]["deleted"] == "1"
    assert values == {b64(f"message {i}") for i in range(50)}


def slow_reader(server):
    """A client that stops reading neither blocks writers nor grows the node's memory, and later gets every event."""
    size, count = 200000, 100
    s = socket.socket()
    s.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 65536)
    s.settimeout(WAIT_S)
    s.connect(("127.0.0.1", server.port))
    s.sendall(raw_post(b"/v3/watch", json.dumps({"create_request": {"key": b64("slow")}}).encode()))
    response = http.client.HTTPResponse(s)
    response.begin()
    assert next_result(response)["created"] is True
    before = server.metrics()["process_resident_memory_bytes"]
    for i in range(count):
        put(server, "slow", f"{i:06}" + "s" * size)
    # The store's history accounts for count * size. Events buffered for the client would add to that.
    assert server.metrics()["process_resident_memory_bytes"] - before < count * size * 1.6 or build.is_sanitized()
    events, begin = events_of(response), time.monotonic()
    assert [int(base64.b64decode(next(events)["kv"]["value"][:8])) for _ in range(count)] == list(range(count))
    # Catching up takes a fraction of a second, unless the node sends the events only when a timer fires.
    if timing.is_checked():
        assert time.monotonic() - begin < 15


@timing.has_bounds
def test_gateway(enter, etcd, ringpostd):
    same_responses(ringpostd, etcd)
    for step in (health_pages, metrics, http_requests, pipelining, closing_a_connection_cancels_its_watches, watches,
                 newer_than_etcd_3_4, limits, node_records, past_events_need_no_timer, consumer):
        step(ringpostd)
    assert ringpostd.stop() == 0
    # Raft's log would take as much memory as the buffered events.
    slow_reader(enter(Ringpostd(*IN_MEMORY)))

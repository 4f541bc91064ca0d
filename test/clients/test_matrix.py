# SPDX-License-Identifier: Apache-2.0
"""Tests how matrix.py judges results and reads and writes the page. A skipped or failed client must never pass."""
import pytest

from clients import cases, matrix

pytestmark = pytest.mark.core

METRICS = """grpc_server_started_total{grpc_method="Range",grpc_service="etcdserverpb.KV",grpc_type="unary"} 4
grpc_server_msg_sent_total{grpc_method="Range",grpc_service="etcdserverpb.KV",grpc_type="unary"} 3
grpc_server_started_total{grpc_method="MemberPromote",grpc_service="etcdserverpb.Cluster",grpc_type="unary"} 1
grpc_server_msg_sent_total{grpc_method="MemberPromote",grpc_service="etcdserverpb.Cluster",grpc_type="unary"} 0
grpc_server_started_total{grpc_method="Watch",grpc_service="etcdserverpb.Watch",grpc_type="bidi_stream"} 0
grpc_server_started_total{grpc_method="Prove",grpc_service="ringpost.v1.Peer",grpc_type="unary"} 9
"""


def said(ok, detail="x"):
    return {"ok": ok, "detail": detail}


def test_marks_of_cases():
    for theirs, ours, mark in (
            (said(True), said(True), "pass"), (said(None), said(None), "none"), (said(False), said(False), "as etcd"),
            (said(True), said(True, "y"), "FAIL"), (said(True), said(False), "FAIL"), (said(True), said(None), "FAIL"),
            (said(True), None, "FAIL"), (None, said(True), "FAIL"), (said(None), said(True), "FAIL"),
            (said(False), said(False, "y"), "FAIL")):
        assert matrix.judge("put_get", theirs, ours)[0] == mark, (theirs, ours)
    for ours, mark in ((said(True), "pass"), (said(False), "FAIL"), (None, "FAIL")):
        assert matrix.judge("queue_deliver", None, ours)[0] == mark, ours


def test_marks_of_calls():
    assert matrix.counted(METRICS) == {"KV Range": "pass", "Cluster MemberPromote": "refused"}
    assert set(matrix.judge_calls("etcdctl", {}).values()) == {"FAIL", "none"}
    marks = matrix.judge_calls("etcdctl", {call: "pass" for call in matrix.CALLS if cases.library_has("etcdctl", call)})
    assert set(marks.values()) == {"pass", "none"}
    assert marks["Maintenance Hash"] == marks["Election Leader"] == "none"
    # A call fails if a case made it although LIBRARY_HAS_NOT lists it.
    assert matrix.judge_calls("etcdctl", dict.fromkeys(matrix.CALLS, "pass"))["Maintenance Hash"] == "FAIL"
    for client, names in cases.LIBRARY_HAS_NOT.items():
        assert client in matrix.CLIENTS
        assert set(names) <= {name for call in matrix.CALLS for name in (call, call.split()[0])}


def test_page_can_be_read_back():
    marks = {**dict.fromkeys(cases.NAMES, ("pass", "")), "stm": ("none", "it has none")}
    column = matrix.Column("1", marks, dict.fromkeys(matrix.CALLS, "pass"))
    columns = {"etcdctl": column, "rust": matrix.not_run()}
    empty = f"before\n{matrix.BEGIN}\n{matrix.END}\nbetween\n{matrix.CALLS_BEGIN}\n{matrix.CALLS_END}\nafter\n"
    text = matrix.write_page(empty, columns)
    assert text.startswith("before\n") and text.endswith("after\n")
    assert matrix.read_page(text) == columns
    assert matrix.write_page(text, columns) == text
    assert matrix.compare_page(column, column) == []
    assert len(matrix.compare_page(column._replace(calls={**column.calls, "KV Range": "refused"}), column)) == 1
    assert len(matrix.compare_page(column, matrix.not_run())) == len(cases.NAMES) + len(matrix.CALLS)

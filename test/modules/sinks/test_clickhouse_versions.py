# SPDX-License-Identifier: Apache-2.0
"""What the ClickHouse sink acknowledges and refuses, with a current engine and with Debian's old server."""
import contextlib
import datetime
import json
import time

import pytest

from harness.cluster import Cluster
from harness.common import need_library, wait_until
from harness.servers import ClickHouse, CurrentClickHouse, Proxy
from modules.sinks.rows import depth, put, wait_depth, wait_finding, wait_query

CURRENT = pytest.param(CurrentClickHouse, id="current", marks=pytest.mark.downloads)
current = pytest.mark.parametrize("version", [CURRENT])
both = pytest.mark.parametrize("version", [CURRENT, pytest.param(ClickHouse, id="old")])


@pytest.fixture
def ch(version, enter):
    need_library("libcurl")
    return enter(version())


def start_node(start, url):
    return start(Cluster(nodes=1, config={"clickhouse_url": f'"{url}"'})).nodes[0]


def put_backlog(node, rows):
    """Puts rows so that the sink gets them all at once."""
    node.ctl("queue", "pause", "ch:t")
    put(node, "ch:t", [(i, json.dumps(row)) for i, row in enumerate(rows)])
    node.ctl("queue", "resume", "ch:t")


@both
def test_an_unknown_field_waits_for_its_column(ch, start):
    ch.query("CREATE TABLE t (id UInt32) ENGINE = MergeTree ORDER BY id")
    node = start_node(start, ch.url)
    put_backlog(node, [{"id": 1}, {"id": 2, "price": 5}, {"id": 3}])
    found = wait_finding(node, "sink_failing", "price")
    assert "ClickHouse" in found["message"] and "`default`.`t`" in found["message"]
    assert all(remedy in found["remedy"] for remedy in ("ALTER TABLE", "input_format_skip_unknown_fields=1", "queue remove"))
    assert ch.query("SELECT id FROM t") == "1"
    assert node.stat("clickhouse_failures") > 0
    ch.query("ALTER TABLE t ADD COLUMN price UInt32")
    wait_query(ch, "SELECT count(), sum(price) FROM t", "3\t5")


@current
def test_only_the_url_lets_the_server_drop_fields(ch, start):
    ch.query("CREATE TABLE t (id UInt32, size Tuple(x UInt32)) ENGINE = MergeTree ORDER BY id")
    node = start_node(start, ch.url)
    put_backlog(node, [{"id": 1, "size": {"x": 1, "y": 2}}, {"id": 2, "price": 5}])
    assert "ALTER TABLE" in wait_finding(node, "sink_failing")["remedy"]
    assert ch.query("SELECT count() FROM t") == "0"
    node.reload(clickhouse_url=f'"{ch.url}/?input_format_skip_unknown_fields=1"')
    wait_query(ch, "SELECT count() FROM t", 2)


@current
def test_an_asynchronous_insert_is_awaited(ch, start):
    ch.query("CREATE TABLE t (id UInt32) ENGINE = MergeTree ORDER BY id")
    node = start_node(start, f"{ch.url}/?async_insert=1&wait_for_async_insert=0")
    put_backlog(node, [{"id": 1}, {"id": "many"}, {"id": 3}])
    wait_depth(node, "ch:t", 1)
    assert ch.query("SELECT sum(id) FROM t") == "4"
    assert node.stat("clickhouse_rows_refused") == 1


@current
def test_a_backlog_may_span_many_partitions(ch, start):
    ch.query("CREATE TABLE t (day Date) ENGINE = MergeTree PARTITION BY day ORDER BY day")
    node = start_node(start, ch.url)
    put_backlog(node, [{"day": str(datetime.date(2026, 1, 1) + datetime.timedelta(i))} for i in range(120)])
    wait_depth(node, "ch:t", 0)
    assert ch.query("SELECT count() FROM t") == "120"


@both
def test_an_unknown_enum_value_is_refused(ch, start):
    ch.query("CREATE TABLE t (id UInt32, level Enum8('info' = 1)) ENGINE = MergeTree ORDER BY id")
    node = start_node(start, ch.url)
    put_backlog(node, [{"id": i, "level": "warn" if i in (3, 19) else "info"} for i in range(20)])
    wait_until("two messages are refused", lambda: node.stat("clickhouse_rows_refused") == 2)
    assert ch.query("SELECT count() FROM t") == "18"


# A type, the values that it stores as they are, and the values that the server would change.
RANGES = [
    ("UInt32", [0, 4294967295], [5_000_000_000, "5000000000", -1]), ("Int8", [-128, 127], [-129, 128]),
    ("UInt64", [2**64 - 1], [2**64]), ("Nullable(Int16)", [None, 32767], [32768]),
    ("Array(Array(Nullable(UInt8)))", [[[255, None], []]], [[[1], [2, 256]]]), ("Tuple(String, UInt8)", [["300", 3]], [["a", 300]]),
    ("Date", ["2105-12-31", "2024-02-29"], ["2200-01-01", "1969-12-31", "2026-02-30"]),
    ("DateTime('UTC')", ["2105-12-31 23:59:59"], [1_799_000_000_000, -1, "5000000000", "2107-01-01 00:00:00", "1969-12-31 23:59:59"]),
    ("Float32", [0.5], [1e39]), ("Decimal(4, 2)", [99.99], [99.995])]
NEWER_RANGES = [
    ("UInt256", [2**256 - 1], [2**256]), ("Date", ["2149-06-06"], ["2149-06-07", 70000]), ("Date32", ["1800-01-01"], [5_000_000]),
    ("DateTime('UTC')", ["2106-02-07 06:28:15"], ["2106-02-07 06:28:16", "Jan 5 2200", 1.799e12]),
    ("DateTime64(3, 'UTC')", ["9999-12-31 23:59:59.999"], [1_799_000_000_000]), ("Enum8('a' = 1)", ["a"], [257, None]),
    ("Map(UInt8, Int8)", [{"255": 127}], [{"256": 1}, {"1": 128}]), ("Time", ["999:59:59"], [3_600_000]),
    ("Tuple(a String, `b c` UInt8)", [{"a": "300", "b c": 3}], [{"b c": 300}])]


@both
def test_a_value_outside_its_range_is_refused(ch, version, start):
    ranges = RANGES + (NEWER_RANGES if version is CurrentClickHouse else [])
    columns = ", ".join(f"c{i} {kind}" for i, (kind, _, _) in enumerate(ranges))
    ch.query(f"CREATE TABLE t (id UInt32, {columns}) ENGINE = MergeTree ORDER BY id")
    good, bad = ([(f"c{i}", value) for i, values in enumerate(ranges) for value in values[side]] for side in (1, 2))
    node = start_node(start, ch.url)
    put_backlog(node, [{"id": i, column: value} for i, (column, value) in enumerate(good + bad)])
    wait_until("the values are refused", lambda: node.stat("clickhouse_rows_refused") == len(bad))
    wait_query(ch, "SELECT count() FROM t", len(good))
    rows = map(json.loads, ch.query("SELECT * FROM t ORDER BY id FORMAT JSONEachRow").splitlines())
    # The old server quotes its largest integers.
    assert [str(row[column]) for (column, _), row in zip(good, rows)] == [str(value) for _, value in good]
    assert "column c0 is outside the range of UInt32" in node.log_text()


@both
def test_a_decimal_is_rounded_to_the_present_scale(ch, start):
    node = start_node(start, ch.url)
    for scale, stored in (2, "800\n-1010\n0\n7000"), (3, "800\n-1005\n0\n7000"):
        ch.query("DROP TABLE IF EXISTS t")
        ch.query(f"CREATE TABLE t (id UInt32, v Decimal64({scale})) ENGINE = MergeTree ORDER BY id")
        put_backlog(node, [{"id": i, "v": value} for i, value in enumerate([0.1 + 0.7, -1.005, -1e-7, 7])])
        wait_query(ch, "SELECT toInt64(v * 1000) FROM t ORDER BY id", stored)


@current
def test_null_for_an_enumeration_takes_its_default(ch, start):
    ch.query("CREATE TABLE t (v Enum8('paid' = 1, 'open' = 2) DEFAULT 'open') ENGINE = MergeTree ORDER BY v")
    put_backlog(start_node(start, ch.url), [{"v": None}])
    wait_query(ch, "SELECT v FROM t", "open")


@both
def test_the_ranges_follow_a_change_of_the_table(ch, start):
    node = start_node(start, ch.url)
    for kind, stored in ("UInt8", "1"), ("UInt16", "301"), ("UInt8", "1"):
        ch.query("DROP TABLE IF EXISTS t")
        ch.query(f"CREATE TABLE t (id {kind}) ENGINE = MergeTree ORDER BY id")
        put_backlog(node, [{"id": 300}, {"id": 1}])
        wait_query(ch, "SELECT sum(id) FROM t", stored)
    assert node.stat("clickhouse_rows_refused") == 2


@pytest.mark.repetition(keep=["current"])
@both
def test_an_unclear_error_refuses_a_message_only_after_a_later_success(ch, start):
    ch.query("CREATE TABLE t (id UInt32, checked UInt8 MATERIALIZED throwIf(id < 5)) ENGINE = MergeTree ORDER BY id")
    node = start_node(start, ch.url)
    put_backlog(node, [{"id": i} for i in range(5)])
    wait_until("two rounds have failed", lambda: node.stat("clickhouse_failures") >= 2)
    assert node.stat("clickhouse_rows_refused") == 0
    put_backlog(node, [{"id": i} for i in range(5, 10)])
    wait_query(ch, "SELECT count(), min(id) FROM t", "5\t5")
    wait_until("five messages are refused", lambda: node.stat("clickhouse_rows_refused") == 5)


@current
def test_a_failing_view_loses_no_row_and_stops_no_queue(ch, start):
    ch.query("CREATE TABLE t (id UInt32, text String) ENGINE = MergeTree ORDER BY id")
    ch.query("CREATE MATERIALIZED VIEW v ENGINE = MergeTree ORDER BY id AS SELECT id, toUInt32(text) AS number FROM t")
    node = start_node(start, ch.url)
    put_backlog(node, [{"id": i, "text": "many" if i == 3 else "1"} for i in range(8)])
    wait_depth(node, "ch:t", 1)
    wait_until("the message is refused", lambda: node.stat("clickhouse_rows_refused") == 1)
    assert ch.query("SELECT uniqExact(id) FROM t WHERE id != 3") == ch.query("SELECT count() FROM v") == "7"


@pytest.mark.long
@current
def test_a_slow_insert_is_stored_once(ch, enter, start):
    ch.query("CREATE TABLE t (id UInt32) ENGINE = MergeTree ORDER BY id")
    proxy = enter(contextlib.closing(Proxy(ch.port, match=b"INSERT")))
    node = start_node(start, f"http://127.0.0.1:{proxy.port}")
    proxy.delay()
    put_backlog(node, [{"id": 1}])
    wait_finding(node, "sink_slow")
    # This is longer than the sink waits for a frozen server.
    time.sleep(90)
    proxy.released.set()
    wait_depth(node, "ch:t", 0)
    assert ch.query("SELECT count() FROM t") == "1"
    assert node.stat("clickhouse_inserts_failed") == 0


@pytest.mark.long
@current
def test_a_frozen_server_is_noticed_before_the_timeout(ch, start, freeze):
    ch.query("CREATE TABLE t (id UInt32) ENGINE = ReplacingMergeTree ORDER BY id")
    node = start_node(start, ch.url)
    put_backlog(node, [{"id": 1}])
    wait_depth(node, "ch:t", 0)
    with freeze(ch):
        put_backlog(node, [{"id": 2}])
        wait_until("the insert has failed", lambda: "liveness check" in node.log_text(), seconds=300)
        assert depth(node, "ch:t") == 1
    wait_depth(node, "ch:t", 0)
    assert ch.query("SELECT count() FROM t FINAL") == "2"

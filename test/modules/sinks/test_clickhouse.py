# SPDX-License-Identifier: Apache-2.0
"""The ClickHouse sink, against a real server."""
import contextlib
import http.server
import json
import threading
import urllib.request

import pytest

from harness.cluster import Cluster
from harness.common import need_library, wait_until
from harness.servers import Proxy
from modules.sinks.rows import (LIMITS, check_outage, dead_letters, depth, flood, outages, put, wait_depth, wait_logged,
                                wait_query)


@pytest.fixture
def ch(clickhouse):
    need_library("libcurl")
    return clickhouse


@pytest.fixture
def proxy(ch, enter):
    """A proxy in front of the server, which can lose the responses to inserts."""
    return enter(contextlib.closing(Proxy(ch.port, match=b"INSERT")))


@pytest.fixture
def memory_mib():
    return 224


@pytest.fixture
def node(start, proxy, memory_mib):
    config = {
        "clickhouse_url": f"http://writer:p%40ss%3Aw%2Frd@127.0.0.1:{proxy.port}",
        "clickhouse": "{batch_ms: 50}",
        "limits": LIMITS,
        "queues": "{policies: [{match: 'ch:strict', dead_letter: strict-dead}]}",
        "dpdk": f"{{hugepages: off, memory_mib: {memory_mib}}}",
    }
    return start(Cluster(nodes=1, config=config)).nodes[0]


def create(ch, table, engine="MergeTree"):
    ch.query(f"CREATE TABLE {table} (id UInt32, text String) ENGINE = {engine} ORDER BY id")


def wait_rows(ch, table, count):
    wait_query(ch, f"SELECT count() FROM {table}", count)


def test_rows_reach_the_table_that_the_queue_names(ch, node):
    text = 'a\nb "q" ü'
    create(ch, "plain")
    put(node, "ch:plain", [(f"t{i}", json.dumps({"id": i, "text": text})) for i in range(100)])
    put(node, "clickhouse:plain", [("x", '{"id": 100, "text": "two"}\n{"id": 101, "text": "rows"}')])
    wait_rows(ch, "plain", 102)
    assert ch.query("SELECT uniqExact(text) FROM plain WHERE id < 100") == "1"
    assert json.loads(ch.query("SELECT text FROM plain WHERE id = 7 FORMAT JSONEachRow"))["text"] == text
    wait_until("all messages are acked", lambda: node.stat("queue_messages") == 0)
    assert node.stat("clickhouse_rows") == 101

    unusual = "`other db`.`we\\`ird \\\\ name`"
    ch.query("CREATE DATABASE `other db`")
    create(ch, unusual)
    put(node, "ch:other db.we`ird \\ name", [("a", '{"id": 1}')])
    wait_rows(ch, unusual, 1)


def test_refused_rows_do_not_block_the_others(ch, node):
    good = [(f"g{i}", json.dumps({"id": i, "text": "good"})) for i in range(60)]
    bad = [("no-json", "nothing"), ("cut", '{"id": 1, "text": "no end}'), ("word", '{"id": "many", "text": ""}'),
           ("list", '{"id": [5]}')]
    for table in ("strict", "kept"):
        create(ch, table)
        put(node, f"ch:{table}", good[:20] + bad[:2] + good[20:33] + bad[2:] + good[33:] + [("blank", " \n")])
        wait_rows(ch, table, 60)
    wait_depth(node, "strict-dead", 4)
    wait_depth(node, "ch:strict", 0)
    listed = dead_letters(node, "strict-dead")
    assert all(f'"{key}"' in listed for key, _ in bad)
    # Without a dead-letter queue, refused rows stay in their queue.
    wait_depth(node, "ch:kept", 4)
    wait_until("eight rows are refused", lambda: node.stat("clickhouse_rows_refused") == 8)
    assert node.stat("clickhouse_rows_empty_dropped") == 2
    assert node.stat("clickhouse_batches_halved") > 0


def test_rows_wait_for_a_missing_table_or_column(ch, node):
    put(node, "ch:later", [("a", '{"id": 1}')])
    wait_until("an insert has failed", lambda: node.stat("clickhouse_inserts_failed") > 0)
    wait_logged(node, "ch:later: request failed: Code: 60")
    create(ch, "later")
    wait_rows(ch, "later", 1)

    put(node, "ch:later", [("b", '{"id": 2}'), ("c", '{"id": 3, "more": 1}'), ("d", '{"id": 4}')])
    wait_logged(node, "ch:later: request failed: Code: 117")
    assert ch.query("SELECT max(id) FROM later") == "2"
    ch.query("ALTER TABLE later ADD COLUMN more UInt32")
    wait_query(ch, "SELECT count(), sum(more) FROM later", "4\t1")


class ReverseProxy(http.server.BaseHTTPRequestHandler):
    """The server's `fault` is None, "no route", "no route for inserts" or "no headers"."""

    def do_POST(self):
        rows, fault = self.rfile.read(int(self.headers["Content-Length"])), self.server.fault
        headers, body = [], b""
        if fault != "no route" and not (fault == "no route for inserts" and rows):
            with urllib.request.urlopen(self.server.url + self.path, rows) as response:
                headers, body = response.headers.items(), response.read()
        self.send_response(200)
        for name, value in headers:
            if name.startswith("X-ClickHouse-") and fault != "no headers":
                self.send_header(name.lower(), value)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


@pytest.mark.repetition(keep=["no route for inserts"])
@pytest.mark.parametrize("fault", ["no route", "no route for inserts", "no headers"])
def test_only_clickhouse_confirms_an_insert(ch, start, enter, fault):
    front = enter(http.server.ThreadingHTTPServer(("127.0.0.1", 0), ReverseProxy))
    front.url, front.fault = ch.url, None
    threading.Thread(target=front.serve_forever, daemon=True).start()
    table = fault.replace(" ", "_")
    create(ch, table)
    node, = start(Cluster(nodes=1, config={"clickhouse_url": f"http://127.0.0.1:{front.server_port}"})).nodes
    put(node, f"ch:{table}", [("a", '{"id": 1}')])
    wait_depth(node, f"ch:{table}", 0)

    front.fault = fault
    put(node, f"ch:{table}", [("b", '{"id": 2}')])
    wait_until("a retry has failed", lambda: node.stat("clickhouse_failures") >= 2)
    wait_logged(node, "no X-ClickHouse- header")
    assert (depth(node, f"ch:{table}"), ch.query(f"SELECT count() FROM {table}")) == (1, "1")
    front.fault = None
    wait_depth(node, f"ch:{table}", 0)
    assert ch.query(f"SELECT count() FROM {table}") == "2"
    front.shutdown()


def test_a_lost_response_repeats_the_same_block(ch, node, proxy):
    create(ch, "again", "ReplacingMergeTree")
    proxy.lose = 1
    flood(node, "ch:again", 500)
    wait_depth(node, "ch:again", 0)
    wait_query(ch, "SELECT uniqExact(id) FROM again", 500)
    assert proxy.lost == 1
    # The block whose response was lost was inserted twice with the same contents, so the table can merge the copies.
    # libcurl itself repeats a request that fails on a reused connection.
    assert ch.query("SELECT count() FROM again FINAL") == "500"
    assert ch.query("SELECT uniqExact(id, text) FROM again") == "500"


def test_a_reload_stops_and_moves_the_sink(ch, node):
    def reload(url, status=0):
        node.extra["clickhouse_url"] = f'"{url}"'
        node.write_config()
        return node.run_ctl("--local", "reload", status=status)

    create(ch, "moved")
    first = node.extra["clickhouse_url"]
    reload("")
    put(node, "ch:moved", [("a", '{"id": 1}')])
    assert "clickhouse_url: expected" in reload("ftp://host", status=1).stderr
    assert depth(node, "ch:moved") == 1
    reload("http://127.0.0.1:1")
    wait_logged(node, "127.0.0.1 port 1")
    reload(first)
    wait_rows(ch, "moved", 1)
    wait_depth(node, "ch:moved", 0)


@outages(short_rate=3000)
def test_an_outage_loses_and_duplicates_no_row(ch, node, seconds, rate):
    create(ch, "away")
    check_outage(node, ch, "ch:away", "away", seconds, rate)


def check_sink_record(node, writer):
    """A sink's record is readable on every node, and clients can neither change it nor consume through it."""
    def records():
        lines = node.etcdctl("get", "--prefix", "/q/ch:shared/c/").stdout.splitlines()
        return [(key, value) for key, value in zip(lines[::2], lines[1::2]) if value.split(";")[0] == str(writer.node_id)]

    wait_until("the sink's record has replicated", lambda: len(records()) == 1)
    key, value = records()[0]
    assert value.split(";")[1] == "prefetch=30000"
    assert writer.value(key) == value
    for n in (node, writer):
        for command in (("put", key, ";prefetch=1"), ("del", key), ("watch", key)):
            r = n.etcdctl(*command, check=False)
            assert "a ClickHouse queue has no consumers" in r.stdout + r.stderr


def test_a_node_with_a_url_writes_and_another_takes_over(ch, start):
    create(ch, "shared")
    c = Cluster(nodes=3, in_memory=True)
    plain, *sinks = c.nodes
    for n in sinks:
        n.extra["clickhouse_url"] = ch.url
    start(c)
    put(plain, "ch:shared", [("a", '{"id": 1}')])
    wait_rows(ch, "shared", 1)
    # A row appears in the table before its writer receives the response.
    wait_until("the writer has counted the row", lambda: sum(n.stat("clickhouse_rows") for n in sinks) == 1)
    other, writer = sorted(sinks, key=lambda n: n.stat("clickhouse_rows"))
    put(other, "ch:shared", [("b", '{"id": 2}')])
    wait_rows(ch, "shared", 2)
    wait_depth(writer, "ch:shared", 0)

    writer.stop()
    put(plain, "ch:shared", [("c", '{"id": 3}')])
    wait_rows(ch, "shared", 3)
    wait_depth(other, "ch:shared", 0)
    wait_until("the other node has counted the row", lambda: other.stat("clickhouse_rows") >= 1)
    check_sink_record(plain, other)


def test_only_the_unconfirmed_inserts_of_a_stopped_node_are_duplicated(ch, proxy, start):
    create(ch, "merged", "ReplacingMergeTree")
    create(ch, "plain")
    config = {"clickhouse_url": f"http://127.0.0.1:{proxy.port}", "clickhouse": "{batch_ms: 50, batch_rows: 100, in_flight: 2}"}
    writer, other = start(Cluster(nodes=2, config=config, in_memory=True)).nodes
    proxy.lose = 1 << 30
    for table in ("merged", "plain"):
        flood(writer, f"ch:{table}", 1000)
    wait_until("four responses are lost", lambda: proxy.lost >= 4)
    writer.stop()
    proxy.lose = 0
    for table in ("merged", "plain"):
        wait_query(ch, f"SELECT uniqExact(id) FROM {table}", 1000)
        wait_depth(other, f"ch:{table}", 0)
        assert ch.query(f"SELECT uniqExact(id, text) FROM {table}") == "1000"
    assert 1000 < int(ch.query("SELECT count() FROM plain")) <= 1000 + 100 * proxy.lost
    assert ch.query("SELECT count() FROM merged FINAL") == "1000"

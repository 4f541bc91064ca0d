#!/usr/bin/python3
# SPDX-License-Identifier: Apache-2.0
"""Tests the ClickHouse sink against a real server.

usage: sink_clickhouse.py BINARIES SINK_LOAD [long]

The cases are inserted and refused rows, unusual table names, a lost response, a server outage under load, and a node
that stops with unconfirmed inserts. `long` runs only the outage, for a minute at 5,000 messages/s.
"""
import json
import os
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.realpath(__file__)), "..", "harness"))
from cluster import Cluster, wait_until
from servers import ClickHouse, Proxy
from sink_load import Producer, away, depth


def rows(ch, node, producer):
    ch.query("CREATE TABLE plain (id UInt32, text String) ENGINE = MergeTree ORDER BY id")
    producer.put("ch:plain", [(f"t{i}", json.dumps({"id": i, "text": "a\nb \"q\" ü"})) for i in range(100)])
    producer.put("clickhouse:plain", [("x", '{"id": 100, "text": "two"}\n{"id": 101, "text": "rows"}')])
    wait_until("the rows are in the table", 20, lambda: ch.query("SELECT count() FROM plain") == "102")
    assert ch.query("SELECT uniqExact(text) FROM plain WHERE id < 100") == "1"
    assert json.loads(ch.query("SELECT text FROM plain WHERE id = 7 FORMAT JSONEachRow"))["text"] == "a\nb \"q\" ü"
    wait_until("all messages are acked", 10, lambda: node.stats("ringpost_queue_messages")["queue_messages"] == 0)
    assert node.stats("ringpost_clickhouse_rows")["clickhouse_rows"] == 101


def refused(ch, node, producer):
    ch.query("CREATE TABLE strict (id UInt32, text String) ENGINE = MergeTree ORDER BY id")
    ch.query("CREATE TABLE kept (id UInt32, text String) ENGINE = MergeTree ORDER BY id")
    good = [(f"g{i}", json.dumps({"id": i, "text": "good"})) for i in range(60)]
    bad = [("no-json", "nothing"), ("cut", '{"id": 1, "text": "no end}'), ("word", '{"id": "many", "text": ""}'),
           ("list", '{"id": [5]}')]
    mixed = good[:20] + bad[:2] + good[20:33] + bad[2:] + good[33:]
    for queue in ("ch:strict", "ch:kept"):
        producer.put(queue, mixed + [("blank", " \n")])
        table = queue[3:]
        wait_until(f"the valid rows are in {table}", 20, lambda t=table: ch.query(f"SELECT count() FROM {t}") == "60")
    wait_until("the refused rows are dead letters", 10, lambda: depth(node, "strict-dead") == 4 and depth(node, "ch:strict") == 0)
    letters = json.loads(node.ctl("dead-letters", "list", "strict-dead", "-j"))
    text = json.dumps(letters)
    for tail, _ in bad:
        assert f'"{tail}"' in text, text
    # Without a dead-letter queue, refused rows stay in their queue and do not block the other rows.
    wait_until("refused rows stay", 10, lambda: depth(node, "ch:kept") == 4)
    wait_until("eight rows refused", 10,
               lambda: node.stats("ringpost_clickhouse_rows")["clickhouse_rows_refused"] == 8)
    s = node.stats("ringpost_clickhouse_")
    assert s["clickhouse_rows_empty_dropped"] == 2, s
    assert s["clickhouse_batches_halved"] > 0


def names(ch, node, producer):
    ch.query("CREATE DATABASE `other db`")
    ch.query("CREATE TABLE `other db`.`we``ird \\\\ name` (id UInt32) ENGINE = MergeTree ORDER BY id"
             .replace("``", "\\`"))
    producer.put("ch:other db.we`ird \\ name", [("a", '{"id": 1}')])
    wait_until("the row is in the table with the unusual name", 20,
               lambda: ch.query("SELECT count() FROM `other db`.`we\\`ird \\\\ name`") == "1")


def no_table_yet(ch, node, producer):
    producer.put("ch:later", [("a", '{"id": 1}')])
    wait_until("an insert has failed", 10, lambda: node.stats("ringpost_clickhouse_")
               ["clickhouse_inserts_failed"] > 0)
    wait_until("the reason is logged", 10, lambda: "ch:later: request failed: Code: 60" in node.log_text())
    ch.query("CREATE TABLE later (id UInt32) ENGINE = MergeTree ORDER BY id")
    wait_until("the row is in the table", 20, lambda: ch.query("SELECT count() FROM later") == "1")


def no_column_yet(ch, node, producer):
    """The rows before a row with an unknown field are written, and the rows behind that row wait."""
    producer.put("ch:later", [("b", '{"id": 2}'), ("c", '{"id": 3, "more": 1}'), ("d", '{"id": 4}')])
    wait_until("the reason is logged", 10, lambda: "ch:later: request failed: Code: 117" in node.log_text())
    assert ch.query("SELECT max(id) FROM later") == "2"
    ch.query("ALTER TABLE later ADD COLUMN more UInt32")
    wait_until("all rows are in the table", 30, lambda: ch.query("SELECT count(), sum(more) FROM later").split() == ["4", "1"])


def lost_answer(ch, node, producer, proxy):
    ch.query("CREATE TABLE again (id UInt32, text String) ENGINE = ReplacingMergeTree ORDER BY id")
    proxy.lose = 1
    producer.flood("ch:again", 0, 500)
    wait_until("all messages are acked", 30, lambda: depth(node, "ch:again") == 0
               and ch.query("SELECT uniqExact(id) FROM again") == "500")
    assert proxy.lost == 1
    # The block whose response was lost was inserted twice with the same contents, so the table can merge the copies.
    # libcurl itself repeats a request that fails on a reused connection.
    assert ch.query("SELECT count() FROM again FINAL") == "500"
    assert ch.query("SELECT uniqExact(id, text) FROM again") == "500"


def rows_of(ch, table):
    """Returns a function that counts the table's rows and its distinct ids."""
    return lambda: tuple(map(int, ch.query(f"SELECT count(), uniqExact(id) FROM {table}").split()))


def written(node):
    return node.stats("ringpost_clickhouse_rows")["clickhouse_rows"]


def who_writes(ch, binaries):
    """A node with clickhouse_url writes the rows, wherever they were put. Another such node takes over if it stops."""
    ch.query("CREATE TABLE shared (id UInt32, text String) ENGINE = MergeTree ORDER BY id")
    with Cluster(binaries, nodes=3) as c:
        for node in c.nodes[1:]:
            node.stop()
            node.extra["clickhouse_url"] = ch.url
            node.start()
        c.join()
        Producer(c.nodes[0]).put("ch:shared", [("a", '{"id": 1}')])
        wait_until("the row put at the node without a sink is written", 30, lambda: ch.query("SELECT count() FROM shared") == "1")
        # A row appears in the table before its writer receives the response.
        wait_until("the writer has counted the row", 10, lambda: sum(written(n) for n in c.nodes[1:]) == 1)
        writer = next(n for n in c.nodes[1:] if written(n) == 1)
        other = c.nodes[3 - writer.index]
        Producer(other).put("ch:shared", [("b", '{"id": 2}')])
        wait_until("the row put at the other node is written", 30, lambda: ch.query("SELECT count() FROM shared") == "2")
        wait_until("the message is acked", 10, lambda: depth(writer, "ch:shared") == 0)
        writer.stop()
        Producer(c.nodes[0]).put("ch:shared", [("c", '{"id": 3}')])
        wait_until("a row is written after the first writer has stopped", 30, lambda: ch.query("SELECT count() FROM shared") == "3")
        wait_until("all messages are acked", 10, lambda: depth(other, "ch:shared") == 0)
        wait_until("the other node has counted the row", 10, lambda: written(other) >= 1)
        sinks_record(c.nodes[0], other)


def sinks_record(node, writer):
    """A sink's record is readable on every node, and clients can neither change it nor consume through it."""
    me = str(int(json.loads(writer.ctl("status", "-j"))["node"], 16))

    def records():
        lines = node.etcdctl("get", "--prefix", "/q/ch:shared/c/").stdout.splitlines()
        return [pair for pair in zip(lines[::2], lines[1::2]) if pair[1].split(";")[0] == me]
    wait_until("the sink's record has replicated", 5, lambda: len(records()) == 1)
    key, value = records()[0]
    assert value.split(";")[1] == "prefetch=30000", value
    assert writer.etcdctl("get", key).stdout.splitlines()[1] == value
    for n in (node, writer):
        for command in (("put", key, ";prefetch=1"), ("del", key), ("watch", key)):
            r = n.etcdctl(*command, check=False)
            assert "a ClickHouse queue has no consumers" in r.stdout + r.stderr, (command, r)


def in_doubt(ch, binaries, program):
    """The writer stops while its inserts are unconfirmed, and another node inserts the unacked rows again.

    No row may be lost. Duplicates are limited to the unconfirmed inserts, and ReplacingMergeTree removes them.
    """
    for table, engine in (("doubt", "ReplacingMergeTree"), ("doubt_plain", "MergeTree")):
        ch.query(f"CREATE TABLE {table} (id UInt32, text String) ENGINE = {engine} ORDER BY id")
    proxy = Proxy(ch.port, match=b"INSERT")
    config = {"clickhouse_url": f"http://127.0.0.1:{proxy.port}",
              "clickhouse": "{batch_ms: 50, batch_rows: 100, in_flight: 2}"}
    with Cluster(binaries, nodes=2, config=config) as c:
        c.join()
        writer, other = c.nodes
        proxy.lose = 1 << 30
        for table in ("doubt", "doubt_plain"):
            Producer(writer, program).flood(f"ch:{table}", 0, 1000)
        wait_until("four responses are lost", 30, lambda: proxy.lost >= 4)
        writer.stop()
        proxy.lose = 0
        for table in ("doubt", "doubt_plain"):
            wait_until("every row is in the table", 90, lambda t=table: ch.query(f"SELECT uniqExact(id) FROM {t}") == "1000")
            wait_until("all messages are acked", 30, lambda t=table: depth(other, f"ch:{t}") == 0)
            assert ch.query(f"SELECT uniqExact(id, text) FROM {table}") == "1000"
        doubled = int(ch.query("SELECT count() FROM doubt_plain")) - 1000
        print(f"{proxy.lost} responses were lost, and {doubled} rows were written again")
        assert 0 < doubled <= 100 * proxy.lost
        assert ch.query("SELECT count() FROM doubt FINAL") == "1000"
    proxy.close()


def reloaded(ch, node, producer):
    """A reload stops the sink, refuses a malformed URL, and starts the sink again at another address."""
    def reload(url):
        node.extra["clickhouse_url"] = f'"{url}"'
        node.write_config()
        node.ctl("reload")

    ch.query("CREATE TABLE moved (id UInt32) ENGINE = MergeTree ORDER BY id")
    first = node.extra["clickhouse_url"]
    reload("")
    producer.put("ch:moved", [("a", '{"id": 1}')])
    try:
        reload("ftp://host")
        raise SystemExit("a malformed URL was accepted")
    except AssertionError as e:
        assert "clickhouse_url: expected" in str(e), e
    assert depth(node, "ch:moved") == 1
    reload("http://127.0.0.1:1")
    wait_until("the sink has tried the wrong address", 60, lambda: "127.0.0.1 port 1" in node.log_text())
    reload(first)
    wait_until("the row is written", 60, lambda: ch.query("SELECT count() FROM moved") == "1" and depth(node, "ch:moved") == 0)


def main():
    binaries, program, long = sys.argv[1], sys.argv[2], "long" in sys.argv[3:]
    with ClickHouse() as ch:
        proxy = Proxy(ch.port, match=b"INSERT")
        config = {
            "clickhouse_url": f"http://writer:p%40ss%3Aw%2Frd@127.0.0.1:{proxy.port}",
            "clickhouse": "{batch_ms: 50}",
            "limits": "{queue_depth: 1000000, queue_bytes: 1 GiB}",
            "queues": "{policies: [{match: 'ch:strict', dead_letter: strict-dead}]}",
        }
        if long:
            config["dpdk"] = "{hugepages: off, memory_mib: 2048}"
        with Cluster(binaries, nodes=1, config=config) as c:
            node = c.nodes[0]
            wait_until("the node is ready", 120, node.ready)
            producer = Producer(node, program)
            ch.query("CREATE TABLE away (id UInt32, text String) ENGINE = MergeTree ORDER BY id")
            if long:
                away(node, producer, ch, "ch:away", rows_of(ch, "away"), 60, 5000)
                return
            rows(ch, node, producer)
            refused(ch, node, producer)
            names(ch, node, producer)
            no_table_yet(ch, node, producer)
            no_column_yet(ch, node, producer)
            lost_answer(ch, node, producer, proxy)
            reloaded(ch, node, producer)
            away(node, producer, ch, "ch:away", rows_of(ch, "away"), 2, 3000)
        proxy.close()
        who_writes(ch, binaries)
        in_doubt(ch, binaries, program)
    print("ok")


main()

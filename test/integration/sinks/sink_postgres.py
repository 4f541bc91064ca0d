#!/usr/bin/python3
# SPDX-License-Identifier: Apache-2.0
"""Tests the PostgreSQL sink, for queues and for key prefixes, against a real server.

usage: sink_postgres.py BINARIES SINK_LOAD [long]

The cases are upserts, permanent and transient errors, schema changes, pipelining, lost connections, and a server
outage under load. `long` runs only the outage, for a minute at 5,000 messages/s.
"""
import json
import os
import signal
import subprocess
import sys
import time

sys.path.insert(0, os.path.join(os.path.dirname(os.path.realpath(__file__)), "..", "harness"))
from cluster import Cluster, wait_until
from members import RaftCluster
from servers import Postgres
from sink_load import Producer, away, depth

TABLES = """
create table items (id int primary key, text text, n int default 7, at timestamptz default now(),
    check (n < 1000));
create schema "odd schema";
create table "odd schema"."odd "" table" ("Key" text, part int, "Value" jsonb, primary key ("Key", part));
create table conf (name text primary key, seen int, value text);
create sequence steps;
create table trail (step bigint default nextval('steps'), name text, value text);
create function note() returns trigger language plpgsql as $$ begin
    insert into trail (name, value) values (new.name, new.value); return new; end $$;
create trigger note after insert or update on conf for each row execute function note();
create sequence tries;
create table flaky (id int primary key, text text, step bigint default nextval('steps'));
create function flake() returns trigger language plpgsql as $$ begin
    if new.text = 'flaky' and nextval('tries') < 3 then
        raise exception 'not now' using errcode = '40001'; end if;
    return new; end $$;
create trigger flake before insert on flaky for each row execute function flake();
create table load (id int primary key, text text);
create table late (id int primary key, item int references items (id) deferrable initially deferred);
create domain required as text not null default 'new';
create table typed (id int primary key, unused int, price numeric(10,2), n int, code varchar(2), at date, note int, state required,
    """ + "x" * 63 + """ int);
"""
UPSERT = ("items=public.items:id; /q/odd=odd schema.odd \" table:Key,part; flaky=public.flaky:id;"
          "late=public.late:id; later=public.later:id; load=public.load:id; typed=public.typed:id; /conf/=public.conf:name")


def rows(pg, node, producer):
    producer.put("items", [("a", '{"id": 1, "text": "one"}'), ("b", '[{"id": 2, "text": "two"}, {"id": 3}]'),
                           ("c", "[]"), ("d", '{"id": 1, "text": "new"}'), ("e", '{"id": 2, "n": 9}')])
    wait_until("all rows are written", 20, lambda: pg.query("select count(*) from items") == "3" and depth(node, "items") == 0)
    # An update keeps the columns that the value omits, and an insert gives them their defaults.
    got = pg.query("select id, text, n from items order by id")
    assert got == "1|new|7\n2|two|9\n3||7", got
    producer.put("odd", [("a", json.dumps({"Key": "k", "part": 1, "Value": {"a": [1, "ü"]}}))])
    wait_until("the row is in the table with the unusual name", 10, lambda: pg.query(
        'select "Value"->\'a\'->>1 from "odd schema"."odd "" table" where "Key" = \'k\'') == "ü")
    s = node.stats("ringpost_postgres_")
    assert s["postgres_values"] == 5 and s["postgres_values_empty"] == 1 and s["postgres_rows"] == 6, s


def never(pg, node, producer, dead):
    bad = [("json", "{"), ("number", '{"id": "x"}'), ("text", "5"), ("inner", '[{"id": 1}, 5]'),
           ("check", '{"id": 8, "n": 1000}'), ("null", '{"text": "no key"}'),
           ("twice", '[{"id": 9, "n": 1}, {"id": 9, "n": 2}]'), ("empty", "{}")]
    before = int(pg.query("select count(*) from items"))
    producer.put("items", bad[:5] + [("good-1", '{"id": 100}')] + bad[5:] + [("good-2", '{"id": 101}')])
    wait_until("the valid rows behind the refused ones are written", 20, lambda: pg.query("select count(*) from items") == str(before + 2))
    if not dead:
        wait_until("the refused messages remain in the queue", 10, lambda: depth(node, "items") == len(bad))
        assert node.stats("ringpost_postgres_")["postgres_kept"] == len(bad)
        # A refused message that came back after the backoff of a reject could overwrite a newer row.
        pg.query("alter table items drop constraint items_n_check")
        time.sleep(1.5)
        assert depth(node, "items") == len(bad)
        return
    wait_until("the refused messages are dead letters", 10, lambda: depth(node, "pg-dead") == len(bad) and depth(node, "items") == 0)
    text = node.ctl("dead-letters", "list", "pg-dead", "-j")
    for tail, _ in bad:
        assert f'"{tail}"' in text, (tail, text)
    s = node.stats("ringpost_postgres_")
    assert s["postgres_refused"] == len(bad) and s["postgres_dead_letters"] == len(bad), s
    node.ctl("dead-letters", "drop", "pg-dead")


def grows(pg, node, producer):
    """The sink waits at a row whose table or column is missing, so that the row cannot overwrite a newer one."""
    pg.query("alter table items add column more text")
    producer.put("items", [("m", '{"id": 1, "more": "x"}')])
    wait_until("the new column is written", 10, lambda: pg.query("select more from items where id = 1") == "x")
    producer.put("later", [("a", '{"id": 1, "v": 1}'), ("b", '{"id": 1, "v": 2, "w": 2}'), ("c", '{"id": 1, "v": 3}')])
    wait_until("the missing table is logged", 10, lambda: 'relation "public.later" does not exist; retrying' in node.log_text())
    pg.query("create table later (id int primary key, v int)")
    wait_until("the missing column is logged", 30, lambda: 'column "w" of relation "later" does not exist; retrying' in node.log_text())
    assert pg.query("select v from later") == "1"
    pg.query("alter table later add column w int")
    wait_until("the rows are written in order", 30, lambda: pg.query("select v, w from later") == "3|2")
    assert depth(node, "pg-dead") == 0
    # The recreated table has other columns and types.
    pg.query("drop table later; create table later (id text primary key, x int)")
    producer.put("later", [("c", '{"id": "three", "x": 1}')])
    wait_until("the recreated table is written", 10, lambda: pg.query("select id from later") == "three")


def retyped(pg, node, producer):
    """A value is converted to the types that the columns have when the value is written, alone or within a pipeline."""
    def row(key):
        return pg.query(f"select price, n, code, at, note, state from typed where id = {key}")

    def value(key):
        return json.dumps({"id": key, "price": 1.2345, "n": 5000000000, "code": "longer", "at": "2030-01-02 03:04:05.678", "note": "007"})

    producer.put("typed", [("a", '{"id": 1, "price": 1.25, "n": 1, "code": "ab", "at": "2030-01-02", "note": 7}')])
    wait_until("the first row is written", 20, lambda: row(1) == "1.25|1|ab|2030-01-02|7|new")
    pg.query("alter table typed alter price type numeric(12,4), alter n type bigint, alter code type text, alter at type timestamp,"
             " alter note type text, drop column unused")
    producer.put("typed", [("b", value(2))])
    wait_until("the second row is written", 20, lambda: row(2) or depth(node, "pg-dead"))
    assert row(2) == "1.2345|5000000000|longer|2030-01-02 03:04:05.678|007|new", row(2)
    pg.query("alter table typed alter price type numeric(12,3)")
    wait_until("the messages are acked", 20, lambda: depth(node, "typed") == 0)
    held_back(pg, node, producer, "typed", [(f"c{key}", value(key)) for key in range(3, 9)])
    wait_until("the pipelined rows are written", 20, lambda: row(8))
    assert pg.query("select distinct price from typed where id > 2") == "1.235"
    # The server would truncate this name to that of a column, and then find no such field in the value.
    producer.put("typed", [("d", json.dumps({"id": 9, "x" * 64: 1}))])
    wait_until("the value with an impossible column name is a dead letter", 20, lambda: depth(node, "pg-dead") == 1)
    node.ctl("dead-letters", "drop", "pg-dead")


def passes(pg, node, producer):
    before = node.stats("ringpost_postgres_")["postgres_retries"]
    producer.put("flaky", [("a", '{"id": 1, "text": "flaky"}'), ("b", '{"id": 2, "text": "after"}')])
    wait_until("both rows are written", 20, lambda: pg.query("select count(*) from flaky") == "2")
    assert pg.query("select string_agg(id::text, ',' order by step) from flaky") == "1,2", "out of order"
    assert node.stats("ringpost_postgres_")["postgres_retries"] == before + 2


def prefix(pg, node, producer):
    for i in range(30):
        node.etcdctl("put", f"/conf/k{i % 3}", json.dumps({"name": f"k{i % 3}", "seen": i, "value": f"v{i}"}))
    node.etcdctl("del", "/conf/k0")
    node.etcdctl("put", "/config", '{"name": "outside"}')
    node.etcdctl("put", "/conf/bad", "no json")
    node.etcdctl("put", "/conf/last", '{"name": "last"}')
    wait_until("the last key is written", 20, lambda: pg.query("select count(*) from conf where name = 'last'") == "1")
    assert pg.query("select count(*) from conf") == "4"
    # The rows are written in the order of the puts, across all keys.
    wanted = ",".join(f"v{i}" for i in range(30))
    assert pg.query("select string_agg(value, ',' order by step) from trail where value is not null") == wanted
    s = node.stats("ringpost_postgres_")
    assert s["postgres_prefix_puts"] == 32 and s["postgres_prefix_deletes"] == 1, s
    wait_until("the invalid value is a dead letter", 10, lambda: depth(node, "pg-dead") == 1)
    assert "%2Fconf%2Fbad" in node.ctl("queue", "peek", "pg-dead", "-j")
    node.ctl("dead-letters", "drop", "pg-dead")
    pg.query("alter table conf add constraint small check (seen < 100)")
    node.etcdctl("put", "/conf/last", '{"name": "last", "seen": 100}')
    wait_until("the refused value is a dead letter", 10, lambda: depth(node, "pg-dead") == 1)
    pg.query("alter table conf drop constraint small")
    node.ctl("dead-letters", "replay", "pg-dead")
    wait_until("the replayed value is written", 20, lambda: pg.query("select seen from conf where name = 'last'") == "100")


def held_back(pg, node, producer, table, items):
    """Puts messages while the table is locked, so that the sink pipelines them when the lock is released."""
    with subprocess.Popen([f"{pg.bin}/psql", "-XqAt", "-h", pg.dir, "-U", "postgres"], stdin=subprocess.PIPE,
                          text=True) as psql:
        psql.stdin.write(f"begin; lock table {table} in exclusive mode;\n")
        psql.stdin.flush()
        wait_until("the table is locked", 10, lambda: pg.query(
            f"select count(*) from pg_locks where mode = 'ExclusiveLock' and relation = '{table}'::regclass") == "1")
        producer.put(table, items)
        wait_until("the messages are enqueued", 10, lambda: depth(node, table) == len(items))
        psql.stdin.write("commit;\n")
        psql.stdin.close()
        psql.wait(timeout=30)


def together(pg, node, producer):
    """Pipelined values each get their own transaction, keep their order across a retry, and fail independently."""
    pg.query("delete from flaky; alter sequence tries restart with 2; alter sequence steps restart")
    before = node.stats("ringpost_postgres_")
    good = [(f"g{i}", json.dumps({"id": i, "text": f"text {i}"})) for i in range(1, 41)]
    never_in = [("n1", '{"id": "x"}'), ("n2", '{"id": null, "text": "no key"}'), ("n3", '[{"id": 50, "text": ""}, {"id": 50, "text": ""}]'),
                ("n4", "{")]
    flaky = [("f", '{"id": 41, "text": "flaky"}')]
    items = good[:10] + never_in[:1] + good[10:20] + flaky + never_in[1:3] + good[20:30] + never_in[3:] + good[30:]
    held_back(pg, node, producer, "flaky", items)
    wait_until("all valid rows are written", 30, lambda: depth(node, "flaky") == 0 and pg.query("select count(*) from flaky") == "41")
    wanted = ",".join(str(i) for i in [*range(1, 21), 41, *range(21, 41)])
    assert pg.query("select string_agg(id::text, ',' order by step) from flaky") == wanted, "out of order"
    assert pg.query("select count(distinct xmin::text) from flaky") == "41", "two values shared a transaction"
    s = node.stats("ringpost_postgres_")
    assert s["postgres_values"] - before["postgres_values"] == 41, s
    assert s["postgres_refused"] - before["postgres_refused"] == 4, s
    assert s["postgres_retries"] - before["postgres_retries"] == 1, s
    wait_until("the refused messages are dead letters", 10, lambda: depth(node, "pg-dead") == 4)
    node.ctl("dead-letters", "drop", "pg-dead")


def at_commit(pg, node, producer):
    """A deferred constraint fails only the offending value, alone or within a pipeline."""
    producer.put("late", [("alone", '{"id": 1, "item": 777}')])
    wait_until("the message is a dead letter", 10, lambda: depth(node, "pg-dead") == 1 and depth(node, "late") == 0)
    held_back(pg, node, producer, "late",
              [("a", '{"id": 2, "item": 1}'), ("b", '{"id": 3, "item": 778}'), ("c", '{"id": 4, "item": 1}'),
               ("d", '{"id": 5, "item": 779}'), ("e", '{"id": 6, "item": 2}')])
    wait_until("the valid rows are written", 20, lambda: pg.query("select string_agg(id::text, ',' order by id) from late") == "2,4,6")
    wait_until("the refused messages are dead letters", 10, lambda: depth(node, "pg-dead") == 3 and depth(node, "late") == 0)
    node.ctl("dead-letters", "drop", "pg-dead")


def cut(pg, node, producer):
    """Values that were in flight on a terminated connection are sent again, and each row exists once."""
    flood = producer.begin("load", 0, 4000, 2000)
    for _ in range(2):
        wait_until("the sink is busy", 10, lambda: depth(node, "load") > 0 or flood.poll() is not None)
        pg.query("select count(pg_terminate_backend(pid)) from pg_stat_activity where pid <> pg_backend_pid()")
        wait_until("the sink has caught up", 20, lambda: depth(node, "load") == 0)
    producer.end(flood)
    wait_until("all rows are written", 30, lambda: pg.query("select count(*) from load") == "4000" and depth(node, "load") == 0)
    pg.query("delete from load")


def node_ends(pg, binaries, program):
    """When the writing node stops under load, the other node continues, and each row exists once."""
    config = {"postgres": json.dumps({"url": pg.url, "upsert": "load=public.load:id"})}
    pg.query("truncate load")
    with Cluster(binaries, nodes=2, config=config) as c:
        c.join()
        writer, other = c.nodes
        Producer(writer, program).flood("load", 0, 6000)
        writer.stop()
        wait_until("all rows are written", 60, lambda: pg.query("select count(*) from load") == "6000")
        wait_until("all messages are acked", 30, lambda: depth(other, "load") == 0)


def in_order(pg, binaries):
    """Updates of one row are applied once and in order, while drains move the queue and its sink between nodes."""
    config = {"postgres": json.dumps({"url": pg.url, "upsert": "conf=public.conf:name"})}
    pg.query("truncate conf, trail")
    with Cluster(binaries, nodes=2, config=config) as c:
        c.join()
        for turn in range(4):
            node = c.nodes[turn % 2]
            Producer(node).put("conf", [("k", json.dumps({"name": "k", "value": str(300 * turn + i)})) for i in range(300)])
            node.ctl("drain")
            node.ctl("undrain")
        wait_until("the last value is written", 60, lambda: pg.query("select value from conf") == "1199")
        assert pg.query("select string_agg(value, ',' order by step) from trail") == ",".join(map(str, range(1200)))
        assert all(n.stats("ringpost_postgres_values")["postgres_values"] > 0 for n in c.nodes)


def leader_writes(pg, binaries):
    """In Raft mode, each row of a prefix ends with its key's last value, through outages, compactions and failovers."""
    def configure(url):
        for n in c.nodes:
            n.extra["postgres"] = {"url": url, "upsert": "/conf/=public.conf:name"}
            n.write_config()
            n.ctl("reload")

    def put_all(nodes, *versions):
        for key in range(6):
            for v in versions:
                revision = nodes[(key + v) % len(nodes)].put(f"/conf/{key}", json.dumps({"name": str(key), "seen": v, "value": str(v)}))
        return revision

    def wait_all(version):
        wait_until(f"all rows have version {version}", 90, lambda: pg.query(f"select count(*) from conf where seen = {version}") == "6")

    def full_reads():
        return sum(n.stats("ringpost_postgres_")["postgres_prefix_full_reads"] for n in c.running())

    pg.query("truncate conf, trail")
    nowhere = "host=127.0.0.1 port=1"
    with RaftCluster(binaries, config={"postgres": {"upsert": "/conf/=public.conf:name"}, "nats": {"listen": ""}}) as c:
        c.wait_ready()
        put_all(c.nodes, 0)
        configure(pg.url)
        wait_all(0)
        assert full_reads() >= 1

        configure(nowhere)
        put_all(c.nodes, 1, 2, 3)
        configure(pg.url)
        wait_all(3)

        # The frozen leader has sent old values, which wait for a lock. They must not be written after the newer ones.
        leader, others = c.leader(), c.followers()
        with subprocess.Popen([f"{pg.bin}/psql", "-XqAt", "-h", pg.dir, "-U", "postgres"], stdin=subprocess.PIPE, text=True) as psql:
            def waiting():
                return pg.query("select pid from pg_locks where not granted and relation = 'conf'::regclass")

            psql.stdin.write("begin; lock table conf in exclusive mode;\n")
            psql.stdin.flush()
            wait_until("the table is locked", 60, lambda: pg.query("select 1 from pg_locks where mode = 'ExclusiveLock' and relation = 'conf'::regclass"))
            put_all(c.nodes, 4)
            wait_until("the leader's write waits", 60, waiting)
            session = waiting()
            leader.process.send_signal(signal.SIGSTOP)
            try:
                ids = {n.status()["header"]["member_id"] for n in others}
                wait_until("another member leads", 60, lambda: all(n.status().get("leader") in ids for n in others))
                put_all(others, 5)
                wait_until("the new leader has ended the old session", 60, lambda: waiting() not in ("", session))
                psql.stdin.close()
                wait_all(5)
            finally:
                leader.process.send_signal(signal.SIGCONT)
        c.check_equal()

        # The next leader finds the unwritten puts compacted.
        configure(nowhere)
        put_all(c.nodes, 6)
        assert "header" in c.nodes[0].post("kv/compaction", {"revision": put_all(c.nodes, 7)})
        c.leader().kill()
        c.nodes = c.running()
        c.leader()
        configure(pg.url)
        wait_all(7)
        assert pg.query("select count(*) from conf") == "6"


def parked_values(pg, binaries):
    """A refused value of a prefix is parked on disk. A restart does not retry the value, and a requeue does."""
    def parked():
        return json.loads(node.ctl("parked", "list", queue, "-j"))["messages"] if depth(node, queue) else []

    def seen(name):
        return pg.query(f"select seen from conf where name = '{name}'")

    queue = "pg:public.conf:name"
    pg.query("truncate conf, trail; alter table conf add constraint small check (seen < 100)")
    config = {"postgres": {"url": pg.url, "upsert": "/conf/=public.conf:name; /here/=public.conf:name"}, "nats": {"listen": ""},
              "local_prefix": ["/here/"], "limits": {"message_bytes": "64 KiB"}}
    with RaftCluster(binaries, nodes=1, config=config) as c:
        c.wait_ready()
        node, = c.nodes
        node.put("/conf/a", '{"name": "a", "seen": 0}')
        wait_until("the sink runs", 60, lambda: seen("a") == "0")
        for value in (100, 101, 1):
            node.put("/conf/a", json.dumps({"name": "a", "seen": value}))
        node.put("/here/local", "no json")
        node.put("/conf/large", "x" * 100000)
        wait_until("the refused values have their outcome", 60, lambda: node.stats("ringpost_postgres_")["postgres_kept"] == 4)
        assert [m["key"] for m in parked()] == 2 * ["%2Fconf%2Fa"], parked()
        assert "23514" in node.ctl("parked", "list", queue) and seen("a") == "1"
        node.etcdctl("del", "/conf/large")

        node.kill()
        node.start()
        c.wait_ready()
        node.put("/conf/b", '{"name": "b", "seen": 2}')
        wait_until("the sink runs again", 60, lambda: seen("b") == "2")
        # The puts after the stored revision have been repeated.
        wait_until("nothing is pending", 60, lambda: node.stats("ringpost_postgres_")["postgres_pending"] == 0)
        wait_until("the values are still parked", 60, lambda: len(parked()) >= 2)
        pg.query("alter table conf drop constraint small")
        assert seen("a") == "1"
        node.ctl("parked", "requeue", queue)
        wait_until("the requeued values are written in order", 60, lambda: seen("a") == "101" and depth(node, queue) == 0)


def dead_letters_on_disk(pg, binaries):
    """In Raft mode, the dead letters of the sink survive a crash."""
    config = {"postgres": {"url": pg.url, "upsert": "rows=public.conf:name", "dead_letter": "dead"}, "nats": {"listen": ""}}
    with RaftCluster(binaries, nodes=1, config=config) as c:
        c.wait_ready()
        node, = c.nodes
        node.put("/q/rows/p/a", "no json")
        wait_until("the dead letter is stored", 60, lambda: node.stats("ringpost_postgres_")["postgres_dead_letters"] == 1)
        node.kill()
        node.start()
        c.wait_ready()
        wait_until("the dead letter is back", 60, lambda: depth(node, "dead") == 1)


def main():
    binaries, program, long = sys.argv[1], sys.argv[2], "long" in sys.argv[3:]
    with Postgres() as pg:
        pg.query(TABLES)
        config = {
            "postgres": json.dumps({"url": pg.url, "upsert": UPSERT, "dead_letter": "pg-dead"}),
            "limits": "{queue_depth: 1000000, queue_bytes: 1 GiB}",
        }
        if long:
            config["dpdk"] = "{hugepages: off, memory_mib: 2048}"
        with Cluster(binaries, nodes=1, config=config) as c:
            node = c.nodes[0]
            wait_until("the node is ready", 120, node.ready)
            producer = Producer(node, program)

            def loaded():
                return tuple(map(int, pg.query("select count(*), count(distinct id) from load").split("|")))
            if long:
                away(node, producer, pg, "load", loaded, 60, 5000)
                return
            rows(pg, node, producer)
            never(pg, node, producer, True)
            grows(pg, node, producer)
            retyped(pg, node, producer)
            passes(pg, node, producer)
            prefix(pg, node, producer)
            together(pg, node, producer)
            at_commit(pg, node, producer)
            cut(pg, node, producer)
            away(node, producer, pg, "load", loaded, 2, 1500)
        # Both hosts need a lookup, but no name server: the first name is invalid, and the second is an address as one number.
        by_name = f"postgres://postgres@a..b:1,{pg.host_number}:5432/postgres"
        config["postgres"] = json.dumps({"url": by_name, "upsert": UPSERT})
        with Cluster(binaries, nodes=1, config=config) as c:
            node = c.nodes[0]
            wait_until("the node is ready", 30, node.ready)
            pg.query("delete from items where id >= 100")
            never(pg, node, Producer(node), False)
        node_ends(pg, binaries, program)
        in_order(pg, binaries)
        leader_writes(pg, binaries)
        parked_values(pg, binaries)
        dead_letters_on_disk(pg, binaries)
    print("ok")


main()

# SPDX-License-Identifier: Apache-2.0
"""The PostgreSQL sink, for queues and for key prefixes, against a real server."""
import contextlib
import json
import subprocess
import time

import pytest

from harness.cluster import Cluster
from harness.common import need_library, wait_until
from harness.members import RaftCluster
from modules.sinks.rows import (LIMITS, check_outage, dead_letters, depth, findings, flood, outages, put, start_flood,
                                wait_depth, wait_finding, wait_logged, wait_query)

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
create table typed (id int primary key, unused int, price numeric(10,2), n int, code varchar(2), at date,
    note int, state required, """ + "x" * 63 + """ int);
"""
UPSERT = ("items=public.items:id; /q/odd=odd schema.odd \" table:Key,part; flaky=public.flaky:id;"
          "late=public.late:id; later=public.later:id; load=public.load:id; typed=public.typed:id; /conf/=public.conf:name")
INVALID = [("json", "{"), ("number", '{"id": "x"}'), ("text", "5"), ("inner", '[{"id": 1}, 5]'),
           ("check", '{"id": 8, "n": 1000}'), ("null", '{"text": "no key"}'),
           ("twice", '[{"id": 9, "n": 1}, {"id": 9, "n": 2}]'), ("empty", "{}")]
MIXED = INVALID[:5] + [("good-1", '{"id": 100}')] + INVALID[5:] + [("good-2", '{"id": 101}')]


@pytest.fixture
def pg(postgres):
    need_library("libpq")
    postgres.query(TABLES)
    return postgres


@pytest.fixture
def memory_mib():
    return 224


@pytest.fixture
def node(start, pg, memory_mib):
    config = {"postgres": json.dumps({"url": pg.url, "upsert": UPSERT, "dead_letter": "pg-dead"}), "limits": LIMITS,
              "dpdk": f"{{hugepages: off, memory_mib: {memory_mib}}}"}
    return start(Cluster(nodes=1, config=config)).nodes[0]


@contextlib.contextmanager
def locked(pg, table):
    """Blocks all writes to a table."""
    with subprocess.Popen([f"{pg.bin}/psql", "-XqAt", "-h", pg.dir, "-U", "postgres"], stdin=subprocess.PIPE, text=True) as psql:
        print(f"begin; lock table {table} in exclusive mode;", file=psql.stdin, flush=True)
        wait_query(pg, f"select count(*) from pg_locks where mode = 'ExclusiveLock' and relation = '{table}'::regclass", 1)
        yield


def put_pipelined(pg, node, table, items):
    """Puts messages while the table is locked, so that the sink pipelines them when the lock is released."""
    with locked(pg, table):
        put(node, table, items)
        wait_depth(node, table, len(items))


def joined(numbers):
    return ",".join(map(str, numbers))


def test_values_become_upserts(pg, node):
    put(node, "items", [("a", '{"id": 1, "text": "one"}'), ("b", '[{"id": 2, "text": "two"}, {"id": 3}]'), ("c", "[]"),
                        ("d", '{"id": 1, "text": "new"}'), ("e", '{"id": 2, "n": 9}')])
    wait_depth(node, "items", 0)
    # An update keeps the columns that the value omits, and an insert gives them their defaults.
    assert pg.query("select id, text, n from items order by id") == "1|new|7\n2|two|9\n3||7"
    put(node, "odd", [("a", json.dumps({"Key": "k", "part": 1, "Value": {"a": [1, "ü"]}}))])
    wait_depth(node, "odd", 0)
    assert pg.query('''select "Value"->'a'->>1 from "odd schema"."odd "" table" where "Key" = 'k' ''') == "ü"
    stats = node.stats("ringpost_postgres_")
    assert (stats["postgres_values"], stats["postgres_values_empty"], stats["postgres_rows"]) == (5, 1, 6)


def test_omitted_columns_keep_their_content(pg, node):
    pg.query("create domain named as text not null; create table later (id int primary key, a text not null, b named, c text);"
             "insert into later values (1, 'a1', 'b1', 'c1'), (2, 'a2', 'b2', 'c2')")
    values = ['[{"id": 1, "a": "A1"}, {"id": 2, "b": "B2"}, {"id": 3, "a": "a3", "b": "b3"}]', '{"id": 1, "c": "C1"}',
              '{"id": 4, "c": "no such row"}', '{"id": 2}', '{"id": 2, "a": null}', '{"id": 3, "c": "C3"}',
              '[{"id": 2, "c": "all or nothing"}, {"id": 5, "c": "no such row"}]']
    put(node, "later", enumerate(values))
    wait_depth(node, "later", 0)
    assert pg.query("select * from later order by id").split() == ["1|A1|b1|C1", "2|a2|B2|c2", "3|a3|b3|C3"]
    wait_depth(node, "pg-dead", 3)


def test_a_trigger_that_raises_refuses_only_its_values(pg, node):
    pg.query("""create function judge() returns trigger language plpgsql as $$ begin
        if new.value = 'bad' then raise exception 'a bad value'; end if; return new; end $$;
        create trigger judge before insert on conf for each row execute function judge()""")
    values = ["0", "bad", "1", "bad", "bad", "2", "3"]
    with locked(pg, "conf"):
        for value in values:
            node.etcdctl("put", "/conf/k", json.dumps({"name": "k", "value": value}))
    wait_depth(node, "pg-dead", 3)
    # The probes were rolled back.
    wait_query(pg, "select string_agg(value, ',' order by step) from trail", "0,1,2,3")


def test_a_missing_permission_refuses_nothing_and_a_row_policy_does(pg, start):
    pg.query("create role writer login; alter table items enable row level security;"
             "create policy even on items using (true) with check (id % 2 = 0)")
    config = {"url": f"{pg.url} user=writer", "upsert": "items=public.items:id", "dead_letter": "pg-dead"}
    node, = start(Cluster(nodes=1, config={"postgres": json.dumps(config)})).nodes
    put(node, "items", [(i, json.dumps({"id": i})) for i in range(11)])
    wait_until("three rounds have failed", lambda: node.stat("postgres_failures") >= 3)
    assert node.stat("postgres_refused") == 0
    message = wait_finding(node, "sink_failing")["message"]
    assert "PostgreSQL" in message and "permission denied for table items" in message and "public" in message
    assert [f["check"] for f in findings(node) if "queue" in f] == ["sink_failing"]
    assert "grant SELECT, INSERT and UPDATE" in wait_finding(node, "sink_failing")["remedy"]

    pg.query("grant select, insert, update on items to writer")
    wait_depth(node, "items", 0)
    assert pg.query("select string_agg(id::text, ',' order by id) from items") == "0,2,4,6,8,10"
    assert node.stat("postgres_refused") == 5
    assert node.stat("postgres_failures") == 0


def test_the_remedy_of_doctor_removes_a_last_value_that_fails(pg, node):
    pg.query("""create function refuse() returns trigger language plpgsql as $$ begin raise exception 'never'; end $$;
        create trigger refuse before insert on items for each row execute function refuse()""")
    put(node, "items", [("a", '{"id": 1}')])
    assert "`ringpostctl queue remove items ID`" in wait_finding(node, "sink_failing", "P0001: never")["remedy"]
    message, = node.ctl_json("queue", "peek", "items")["messages"]
    node.ctl("queue", "remove", "items", str(message["id"]))
    wait_until("the sink has recovered", lambda: node.stat("postgres_failures") == 0)


def test_doctor_names_a_missing_index_and_a_missing_column(pg, node):
    pg.query("alter table items drop constraint items_pkey cascade")
    put(node, "items", [("a", '{"id": 1}'), ("b", '{"id": 2, "typo": 3}')])
    assert "create a unique index" in wait_finding(node, "sink_failing", "42P10")["remedy"]
    pg.query("create unique index on items (id)")
    assert "add the column" in wait_finding(node, "sink_failing", "typo")["remedy"]
    pg.query("alter table items add typo int")
    wait_depth(node, "items", 0)


def test_doctor_names_a_sink_that_waits_for_a_lock(pg, node):
    with locked(pg, "items"):
        put(node, "items", [("a", '{"id": 1}')])
        found, = wait_until("doctor reports the queue", lambda: [f for f in findings(node) if f.get("queue") == "items"])
        assert found["check"] in ("sink_slow", "sink_failing") and "PostgreSQL" in found["message"]


def test_invalid_values_become_dead_letters(pg, node):
    put(node, "items", MIXED)
    wait_query(pg, "select count(*) from items", 2)
    wait_depth(node, "pg-dead", len(INVALID))
    wait_depth(node, "items", 0)
    listed = dead_letters(node, "pg-dead")
    assert all(f'"{key}"' in listed for key, _ in INVALID)
    assert node.stat("postgres_refused") == node.stat("postgres_dead_letters") == len(INVALID)


def test_invalid_values_stay_without_a_dead_letter_queue(pg, start):
    # Both hosts need a lookup, but no name server: the first name is invalid, and the second is an address as one number.
    url = f"postgres://postgres@a..b:1,{pg.host_number}:5432/postgres"
    node, = start(Cluster(nodes=1, config={"postgres": json.dumps({"url": url, "upsert": UPSERT})})).nodes
    put(node, "items", MIXED)
    wait_query(pg, "select count(*) from items", 2)
    wait_depth(node, "items", len(INVALID))
    assert node.stat("postgres_kept") == len(INVALID)
    # A refused message that came back after the backoff of a reject could overwrite a newer row.
    pg.query("alter table items drop constraint items_n_check")
    time.sleep(1.5)
    assert depth(node, "items") == len(INVALID)


def test_values_wait_in_order_for_a_missing_table_or_column(pg, node):
    put(node, "items", [("a", '{"id": 1}')])
    wait_depth(node, "items", 0)
    pg.query("alter table items add column more text")
    put(node, "items", [("m", '{"id": 1, "more": "x"}')])
    wait_query(pg, "select more from items where id = 1", "x")

    put(node, "later", [("a", '{"id": 1, "v": 1}'), ("b", '{"id": 1, "v": 2, "w": 2}'), ("c", '{"id": 1, "v": 3}')])
    wait_logged(node, 'relation "public.later" does not exist; retrying')
    pg.query("create table later (id int primary key, v int)")
    wait_logged(node, 'column "w" of relation "later" does not exist; retrying')
    assert pg.query("select v from later") == "1"
    pg.query("alter table later add column w int")
    wait_query(pg, "select v, w from later", "3|2")
    assert depth(node, "pg-dead") == 0

    # The recreated table has other columns and types.
    pg.query("drop table later; create table later (id text primary key, x int)")
    put(node, "later", [("c", '{"id": "three", "x": 1}')])
    wait_query(pg, "select id from later", "three")


def test_values_get_the_current_types_of_the_columns(pg, node):
    def value(key):
        return json.dumps({"id": key, "price": 1.2345, "n": 5000000000, "code": "longer",
                           "at": "2030-01-02 03:04:05.678", "note": "007"})

    select = "select price, n, code, at, note, state from typed where id = "
    put(node, "typed", [("a", '{"id": 1, "price": 1.25, "n": 1, "code": "ab", "at": "2030-01-02", "note": 7}')])
    wait_query(pg, select + "1", "1.25|1|ab|2030-01-02|7|new")
    pg.query("alter table typed alter price type numeric(12,4), alter n type bigint, alter code type text,"
             " alter at type timestamp, alter note type text, drop column unused")
    put(node, "typed", [("b", value(2))])
    wait_depth(node, "typed", 0)
    assert pg.query(select + "2") == "1.2345|5000000000|longer|2030-01-02 03:04:05.678|007|new"

    pg.query("alter table typed alter price type numeric(12,3)")
    put_pipelined(pg, node, "typed", [(f"c{key}", value(key)) for key in range(3, 9)])
    wait_query(pg, "select count(*) from typed", 8)
    assert pg.query("select distinct price from typed where id > 2") == "1.235"
    # The server would truncate this name to that of a column, and then find no such field in the value.
    put(node, "typed", [("d", json.dumps({"id": 9, "x" * 64: 1}))])
    wait_depth(node, "pg-dead", 1)


def test_retries_and_pipelines_keep_the_order(pg, node):
    in_order = "select string_agg(id::text, ',' order by step) from flaky"
    put(node, "flaky", [("a", '{"id": 1, "text": "flaky"}'), ("b", '{"id": 2, "text": "after"}')])
    wait_depth(node, "flaky", 0)
    assert pg.query(in_order) == "1,2"
    assert node.stat("postgres_retries") == 2

    # The values of one transaction fail independently.
    pg.query("delete from flaky; alter sequence tries restart with 1; alter sequence steps restart")
    good = [(f"g{i}", json.dumps({"id": i, "text": f"text {i}"})) for i in range(1, 41)]
    bad = [("n1", '{"id": "x"}'), ("n2", '{"id": null, "text": "no key"}'),
           ("n3", '[{"id": 50, "text": ""}, {"id": 50, "text": ""}]'), ("n4", "{")]
    flaky = [("f", '{"id": 41, "text": "flaky"}')]
    put_pipelined(pg, node, "flaky", good[:10] + bad[:1] + good[10:20] + flaky + bad[1:3] + good[20:30] + bad[3:] + good[30:])
    wait_depth(node, "flaky", 0)
    assert pg.query(in_order) == joined([*range(1, 21), 41, *range(21, 41)])
    stats = node.stats("ringpost_postgres_")
    assert (stats["postgres_values"], stats["postgres_refused"]) == (2 + 41, 4)
    assert stats["postgres_retries"] > 2
    wait_depth(node, "pg-dead", 4)


def test_puts_under_a_prefix_are_written_in_order(pg, node, kv):
    for i in range(30):
        kv.put(f"/conf/k{i % 3}", json.dumps({"name": f"k{i % 3}", "seen": i, "value": str(i)}))
    kv.delete("/conf/k0")
    kv.put("/config", '{"name": "outside"}')
    kv.put("/conf/bad", "no json")
    kv.put("/conf/last", '{"name": "last"}')
    wait_query(pg, "select count(*) from conf where name = 'last'", 1)
    assert pg.query("select count(*) from conf") == "4"
    assert pg.query("select string_agg(value, ',' order by step) from trail where value is not null") == joined(range(30))
    assert (node.stat("postgres_prefix_puts"), node.stat("postgres_prefix_deletes")) == (32, 1)
    wait_depth(node, "pg-dead", 1)
    assert "%2Fconf%2Fbad" in node.ctl("queue", "peek", "pg-dead", "-j")
    node.ctl("dead-letters", "drop", "pg-dead")

    pg.query("alter table conf add constraint small check (seen < 100)")
    kv.put("/conf/last", '{"name": "last", "seen": 100}')
    wait_depth(node, "pg-dead", 1)
    pg.query("alter table conf drop constraint small")
    node.ctl("dead-letters", "replay", "pg-dead")
    wait_query(pg, "select seen from conf where name = 'last'", 100)


def test_a_deferred_constraint_fails_only_the_offending_value(pg, node):
    pg.query("insert into items (id) values (1), (2)")
    put(node, "late", [("alone", '{"id": 1, "item": 777}')])
    wait_depth(node, "pg-dead", 1)
    wait_depth(node, "late", 0)
    items = {2: 1, 3: 778, 4: 1, 5: 779, 6: 2}
    put_pipelined(pg, node, "late", [(key, json.dumps({"id": key, "item": item})) for key, item in items.items()])
    wait_query(pg, "select string_agg(id::text, ',' order by id) from late", "2,4,6")
    wait_depth(node, "pg-dead", 3)
    wait_depth(node, "late", 0)


def test_values_on_a_terminated_connection_are_sent_again(pg, node):
    producer = start_flood(node, "load", 4000, rate=2000)
    for _ in range(2):
        wait_until("the sink is busy", lambda: depth(node, "load") > 0 or producer.poll() is not None)
        pg.query("select count(pg_terminate_backend(pid)) from pg_stat_activity where pid <> pg_backend_pid()")
        wait_depth(node, "load", 0)
    assert producer.wait() == 0
    wait_query(pg, "select count(*) from load", 4000)
    wait_depth(node, "load", 0)


@outages(short_rate=1500)
def test_an_outage_loses_and_duplicates_no_row(pg, node, seconds, rate):
    check_outage(node, pg, "load", "load", seconds, rate)


def test_another_node_continues_when_the_writer_stops(pg, start):
    config = {"postgres": json.dumps({"url": pg.url, "upsert": "load=public.load:id"})}
    writer, other = start(Cluster(nodes=2, config=config, in_memory=True)).nodes
    flood(writer, "load", 6000)
    writer.stop()
    wait_query(pg, "select count(*) from load", 6000)
    wait_depth(other, "load", 0)


def test_updates_stay_in_order_while_drains_move_the_queue(pg, start):
    config = {"postgres": json.dumps({"url": pg.url, "upsert": "conf=public.conf:name"})}
    c = start(Cluster(nodes=2, config=config, in_memory=True))
    for turn, node in enumerate(2 * c.nodes):
        put(node, "conf", [("k", json.dumps({"name": "k", "value": str(300 * turn + i)})) for i in range(300)])
        node.ctl("drain")
        node.ctl("undrain")
    wait_query(pg, "select value from conf", 1199)
    assert pg.query("select string_agg(value, ',' order by step) from trail") == joined(range(1200))
    assert all(n.stat("postgres_values") > 0 for n in c.nodes)


def test_the_raft_leader_writes_the_last_value_of_each_key(pg, start, freeze):
    def configure(url):
        for n in c.nodes:
            n.extra["postgres"] = {"url": url, "upsert": "/conf/=public.conf:name"}
            n.write_config()
            n.ctl("reload")

    def put_all(nodes, *versions):
        for key in range(6):
            for v in versions:
                value = json.dumps({"name": str(key), "seen": v, "value": str(v)})
                revision = nodes[(key + v) % len(nodes)].put(f"/conf/{key}", value)
        return revision

    def wait_all(version):
        wait_query(pg, f"select count(*) from conf where seen = {version}", 6)

    def waiting_session():
        return pg.query("select pid from pg_locks where not granted and relation = 'conf'::regclass")

    nowhere = "host=127.0.0.1 port=1"
    c = start(RaftCluster(config={"postgres": {"upsert": "/conf/=public.conf:name"}, "nats": {"listen": ""}}))
    put_all(c.nodes, 0)
    configure(pg.url)
    wait_all(0)
    assert sum(n.stat("postgres_prefix_full_reads") for n in c.nodes) >= 1

    configure(nowhere)
    put_all(c.nodes, 1, 2, 3)
    configure(pg.url)
    wait_all(3)

    # The frozen leader has sent old values, which wait for a lock. They must not be written after the newer ones.
    leader, others = c.leader(), c.followers()
    with contextlib.ExitStack() as frozen_leader:
        with locked(pg, "conf"):
            put_all(c.nodes, 4)
            session = wait_until("the leader's write waits", waiting_session)
            frozen_leader.enter_context(freeze(leader))
            ids = {n.status()["header"]["member_id"] for n in others}
            wait_until("another member leads", lambda: all(n.status().get("leader") in ids for n in others))
            put_all(others, 5)
            wait_until("the new leader has ended the old session", lambda: waiting_session() not in ("", session))
        wait_all(5)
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


def crash(node):
    node.kill()
    node.start()
    node.cluster.join()


def test_only_a_requeue_retries_a_parked_value_of_a_prefix(pg, start):
    def parked():
        return node.ctl_json("parked", "list", queue)["messages"]

    queue, seen_of_a = "pg:public.conf:name", "select seen from conf where name = 'a'"
    pg.query("alter table conf add constraint small check (seen < 100)")
    config = {"postgres": {"url": pg.url, "upsert": "/conf/=public.conf:name; /here/=public.conf:name"}, "nats": {"listen": ""},
              "local_prefix": ["/here/"], "limits": {"message_bytes": "64 KiB"}}
    node, = start(RaftCluster(nodes=1, config=config)).nodes
    node.put("/conf/a", '{"name": "a", "seen": 0}')
    wait_query(pg, seen_of_a, 0)
    for value in (100, 101, 1):
        node.put("/conf/a", json.dumps({"name": "a", "seen": value}))
    node.put("/here/local", "no json")
    node.put("/conf/large", "x" * 100000)
    wait_until("the refused values have their outcome", lambda: node.stat("postgres_kept") == 4)
    assert [message["key"] for message in parked()] == 2 * ["%2Fconf%2Fa"]
    assert "23514" in node.ctl("parked", "list", queue)
    assert pg.query(seen_of_a) == "1"
    node.etcdctl("del", "/conf/large")

    crash(node)
    node.put("/conf/b", '{"name": "b", "seen": 2}')
    wait_query(pg, "select seen from conf where name = 'b'", 2)
    # The puts after the stored revision have been repeated.
    wait_until("nothing is pending", lambda: node.stat("postgres_pending") == 0)
    wait_until("the values are still parked", lambda: len(parked()) >= 2)
    pg.query("alter table conf drop constraint small")
    assert pg.query(seen_of_a) == "1"
    node.ctl("parked", "requeue", queue)
    wait_depth(node, queue, 0)
    wait_query(pg, seen_of_a, 101)


def test_dead_letters_survive_a_crash_in_raft_mode(pg, start):
    config = {"postgres": {"url": pg.url, "upsert": "rows=public.conf:name", "dead_letter": "dead"}, "nats": {"listen": ""}}
    node, = start(RaftCluster(nodes=1, config=config)).nodes
    node.put("/q/rows/p/a", "no json")
    wait_until("the dead letter is stored", lambda: node.stat("postgres_dead_letters") == 1)
    crash(node)
    wait_depth(node, "dead", 1)

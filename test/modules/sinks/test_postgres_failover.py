# SPDX-License-Identifier: Apache-2.0
"""The PostgreSQL sink behind PgBouncer, with a standby, and with packets that arrive late."""
import contextlib
import json
import signal
import socket
import subprocess

import psutil
import pytest

from harness import faults
from harness.cluster import Cluster
from harness.common import need_library, run, wait_until
from harness.members import RaftCluster
from harness.servers import PgBouncer, Postgres, Proxy
from modules.sinks.rows import flood, put, wait_depth, wait_finding, wait_query

TABLES = """
create table orders (id int primary key, text text);
create table refunds (id int primary key, text text);
create table conf (name text primary key, version int);
"""


@pytest.fixture
def pg(postgres):
    need_library("libpq")
    postgres.query(TABLES)
    return postgres


def start_node(start, url):
    config = {"url": url, "upsert": "orders=public.orders:id; refunds=public.refunds:id"}
    return start(Cluster(nodes=1, config={"postgres": json.dumps(config)})).nodes[0]


def start_members(start, url, nodes):
    config = {"postgres": {"url": url, "upsert": "/conf/=public.conf:name"}, "nats": {"listen": ""}}
    return start(RaftCluster(nodes=nodes, config=config))


def write(node, server, number):
    put(node, "orders", [(number, json.dumps({"id": number}))])
    wait_query(server, f"select count(*) from orders where id = {number}", 1, seconds=180)


def put_version(node, version):
    node.put("/conf/a", json.dumps({"name": "a", "version": version}))


def test_a_pooled_session_keeps_nothing_of_the_sink(pg, enter, start):
    pooler = enter(PgBouncer(pg, sessions=1))
    node = start_node(start, pooler.url)
    for i in range(10):
        for table in ("orders", "refunds"):
            put(node, table, [(i, json.dumps({"id": i, "text": table}))])
            wait_depth(node, table, 0)
    for table in ("orders", "refunds"):
        assert pg.query(f"select text, count(*) from {table} group by text") == f"{table}|10"
    flood(node, "orders", 2000, first=10)
    wait_depth(node, "orders", 0)
    assert pg.query("select count(*) from orders") == "2010"
    assert node.stat("postgres_retries") == 0
    assert pooler.query("select name from pg_settings where source = 'session' and name like '%timeout'") == ""
    assert pooler.query("select count(*) from pg_prepared_statements") == "0"
    assert pooler.query("select count(*) from pg_locks where locktype = 'advisory'") == "0"


@pytest.mark.parametrize("default, expected", [("off", "on"), ("remote_apply", "remote_apply")])
def test_a_commit_is_synchronous(pg, enter, start, default, expected):
    """A deferred trigger sees the setting with which its transaction commits."""
    pg.query(f"""alter database postgres set synchronous_commit = {default};
        create function note() returns trigger language plpgsql as
            $$ begin insert into refunds values (new.id, current_setting('synchronous_commit')); return null; end $$;
        create constraint trigger noting after insert on orders initially deferred for each row execute function note()""")
    pooler = enter(PgBouncer(pg, sessions=1))
    write(start_node(start, pooler.url), pg, 1)
    assert pg.query("select text from refunds") == expected
    assert pooler.query("show synchronous_commit") == default


def test_a_new_leader_leaves_the_transaction_of_an_application_alone(pg, enter, start):
    pooler = enter(PgBouncer(pg))
    c = start_members(start, pooler.url, nodes=1)
    put_version(c.nodes[0], 1)
    wait_query(pg, "select version from conf", 1)
    # The pooler gives the application the session that the sink has used last.
    with subprocess.Popen([f"{pg.bin}/psql", "-XqAt", pooler.url], stdin=subprocess.PIPE, text=True) as application:
        print("begin; insert into orders values (1);", file=application.stdin, flush=True)
        wait_query(pg, "select count(*) from pg_stat_activity where query like 'insert into orders%' "
                       "and state_change < now() - interval '3 s'", 1)
        c.restart(*c.nodes)
        put_version(c.nodes[0], 2)
        wait_query(pg, "select version from conf", 2)
        print("commit;", file=application.stdin)
    assert pg.query("select count(*) from orders") == "1"


@pytest.mark.repetition(keep=["commit-True"])
@pytest.mark.parametrize("delayed, is_pooled", [
    ("begin", True), ("commit", True),
    pytest.param("begin", False, marks=pytest.mark.long), pytest.param("commit", False, marks=pytest.mark.long)])
def test_a_late_packet_of_a_former_leader_overwrites_nothing(pg, enter, start, freeze, delayed, is_pooled):
    host, port = ("127.0.0.1", enter(PgBouncer(pg)).port) if is_pooled else (pg.host, 5432)
    proxy = enter(contextlib.closing(Proxy(port, match=delayed.encode(), host=host)))
    c = start_members(start, f"host=127.0.0.1 port={proxy.port} user=postgres dbname=postgres", nodes=3)
    leader, others = c.leader(), c.followers()
    put_version(leader, 1)
    wait_query(pg, "select version from conf", 1)

    proxy.delay()
    put_version(leader, 2)
    wait_until("the leader's packet is delayed", proxy.delaying.is_set)
    with freeze(leader):
        ids = {n.status()["header"]["member_id"] for n in others}
        wait_until("another member leads", lambda: all(n.status().get("leader") in ids for n in others))
        put_version(others[0], 3)
        wait_query(pg, "select version from conf", 3)
        proxy.released.set()
        if delayed == "begin":
            # The former leader wakes up to the results of its statements, with the lock and an open transaction.
            wait_query(pg, "select count(*) from pg_stat_activity where state = 'idle in transaction'", 1)
    c.check_equal()
    wait_query(pg, "select count(*) from pg_locks where locktype = 'advisory'", 0)
    assert pg.query("select version from conf") == "3"


def test_a_host_that_never_responds_does_not_hide_the_next(pg, enter, start):
    silent = enter(socket.create_server(("127.0.0.1", 0)))
    url = f"host=127.0.0.1,{pg.host} port={silent.getsockname()[1]},5432 user=postgres connect_timeout=2"
    write(start_node(start, url), pg, 1)


def test_the_sink_follows_a_switchover_and_skips_the_standby(pg, enter, start):
    standby = enter(Postgres(primary=pg))
    node = start_node(start, f"host={pg.host},{standby.host} user=postgres")
    write(node, standby, 1)

    pg.kill(signal.SIGINT)
    put(node, "orders", [("waits", '{"id": 2}')])
    wait_finding(node, "sink_failing", "read-only transaction")
    with open(f"{pg.data}/standby.signal", "w", encoding="utf-8"):
        pg.start()
    standby.query("select pg_promote()")
    write(node, standby, 3)
    assert standby.query("select count(*) from orders") == "3"


def test_the_sink_leaves_a_pooler_whose_server_is_gone(pg, enter, start):
    standby = enter(Postgres(primary=pg))
    ports = ",".join(str(enter(PgBouncer(server)).port) for server in (standby, pg))
    node = start_node(start, f"host=127.0.0.1,127.0.0.1 port={ports} user=postgres connect_timeout=2")
    write(node, standby, 1)
    pg.kill(signal.SIGQUIT)
    standby.query("select pg_promote()")
    put(node, "orders", [(2, '{"id": 2}')])
    # A statement may take a minute, but the pooler has begun none.
    wait_query(standby, "select count(*) from orders", 2, seconds=50)


def test_a_slow_statement_outlasts_the_time_of_a_connection_attempt(pg, start):
    pg.query("create function pause() returns trigger language plpgsql as 'begin perform pg_sleep(4); return new; end';"
             "create trigger pause before insert on orders for each row execute function pause()")
    node = start_node(start, f"{pg.url} connect_timeout=2")
    put(node, "orders", [(1, json.dumps({"id": 1, "text": "x" * 900_000}))])
    wait_query(pg, "select count(*) from orders", 1)


@pytest.mark.long
def test_the_sink_leaves_a_primary_whose_packets_vanish(netns, pg, enter, start):
    standby = enter(Postgres(primary=pg))
    node = start_node(start, f"host={pg.host},{standby.host} user=postgres target_session_attrs=read-write")
    write(node, standby, 1)
    run("nft", f"add table ip t; add chain ip t c {{ type filter hook input priority 0; }}; add rule ip t c ip daddr {pg.host} drop")
    standby.query("select pg_promote()")
    write(node, standby, 2)


@pytest.mark.long
def test_the_sink_leaves_a_primary_that_freezes(pg, enter, start):
    standby = enter(Postgres(primary=pg))
    node = start_node(start, f"host={pg.host},{standby.host} user=postgres")
    write(node, standby, 1)
    with faults.frozen(pg.process, *psutil.Process(pg.process.pid).children()):
        standby.query("select pg_promote()")
        write(node, standby, 2)

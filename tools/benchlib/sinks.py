# SPDX-License-Identifier: Apache-2.0
"""Compares the throughput of each sink with a plain database client that sends the same rows.

Each run fills a queue while the database is down, starts the database, and times how fast the sink empties the
queue. A plain client then sends the same number of rows: to ClickHouse in inserts of the same size over four
connections, or to PostgreSQL with pgbench over one connection, one upsert in each transaction.

The database gets half of the CPUs, and the node or the client gets the other half, as if the database had its own
host. ClickHouse is measured with twenty 35-byte rows in a message, one 300-byte row, and one 35-byte row.

The `outage` measurements put 5,000 rows/s into a sink's queue. They compare the p99 latency of puts to another queue
while the database is down with the latency while the database is up.

The last line is JSON with the median rates and ratios. The exit status is 1 if the ratio of the rates is below 0.8,
or the ratio of the latencies is above 1.2.
"""
import concurrent.futures
import http.client
import json
import os
import re
import subprocess
import tempfile
import threading
import time
import urllib.parse
import urllib.request

from harness.cluster import Cluster
from harness.common import wait_until
from harness.servers import ClickHouse, Postgres

from . import common

BATCH = 10000
# (rows in a message, bytes in a row or 0 for no padding, messages in a run)
KINDS = {
    "clickhouse": (20, 0, 100000),
    "clickhouse 300 bytes": (1, 300, 600000),
    "clickhouse one by one": (1, 0, 900000),
}
OUTAGES = ["clickhouse outage", "postgres outage"]
OUTAGE_RATE, BYSTANDER_RATE, OUTAGE_S = 5000, 200, 4
CPUS = sorted(os.sched_getaffinity(0))


def start_server(a, server):
    """Starts the database on the server's CPUs. A child process inherits this process's affinity."""
    os.sched_setaffinity(0, a.server_cpus)
    server.start()
    os.sched_setaffinity(0, a.client_cpus)


def confine(a, node):
    """Moves all threads of the node to the client's CPUs."""
    for thread in os.listdir(f"/proc/{node.process.pid}/task"):
        os.sched_setaffinity(int(thread), a.client_cpus)


def fill(a, node, queue, first, messages, rows=1, size=0, rate=0):
    """Puts messages at `rate` per second, or as fast as possible, and returns the statistics of the puts."""
    return json.loads(subprocess.check_output([os.path.join(a.build, "tools/load/sink_load"), node.client,
                                               queue, *map(str, (first, messages, rate, rows, size))]))


def counted(node, counter):
    """Reads a counter from /metrics. Starting ringpostctl for each sample would use a tenth of the node's CPU."""
    with urllib.request.urlopen(f"http://{node.client}/metrics?all") as r:
        return sum(map(int, re.findall(rf"\nringpost_{counter}_total\S* (\d+)", r.read().decode())))


def timed(a, server, node, counter, total):
    """Starts the database and returns the counter's rate between the first and the last sample with the sink at
    work."""
    base, samples = counted(node, counter), []
    start_server(a, server)
    end = time.monotonic() + 300 * max(a.scale, 1)
    while True:
        seen = counted(node, counter) - base
        if 0 < seen:
            samples.append((time.monotonic(), min(seen, total)))
        if seen >= total:
            break
        if time.monotonic() > end:
            raise common.Failed(f"timed out with {counter} at {seen} of {total}")
        # Sample rarely, because each request costs the node CPU time.
        time.sleep(0.1)
    if len(samples) > 2:
        samples.pop()
    return (samples[-1][1] - samples[0][1]) / (samples[-1][0] - samples[0][0])


def row(i, size):
    head = f'{{"id": {i}, "text": "row {i}'
    return head + "x" * (size - len(head) - 3) + '"}\n'


def plain_clickhouse(ch, table, rows, size):
    path = "/?" + urllib.parse.urlencode({"query": f"INSERT INTO {table} FORMAT JSONEachRow"})
    bodies = ["".join(row(i, size) for i in range(at, min(at + BATCH, rows))).encode() for at in range(0, rows, BATCH)]

    def send(mine):
        c = http.client.HTTPConnection("127.0.0.1", ch.port)
        for body in mine:
            c.request("POST", path, body)
            r = c.getresponse()
            assert r.read() == b"" and r.status == 200

    threads = [threading.Thread(target=send, args=(bodies[i::4],)) for i in range(4)]
    begin = time.monotonic()
    for t in threads:
        t.start()
    for t in threads:
        t.join()
    return rows / (time.monotonic() - begin)


def reset_and_stop(ch):
    """Recreates the table and stops ClickHouse, so that a run inherits neither merges nor warm caches."""
    ch.query("DROP TABLE IF EXISTS a")
    ch.query("CREATE TABLE a (id UInt32, text String) ENGINE = MergeTree ORDER BY id")
    ch.kill()


def bench_clickhouse(a, name):
    rows, size, messages = KINDS[name]
    sink, plain = [], []
    messages = int(messages * a.scale)
    with ClickHouse() as ch:
        # Use batches of 10,000 rows, like the plain client. batch_rows counts messages.
        config = {"clickhouse_url": ch.url, "clickhouse": f"{{batch_rows: {BATCH // rows}}}",
                  "limits": "{queue_depth: 10000000, queue_bytes: 4 GiB}",
                  "dpdk": "{hugepages: off, memory_mib: 4096}"}
        with Cluster(nodes=1, config=config) as c:
            node = c.nodes[0]
            wait_until("the node is ready", node.ready)
            confine(a, node)
            total = messages * rows
            for _ in range(a.runs):
                reset_and_stop(ch)
                fill(a, node, "ch:a", 0, messages, rows, size)
                sink.append(timed(a, ch, node, "clickhouse_rows", messages) * rows)
                assert ch.query("SELECT uniqExact(id), count() FROM a") == f"{total}\t{total}"
                reset_and_stop(ch)
                start_server(a, ch)
                plain.append(plain_clickhouse(ch, "a", total, size))
                print(f"{name}: sink {sink[-1]:.0f} rows/s, plain client {plain[-1]:.0f}", flush=True)
    return sink, plain


def plain_postgres(pg, values):
    with tempfile.NamedTemporaryFile("w", suffix=".sql") as f:
        f.write("\\set id random(1, 2000000000)\n"
                "insert into b (\"id\",\"text\") select \"id\",\"text\" from jsonb_to_recordset("
                "('[{\"id\": ' || :id || ', \"text\": \"row ' || :id || '\"}]')::jsonb) as x(\"id\" integer,\"text\" text)"
                " on conflict (\"id\") do update set \"text\"=excluded.\"text\";\n")
        f.flush()
        os.chmod(f.name, 0o644)
        r = subprocess.run([f"{pg.bin}/pgbench", "-n", "-M", "prepared", "-c", "1", "-t", str(values), "-f", f.name,
                            "-h", pg.dir, "-U", "postgres", "postgres"], capture_output=True, text=True, check=True)
    return float(re.search(r"tps = ([\d.]+) \(without", r.stdout).group(1))


def bench_postgres(a):
    values = int(60000 * a.scale)
    sink, plain = [], []
    with Postgres() as pg:
        pg.query("create table a (id int primary key, text text); create table b (id int primary key, text text)")
        config = {"postgres": json.dumps({"url": pg.url, "upsert": "pa=public.a:id"}),
                  "limits": "{queue_depth: 10000000, queue_bytes: 1 GiB}", "dpdk": "{hugepages: off, memory_mib: 1024}"}
        with Cluster(nodes=1, config=config) as c:
            node = c.nodes[0]
            wait_until("the node is ready", node.ready)
            confine(a, node)
            for i in range(a.runs):
                pg.kill()
                fill(a, node, "pa", i * values, values)
                sink.append(timed(a, pg, node, "postgres_values", values))
                plain.append(plain_postgres(pg, values))
                print(f"postgres: sink {sink[-1]:.0f} values/s, plain client {plain[-1]:.0f}", flush=True)
            wait_until("all values", lambda: pg.query("select count(*) from a") == str(a.runs * values))
    return sink, plain


def bystander_p99_us(a, node, queue, first, messages):
    """Returns the p99 latency of puts to a plain queue, while `messages` rows arrive at the sink's queue."""
    with concurrent.futures.ThreadPoolExecutor() as pool:
        load = pool.submit(fill, a, node, queue, first, messages, rate=OUTAGE_RATE)
        time.sleep(0.5)
        p99_us = fill(a, node, "bystander", 0, BYSTANDER_RATE * OUTAGE_S, rate=BYSTANDER_RATE)["p99_us"]
        if load.result()["seconds"] > 1.02 * messages / OUTAGE_RATE + 2:
            raise common.Failed(f"queue {queue} accepted fewer than {OUTAGE_RATE} messages/s: {load.result()}")
    node.ctl("queue", "purge", "bystander")
    return p99_us


def bench_outage(a, name):
    """Returns the latencies of another queue with the database down, and with the database up."""
    p99_us, messages, total = {"down": [], "up": []}, OUTAGE_RATE * (OUTAGE_S + 1), 0
    with Postgres() if name == "postgres outage" else ClickHouse() as server:
        if name == "postgres outage":
            server.query("create table a (id int primary key, text text)")
            queue, config = "pa", {"postgres": json.dumps({"url": server.url, "upsert": "pa=public.a:id"})}
        else:
            server.query("CREATE TABLE a (id UInt32, text String) ENGINE = MergeTree ORDER BY id")
            queue, config = "ch:a", {"clickhouse_url": server.url}
        config |= {"limits": "{queue_depth: 1000000, queue_bytes: 1 GiB}", "dpdk": "{hugepages: off, memory_mib: 1024}"}
        with Cluster(nodes=1, config=config) as c:
            node = c.nodes[0]
            wait_until("the node is ready", node.ready)
            confine(a, node)
            server.kill()
            for _ in range(a.runs):
                p99_us["down"].append(bystander_p99_us(a, node, queue, total, messages))
                total += messages
                start_server(a, server)
                wait_until("the sink has caught up", lambda: server.query("select count(*) from a") == str(total), 120)
                p99_us["up"].append(bystander_p99_us(a, node, queue, total, messages))
                total += messages
                wait_until("all rows are written", lambda: server.query("select count(*) from a") == str(total), 120)
                server.kill()
                print(f"{name}: p99 {p99_us['down'][-1]:.0f} us with the database down, {p99_us['up'][-1]:.0f} us with it up",
                      flush=True)
    return p99_us["down"], p99_us["up"]


def median(figures):
    return sorted(figures)[len(figures) // 2]


def add_arguments(parser):
    parser.add_argument("--build", metavar="DIR", help="use this build folder instead of building a release")
    parser.add_argument("--runs", type=int, default=5, help="runs of each measurement (default 5)")
    parser.add_argument("--scale", type=float, default=1, help="factor for the number of messages (default 1)")
    parser.add_argument("--only", choices=[*KINDS, "postgres", *OUTAGES], metavar="NAME",
                        help="run only this measurement: %(choices)s")
    parser.add_argument("--shared", action="store_true", help="let the database, the node and the client share all CPUs")


def run(a):
    a.build = common.build(a.build)
    half = len(CPUS) // 2
    a.client_cpus, a.server_cpus = (CPUS, CPUS) if a.shared or half == 0 else (CPUS[:half], CPUS[half:])
    result, missed = {}, False
    for name in [a.only] if a.only else [*KINDS, "postgres", *OUTAGES]:
        if name in OUTAGES:
            down, up = bench_outage(a, name)
            ratio = median([d / u for d, u in zip(down, up)])
            result[name] = {"down_p99_us": round(median(down)), "up_p99_us": round(median(up)), "ratio": round(ratio, 2)}
            missed |= ratio > 1.2
            continue
        sink, plain = bench_postgres(a) if name == "postgres" else bench_clickhouse(a, name)
        ratio = median([s / p for s, p in zip(sink, plain)])
        result[name] = {"sink": round(median(sink)), "plain": round(median(plain)), "ratio": round(ratio, 2)}
        missed |= ratio < 0.8
    common.report(a, json.dumps(result) + "\n")
    return int(missed)

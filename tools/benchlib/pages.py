# SPDX-License-Identifier: Apache-2.0
"""Writes the pages and the chart of docs/results, and the README's table, from the figures in samples.json. Nothing is measured."""
import importlib
import json
import re
import statistics
import typing
from pathlib import Path

from . import ROOT, chart, common, tables

RESULTS, README = ROOT / 'docs/results', ROOT / 'README.md'
SAMPLES = 'samples.json'
READING = """Figures are [medians](../reference/performance.md#read-the-results), wins are bold, and † marks an uncertain ratio."""
# In a finding, {BENCHMARK MEASUREMENT FIGURE} stands for the median of that figure in samples.json.
PLACEHOLDER = re.compile(r'\{(\S+) (\S+) (\S+)\}')
# {BENCHMARK ROW FIGURE OURS:PEER} stands for the paired ratio of two columns of that row, as the pages print it.
RATIO = re.compile(r'\{(\w+) (\S+) (\S+) ([\w-]+):([\w-]+)\}')


class Page(typing.NamedTuple):
    """The question and the findings have at most ten lines. A finding names no winner, because a renewal can change that."""
    title: str
    question: str
    benchmarks: tuple
    findings: tuple


PAGES = {
    'pool.md': Page(
        'Pools of servers and workers',
        'Does one queue for a whole pool serve requests better than load balancers do, and what does that queue cost? '
        'No measurement on this page uses DPDK.',
        ('http', 'pool'),
        ('Behind [four front ends](#four-front-ends), a request takes {http pool-ringpost p50} ms with Ringpost, '
         'and {http pool-divided p50} ms with four HAProxies that divide the servers.',
         'With a single HAProxy, which also has one queue, that request takes {http pool-haproxy p50} ms.',
         'The request costs {http pool-ringpost cpu} µs of CPU time with Ringpost, and {http pool-haproxy cpu} µs with HAProxy.',
         'At [ten times its capacity](#overload), a pool does {pool overload-10-ringpost goodput} % useful work with Ringpost, '
         '{pool overload-10-haproxy goodput} % with HAProxy, and {pool overload-10-nats goodput} % with NATS.',
         '[A worker that hangs](#a-sick-worker) fails {pool hangs-ringpost failed} jobs with Ringpost, '
         '{pool hangs-haproxy failed} with HAProxy, and {pool hangs-nats failed} with NATS.')),
    'jobs.md': Page(
        'Jobs',
        'How does Ringpost compare with request/reply on nats-server, also when a node is lost? '
        'Only the measurement of a lossy cable uses DPDK.',
        ('jobs', 'failover'),
        ('One node [carries](#rates-and-cpu-time) {jobs small-sdk rate} small jobs a second for the Go SDK, '
         'and {jobs small-shm rate} through shared memory.',
         "A small job of the SDK costs {jobs small-sdk cpu} µs of the server's CPU time, "
         'against {jobs small-peer cpu} µs on nats-server.',
         'In [a busy pool](#latency), the p99 latency is {jobs pool-sdk p99} µs, against {jobs pool-peer p99} µs.',
         "After [a node's `kill -9`](#the-loss-of-a-node), {failover kill-ringpost failed} of 400 jobs fail, "
         'against {failover kill-nats failed}.',
         "After the silent loss of a node's host, {failover silent-ringpost failed} of 400 jobs fail, "
         'against {failover silent-nats failed}.')),
    'tasks.md': Page(
        'Tasks, messages and durable queues',
        'How fast is work that waits in a queue, compared with Celery, NATS JetStream and Redis Streams? '
        'No measurement on this page uses DPDK.',
        ('tasks', 'durable', 'syncs', 'messages'),
        ('In a burst, Python functions run {tasks tasks-functions blocking_rate} [tasks](#tasks) a second, '
         'against {tasks tasks-celery blocking_rate} with Celery, and both sync each task to disk.',
         'With the defaults, a node [sustains](../how-to/sizing.md#how-many-tasks-a-second-can-a-node-sustain) about 3,500 '
         'if its host has 16 GiB, and 435 with 2 GiB.',
         'One task takes {tasks tasks-functions ms} ms from submission to result, against {tasks tasks-celery ms} ms.',
         'A queue [on disk](#durable-queues) carries {durable disk-ringpost rate} messages a second, '
         'against {durable disk-always rate} with JetStream if that also syncs before it confirms, '
         'and {durable disk-jetstream rate} if not.',
         'If [a sync takes 5 ms](#waiting-for-a-slow-disk), one slot empties a backlog at {syncs slow-go rate} messages a second, '
         'against {syncs slow-redis rate} with Redis.',
         'A queue with three copies in memory carries {durable replicated-ringpost rate} messages a second, '
         'against {durable replicated-jetstream rate}.',
         'Through a queue [in memory](#messages-in-memory), a message of nats.go takes {messages messages-ringpost p50} µs, '
         'against {messages messages-jetstream p50} µs with JetStream and {messages messages-redis p50} µs with Redis.')),
    'interfaces.md': Page(
        'The interfaces',
        'What does a job, a chunk, a task or a message cost through each client, if the clients count too? '
        'No measurement on this page uses DPDK.',
        ('interfaces',),
        ('A small job [costs](#cpu-time) {interfaces asyncio-jobs-small cpu} µs with Python and asyncio, '
         '{interfaces go-jobs-small cpu} µs with Go, and {interfaces libringpost-jobs-small cpu} µs with libringpost.',
         'The same exchange over NATS costs {interfaces asyncio-jobs-small-peer cpu} µs with Python, '
         'and {interfaces go-jobs-small-peer cpu} µs with Go.',
         "A Python function's task costs {interfaces functions-tasks-small cpu} µs, "
         'against {interfaces functions-tasks-small-peer cpu} µs with Celery.')),
    'appliance.md': Page(
        'The appliance',
        'What does a DPDK port gain over kernel sockets, and what does one core carry? '
        '**No physical NIC was measured.** '
        'The DPDK link is a virtual cable, vhost/virtio-user, so a real network adds its own latency to each figure.',
        ('tcp', 'latency', 'queueing', 'throughput', 'counts', 'fleet', 'bodies', 'aeron'),
        ("A round trip takes {tcp tcp-dpdk p50} µs with [Ringpost's TCP](#tcp-alone), "
         "against {tcp tcp-kernel p50} µs with the kernel's.",
         'One TCP connection carries {tcp tcp-dpdk gbit} Gbit/s, against {tcp tcp-kernel gbit} Gbit/s.',
         '[A job across a link](#jobs-across-a-link) takes {latency polling-dpdk p50} µs between polling nodes, '
         'against {latency polling-kernel p50} µs over kernel sockets.',
         'Between sleeping nodes, with clients on kernel sockets, that job takes {latency sleeping-dpdk p50} µs, '
         'against {latency sleeping-kernel p50} µs.',
         'One core moves {throughput 64k-plain gbit} Gbit/s of [64 KiB messages](#throughput-by-message-size) through a queue '
         'in memory, or {throughput 64k-tls gbit} Gbit/s with TLS, both without TSO and LRO.',
         'For [a fleet of 512 clients](#a-fleet-of-clients), one core dispatches {fleet 512-port rate} jobs a second, '
         'against {fleet 512-kernel rate} on kernel sockets and {fleet 512-nats rate} with nats-server.',
         'With TLS, that core dispatches {fleet 512-tls-port rate} jobs a second, '
         'against {fleet 512-tls-kernel rate} and {fleet 512-tls-nats rate}.')),
    'cluster.md': Page(
        'The cluster',
        "What do nodes, workers and queues cost while they are idle, and how fast are the cluster's keys, compared with etcd?",
        ('sizing', 'keys'),
        ('[An idle node](#idle-nodes) in a cluster of three takes about {sizing idle-small memory} MiB, '
         'and {sizing idle-small cpu} % of a core.',
         '[An idle worker](#workers-and-queues) adds {sizing worker memory} KiB, '
         'and a queue in memory {sizing queue memory} KiB.',
         'Three members [write](#keys) {keys put-ringpost rate} keys a second, against {keys put-etcd rate} with etcd.',
         'They serve {keys get-ringpost rate} linearizable reads a second, against {keys get-etcd rate}.')),
}
BENCHMARKS = [name for page in PAGES.values() for name in page.benchmarks]
README_TABLE = '''\
| one core for each node, and a **virtual cable** for DPDK | Ringpost | compared with | ratio (95 % interval) |
|---|---|---|---|
| TCP on DPDK: round trip of 64 bytes in µs / Gbit/s of one connection | {tcp tcp-dpdk p50} / {tcp tcp-dpdk gbit} \
| kernel sockets: {tcp tcp-kernel p50} / {tcp tcp-kernel gbit} | {tcp tcp p50 dpdk:kernel} / {tcp tcp gbit dpdk:kernel} |
| Deliver streams on DPDK with offloads: messages of 64 KiB in memory, Gbit for each CPU second | {throughput cpu-dpdk gbit} \
| kernel sockets: {throughput cpu-kernel gbit} | {throughput cpu gbit dpdk:kernel} |
| a job across a DPDK link, with clients inside polling nodes, µs | {latency polling-dpdk p50} \
| kernel sockets: {latency polling-kernel p50} | {latency polling p50 dpdk:kernel} |
| jobs a second of 512 clients on DPDK, without / with TLS | {fleet 512-port rate} / {fleet 512-tls-port rate} \
| nats-server: {fleet 512-nats rate} / {fleet 512-tls-nats rate} \
| {fleet 512 rate port:nats} / {fleet 512 rate tls-port:tls-nats} |
| the default queue on disk: messages a second | {durable disk-ringpost rate} \
| JetStream that also syncs: {durable disk-always rate} | {durable disk rate ringpost:always} |
| a pool behind four front ends: median ms / CPU µs a request | {http pool-ringpost p50} / {http pool-ringpost cpu} \
| four HAProxies: {http pool-divided p50} / {http pool-divided cpu} \
| {http pool p50 ringpost:divided} / {http pool cpu ringpost:divided} |
'''


def tables_of(benchmark: str) -> list[tables.Table]:
    return importlib.import_module(f'benchlib.{benchmark}').TABLES


def finding(text, records):
    def median(placeholder):
        benchmark, name, figure = placeholder.groups()
        values = tables.samples(records.get(benchmark, {}), tables.Row('', name, figure), '')
        return tables.number(statistics.median(values)) if values else 'n/a'

    def ratio(placeholder):
        benchmark, name, figure, ours, peer = placeholder.groups()
        rows = (row for table in tables_of(benchmark) for row in table.rows)
        row = next(row for row in rows if (row.name, row.figure) == (name, figure))
        cell = tables.ratio_cell(records.get(benchmark, {}), row, tables.Contest('', ours, (peer,)))
        return 'n/a' if cell == '-' else cell

    return PLACEHOLDER.sub(median, RATIO.sub(ratio, text))


def losses(sections):
    """Returns the lines that list every lost row of the (table, record) pairs."""
    items = []
    for table, record in sections:
        for contest in table.contests:
            rows = [f'  * {text}' for text in tables.losses(table, contest, record)]
            if rows:
                items += [f'* {tables.link(table)}, {contest.text}', *rows]
    if not items:
        return ['In no measured row was Ringpost behind.']
    return ['In these rows, Ringpost was behind:', '', *items]


def render(page, records):
    sections = [(table, records.get(name, {})) for name in page.benchmarks for table in tables_of(name)]
    lines = [f'# {page.title}', '', page.question, '',
             *(f'* {finding(text, records)}' for text in page.findings), '',
             '## Losses', '', *losses(sections), '', READING, '',
             *tables.sections(sections)]
    return common.markdown(lines)


def load(folder):
    """Returns {benchmark: its record}, which results.py describes."""
    path = folder / SAMPLES
    return json.loads(path.read_text(encoding='utf-8')) if path.exists() else {}


def with_table(readme, records):
    """Returns the README's text, with the figures of the records in its first table."""
    return re.sub(r'(^\|.*\n)+', finding(README_TABLE, records), readme, count=1, flags=re.M)


def save(folder, records):
    """Writes the records, one on a line, and then all that derives from them."""
    lines = [f'\n"{name}": {json.dumps(records[name])}' for name in records if name in BENCHMARKS]
    folder.mkdir(parents=True, exist_ok=True)
    (folder / SAMPLES).write_text('{' + ','.join(lines) + '\n}\n', encoding='utf-8')
    for name, page in PAGES.items():
        (folder / name).write_text(render(page, records), encoding='utf-8')
    (folder / 'chart.svg').write_text(chart.draw(records), encoding='utf-8')
    if folder.resolve() == RESULTS:
        README.write_text(with_table(README.read_text(encoding='utf-8'), records), encoding='utf-8')


def add_arguments(parser):
    parser.add_argument('--folder', type=Path, default=RESULTS, metavar='DIR',
                        help='the folder of the results (default docs/results)')


def run(args):
    save(args.folder, load(args.folder))

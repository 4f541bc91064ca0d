# SPDX-License-Identifier: Apache-2.0
"""Writes the pages and the chart of docs/results from the figures in samples.json. Nothing is measured."""
import importlib
import json
import typing
from pathlib import Path

from . import ROOT, chart, common, tables

SAMPLES = 'samples.json'
OUTCOMES = {tables.LOSS: 'Losses', tables.TIE: 'Ties', tables.WIN: 'Wins'}
READING = """A figure is the median of the runs, with their range in parentheses.
A row is a loss if Ringpost was behind in every run, and a win only if its whole range is ahead.
Clients and servers share one machine, so compare only the figures of one table.
`tools/bench` writes this page, and you can [repeat each measurement](../reference/performance.md#run-the-benchmarks)."""


class Page(typing.NamedTuple):
    title: str
    question: str
    benchmarks: tuple


PAGES = {
    'pool.md': Page(
        'Pools of servers and workers',
        'Does one queue for a whole pool serve requests better than load balancers do, and what does that queue cost? '
        'No measurement on this page uses DPDK.',
        ('http', 'pool')),
    'jobs.md': Page(
        'Jobs',
        'How many jobs does one node carry, how fast, and what does the loss of a node do to them, '
        'compared with request/reply on nats-server? '
        'No measurement on this page uses DPDK.',
        ('jobs', 'failover')),
    'tasks.md': Page(
        'Tasks, messages and durable queues',
        'How fast is work that waits in a queue, compared with Celery, NATS JetStream and Redis Streams? '
        'No measurement on this page uses DPDK.',
        ('tasks', 'durable', 'messages')),
    'appliance.md': Page(
        'The appliance',
        'What does a DPDK port gain over kernel sockets, and how many cores does a given load need? '
        '**No physical NIC was measured.** '
        'The DPDK link is a virtual cable, vhost/virtio-user, so a real network adds its own latency to each figure.',
        ('fleet', 'latency', 'queueing', 'throughput', 'bodies', 'tcp', 'counts')),
    'cluster.md': Page(
        'The cluster',
        "What do nodes, workers and queues cost while they are idle, and how fast are the cluster's keys, compared with etcd?",
        ('sizing', 'keys')),
}
BENCHMARKS = [name for page in PAGES.values() for name in page.benchmarks]


def summary(sections):
    """Returns the lines that list every judged row of the (table, record) pairs, with the losses first."""
    lines = ['## Summary', '']
    for wanted, heading in OUTCOMES.items():
        items = []
        for table, record in sections:
            for contest in table.contests:
                rows = [f'  * {text}' for outcome, text in tables.verdicts(table, contest, record) if outcome == wanted]
                if rows:
                    items += [f'* {tables.link(table)}, {contest.text}', *rows]
        lines += [f'**{heading}:**' if items else f'**{heading}:** none.', '', *items, '']
    return lines


def render(page, records):
    sections = [(table, records.get(name, {})) for name in page.benchmarks
                for table in importlib.import_module(f'benchlib.{name}').TABLES]
    lines = [f'# {page.title}', '', page.question, '', READING, '']
    if any(name in records for name in page.benchmarks):
        lines += summary(sections)
    for table, record in sections:
        lines += tables.section(table, record)
    return common.markdown(lines)


def load(folder):
    """Returns {benchmark: its record}, which results.py describes."""
    path = folder / SAMPLES
    return json.loads(path.read_text(encoding='utf-8')) if path.exists() else {}


def save(folder, records):
    """Writes the records, one on a line, and then all that derives from them."""
    lines = [f'\n"{name}": {json.dumps(records[name])}' for name in BENCHMARKS if name in records]
    folder.mkdir(parents=True, exist_ok=True)
    (folder / SAMPLES).write_text('{' + ','.join(lines) + '\n}\n', encoding='utf-8')
    for name, page in PAGES.items():
        (folder / name).write_text(render(page, records), encoding='utf-8')
    (folder / 'chart.svg').write_text(chart.draw(records), encoding='utf-8')


def add_arguments(parser):
    parser.add_argument('--folder', type=Path, default=ROOT / 'docs/results', metavar='DIR',
                        help='the folder of the results (default docs/results)')


def run(args):
    save(args.folder, load(args.folder))

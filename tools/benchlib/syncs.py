# SPDX-License-Identifier: Apache-2.0
"""Measures how much the default queue waits for syncs, on this machine's disk and on a slow one, against Redis Streams and
NATS JetStream."""
import argparse
import contextlib
import tempfile
import typing
import unittest.mock
from collections.abc import Iterator
from pathlib import Path

from harness.common import wait_until

from . import ROOT, common, durable, results, systems
from .tables import HIGHER, LOWER, Contest, Row, Table

SECONDS = 1
SYNC_MS = 5
JOB_WORKERS, JOB_SLOTS = 4, 4


class Part(typing.NamedTuple):
    is_slow: bool
    nodes: int


PARTS = {'slow': Part(True, 1), 'slow-three': Part(True, 3), 'local': Part(False, 1), 'local-three': Part(False, 3)}
COLUMNS = {'go': 'Ringpost, Go', 'python': 'Ringpost, Python', 'redis': 'Redis Streams', 'jetstream': 'JetStream',
           'baseline': 'Go, the build of `--baseline`'}
CONTESTS = [Contest('Go against Redis', 'go', ('redis',)), Contest('Go against JetStream', 'go', ('jetstream',)),
            Contest('Go against the baseline', 'go', ('baseline',))]

SLOW = f"""Each server keeps its files in memory, and each of its sync calls takes {SYNC_MS} ms, as on a cloud's disk.
Writes with `O_SYNC`, which Ringpost and JetStream use for metadata, get no delay.
Ringpost has its defaults, Redis `appendfsync always`, and JetStream `sync_interval: always`.
Messages have 64 bytes, and only the worker is ever in Python.
Redis's worker sends each ack with its next read, and JetStream's does not wait for its acks.
A number of syncs is the time that this delay adds to the median, divided by the delay.
The puts are 2 ms apart.
The jobs share {JOB_WORKERS} workers with up to 200 tasks a second, and use core request/reply on nats-server.
JetStream's first put includes the creation of its stream."""
LOCAL = 'The loads are those of the previous table, and three nodes share one disk.'


def rows(part: str, figure: str, unit: str) -> list[Row]:
    return [Row('one slot empties a backlog, messages a second', part, 'rate', HIGHER),
            Row('the same on three nodes', f'{part}-three', 'rate', HIGHER),
            Row(f'a put while a worker acks, {unit}', part, f'put_{figure}', LOWER, digits=3),
            Row('a job beside a stream of tasks, median ms', part, 'job_ms', LOWER),
            Row(f"a queue's first put, {unit}", part, f'first_{figure}', LOWER)]


TABLES = [Table('Waiting for a slow disk', SLOW, COLUMNS, rows('slow', 'syncs', 'syncs'), CONTESTS),
          Table("Waiting for this machine's disk", LOCAL, COLUMNS, rows('local', 'ms', 'median ms'), CONTESTS)]


def build_slow_disk(folder: Path) -> Path:
    """Builds slow_disk.c into `folder`, and returns the program's path."""
    common.sh('cc', '-O2', '-pthread', str(Path(__file__).with_name('slow_disk.c')), '-o', str(folder / 'slow_disk'))
    return folder / 'slow_disk'


class Clients:
    """Runs the roles of syncload against one system. The column `python` replaces the worker."""

    def __init__(self, args: argparse.Namespace, column: str, ports: list[int]) -> None:
        self.args, self.column = args, column
        self.servers = [f'127.0.0.1:{port}' for port in ports]

    def command(self, role: str, slots: int = 1) -> list[object]:
        if self.column == 'python' and role in ('work', 'drain'):
            return [self.args.python, ROOT / 'tools/benchlib/pyload/main.py', 'asyncio', role, f'nats://{self.servers[0]}',
                    self.args.seconds, slots, 64, 1]
        system = self.column if self.column in ('redis', 'jetstream') else 'sdk'
        return [self.args.syncload, f'-system={system}', f'-role={role}', f'-servers={",".join(self.servers)}',
                f'-seconds={self.args.seconds}', f'-slots={slots}']

    def run(self, role: str) -> dict[str, float]:
        return results.json_of(self.command(role))

    def median_ms(self, role: str, workers: int, slots: int) -> float:
        with contextlib.ExitStack() as stack:
            started = [stack.enter_context(results.reporting(self.command('work', slots))) for _ in range(workers)]
            if any(worker.stdout.readline() != 'ready\n' for worker in started):
                raise common.Failed('a worker has not started')
            report = self.run(role)
            if any(worker.poll() is not None for worker in started):
                raise common.Failed('a worker has failed')
        return report['ms']

    def backlog_rate(self) -> float:
        self.run('fill')
        report = self.run('drain')
        return report['jobs'] / report['seconds']


@contextlib.contextmanager
def serving(args: argparse.Namespace, part: Part, column: str, sync_ms: int = SYNC_MS) -> Iterator[Clients]:
    """Starts the servers of a column, and creates the queue."""
    launcher = [str(args.slow_disk), str(sync_ms * 1000)] if part.is_slow else []
    with contextlib.ExitStack() as stack:
        if part.is_slow:
            stack.enter_context(unittest.mock.patch.object(tempfile, 'tempdir', systems.MEMORY_FOLDER))
        nodes = []
        if column == 'redis':
            ports = [stack.enter_context(systems.syncing_redis(launcher))]
        elif column == 'jetstream':
            ports = stack.enter_context(systems.nats_server(args.nats_server, part.nodes, systems.SYNC_ALWAYS, launcher))
        else:
            stack.enter_context(common.programs_of(args.baseline if column == 'baseline' else args.build))
            nodes = stack.enter_context(durable.ringpost(part.nodes, launcher)).nodes
            ports = [node.nats_port for node in nodes]
        clients = Clients(args, column, ports)
        clients.run('create')
        if len(nodes) > 1:
            wait_until('each node has a copy', lambda: nodes[0].ctl('copies').count('in sync') == len(nodes) - 1)
        yield clients


def put_times_ms(clients: Clients) -> dict[str, float]:
    times_ms = {'put': clients.median_ms('puts', 1, 1)}
    # A first put involves no worker.
    if clients.column != 'python':
        times_ms['first'] = clients.run('first-puts')['ms']
    return times_ms


def one_run(args: argparse.Namespace, found: results.Results, part: Part, column: str) -> dict[str, float]:
    # The backlog has servers of its own, because a killed worker's last message would return in the middle of it.
    with serving(args, part, column) as clients:
        found.wait_until_quiet()
        figures = {'rate': clients.backlog_rate()}
    if part.nodes > 1:
        return figures
    with serving(args, part, column) as clients:
        times_ms = put_times_ms(clients)
        # Redis has no requests that bypass its log.
        if column != 'redis':
            figures['job_ms'] = clients.median_ms('jobs', JOB_WORKERS, JOB_SLOTS)
    figures.update({f'{name}_ms': ms for name, ms in times_ms.items()})
    if part.is_slow:
        with serving(args, part, column, sync_ms=0) as clients:
            for name, undelayed_ms in put_times_ms(clients).items():
                figures[f'{name}_syncs'] = (times_ms[name] - undelayed_ms) / SYNC_MS
    return figures


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument('--baseline', type=Path, metavar='DIR', help="also measure this build folder's node")


def measure(args: argparse.Namespace, found: results.Results) -> None:
    systems.require_sync_always(args.nats_server, found.add_peer('nats-server', args.nats_server, '--version'))
    found.add_peer('Redis', 'redis-server', '--version')
    if args.baseline:
        found.add_peer('the baseline', str(args.baseline / 'app/ringpostd/ringpostd'), '--version')
    args.syncload, args.slow_disk = common.build_go('syncload', args.build), build_slow_disk(args.build)
    args.python = common.install_sdk(args.build)

    def columns(name: str) -> list[str]:
        # The column `go` is in all ratios, so it runs in the middle. Redis confirms a write before its replicas have synced.
        return [*(['redis'] if PARTS[name].nodes == 1 else []), *(['baseline'] if args.baseline else []),
                'go', 'jetstream', 'python']

    for name, column in found.rounds([(name, column) for column in columns(name)] for name in args.parts):
        if found.wants(f'{name}-{column}'):
            found.add(f'{name}-{column}', one_run(args, found, PARTS[name], column))

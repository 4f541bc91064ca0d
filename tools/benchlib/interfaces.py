# SPDX-License-Identifier: Apache-2.0
"""Measures the CPU time of all processes for each kind of work through each interface, against the peer where there is one."""
import argparse
import contextlib
import resource
import typing

import psutil

from harness import toolchains

from . import common, http, interface_loads, results
from .interface_loads import Shape, Way
from .tables import LOWER, Contest, Row, Table

SECONDS = 2
WARM_UP_S = 0.2
SIZES = (64, 1_000_000)


class Pair(typing.NamedTuple):
    text: str
    ours: Way
    peer: Way | None = None


def python(text: str, client: str, nats_client: str, *kinds: str) -> list[Pair]:
    peers = {'tasks': 'prefork' if client == 'processes' else 'celery'}
    return [Pair(f'Python, {text}, {"paced streams" if kind == "paced" else kind}', Way(client, kind),
                 Way(peers.get(kind, nats_client), kind)) for kind in kinds]


PARTS = {
    'asyncio': python('asyncio', 'asyncio', 'nats', 'jobs', 'streams', 'paced', 'tasks', 'messages'),
    'blocking': python('blocking', 'blocking', 'nats_threads', 'jobs', 'streams', 'tasks', 'messages'),
    'functions': python('functions', 'functions', 'nats_threads+json', 'jobs', 'streams', 'tasks'),
    'async_functions': python('async functions', 'async_functions', 'nats+json', 'jobs', 'streams'),
    'batches': python('batches', 'batches', 'nats_threads+json', 'jobs', 'tasks'),
    'processes': python('processes', 'processes', 'nats_threads+json', 'jobs', 'streams', 'tasks'),
    'go': [Pair(f'Go, {kind}', Way('go', kind), None if kind == 'tasks' else Way('nats.go', kind))
           for kind in ('jobs', 'streams', 'tasks', 'messages')],
    'c': [Pair(f'libringpost, {kind}', Way('libringpost', kind)) for kind in ('jobs', 'streams', 'messages')],
    'http': [Pair(f'HTTP, {kind}', Way('http', kind), None if kind == 'tasks' else Way('closing', kind))
             for kind in ('jobs', 'streams', 'tasks')],
    'keep-alive': [Pair(f'HTTP with `--keep-alive`, {kind}', Way('keep-alive', kind), Way('haproxy', kind))
                   for kind in ('jobs', 'streams')],
    'etcd': [Pair(f'etcd API, {kind}', Way('keys', kind), Way('etcd', kind)) for kind in ('put', 'get', 'watch')],
}

METHOD = """A figure is the CPU time of all processes in µs, including the callers and the workers, for one operation or for one chunk
of a stream.
Each system is one server with its default settings, and the workers return what they get.
Small payloads have 64 bytes, with 32 operations in flight and 100 chunks in a stream.
Large ones have 1 MB, with 4 in flight and 8 chunks, and `--sizes` selects others.
A stream has all its chunks ready at once, and a paced stream has one every 5 to 15 ms.

The peer of jobs and streams is core request/reply on nats-server, which has no slots, deadlines or backpressure, through nats-py
or nats.go.
The program with nats-py has threads and JSON wherever Ringpost's has them.
The peer of messages is JetStream, that of tasks is Celery on Redis, and both sync each write, as Ringpost does.
HTTP is compared with one HAProxy, which reuses its connections to the server only where Ringpost does, and the etcd API with etcd.
Functions and Celery encode their text as JSON, a pool has two processes, and each watched put goes to one watcher.
A Python generator in a thread waits until each value is written, because its next step could hold the GIL; an asynchronous
generator has no such wait."""
LONE = """One client makes a put of a small value, waits for the response, and makes the next."""
COLUMNS = {'small': 'small', 'small-peer': 'small, peer', 'large': 'large', 'large-peer': 'large, peer'}
TABLES = [
    Table('CPU time', METHOD, COLUMNS,
          [Row(pair.text, str(pair.ours), 'cpu', LOWER) for pairs in PARTS.values() for pair in pairs],
          [Contest(f'{size} payloads', size, (f'{size}-peer',)) for size in ('small', 'large')]),
    Table('A lone put', LONE, {'keys': 'Ringpost', 'etcd': 'etcd'}, [Row('median latency, µs', 'lone', 'p50', LOWER)],
          [Contest('against etcd', 'keys', ('etcd',))]),
]


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument('--sizes', nargs=2, type=common.bounded(int, 16, SIZES[1]), default=SIZES, metavar=('SMALL', 'LARGE'),
                        help='the bytes of the payloads (default 64 1000000)')


def cpu_of_descendants() -> float:
    """Returns the CPU time of all processes that this one has started, whether they still run or have ended."""
    ended = resource.getrusage(resource.RUSAGE_CHILDREN)
    return ended.ru_utime + ended.ru_stime + sum(common.cpu_seconds(p.pid) for p in psutil.Process().children(recursive=True))


def cpu_us(args: argparse.Namespace, found: results.Results, way: Way, shape: Shape) -> float:
    with contextlib.ExitStack() as stack:
        run = interface_loads.start(stack, args, way, shape)
        # The first run waits for the workers, and moves a queue to disk.
        run(WARM_UP_S)
        found.wait_until_quiet()
        before = cpu_of_descendants()
        done = run(args.seconds)
        return 1e6 * (cpu_of_descendants() - before - done.start_cpu) / (done.operations * shape.chunks)


def lone_put_us(args: argparse.Namespace, client: str) -> float:
    with contextlib.ExitStack() as stack:
        words = interface_loads.key_command(stack, args, Way(client, 'put'), Shape(args.sizes[0], 1, 1))
        return results.json_of([*words, '--seconds', args.seconds])['latency_us']['raw']['p50']


def prepare(args: argparse.Namespace, found: results.Results) -> None:
    """Builds the programs, and checks the peers, that the selected parts need."""
    peers = {pair.peer.client for part in args.parts for pair in PARTS[part] if pair.peer}
    if peers & {*interface_loads.NATS_CLIENTS, 'nats.go'}:
        args.nats_version = found.add_peer('nats-server', args.nats_server, '--version')
    if peers & set(interface_loads.NATS_CLIENTS):
        args.sdk_python = common.install_sdk(args.build)
    if peers & {'celery', 'prefork'}:
        args.celery_python = toolchains.virtualenv('celery', 'celery[redis]', 'hiredis')
        found.add_peer('Celery', args.celery_python, '-c', 'import celery; print(celery.__version__)')
        found.add_peer('Redis', 'redis-server', '--version')
    if 'go' in args.parts:
        args.jobload, args.workqueue = (common.build_go(name, args.build) for name in ('jobload', 'workqueue'))
    if 'haproxy' in peers or 'closing' in peers:
        found.add_peer('HAProxy', 'haproxy', '-v')
        args.program, args.httpload = http.build_program(args.build / 'bench-http'), common.build_go('httpload', args.build)
    if 'etcd' in args.parts:
        found.add_peer('etcd', 'etcd', '--version')


def rows_of_ways(args: argparse.Namespace, pairs: list[Pair], column: str) -> dict[Way, list[str]]:
    """Returns the measurements to which each way contributes. Several rows can share a peer."""
    names: dict[Way, list[str]] = {}
    for pair in pairs:
        names[pair.ours] = [f'{pair.ours}-{column}']
        # Debian 12's nats-server cannot sync each write, so it is no fair peer for messages.
        if pair.peer and not (pair.peer.kind == 'messages' and args.nats_version < (2, 10)):
            names.setdefault(pair.peer, []).append(f'{pair.ours}-{column}-peer')
    return names


def groups(args: argparse.Namespace) -> list[list[tuple[Way, int, list[str]]]]:
    """Returns a group of runs for each size and each peer, with the ways that are compared with that peer."""
    by_peer: dict[Way, list[Pair]] = {}
    for pair in (pair for part in args.parts for pair in PARTS[part]):
        by_peer.setdefault(pair.peer or pair.ours, []).append(pair)
    return [[(way, size, names) for way, names in rows_of_ways(args, pairs, column).items()]
            for column, size in zip(('small', 'large'), args.sizes) for pairs in by_peer.values()]


def measure(args: argparse.Namespace, found: results.Results) -> None:
    prepare(args, found)
    for way, size, names in found.rounds(groups(args)):
        if not found.wants(*names):
            continue
        cost = cpu_us(args, found, way, Shape.of(way.kind, size))
        for name in names:
            found.add(name, {'cpu': cost})
    for client in found.rounds([('keys', 'etcd')] if 'etcd' in args.parts else []):
        found.add(f'lone-{client}', {'p50': lone_put_us(args, client)})

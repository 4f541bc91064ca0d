# SPDX-License-Identifier: Apache-2.0
"""Starts the server and the workers for each interface of `tools/bench interfaces`, and runs its caller."""
import argparse
import contextlib
import os
import tempfile
import typing
from collections.abc import Callable

from harness.ports import free_port

from . import ROOT, common, http, keys, results, systems, tasks, tasks_load

PYLOAD = ROOT / 'tools/benchlib/pyload'
QUEUE = 'bench'
# These bounds keep a peer without backpressure below nats-server's limit for a slow consumer.
BYTES_IN_FLIGHT, BYTES_OF_A_STREAM = 4_000_000, 8_000_000
WINDOW_MAX, CHUNKS_MAX = 32, 100
KEYS = 16
# The clients of pyload that use nats-py.
NATS_CLIENTS = ('nats', 'nats+json', 'nats_threads', 'nats_threads+json')


class Way(typing.NamedTuple):
    client: str
    kind: str

    def __str__(self) -> str:
        return f'{self.client}-{self.kind}'


class Shape(typing.NamedTuple):
    size: int
    window: int
    chunks: int

    @classmethod
    def of(cls, kind: str, size: int) -> 'Shape':
        chunks = min(CHUNKS_MAX, BYTES_OF_A_STREAM // size) if kind in ('streams', 'paced') else 1
        return cls(size, min(WINDOW_MAX, BYTES_IN_FLIGHT // size), chunks)


class Done(typing.NamedTuple):
    operations: int
    start_cpu: float = 0.0    # what the caller's interpreter has taken to start


class Node(typing.NamedTuple):
    endpoint: str
    nats_port: int
    socket: str


Run = Callable[[float], Done]


def start_node(stack: contextlib.ExitStack, args: argparse.Namespace) -> Node:
    port, socket = free_port(), stack.enter_context(tempfile.TemporaryDirectory(prefix='rpbench-')) + '/client.sock'
    endpoint, _ = stack.enter_context(keys.cluster(str(args.build / 'app/ringpostd/ringpostd'), 1,
                                                   f'--nats-listen=127.0.0.1:{port}', f'--shm-socket={socket}'))
    systems.wait_for_port('ringpostd', port)
    return Node(endpoint, port, socket)


def start_nats_server(stack: contextlib.ExitStack, args: argparse.Namespace, kind: str) -> int:
    config = 'jetstream {sync_interval: always}' if kind == 'messages' else None
    return stack.enter_context(systems.nats_server(args.nats_server, config=config))[0]


def start_worker(stack: contextlib.ExitStack, words: list[object]) -> None:
    if stack.enter_context(results.reporting(words)).stdout.readline() != 'ready\n':
        raise common.Failed(f'the worker has not started: {" ".join(map(str, words))}')


def python_caller(words: list[object], shape: Shape, variables: dict[str, str] | None = None) -> Run:
    def run(seconds: float) -> Done:
        prefix = ['env', *(f'{name}={value}' for name, value in (variables or {}).items())]
        report = results.json_of([*prefix, *words, seconds, shape.window, shape.size, shape.chunks])
        return Done(report['jobs'], report['start_cpu'])

    return run


def python_client(stack: contextlib.ExitStack, args: argparse.Namespace, way: Way, shape: Shape) -> Run:
    is_peer = way.client in NATS_CLIENTS
    url = f'nats://127.0.0.1:{start_nats_server(stack, args, way.kind) if is_peer else start_node(stack, args).nats_port}'
    words = [args.sdk_python, PYLOAD / 'main.py', way.client]
    worker, caller = ('work_paced', 'streams') if way.kind == 'paced' else ('work', way.kind)
    if way.kind != 'messages':
        start_worker(stack, [*words, worker, url, 0, shape.window, shape.size, shape.chunks])
    return python_caller([*words, caller, url], shape)


def start_python_worker(stack: contextlib.ExitStack, words: list[object], variables: dict[str, str]) -> None:
    stack.enter_context(tasks.program(words, cwd=PYLOAD, env={**os.environ, **variables}, **systems.SILENT))


def python_functions(stack: contextlib.ExitStack, args: argparse.Namespace, way: Way, shape: Shape) -> Run:
    url = f'nats://127.0.0.1:{start_node(stack, args).nats_port}'
    module = 'functions' if way.client == 'processes' else way.client
    pool = ('--processes', tasks_load.POOL_SIZE) if way.client == 'processes' else ('--slots', shape.window)
    start_python_worker(stack, [args.sdk_python, '-m', 'ringpost', 'worker', f'with_{module}:app', *pool], {'RINGPOST_SERVERS': url})
    return python_caller([args.sdk_python, PYLOAD / 'main.py', module, way.kind, url], shape, {'RINGPOST_SERVERS': url})


def celery(stack: contextlib.ExitStack, args: argparse.Namespace, way: Way, shape: Shape) -> Run:
    url = stack.enter_context(tasks.server('celery'))
    variables = {'CELERY_BROKER_URL': url, 'CELERY_RESULT_BACKEND': url}
    pool = tasks_load.CELERY_PREFORK if way.client == 'prefork' else tasks_load.CELERY_WORKER
    start_python_worker(stack, [args.celery_python, '-m', 'celery', '-A', 'with_celery', 'worker', *pool], variables)
    return python_caller([args.celery_python, PYLOAD / 'main.py', 'celery', way.kind, url], shape, variables)


def go(stack: contextlib.ExitStack, args: argparse.Namespace, way: Way, shape: Shape) -> Run:
    is_peer = way.client == 'nats.go'
    address = f'127.0.0.1:{start_nats_server(stack, args, way.kind) if is_peer else start_node(stack, args).nats_port}'
    common_words = [f'-window={shape.window}', f'-size={shape.size}']
    if way.kind == 'messages':
        words = [args.workqueue, *common_words, f'-system={"jetstream" if is_peer else "sdk"}', '-file',
                 f'-producer={address}', f'-consumer={address}']
        return lambda seconds: Done(results.json_of([*words, f'-seconds={seconds}'])['published'])
    words = [args.jobload, *common_words, f'-library={"nats" if is_peer else "ringpost"}', f'-server=nats://{address}',
             f'-chunks={shape.chunks}', f'-task={way.kind == "tasks"}']
    start_worker(stack, [*words, '-work'])
    return lambda seconds: Done(results.json_of([*words, f'-seconds={seconds}'])['jobs'])


def ringperf_caller(words: list[object]) -> Run:
    unmeasured = ['--warmup-ms', 0, '--cool-ms', 0]
    return lambda seconds: Done(results.json_of([*words, *unmeasured, '--seconds', seconds])['rate']['done'])


def libringpost(stack: contextlib.ExitStack, args: argparse.Namespace, way: Way, shape: Shape) -> Run:
    connection = ['--socket', start_node(stack, args).socket, '--idle', 'adaptive', '--queue', QUEUE]
    load = ['--json', '--window', shape.window, '--size', shape.size]
    if way.kind == 'messages':
        return ringperf_caller([args.ringperf, 'deliver', *connection, *load])
    stack.enter_context(systems.process([args.ringperf, 'job', '--serve', *connection]))
    return ringperf_caller([args.ringperf, 'job', *connection, *load, '--chunks', shape.chunks])


def http_requests(stack: contextlib.ExitStack, args: argparse.Namespace, way: Way, shape: Shape) -> Run:
    ports = stack.enter_context(http.servers(args, count=1))
    if way.client in ('haproxy', 'closing'):
        (url,), _ = stack.enter_context(http.haproxies([ports], shape.window, reuses=way.client == 'haproxy'))
    else:
        nats_url, front = f'nats://127.0.0.1:{start_node(stack, args).nats_port}', f'127.0.0.1:{free_port()}'
        for words in (['serve', '--queue', QUEUE, '--listen', front],
                      ['work', QUEUE, *http.relay_options(ports[0], shape.window, reuses=way.client == 'keep-alive')]):
            stack.enter_context(systems.process([args.program, *words, '--servers', nats_url]))
        url = f'http://{front}/q/{QUEUE}'
        http.wait_for_url(f'{url}/health')
    words = [args.httpload, 'echo', f'-window={shape.window}', f'-size={shape.size}', f'-chunks={shape.chunks}',
             f'-task={way.kind == "tasks"}']
    return lambda seconds: Done(results.json_of([*words, f'-duration={seconds}s', url])['jobs'])


def key_command(stack: contextlib.ExitStack, args: argparse.Namespace, way: Way, shape: Shape) -> list[object]:
    """Starts the server, and returns ringperf's command without its duration."""
    endpoint = stack.enter_context(keys.cluster('etcd', 1))[0] if way.client == 'etcd' else start_node(stack, args).endpoint
    mode = {'put': ['etcd-put', '--keys', KEYS], 'get': ['etcd-range', '--keys', KEYS], 'watch': ['etcd-watch', '--watchers', 1]}
    return [args.ringperf, *mode[way.kind], '--peer', '127.0.0.1', '--port', endpoint.rpartition(':')[2], '--json',
            '--window', shape.window, '--size', shape.size]


def key_operations(stack: contextlib.ExitStack, args: argparse.Namespace, way: Way, shape: Shape) -> Run:
    return ringperf_caller(key_command(stack, args, way, shape))


STARTERS = {
    'asyncio': python_client, 'blocking': python_client, **dict.fromkeys(NATS_CLIENTS, python_client),
    'functions': python_functions, 'async_functions': python_functions, 'batches': python_functions, 'processes': python_functions,
    'celery': celery, 'prefork': celery,
    'go': go, 'nats.go': go,
    'libringpost': libringpost,
    'http': http_requests, 'keep-alive': http_requests, 'haproxy': http_requests, 'closing': http_requests,
    'keys': key_operations, 'etcd': key_operations,
}


def start(stack: contextlib.ExitStack, args: argparse.Namespace, way: Way, shape: Shape) -> Run:
    """Returns the function that runs the caller for some seconds. The stack stops all other processes."""
    return STARTERS[way.client](stack, args, way, shape)

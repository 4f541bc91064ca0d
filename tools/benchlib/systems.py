# SPDX-License-Identifier: Apache-2.0
"""Starts the servers that the benchmarks measure. Each function is a context manager that stops its servers."""
import contextlib
import os
import socket
import subprocess
import tempfile
import urllib.request
from collections.abc import Iterator, Sequence

from harness.cluster import Cluster
from harness.common import wait_until
from harness.ports import free_port

from .common import Failed

START_S = 60
# The files of this folder are in memory, so a sync takes no time.
MEMORY_FOLDER = '/dev/shm'
SYNC_ALWAYS = 'jetstream {sync_interval: always}'
SILENT = {'stdout': subprocess.DEVNULL, 'stderr': subprocess.DEVNULL}


@contextlib.contextmanager
def process(words, **more):
    """Runs a program whose output is of no interest, and kills it at the end."""
    p = subprocess.Popen(words, **SILENT, **more)
    try:
        yield p
    finally:
        p.kill()
        p.wait()


def wait_for_port(program, port):
    wait_until(f'{program} accepts connections', lambda: not socket.create_connection(('127.0.0.1', port), 1).close(), START_S)


def open_ways_in(node):
    """Gives a node a NATS listener, and a socket for libringpost."""
    node.nats_port, node.socket = free_port(), os.path.join(node.dir, 'client.sock')
    node.extra.update(nats=f'{{listen: "127.0.0.1:{node.nats_port}"}}', shm=f'{{socket: {node.socket}}}')


def configure(nodes, port, config, in_memory=True):
    """Returns a cluster.Cluster that has not started, with the daemon's default memory.

    The gRPC fallback is off, so that only the intended links can carry messages.
    """
    defaults = {'dpdk': '{hugepages: auto}', 'stop': '{grace_ms: 0}', 'deliver': '{grpc_fallback: false}'}
    return Cluster(nodes, port, config={**defaults, **(config or {})}, resume_ms=None, in_memory=in_memory)


@contextlib.contextmanager
def ringpost(nodes=1, port=None, config=None, prepare=None, in_memory=True):
    """Yields a running cluster.Cluster. prepare(node) may adjust each node's options."""
    cluster = configure(nodes, port, config, in_memory)
    for node in cluster.nodes if prepare else ():
        prepare(node)
    with cluster:
        cluster.join(START_S)
        yield cluster


@contextlib.contextmanager
def nats_server(program, nodes=1, config=None, launcher=()):
    """Yields the client ports of a cluster of nats-servers with JetStream. `config` is the text of a configuration file."""
    clients, routes, monitors = ([free_port() for _ in range(nodes)] for _ in range(3))
    with contextlib.ExitStack() as stack:
        folder = stack.enter_context(tempfile.TemporaryDirectory(prefix='rpbench-'))
        for i in range(nodes):
            words = [program, '--addr', '127.0.0.1', '--port', str(clients[i]), '--http_port', str(monitors[i]),
                     '--jetstream', '--store_dir', f'{folder}/{i}', '--name', f'n{i}']
            if config:
                with open(f'{folder}/{i}.conf', 'w', encoding='utf-8') as f:
                    f.write(config)
                words += ['--config', f.name]
            if nodes > 1:
                words += ['--cluster_name', 'bench', '--cluster', f'nats://127.0.0.1:{routes[i]}',
                          '--routes', ','.join(f'nats://127.0.0.1:{r}' for r in routes if r != routes[i])]
            stack.enter_context(process([*launcher, *words]))
        for port in monitors:
            wait_until('JetStream is ready',
                       lambda port=port: urllib.request.urlopen(f'http://127.0.0.1:{port}/healthz', timeout=5).read(), START_S)
        yield clients


def require_sync_always(program: str, version: tuple[int, int]) -> None:
    if version < (2, 10):
        raise Failed(f'{program} lacks the option sync_interval; name version 2.10 or later with --nats-server')


@contextlib.contextmanager
def redis(*options, launcher=()):
    """Yields the port of a Redis server. Without options, the server keeps its data in memory only."""
    port = free_port()
    with process([*launcher, 'redis-server', '--bind', '127.0.0.1', '--port', str(port), '--save', '', *options]):
        wait_for_port('redis-server', port)
        yield port


@contextlib.contextmanager
def syncing_redis(launcher: Sequence[str] = ()) -> Iterator[int]:
    """Yields the port of a Redis server that syncs each write before it responds."""
    with tempfile.TemporaryDirectory(prefix='rpbench-') as folder:
        with redis('--dir', folder, '--appendonly', 'yes', '--appendfsync', 'always', launcher=launcher) as port:
            yield port

# SPDX-License-Identifier: Apache-2.0
"""Compares the rate and the latency of tasks with those of Celery on Redis."""
import contextlib
import json
import pathlib
import shutil
import subprocess
import tempfile
import time

import psutil

from harness import toolchains

from . import ROOT, common, durable, systems, tasks_load
from .tables import HIGHER, LOWER, Contest, Row, Table

SECONDS = 2.5
CLIENTS = 4
WORKERS = 4
# The time for all workers to start.
START_S = 2
SYSTEMS = {'functions': 'Ringpost, functions', 'celery': 'Celery', 'ringpost': 'Ringpost, client for bytes'}

METHOD = f"""Each system has one server that syncs every write to disk, and four Python workers that return a task's 64 bytes.
For the rate, each of four clients submits 32 tasks, fetches their results, and begins again.
For the latency, one client submits a task to the idle system, and waits for the result.
Ringpost's functions and Celery encode arguments as JSON, and the last column shows what functions cost over plain bytes.

Each worker of Ringpost has {tasks_load.SLOTS} slots.
Celery uses Redis through hiredis as its broker and result backend, and has no client for asyncio.
To keep a task through a crash as Ringpost does, Celery has `task_acks_late` and Redis has `appendfsync always`, which both cost
speed.
Celery's guide advises a large prefetch for short tasks, so its workers have no limit: `{' '.join(tasks_load.CELERY_WORKER)}`.

These are the rates of a burst.
A node keeps each result for an hour by default, so its memory
limits the sustained rate."""
POOLS = {'threads': 'Ringpost, threads', 'processes': 'Ringpost, processes', 'prefork': 'Celery, prefork'}
POOLS_METHOD = f"""The servers sync every write to disk, as in the previous table, and one worker has {tasks_load.POOL_SIZE} threads or child
processes.
Four clients submit the same empty tasks, and the CPU time is that of the worker with its children.
In a separate part, one client submits tasks that add {tasks_load.COMPUTE_STEPS:,} squares in Python.
Celery's worker has `{' '.join(tasks_load.CELERY_PREFORK)}`."""
TABLES = [
    Table('Tasks', METHOD, SYSTEMS,
          [Row('tasks a second, blocking calls', 'tasks', 'blocking_rate', HIGHER),
           Row('tasks a second, asyncio', 'tasks', 'rate', HIGHER),
           Row('median time from submission to result, ms', 'tasks', 'ms', LOWER)],
          [Contest('functions against Celery', 'functions', ('celery',)),
           Contest('functions against bytes', 'functions', ('ringpost',))]),
    Table('Threads and processes', POOLS_METHOD, POOLS,
          [Row("the worker's CPU time for an empty task, µs", 'pools', 'cpu_us', LOWER),
           Row('empty tasks a second', 'pools', 'rate', HIGHER),
           Row('computing tasks a second', 'pools', 'compute_rate', HIGHER)],
          [Contest("processes against Celery's prefork pool", 'processes', ('prefork',)),
           Contest('processes against threads', 'processes', ('threads',))]),
]


@contextlib.contextmanager
def server(system):
    """Yields the URL of a new server."""
    if system != 'celery':
        with durable.ringpost(1) as c:
            c.nodes[0].define(tasks_load.QUEUE, durability='disk')
            yield f'nats://127.0.0.1:{c.nodes[0].nats_port}'
            if 'dispatcher' not in c.nodes[0].ctl('copies'):
                raise common.Failed('the queue did not become a durable queue')
    else:
        with systems.syncing_redis() as port:
            yield f'redis://127.0.0.1:{port}'


@contextlib.contextmanager
def program(words, **options):
    """Runs a program, and stops it with SIGTERM."""
    process = subprocess.Popen([str(word) for word in words], text=True, **options)
    try:
        yield process
    finally:
        common.stop(process)


def run_clients(words, count):
    """Lets the clients begin together, and returns their figures."""
    with contextlib.ExitStack() as stack:
        clients = [stack.enter_context(program(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE)) for _ in range(count)]
        if any(client.stdout.readline() != 'ready\n' for client in clients):
            raise common.Failed('a client could not run its first task')
        for client in clients:
            print(file=client.stdin, flush=True)
        outputs = [client.stdout.readline() for client in clients]
        if not all(outputs):
            raise common.Failed('a client has failed')
        return [json.loads(output) for output in outputs]


def rate(reports):
    return sum(r['tasks'] for r in reports) / (max(r['ended'] for r in reports) - min(r['began'] for r in reports))


def load_command(args, system, url):
    python = args.celery_python if system == 'celery' else args.sdk_python
    # Without -P, the module benchlib/http.py would hide the standard library's.
    return [python, '-P', ROOT / 'tools/benchlib/tasks_load.py', system, url]


def one_run(args, system):
    with server(system) as url, contextlib.ExitStack() as stack:
        load = load_command(args, system, url)
        for _ in range(WORKERS):
            stack.enter_context(program([*load, 'work'], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL))
        time.sleep(START_S)
        figures = run_clients([*load, 'latency', args.seconds / 2], 1)[0]
        figures['blocking_rate'] = rate(run_clients([*load, 'rate', args.seconds], CLIENTS))
        if system != 'celery':
            figures['rate'] = rate(run_clients([*load, 'async-rate', args.seconds], CLIENTS))
        return figures


@contextlib.contextmanager
def pool_worker(args, pool, url):
    """Runs one worker with a pool of POOLS, and yields its process."""
    with tempfile.TemporaryDirectory(prefix='rpbench-') as folder:
        if pool == 'prefork':
            words = [*load_command(args, 'celery', url), 'prefork']
        else:
            shutil.copy(tasks_load.__file__, folder)
            pathlib.Path(folder, 'served.py').write_text(f'import tasks_load\napp = tasks_load.make_app({url!r})[0]\n')
            option = '--slots' if pool == 'threads' else '--processes'
            words = [args.sdk_python, '-m', 'ringpost', 'worker', 'served:app', option, tasks_load.POOL_SIZE]
        with program(words, cwd=folder, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as worker:
            yield psutil.Process(worker.pid)


def one_pool_run(args, pool):
    def cpu_s():
        return sum(common.cpu_seconds(process.pid) for process in (worker, *worker.children(recursive=True)))

    system = 'celery' if pool == 'prefork' else 'functions'
    with server(system) as url, pool_worker(args, pool, url) as worker:
        load = load_command(args, system, url)
        time.sleep(START_S)
        # This part comes first, so that the CPU time below includes no start of a child.
        compute_rate = rate(run_clients([*load, 'compute-rate', args.seconds], 1))
        before_s = cpu_s()
        reports = run_clients([*load, 'rate', args.seconds], CLIENTS)
        cpu_us = (cpu_s() - before_s) * 1e6 / sum(r['tasks'] for r in reports)
        return {'cpu_us': cpu_us, 'rate': rate(reports), 'compute_rate': compute_rate}


def measure(args, found):
    args.celery_python = toolchains.virtualenv('celery', 'celery[redis]', 'hiredis')
    found.add_peer('Celery', args.celery_python, '-c', 'import celery; print(celery.__version__)')
    found.add_peer('Redis', 'redis-server', '--version')
    args.sdk_python = common.install_sdk(args.build)
    for name in found.rounds([('celery', 'functions', 'ringpost'), list(POOLS)]):
        found.wait_until_quiet()
        if name in POOLS:
            found.add(f'pools-{name}', one_pool_run(args, name))
        else:
            found.add(f'tasks-{name}', one_run(args, name))

# SPDX-License-Identifier: Apache-2.0
"""Measures the rates, the CPU time and the latency of jobs, against core request/reply on nats-server."""
import concurrent.futures
import contextlib
import json
import typing
import urllib.request

from harness.ports import free_port

from . import ROOT, common, results, systems
from .common import Failed
from .tables import HIGHER, LOWER, Contest, Row, Table

SECONDS = 2
WINDOW = 64
POOL_WORKERS, POOL_LOAD, POOL_SERVICE_MS, POOL_JOBS = 8, 0.8, 10, 5000
POOL_RATE = POOL_WORKERS * POOL_LOAD * 1000 / POOL_SERVICE_MS


class Way(typing.NamedTuple):
    text: str
    server: str
    library: str


WAYS = {
    'sdk': Way('Ringpost, SDK', 'ringpost', 'ringpost'),
    'peer': Way('nats-server', 'nats', 'nats'),
    'core': Way('Ringpost, NATS client', 'ringpost', 'nats'),
    'shm': Way('Ringpost, libringpost', 'ringpost', 'libringpost'),
}


class Load(typing.NamedTuple):
    text: str
    ways: tuple
    options: dict    # the flags of jobload
    python: bool = False


PARTS = {
    'small': Load('64 bytes', tuple(WAYS), {}),
    'python': Load('64 bytes with Python', ('sdk', 'peer'), {}, python=True),
    'large': Load('64 KiB', ('sdk', 'peer'), {'size': 65536}),
    'tokens': Load('100 tokens', ('sdk', 'peer'), {'chunks': 100, 'pause': '10ms', 'window': 256}),
    'beside': Load('small jobs beside large ones', ('sdk', 'peer'), {'rate': 2000, 'large': 2}),
    'pool': Load('a busy pool', ('sdk', 'peer'),
                 {'workers': POOL_WORKERS, 'window': 1, 'rate': POOL_RATE, 'service': f'{POOL_SERVICE_MS}ms'}),
}

RATES = """A requester keeps 64 jobs in flight, and a worker in another process echoes each job.
Both servers have their default configuration, and the clients use Go unless a row or a column says otherwise.
The clients of nats-server use core request/reply with a queue group, and the column "NATS client" runs the same programs against
Ringpost.
libringpost is the C library, which reaches a node on its own host through shared memory.
For the tokens, 256 jobs are in flight, and each response has 100 chunks that are 10 ms apart, as from a language model."""
LATENCY = """In the first load, 2,000 small jobs a second share their connection with two jobs of 1 MB a second.

The busy pool has eight workers that each run one job at a time, and a run has 5,000 jobs.
Service times are exponential with a mean of 10 ms, and Poisson arrivals give 80 % load.
A NATS queue group chooses a worker at random, even a busy one, whereas Ringpost keeps a job until a slot is free.
NATS can avoid that wait with a JetStream pull consumer, **if the application's code sends and matches the responses**.
That set-up was not measured."""
CONTESTS = [Contest('the SDK against nats-server', 'sdk', ('peer',))]
TABLES = [
    Table('Rates and CPU time', RATES, {name: way.text for name, way in WAYS.items()},
          [Row(f'{load.text}, {text}', name, figure, better)
           for figure, text, better in (('rate', 'jobs a second', HIGHER), ('cpu', "the server's CPU time for a job, µs", LOWER))
           for name, load in PARTS.items()],
          [*CONTESTS, Contest('a NATS client against nats-server', 'core', ('peer',))]),
    Table('Latency', LATENCY, {name: WAYS[name].text for name in ('sdk', 'peer')},
          [Row(f'{PARTS[name].text}, {text}, µs', name, figure, LOWER)
           for name in ('beside', 'pool') for figure, text in (('p50', 'median'), ('p99', 'p99'))],
          CONTESTS),
]


class Server(typing.NamedTuple):
    pid: int
    port: int
    socket: str
    carried: typing.Callable    # returns how many jobs or requests the server has counted


@contextlib.contextmanager
def start(args, way):
    if way.server == 'nats':
        port, monitor = free_port(), free_port()
        with systems.process([args.nats_server, '--addr', '127.0.0.1', '--port', str(port),
                              '--http_port', str(monitor)]) as server:
            systems.wait_for_port('nats-server', port)
            yield Server(server.pid, port, '',
                         lambda: json.load(urllib.request.urlopen(f'http://127.0.0.1:{monitor}/varz', timeout=5))['in_msgs'] // 2)
        return
    with systems.ringpost(prepare=systems.open_ways_in) as cluster:
        node, = cluster.nodes
        systems.wait_for_port('ringpostd', node.nats_port)
        counter, per_job = ('nats_core_deliveries', 2) if way.library == 'nats' else ('queue_jobs_completed', 1)
        yield Server(node.process.pid, node.nats_port, node.socket, lambda: node.stats('ringpost_' + counter)[counter] // per_job)


def commands(args, load, way, server, seconds, seed):
    """Returns the command lines of the worker and the requester."""
    url = f'nats://127.0.0.1:{server.port}'
    if way.library == 'libringpost':
        words = [args.ringperf, 'job', '--socket', server.socket, '--idle', 'adaptive', '--queue', 'bench']
        return [*words, '--serve'], [*words, '--json', '--window', WINDOW, '--size', 64, '--seconds', seconds]
    if load.python:
        client = 'nats' if way.library == 'nats' else 'asyncio'
        return [[args.python, ROOT / 'tools/benchlib/pyload/main.py', client, role, url, seconds, WINDOW, 64, 1]
                for role in ('work', 'jobs')]
    options = {'library': way.library, 'server': url, 'window': WINDOW, 'seconds': seconds, 'seed': seed, **load.options}
    words = [args.jobload, *(f'-{name}={value}' for name, value in options.items())]
    return [*words, '-work'], words


def one_run(args, load, way, server, seconds, seed=1):
    """Returns the figures of one run."""
    worker_words, requester_words = commands(args, load, way, server, seconds, seed)
    with results.reporting(worker_words) as worker:
        if way.library != 'libringpost' and worker.stdout.readline() != 'ready\n':
            raise Failed(f'the worker has not started: {" ".join(map(str, worker_words))}')
        carried, cpu = server.carried(), common.cpu_seconds(server.pid)
        report = results.json_of(requester_words, seconds + 120)
        cpu, carried = common.cpu_seconds(server.pid) - cpu, server.carried() - carried
    if way.library == 'libringpost':
        return {'rate': report['rate']['achieved'], 'cpu': 1e6 * cpu / carried}
    if not 0 < report['jobs'] <= carried:
        raise Failed(f'{way.text}: the requester reports {report["jobs"]} jobs, but the server has counted {carried}')
    if 'p50' in report:
        return {figure: report[figure] for figure in ('p50', 'p99')}
    figures = {'cpu': 1e6 * cpu / report['jobs']}
    # The rate of a worker that pauses says nothing about the server.
    if 'pause' not in load.options:
        figures['rate'] = report['jobs'] / report['seconds']
    return figures


def measure_pool(args, found):
    """Gives both pools the same arrivals and service times. The pools mostly sleep, so they run at the same time."""
    load = PARTS['pool']
    seconds = args.seconds if args.smoke else POOL_JOBS / POOL_RATE
    with contextlib.ExitStack() as stack:
        servers = {way: stack.enter_context(start(args, WAYS[way])) for way in load.ways}
        threads = stack.enter_context(concurrent.futures.ThreadPoolExecutor())
        for ways in found.rounds([[load.ways]]):
            found.wait_until_quiet()
            seed = found.rounds.index
            runs = {way: threads.submit(one_run, args, load, WAYS[way], servers[way], seconds, seed) for way in ways}
            for way, run in runs.items():
                found.add(f'pool-{way}', run.result())


def measure(args, found):
    found.add_peer('nats-server', args.nats_server, '--version')
    args.jobload = common.build_go('jobload', args.build)
    if 'python' in args.parts:
        args.python = common.install_sdk(args.build)
    for name, way in found.rounds([(name, way) for way in PARTS[name].ways] for name in args.parts if name != 'pool'):
        with start(args, WAYS[way]) as server:
            found.wait_until_quiet()
            found.add(f'{name}-{way}', one_run(args, PARTS[name], WAYS[way], server, args.seconds))
    if 'pool' in args.parts:
        measure_pool(args, found)

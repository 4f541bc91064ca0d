# SPDX-License-Identifier: Apache-2.0
"""Measures a worker pool under overload and with sick workers, against HAProxy and a NATS queue group."""
import concurrent.futures
import contextlib
import json
import typing
from pathlib import Path

from . import common, results, systems
from .tables import HIGHER, LOWER, Contest, Row, Table

SECONDS = 12
SYSTEMS = {'ringpost': 'Ringpost', 'haproxy': 'HAProxy', 'nats': 'NATS queue group'}
# Ten times the mean run time of pool_load.py.
AFFINITY_WAIT_MS = 2000
BALANCE_FACTOR = 125
SMOKE_S = 2
FAULTS = {'fails': 'fails at once', 'hangs': 'hangs', 'frozen': 'is frozen'}
FACTORS = (2, 10)
NATS_CONFIG = 'ping_interval: "1s"\nping_max: 2\n'


class Scenario(typing.NamedTuple):
    """A function of pool_load.py with its arguments."""
    function: str
    arguments: tuple = ()
    systems: tuple = tuple(SYSTEMS)


# The workers only sleep, so the scenarios of a part run at the same time, on all systems.
PARTS = {
    'overload': {f'overload-{factor}': Scenario('overload', (factor,)) for factor in FACTORS},
    'sick': {fault: Scenario('sick', (fault,)) for fault in FAULTS},
    'backlog': {'poison': Scenario('poison'),
                'affinity': Scenario('affinity', (0,), ('ringpost', 'haproxy')),
                'affinity-bounded': Scenario('affinity', (BALANCE_FACTOR,), ('haproxy',))},
}

OVERLOAD = """Eight Python workers with one slot each get more jobs than they can run.
A job sleeps for 100 to 300 ms, and its requester waits for 800 ms.
Useful work is the rate of jobs that succeed in time, as a share of the pool's capacity.

Ringpost's queue has the default settings, and is not told the run times.
One HAProxy has `balance leastconn`, the slots as `maxconn`, `option abortonclose`, and a `timeout queue` that leaves 300 ms for
the job.
NATS has no such settings, so **its workers need code of their own**, which limits the running jobs, reads a deadline from a
header, and refuses a job with less than 300 ms left."""
SICK = """Eight workers have four slots each, and get 160 jobs a second, which take 100 ms and time out after 2 s.
One worker's handler then raises an exception, or never returns, or its process gets SIGSTOP.
The table counts the failures in the rest of the run, and no requester retries a job.

Ringpost's queue has the default settings.
HAProxy has `option redispatch`, a `timeout server` of 1.9 s, and
`check inter 1s fall 2 rise 60 observe layer7 error-limit 5 on-error mark-down`, for which the workers need a health endpoint.
**The NATS workers again need code of their own**, which gives a job up after 1.9 s, and leaves the group for a minute after five
errors in a row.
nats-server has `ping_interval: 1s` and `ping_max: 2`, so that it drops a frozen worker about as soon as HAProxy does."""
POISON = """The same pool has a backlog, and one job kills every worker that runs it.
No system repeats a job here, so the other jobs of that worker fail too.
Ringpost repeats idempotent jobs, which saves those and lets the poison kill again.
HAProxy can make the same trade with `retry-on empty-response`, and NATS with a retry in the requester's code."""
AFFINITY = """The same pool has 200 waiting jobs, each with one of 100 keys.
A hit is a job that goes to the worker which last had its key, and so would find a warm cache.
Ringpost's queue has `affinity_wait_ms=2000`, and HAProxy has `balance hdr(key)` with consistent hashing.
A NATS queue group has no affinity."""
CONTESTS = [Contest('against the better of HAProxy and NATS', 'ringpost', ('haproxy', 'nats'))]
BOUNDED = f'HAProxy with `hash-balance-factor {BALANCE_FACTOR}`'
TABLES = [
    Table('Overload', OVERLOAD, SYSTEMS,
          [Row(f'useful work at {factor} times the capacity, %', f'overload-{factor}', 'goodput', HIGHER) for factor in FACTORS],
          CONTESTS),
    Table('A sick worker', SICK, SYSTEMS,
          [Row(f'failed jobs when a worker {text}', fault, 'failed', LOWER) for fault, text in FAULTS.items()], CONTESTS),
    Table('A poison job', POISON, SYSTEMS,
          [Row('workers killed', 'poison', 'killed', LOWER), Row('other jobs that fail', 'poison', 'innocent', LOWER)], CONTESTS),
    Table('Affinity', AFFINITY, {'ringpost': 'Ringpost', 'haproxy': 'HAProxy', 'bounded-haproxy': BOUNDED},
          [Row('hits, %', 'affinity', 'hits', HIGHER), Row('slots in use, %', 'affinity', 'busy', HIGHER)],
          [Contest('against HAProxy', 'ringpost', ('haproxy',)),
           Contest(f'against {BOUNDED}', 'ringpost', ('bounded-haproxy',))]),
]


@contextlib.contextmanager
def servers(args):
    """Yields the address of each system for pool_load.py. The scenarios share the servers, and have a queue each."""
    with systems.ringpost(config={'shards': '{idle: adaptive, idle_spin_us: 0}'}, prepare=systems.open_ways_in) as cluster:
        node, = cluster.nodes
        systems.wait_for_port('ringpostd', node.nats_port)
        node.ctl('queue', 'set', 'affinity', f'affinity_wait_ms={AFFINITY_WAIT_MS}')
        with systems.nats_server(args.nats_server, config=NATS_CONFIG) as (port,):
            yield {'ringpost': f'nats://127.0.0.1:{node.nats_port}', 'haproxy': 'haproxy', 'nats': f'nats://127.0.0.1:{port}'}


def measure_part(args, found, addresses, scenarios):
    seconds = SMOKE_S if args.smoke else args.seconds
    runs = {}
    with concurrent.futures.ThreadPoolExecutor(len(scenarios) * len(SYSTEMS)) as threads:
        for name, scenario in scenarios.items():
            for system in scenario.systems:
                words = [args.python, Path(__file__).with_name('pool_load.py'), system, addresses[system], name,
                         scenario.function, *map(json.dumps, (seconds, *scenario.arguments))]
                runs[f'{name}-{system}'] = threads.submit(results.json_of, words, seconds + 300)
    for name, run in runs.items():
        found.add(name, run.result())


def measure(args, found):
    found.add_peer('HAProxy', 'haproxy', '-v')
    found.add_peer('nats-server', args.nats_server, '--version')
    args.python = common.install_sdk(args.build)
    for part in found.rounds([part] for part in args.parts):
        with servers(args) as addresses:
            found.wait_until_quiet()
            measure_part(args, found, addresses, PARTS[part])

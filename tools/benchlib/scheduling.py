# SPDX-License-Identifier: Apache-2.0
"""Measures scheduling in ringpostd: fairness, affinity, the rate limit, and the instructions for groups and delays.

One program is the producer and the consumers of a memory queue, through libringpost. A message has 64 bytes.
"""
import subprocess

from . import common, daemon_costs, engine, results, systems

BACKLOG = 100000
AFFINITY_JOBS = 20000
LIMITS = (1, 10, 100, 1000, 10000, 100000)
STEP_MESSAGES = 51200
CONFIG = {'shards': '{idle: adaptive, idle_spin_us: 0}', 'limits': '{queue_bytes: 1 GiB, queue_memory_bytes: 1 GiB}'}
# {measurement: (description, active groups, delayed messages)}
COSTS = {
    'plain': ('no attributes', 0, 0),
    'few-groups': ('a group among 10', 10, 0),
    'many-groups': ('a group among 100,000', 100000, 0),
    'few-delays': ('a delay among a thousand', 0, 1000),
    'many-delays': ('a delay among a million', 0, 1000000),
}


def load_words(args, node, *load):
    return [str(w) for w in (args.build / 'tools/load/scheduling_load', node.socket, 'bench', *load)]


def run_load(args, *load, settings=()):
    """Runs a load on a new node, and returns the load's figures."""
    with systems.ringpost(config=CONFIG, prepare=engine.open_socket) as cluster:
        node, = cluster.nodes
        if settings:
            node.ctl('queue', 'set', 'bench', *settings)
        return results.json_of(load_words(args, node, *load))


def measure_fairness(args, found):
    for _ in range(args.runs):
        for name, grouped in (('no-groups', 0), ('groups', 1)):
            found.add(name, run_load(args, 'tenants', BACKLOG, grouped))
    return ['## Fairness', '',
            f'One tenant has {BACKLOG:,} ready messages, and the consumer has a full prefetch of 64. A second tenant '
            'then publishes one message.', '',
            '| | deliveries before that message, beyond the 64 in flight |', '|---|---|',
            f'| without groups | {found.cell("no-groups", "ahead")} |',
            f'| a group for each tenant | {found.cell("groups", "ahead")} |']


def measure_affinity(args, found):
    count = AFFINITY_JOBS // (10 if args.smoke else 1)
    for _ in range(args.runs):
        for name, keyed in (('no-affinity', 0), ('affinity', 1)):
            found.add(name, run_load(args, 'affinity', count, keyed))
    return ['## Affinity', '',
            'Eight workers have four slots each. Each job has one of 500 keys, chosen at random. A hit is a job that '
            'goes to the worker which last had its key.',
            f'{count:,} jobs are counted on a simulated clock, after as many for a warm-up.', '',
            '| | hits, % | slots in use, % |', '|---|---|---|',
            *(f'| {text} | {found.cell(name, "hits")} | {found.cell(name, "load")} |'
              for name, text in (('no-affinity', 'without affinity'), ('affinity', 'with affinity')))]


def measure_rates(args, found):
    for _ in range(args.runs):
        for limit in LIMITS:
            found.wait_until_quiet()
            count = run_load(args, 'rate', limit, round(1000 * args.seconds), settings=[f'rate_limit={limit}'])['deliveries']
            found.add(f'rate-{limit}', {'deliveries': count, 'error': abs(count - limit * args.seconds)})
    return ['## Rate limit', '', f'The consumer of a backlog counts its deliveries for {args.seconds:g} s, from half a '
            'second after the first delivery.', '',
            '| `rate_limit` | deliveries | error, in messages |', '|---|---|---|',
            *(f'| {n:,} | {found.cell(f"rate-{n}", "deliveries")} | {found.cell(f"rate-{n}", "error")} |' for n in LIMITS)]


def count_steps(args, found, name):
    _, groups, delayed = COSTS[name]
    divisor = 100 if args.smoke else 1
    with systems.ringpost(config=CONFIG, prepare=daemon_costs.under_callgrind) as cluster:
        node, = cluster.nodes
        words = load_words(args, node, 'steps', -(-groups // divisor), delayed // divisor, node.process.pid)
        with subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as p:
            def load(count=None):
                if count:
                    print(count, file=p.stdin, flush=True)
                if not p.stdout.readline():
                    raise common.Failed(f'the load {name} has failed')

            load()
            daemon_costs.tell_callgrind(node, 'instrumentation', 'on')
            for _ in range(args.runs):
                found.add(name, daemon_costs.cost_of(args, node, name, STEP_MESSAGES // divisor, load))


def count_instructions(args, found):
    common.require_programs({'valgrind': 'valgrind', 'vgdb': 'valgrind'})
    for name in COSTS:
        count_steps(args, found, name)
    return ['## Instructions', '',
            "callgrind counts the daemon's instructions for the publish, the delivery and the ack of a message. The client "
            'sends batches of 64, but a message with a group or a delay is delivered alone.', '',
            '| a message with | instructions |', '|---|---|',
            *(f'| {text} | {found.cell(name, "daemon")} |' for name, (text, _, _) in COSTS.items())]


MEASUREMENTS = {'fairness': measure_fairness, 'affinity': measure_affinity, 'rate': measure_rates,
                'instructions': count_instructions}


def add_arguments(parser):
    results.add_arguments(parser, list(MEASUREMENTS), seconds=10)
    parser.add_argument('--profiles', metavar='DIR', help="keep the daemon's profiles in DIR, for callgrind_annotate")


def run(args):
    common.require_programs({'etcdctl': 'etcd-client'})
    found = results.prepare(args)
    lines = [__doc__.split('\n\n')[1].strip()]
    for name, function in MEASUREMENTS.items():
        if name in (args.only or MEASUREMENTS):
            lines += ['', *function(args, found)]
    return found.finish('scheduling', 'Scheduling', lines)

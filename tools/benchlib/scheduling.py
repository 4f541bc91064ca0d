# SPDX-License-Identifier: Apache-2.0
"""Measures scheduling in ringpostd: fairness, affinity, the rate limit, and the instructions for groups and delays.

One program is the producer and the consumers of a memory queue, through libringpost. A message has 64 bytes.
"""
import subprocess
from pathlib import Path

from . import chart, common, engine, jobs, results, systems
from .results import Target

BACKLOG = 100000
AFFINITY_JOBS = 20000
LIMITS = (1, 10, 100, 1000, 10000, 100000)
STEP_MESSAGES = 51200
CONFIG = {'shards': '{idle: adaptive, idle_spin_us: 0}', 'limits': '{queue_bytes: 1 GiB, queue_memory_bytes: 1 GiB}'}
# {measurement: (description, active groups, delayed messages)}
COSTS = {
    'baseline': ('no attributes, before scheduling', 0, 0),
    'plain': ('no attributes', 0, 0),
    'few-groups': ('a group among 10', 10, 0),
    'many-groups': ('a group among 100,000', 100000, 0),
    'few-delays': ('a delay among a thousand', 0, 1000),
    'many-delays': ('a delay among a million', 0, 1000000),
}


def targets(args):
    return [
        Target(f"deliveries before a quiet tenant's message, behind another tenant's {BACKLOG:,}", 'groups', 'ahead', '≤', 2),
        Target('instructions for a message with 100,000 active groups / with 10', 'many-groups', 'daemon', '≤', 1.5,
               'few-groups'),
        Target('instructions for a delayed message among a million / a thousand', 'many-delays', 'daemon', '≤', 2, 'few-delays'),
        Target('affinity hits, %', 'affinity', 'hits', '≥', 85),
        *(Target(f'error of a `rate_limit` of {limit:,} over {args.seconds:g} s, in messages', f'rate-{limit}', 'error', '≤',
                 max(1, int(0.02 * limit * args.seconds))) for limit in LIMITS),
        Target('instructions for a message without attributes / before scheduling', 'plain', 'daemon', '≤', 1.03, 'baseline'),
    ]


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
            "Arrivals are random and run times are exponential, on the client's simulated clock, so the machine's speed "
            "does not matter. "
            f'{count:,} jobs are counted, after as many for a warm-up.', '',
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
    build, divisor = Path(args.baseline).resolve() if name == 'baseline' else args.build, 100 if args.smoke else 1
    with common.programs_of(build), systems.ringpost(config=CONFIG, prepare=jobs.under_callgrind) as cluster:
        node, = cluster.nodes
        words = load_words(args, node, 'steps', -(-groups // divisor), delayed // divisor, node.process.pid)
        with subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as p:
            def load(count=None):
                if count:
                    print(count, file=p.stdin, flush=True)
                if not p.stdout.readline():
                    raise common.Failed(f'the load {name} has failed')

            load()
            jobs.tell_callgrind(node, 'instrumentation', 'on')
            for _ in range(args.runs):
                found.add(name, jobs.cost_of(args, node, name, STEP_MESSAGES // divisor, load))


def count_instructions(args, found):
    common.require_programs({'valgrind': 'valgrind', 'vgdb': 'valgrind'})
    for name in COSTS:
        if args.baseline or name != 'baseline':
            count_steps(args, found, name)
    return ['## Instructions', '',
            "callgrind counts the instructions of all the daemon's threads for the publish, the delivery and the ack of "
            "a message, in batches of 64. "
            'The client sends a batch only when the daemon sleeps. The figure is the difference between a long and a short run.',
            'Every group always has a ready message. The other delayed messages wait for one to two hours, and the '
            'measured messages for 5 ms.', '',
            '| a message with | instructions |', '|---|---|',
            *(f'| {text} | {found.cell(name, "daemon")} |' for name, (text, _, _) in COSTS.items())]


MEASUREMENTS = {'fairness': measure_fairness, 'affinity': measure_affinity, 'rate': measure_rates,
                'instructions': count_instructions}


def draw(args, found):
    def place(name):
        ahead = found.median(name, 'ahead')
        return None if ahead is None else ahead + 1

    return chart.draw_sections([
        ("Place of a quiet tenant's message (lower is better)",
         [('without groups', False, place('no-groups')), ('a group for each tenant', True, place('groups'))]),
        ("Jobs that reach their key's last worker, in % (higher is better)",
         [('without affinity', False, found.median('no-affinity', 'hits')),
          ('with affinity', True, found.median('affinity', 'hits'))]),
        ("The daemon's instructions for a message (lower is better)",
         [(text, name != 'baseline', found.median(name, 'daemon')) for name, (text, _, _) in COSTS.items()]),
        (f'Deliveries in {args.seconds:g} s',
         [(f'rate_limit={n}', True, found.median(f'rate-{n}', 'deliveries')) for n in LIMITS]),
    ], 'Medians from one ringpostd, through libringpost. The axes are logarithmic.')


def add_arguments(parser):
    results.add_arguments(parser, list(MEASUREMENTS), seconds=10)
    parser.add_argument('--baseline', metavar='DIR', help='a release build folder of commit 718f3d76, the last before scheduling')
    parser.add_argument('--chart', metavar='FILE', help='draw the results as SVG; the report expects FILE in its own folder')
    parser.add_argument('--profiles', metavar='DIR', help="keep the daemon's profiles in DIR, for callgrind_annotate")


def run(args):
    common.require_programs({'etcdctl': 'etcd-client'})
    found = results.prepare(args)
    lines = [__doc__.split('\n\n')[1].strip()]
    if args.chart:
        lines += ['', f'![A chart of the tables below]({Path(args.chart).name})']
    for name, function in MEASUREMENTS.items():
        if name in (args.only or MEASUREMENTS):
            lines += ['', *function(args, found)]
    if args.chart:
        Path(args.chart).write_text(draw(args, found), encoding='utf-8')
    return found.finish('scheduling', 'Scheduling', lines, targets(args))

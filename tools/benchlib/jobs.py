# SPDX-License-Identifier: Apache-2.0
"""Measures jobs: rates and latency against core NATS request/reply, the daemon's instructions, and the cost of dispatch.

callgrind counts the daemon's instructions while one requester and one worker pass full batches through libringpost. **These
counts are the best case**, and [the appliance's counts](appliance.md#instructions-for-a-job-and-for-a-token) apply to the SDKs.
"""
import contextlib
import re
import shutil
import time
from pathlib import Path

from harness import instructions

from . import common, engine, job_rates, results, systems
from .common import Failed
from .results import Figure

WINDOW = 64
CHUNKS = 100
LARGE = 65536
QUEUES = 1000
# The deadline of a job. callgrind slows the daemon down.
PATIENCE_S = 300

JOB = ('job', '--window', WINDOW)
# {measurement: (description, the operations of the short run, the arguments of ringperf)}
LOADS = {
    'job': ('a job and its response', 6400, JOB),
    'consecutive': (f'a job with {CHUNKS} consecutive chunks', 256, (*JOB, '--chunks', CHUNKS)),
    'interleaved': (f'a job with {CHUNKS} chunks, interleaved with those of the other jobs', 256,
                    (*JOB, '--chunks', CHUNKS, '--interleave')),
    'large-job': ('a job with 64 KiB each way', 256, (*JOB, '--size', LARGE)),
    'large-message': ('a plain message of 64 KiB', 512, ('deliver', '--window', WINDOW, '--size', LARGE)),
    'queues': (f'a plain message, spread over {QUEUES:,} queues, with 1,024 in flight', 20 * QUEUES,
               ('deliver', '--queues', QUEUES)),
}
# {a scenario of test/unit/queue/scaling.c: description}
DISPATCH = {
    'busy': 'a put with 10,000 busy workers / with 10',
    'chunks': 'a chunk beside 10,000 waiting jobs / beside none',
    'prefixes': 'a message with 1,000 different prefix filters / with none',
    'patterns': 'a message with 1,000 different pattern filters / with none',
    'caps': 'a job with 1,000 different capability sets of workers / with none',
    'sets': 'a job with 1,000 different needs in the backlog / with none',
}


def ringperf(args, node, mode, *more):
    return [str(w) for w in (args.ringperf, mode, '--socket', node.socket, '--idle', 'adaptive', '--connect-s', PATIENCE_S,
                             *more)]


@contextlib.contextmanager
def served_node(args, config, prepare):
    """Yields a running node that has a worker for the queue `job`."""
    with systems.ringpost(config=config, prepare=prepare) as cluster:
        node, = cluster.nodes
        with systems.process(ringperf(args, node, 'job', '--serve', '--queue', 'job')):
            yield node


def run_load(args, node, mode, *more):
    """Runs ringperf on the queue that is named after the mode, and returns the report."""
    return results.json_of(ringperf(args, node, mode, '--queue', mode, '--json', *more), 2 * PATIENCE_S)


def under_callgrind(node):
    engine.open_socket(node)
    node.launcher = ['valgrind', '--tool=callgrind', '--fair-sched=try', '--separate-threads=yes', '--instr-atstart=no',
                     '--callgrind-out-file=profile']


def tell_callgrind(node, *command):
    common.sh('vgdb', f'--pid={node.process.pid}', *command)


def profile(args, node, name, count, load, duration_s=0):
    """Runs load(count), and counts for at least `duration_s`.

    Returns the duration, and the instructions of (shard, control thread).
    """
    tell_callgrind(node, 'zero')
    start = time.monotonic()
    load(count)
    time.sleep(max(0, start + duration_s - time.monotonic()))
    duration_s = time.monotonic() - start
    tell_callgrind(node, 'dump')
    shard = control = 0
    for path in Path(node.dir).glob('profile.*-*'):
        thread = int(path.name.rpartition('-')[2])
        total = int(re.search(r'^totals: (\d+)', path.read_text(errors='replace'), re.M)[1])
        # The main thread is the control thread. Beside the shard, the other threads are idle.
        if thread == 1:
            control += total
        else:
            shard += total
        if args.profiles and total > 0:
            shutil.copy(path, Path(args.profiles) / f'{name}-{count}.thread-{thread}')
        path.unlink()
    if shard == 0:
        raise Failed(f'callgrind has counted no instructions for {name}')
    return duration_s, (shard, control)


def cost_of(args, node, name, count, load):
    """Returns the instructions for one operation of load(count), from a long and a short run."""
    if args.profiles:
        Path(args.profiles).mkdir(parents=True, exist_ok=True)
    # The first run creates the queues, and makes the daemon allocate its memory.
    load(count)
    duration_s, long = profile(args, node, name, 2 * count, load)
    _, short = profile(args, node, name, count, load, duration_s)
    shard, control = (max(0, a - b) / count for a, b in zip(long, short))
    return {'daemon': shard + control, 'shard': shard, 'control': control}


def count_instructions(args, found):
    common.require_programs({'valgrind': 'valgrind', 'vgdb': 'valgrind'})
    cost = {}
    with served_node(args, {'shards': '{idle: adaptive, idle_spin_us: 0}'}, under_callgrind) as node:
        tell_callgrind(node, 'instrumentation', 'on')
        for name, (_, count, words) in LOADS.items():
            cost[name] = cost_of(args, node, name, count // (4 if args.smoke else 1),
                                 lambda n, words=words: run_load(args, node, *words, '--count', n))
    for name, figures in cost.items():
        found.add(name, figures)


def measure_dispatch(args, found):
    common.require_programs({'valgrind': 'valgrind'})
    for name, ratio in instructions.growth(args.build / 'test/unit/queue/queue_scaling', DISPATCH).items():
        found.add(name, {'ratio': ratio})


MEASUREMENTS = {'instructions': count_instructions, 'dispatch': measure_dispatch}


def add_arguments(parser):
    results.add_arguments(parser, [*job_rates.LOADS, *MEASUREMENTS], seconds=2)
    parser.add_argument('--nats-server', metavar='PATH', default='nats-server', help='the nats-server to compare with')
    parser.add_argument('--profiles', metavar='DIR', help="keep the daemon's profiles in DIR, for callgrind_annotate")


def run(args):
    common.require_programs({'etcdctl': 'etcd-client'})
    found = results.prepare(args)
    names = args.only or [*job_rates.LOADS, *MEASUREMENTS]
    lines, facts = [], []
    if loads := [name for name in job_rates.LOADS if name in names]:
        job_rates.measure(args, found, loads)
        lines += [*job_rates.describe(found), '']
        facts = [('nats-server', common.output_of(args.nats_server, '--version'))]
    for name, function in MEASUREMENTS.items():
        if name in names:
            function(args, found)
    if 'instructions' in names:
        lines += ['## Instructions', '', __doc__.split('\n\n')[1], '',
                  *found.table(Figure(text, name, 'daemon') for name, (text, _, _) in LOADS.items()), '']
    if 'dispatch' in names:
        lines += ['## Dispatch in a crowd', '', 'Each figure is a ratio of instructions in the queue engine alone.', '',
                  *found.table(Figure(text, name, 'ratio') for name, text in DISPATCH.items())]
    return found.finish('jobs', 'Jobs', lines, job_rates.SUMMARY, facts)

# SPDX-License-Identifier: Apache-2.0
"""Measures jobs: rates and latency against core NATS request/reply, and the cost of dispatch."""
from harness import instructions

from . import common, job_rates, results
from .results import Figure

# {a scenario of test/unit/queue/scaling.c: description}
DISPATCH = {
    'busy': 'a put with 10,000 busy workers / with 10',
    'chunks': 'a chunk beside 10,000 waiting jobs / beside none',
    'prefixes': 'a message with 1,000 different prefix filters / with none',
    'patterns': 'a message with 1,000 different pattern filters / with none',
    'caps': 'a job with 1,000 different capability sets of workers / with none',
    'sets': 'a job with 1,000 different needs in the backlog / with none',
}


def measure_dispatch(args, found):
    common.require_programs({'valgrind': 'valgrind'})
    for name, ratio in instructions.growth(args.build / 'test/unit/queue/queue_scaling', DISPATCH).items():
        found.add(name, {'ratio': ratio})


def add_arguments(parser):
    results.add_arguments(parser, [*job_rates.LOADS, 'dispatch'], seconds=2)
    parser.add_argument('--nats-server', metavar='PATH', default='nats-server', help='the nats-server to compare with')


def run(args):
    common.require_programs({'etcdctl': 'etcd-client'})
    found = results.prepare(args)
    names = args.only or [*job_rates.LOADS, 'dispatch']
    lines, facts = [], []
    if loads := [name for name in job_rates.LOADS if name in names]:
        job_rates.measure(args, found, loads)
        lines += [*job_rates.describe(found), '']
        facts = [('nats-server', common.output_of(args.nats_server, '--version'))]
    if 'dispatch' in names:
        measure_dispatch(args, found)
        lines += ['## Dispatch in a crowd', '', 'Each figure is a ratio of instructions in the queue engine alone.', '',
                  *found.table(Figure(text, name, 'ratio') for name, text in DISPATCH.items())]
    return found.finish('jobs', 'Jobs', lines, job_rates.SUMMARY, facts)

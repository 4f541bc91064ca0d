# SPDX-License-Identifier: Apache-2.0
"""Counts what a job costs, independently of the machine's speed and load."""
from functools import partial

from .. import common
from ..tables import Row, Table
from . import link, loads, node

SECONDS = None
PARTS = {'job': link.count_job, 'tokens': link.count_tokens, 'large': link.count_large_job,
         'pipelined': link.count_pipelined_job,
         'sessions': partial(node.count_fleet, protocol='session'),
         'stock': partial(node.count_fleet, protocol='request'),
         'shards': partial(node.count_fleet, protocol='session', shards=2),
         **{name: partial(loads.count_load, load=load) for name, load in loads.LOADS.items()}}
METHOD = """These counts do not depend on the machine's speed, so you can compare them between versions.
One job crosses the DPDK link between the polling nodes, which take turns on a virtual clock under callgrind.
The instructions include both nodes, their clients and the drivers, and repeat within about 1 %."""
LOAD_METHOD = """The first row counts as above.
The others count one node's shards, without the kernel.
That node has 128 workers and as many requesters, or 64 from the fifth row on."""
TABLES = [
    Table('The cost of one job', METHOD, {'': 'count'}, [
        Row('packets for a job of 64 bytes', 'job', 'packets'),
        Row('queue frames in those packets', 'job', 'frames'),
        Row('loop iterations that work for the job', 'job', 'iterations'),
        Row('instructions', 'job', 'instructions'),
        Row('instructions that the job waits for', 'job', 'path'),
        Row('instructions of an empty iteration', 'job', 'empty'),
        Row('instructions for a job with 64 KiB each way, where a string move counts each byte', 'large', 'instructions'),
        Row('packets for each token, with tokens 50 µs apart', 'tokens', 'packets')]),
    Table('The cost of a job under load', LOAD_METHOD, {'': 'instructions'}, [
        Row(text, name, 'instructions', digits=3) for name, text in {
            'pipelined': '256 jobs in flight across a link',
            'sessions': 'clients with sessions',
            'stock': 'stock NATS clients',
            'shards': 'sessions on two shards',
            'long': 'jobs of 300 ms with tickets',
            'chunks': 'jobs with 20 chunks',
            'backlog': 'twice as many requesters as slots',
            'failing': 'failing jobs',
            'slow': '1 % of slow jobs'}.items()]),
]


def add_arguments(parser):
    parser.set_defaults(runs=1)
    parser.add_argument('--profile', action='store_true',
                        help='print each iteration with its frames, and the instructions by folder and by function')


def measure(args, found):
    common.require_root()
    common.require_programs({'valgrind': 'valgrind', 'nm': 'binutils'})
    for name in args.parts * args.runs:
        found.add(name, PARTS[name](args))

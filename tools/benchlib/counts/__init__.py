# SPDX-License-Identifier: Apache-2.0
"""Counts what one unbatched job costs, independently of the machine's speed and load.

The set-up is that of [jobs across a DPDK link](appliance.md#jobs-across-a-link). Under callgrind, the two shards take turns on
a virtual clock, so the counts repeat within about 1 %. An iteration counts if it sends, works or delays the job. The
instructions include both nodes, their clients and the drivers.
"""
from .. import common, results
from ..results import Figure
from . import link, rings

PARTS = {'job': link.count_job, 'tokens': link.count_tokens, 'large': link.count_large_job, 'rings': rings.count_messages}
FIGURES = [
    Figure('packets for a job of 64 bytes', 'job', 'packets'),
    Figure('queue frames', 'job', 'frames'),
    Figure('loop iterations', 'job', 'iterations'),
    Figure('instructions', 'job', 'instructions'),
    Figure('instructions that the job waits for', 'job', 'path'),
    Figure('instructions of an empty iteration', 'job', 'empty'),
    Figure('instructions for a job with 64 KiB each way, where a string move counts each byte', 'large', 'instructions'),
    Figure('packets for each token, with tokens 50 µs apart', 'tokens', 'packets'),
    Figure('ring messages with requester, queue and worker on three shards, in the simulator', 'rings', 'messages'),
]


def add_arguments(parser):
    results.add_arguments(parser, PARTS, runs=1)
    parser.add_argument('--profile', action='store_true',
                        help='print each iteration with its frames, and the instructions by folder and by function')


def run(args):
    common.require_root()
    common.require_programs({'valgrind': 'valgrind', 'nm': 'binutils'})
    found = results.prepare(args)
    for _ in range(args.runs):
        for name in args.only or PARTS:
            found.add(name, PARTS[name](args))
    return found.finish('counts', 'The cost of one job', [__doc__.split('\n\n')[1]], FIGURES)

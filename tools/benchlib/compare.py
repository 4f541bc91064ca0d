# SPDX-License-Identifier: Apache-2.0
"""Compares the latency and the rates of this build with those of another build, in alternating rounds."""
import argparse
from pathlib import Path

from . import common, durable, jobs, latency, tasks, throughput
from .tables import HIGHER, LOWER, Contest, Row, Table

SECONDS = 1


def sdk_rate(args):
    way = jobs.WAYS['sdk']
    with jobs.start(args, way) as server:
        return jobs.one_run(args, jobs.PARTS['small'], way, server, args.seconds)['rate']


# {measurement: (description, function)}
PARTS = {
    'idle': ('median latency across a DPDK link, µs', lambda args: latency.idle_latency(args, 'vhost')['p50']),
    'closed': ('jobs a second across a DPDK link', lambda args: latency.highest_rate(args, 'vhost')),
    'sdk': ('jobs a second with the Go SDK', sdk_rate),
    'large': ('messages of 64 KiB, Gbit/s', lambda args: throughput.queue_rate(args, 64 * throughput.KIB, tls=False)),
    'disk': ('messages a second with one copy on disk', lambda args: durable.rates(args, 'disk-ringpost')['rate']),
    'replicated': ('messages a second with three copies in memory',
                   lambda args: durable.rates(args, 'replicated-ringpost')['rate']),
    'tasks': ('tasks a second, blocking calls', lambda args: tasks.one_run(args, 'functions')['blocking_rate']),
}
TABLES = [
    Table('Two builds', 'The set-ups are those of `tools/bench latency`, `jobs`, `throughput`, `durable` and `tasks`.',
          {'baseline': 'baseline', 'build': 'build'},
          [Row(text, name, 'value', LOWER if name == 'idle' else HIGHER, digits=3) for name, (text, _) in PARTS.items()],
          [Contest('build against baseline', 'build', ('baseline',))]),
]


def one_run(args, name, folder):
    own = argparse.Namespace(**{**vars(args), 'build': folder, 'ringperf': str(folder / 'app/ringperf/ringperf')})
    with common.programs_of(folder):
        return PARTS[name][1](own)


def add_arguments(parser):
    parser.add_argument('--baseline', type=Path, required=True, metavar='DIR', help='the build folder of the other version')


def measure(args, found):
    if 'sdk' in args.parts:
        args.jobload = common.build_go('jobload', args.build)
    if 'disk' in args.parts or 'replicated' in args.parts:
        args.workqueue = common.build_go('workqueue', args.build)
    if 'tasks' in args.parts:
        args.sdk_python = common.install_sdk(args.build)
    folders = {'baseline': args.baseline.resolve(), 'build': args.build}
    for name, side in found.rounds([(name, side) for side in folders] for name in args.parts):
        found.wait_until_quiet()
        found.add(f'{name}-{side}', {'value': one_run(args, name, folders[side])})

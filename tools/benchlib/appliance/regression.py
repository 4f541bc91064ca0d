# SPDX-License-Identifier: Apache-2.0
"""Compares the rates of `tools/bench throughput` with those of an earlier version.

Large messages pass through a queue between two nodes, as in [Throughput of a queue](throughput.md). Two CPUs force **the
clients onto the shards' lcores**. The two versions take turns.
"""
import argparse
from pathlib import Path

from .. import common, throughput
from ..results import Target

TITLE = 'Throughput against an earlier version'
SECONDS = 1.5
LOADS = {name: throughput.ROWS[name][0] for name in throughput.QUEUES}
TARGETS = [Target(f'Gbit/s through {text} / the earlier version', name, 'gbit', '≥', 0.95, f'{name}-earlier')
           for name, text in LOADS.items()]
FIGURES = {(name + suffix, 'gbit'): f'Gbit/s through {text}{version}'
           for name, text in LOADS.items() for suffix, version in (('', ''), ('-earlier', ', earlier version'))}


def add_arguments(parser):
    parser.add_argument('--baseline', metavar='DIR', help='the release build of an earlier version, for the group regression')


def measure(args, found):
    if not args.baseline:
        raise common.Failed('the group regression needs a release build of an earlier version; name its folder with --baseline')
    common.require_programs({'etcdctl': 'etcd-client', 'openssl': 'openssl'})
    earlier = argparse.Namespace(**vars(args))
    earlier.ringperf = str(Path(args.baseline).resolve() / 'app/ringperf/ringperf')
    for _ in range(args.runs):
        for name, (size, tls) in throughput.QUEUES.items():
            found.wait_until_quiet()
            found.add(name, {'gbit': throughput.queue_rate(args, size, tls)})
            with common.programs_of(args.baseline):
                found.add(f'{name}-earlier', {'gbit': throughput.queue_rate(earlier, size, tls)})
    return [('earlier version', common.output_of(earlier.ringperf, '--version'))]

# SPDX-License-Identifier: Apache-2.0
"""Compares the latency and the rates of this build with those of another build, in alternating runs.

The set-ups are those of `tools/bench appliance`, `jobs` and `throughput`. The open loop offers more jobs than its workers can
take, and its figure is the rate that they reach.
"""
import argparse
import subprocess
from pathlib import Path

from . import common, job_rates, results, throughput
from .appliance import latency, queueing
from .results import Figure

OPEN_SERVICE_US, OPEN_LOAD_PERCENT = 50, 99


def open_loop_rate(args):
    point, = queueing.sweep(args, 'vhost', OPEN_SERVICE_US, [OPEN_LOAD_PERCENT])
    return point['achieved']


def sdk_rate(args):
    way = job_rates.WAYS['sdk']
    with job_rates.start(args, way) as server:
        return job_rates.one_run(args, job_rates.LOADS['small'], way, server, args.seconds)['rate']


def large_rate(args, checksum):
    # A version without the checksum refuses the option that turns it off.
    return throughput.queue_rate(args, 64 * throughput.KIB, tls=False, unchecked=args.has_checksum and not checksum)


# {measurement: (description, function)}
ROWS = {
    'idle': ('idle median across a DPDK link, µs', lambda args: latency.idle_latency(args, 'dpdk')['p50']),
    'nats': ('the same with idle kernel NATS clients, µs', lambda args: latency.idle_latency(args, 'nats')['p50']),
    'closed': ('highest rate in a closed loop, jobs per second', lambda args: latency.highest_rate(args, 'dpdk')),
    'open': (f'highest rate with {queueing.WORKERS} workers of {OPEN_SERVICE_US} µs in an open loop', open_loop_rate),
    'sdk': ('jobs per second with the Go SDK', sdk_rate),
    'unchecked': ('64 KiB messages without the checksum, Gbit/s', lambda args: large_rate(args, checksum=False)),
    'checked': ('64 KiB messages with the checksum, Gbit/s', lambda args: large_rate(args, checksum=True)),
}
SUMMARY = [Figure(f'{text}, {side}', name, side, reference)
           for text, name, reference in (('idle median with idle NATS clients / without', 'nats', 'idle'),
                                         ('64 KiB messages with the checksum / without', 'checked', 'unchecked'))
           for side in ('baseline', 'build')]


def arguments_for(args, folder):
    probe = [folder / 'app/ringpostd/ringpostd', '--links-checksum=false', '--dry-run']
    has_checksum = subprocess.run(probe, capture_output=True, check=False).returncode == 0
    return argparse.Namespace(**{**vars(args), 'build': folder, 'ringperf': str(folder / 'app/ringperf/ringperf'),
                                 'has_checksum': has_checksum})


def row(found, name):
    before, after = found.median(name, 'baseline'), found.median(name, 'build')
    ratio = results.number(after / before) if before and after else '-'
    return f'| {ROWS[name][0]} | {found.cell(name, "baseline")} | {found.cell(name, "build")} | {ratio} |'


def add_arguments(parser):
    results.add_arguments(parser, ROWS, runs=5)
    parser.add_argument('--baseline', type=Path, required=True, metavar='DIR', help='the build folder of the other version')


def run(args):
    common.require_programs({'etcdctl': 'etcd-client'})
    found = results.prepare(args)
    names = args.only or list(ROWS)
    if 'sdk' in names:
        args.jobload = common.build_go('jobload', args.build)
    sides = [('baseline', arguments_for(args, args.baseline.resolve())), ('build', arguments_for(args, args.build))]
    for _ in range(args.runs):
        for name in names:
            found.wait_until_quiet()
            for side, own in sides:
                if name == 'checked' and not own.has_checksum:
                    continue
                with common.programs_of(own.build):
                    found.add(name, {side: ROWS[name][1](own)})
        sides.reverse()
    lines = ['| | baseline | build | build / baseline |', '|---' * 4 + '|', *(row(found, name) for name in names)]
    return found.finish('compare', 'Two builds', lines, SUMMARY)

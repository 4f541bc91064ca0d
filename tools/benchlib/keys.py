# SPDX-License-Identifier: Apache-2.0
"""Compares the puts, reads and watch events of ordinary keys with those of etcd.

ringperf is the client of both servers, over four gRPC connections. Ringpost writes no log, and etcd keeps its log on tmpfs.
"""
import contextlib

from . import common, results, systems
from .results import Figure

# {name: (title, arguments of ringperf)}
MEASUREMENTS = {
    'put': ('puts', ['etcd-put', '--window', '16']),
    'range': ('reads of one key', ['etcd-range', '--window', '16']),
    'watch': ('events to 100 watchers', ['etcd-watch', '--window', '4']),
}
SUMMARY = [Figure(f'{title} per second: Ringpost / etcd', name + '-Ringpost', 'rate', name + '-etcd')
           for name, (title, _) in MEASUREMENTS.items()]


@contextlib.contextmanager
def ringpost(args):
    with systems.ringpost() as cluster:
        yield cluster.nodes[0].port


def add_arguments(parser):
    results.add_arguments(parser, MEASUREMENTS)


def run(args):
    found = results.prepare(args)
    names = args.only or list(MEASUREMENTS)
    servers = {'Ringpost': lambda: ringpost(args), 'etcd': systems.etcd}
    common.require_programs({'etcd': 'etcd-server', 'etcdctl': 'etcd-client'})
    for _ in range(args.runs):
        for server, start in servers.items():
            with start() as port:
                for name in names:
                    found.wait_until_quiet()
                    report = results.json_of([args.ringperf, *MEASUREMENTS[name][1], '--connections', 4, '--peer', '127.0.0.1',
                                              '--port', port, '--seconds', args.seconds, '--json'])
                    rate = report['units']['per_s'] if 'units' in report else report['rate']['achieved']
                    found.add(f'{name}-{server}', {'rate': rate, **results.percentiles(report)})
    lines = [__doc__.split('\n\n')[1].strip(), '', '| | server | per second | median, µs | p99, µs |', '|---|---|---|---|---|']
    lines += ['| %s | %s | %s |' % (MEASUREMENTS[name][0], server, ' | '.join(
        found.cell(f'{name}-{server}', figure) for figure in ('rate', 'p50', 'p99'))) for name in names for server in servers]
    return found.finish('keys', 'Ordinary keys, beside etcd', lines, SUMMARY,
                        [('etcd', common.output_of('etcd', '--version').splitlines()[0])])

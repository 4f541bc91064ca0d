# SPDX-License-Identifier: Apache-2.0
"""Compares Ringpost's TCP with the kernel's TCP and with raw Ethernet frames.

Each measurement runs two ringperf processes. Ringpost's TCP and raw frames use a memif or vhost/virtio-user
port. The kernel's TCP uses a veth pair between two temporary network namespaces, with and without busy polling.
iperf3 uses the same pair, with and without offloads. The measurements are interleaved, and each result is the
median of all runs.
"""
import json
import os
import statistics
import subprocess
import tempfile
import typing
from pathlib import Path

from . import common
from .common import CLIENT_ADDRESS, MEMIF, SERVER_ADDRESS, Failed, Quiet, Veth, border_of, near_ns, place, sh, stop


class Measurement(typing.NamedTuple):
    title: str
    transport: str             # ringperf's transport, or 'iperf3'
    devices: tuple = ()        # the server's and the client's device; empty means the veth pair
    more: tuple = ()           # options for both processes
    tests: str = 'rate,rr,bulk'
    offloads: bool = True      # whether the veth pair uses TSO, GSO and GRO
    busy_poll_us: int = 0      # the kernel's busy-poll time


VHOST = ('net_vhost0,iface={}', 'net_virtio_user0,path={}')
MEASUREMENTS = {
    'tcp-memif': Measurement('Ringpost TCP, memif', 'tcp', MEMIF),
    'tcp-memif-10k': Measurement('Ringpost TCP, memif, 10,000 connections', 'tcp', MEMIF,
                                 ('--connections', '10000'), 'bulk'),
    'raw-memif': Measurement('raw frames, memif', 'raw', MEMIF),
    'tcp-vhost': Measurement('Ringpost TCP, vhost/virtio-user', 'tcp', VHOST),
    'raw-vhost': Measurement('raw frames, vhost/virtio-user', 'raw', VHOST),
    'ktcp-veth': Measurement('kernel TCP, veth', 'ktcp'),
    'ktcp-veth-busy': Measurement('kernel TCP, veth, busy polling', 'ktcp', busy_poll_us=50),
    'iperf3-veth': Measurement('iperf3, veth', 'iperf3', tests='bulk'),
    'iperf3-veth-plain': Measurement('iperf3, veth without TSO, GSO, GRO', 'iperf3', tests='bulk', offloads=False),
    'iperf3-veth-busy': Measurement('iperf3, veth, busy polling', 'iperf3', tests='bulk', busy_poll_us=50),
}
# (description, numerator, denominator, figure, minimum ratio)
TARGETS = [
    ('request/reply p50: kernel / Ringpost, memif', 'ktcp-veth', 'tcp-memif', 'rr_p50', 4.0),
    ('request/reply p50: kernel busy polling / Ringpost, memif', 'ktcp-veth-busy', 'tcp-memif', 'rr_p50', 4.0),
    ('request/reply p50: kernel / Ringpost, vhost', 'ktcp-veth', 'tcp-vhost', 'rr_p50', 4.0),
    ('bulk goodput: Ringpost / raw frames with checksum, memif', 'tcp-memif', 'raw-memif', 'bulk', 0.6),
    ('bulk goodput: Ringpost / raw frames with checksum, vhost', 'tcp-vhost', 'raw-vhost', 'bulk', 0.5),
    ('bulk goodput: 10,000 connections / one, memif', 'tcp-memif-10k', 'tcp-memif', 'bulk', 0.8),
    ('bulk goodput: Ringpost, memif / iperf3 without offloads', 'tcp-memif', 'iperf3-veth-plain', 'bulk', 2.0),
]
# Each test is split into this many short tests, and the CPU distance is measured between them.
SLICES = 5


class BusyPolling:
    """A context in which the kernel's sockets busy-poll for `us` microseconds. The setting affects the whole host."""

    def __init__(self, us):
        self.us, self.old = us, {}

    def __enter__(self):
        for name in ('busy_poll', 'busy_read') if self.us else ():
            path = Path('/proc/sys/net/core') / name
            self.old[path] = path.read_text()
            path.write_text('%d\n' % self.us)

    def __exit__(self, *exception):
        for path, value in self.old.items():
            path.write_text(value)


def commands(args, name, folder, veth):
    """Returns the command lines of the server and the client."""
    m = MEASUREMENTS[name]
    options = ['--transport', m.transport, '--idle', args.idle, *m.more]
    ends = [[args.ringperf, 'transport', '--serve', *options, '--sessions', '1'],
            [args.ringperf, 'transport', *options, '--test', m.tests, '--peer', SERVER_ADDRESS, '--json', '--seconds',
             '%g' % (args.seconds / SLICES), '--repeat', str(SLICES), '--warmup-ms', '50']]
    if args.idle == 'poll' and len(os.sched_getaffinity(0)) > 1:
        ends[1] += ['--near', '0']
    ends[0] += ['--ipv4', SERVER_ADDRESS + '/24']
    ends[1] += ['--ipv4', CLIENT_ADDRESS + '/24']
    if m.devices:
        socket = os.path.join(folder, name)
        for end, device in zip(ends, m.devices):
            end += ['--device', device.format(socket)]
    else:
        ends = [veth.inside(i) + e for i, e in enumerate(ends)]
    return ends


def measure_iperf3(args, name, veth):
    """Runs a single iperf3 stream in short tests, as ringperf does, with each process on its own CPU."""
    tests, near = [], near_ns(args)
    for _ in range(SLICES):
        pinned = [['taskset', '-c', cpu] if len(os.sched_getaffinity(0)) > 1 else [] for cpu in '01']
        server = subprocess.Popen([*veth.inside(0), *pinned[0], 'iperf3', '-s', '-1', '--forceflush'],
                                  stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
        try:
            while 'listening' not in (line := server.stdout.readline()):
                if not line:
                    raise Failed('%s: the server did not start' % name)
            out = sh(*veth.inside(1), *pinned[1], 'iperf3', '-c', SERVER_ADDRESS, '-J', '-t',
                     str(max(1, round(args.seconds / SLICES))))
        finally:
            stop(server)
        after = near_ns(args)
        tests.append({'test': 'bulk', 'near_ns': [near, after],
                      'goodput_bit_per_s': json.loads(out)['end']['sum_received']['bits_per_second']})
        near = after
    return {'tests': tests}


def measure(args, name, folder, veth):
    """Runs one measurement once and returns the client's report."""
    m = MEASUREMENTS[name]
    if not m.devices:
        veth.offloads(m.offloads)
    with BusyPolling(m.busy_poll_us):
        if m.transport == 'iperf3':
            return measure_iperf3(args, name, veth)
        return measure_ringperf(args, name, folder, veth)


def measure_ringperf(args, name, folder, veth):
    server_words, client_words = commands(args, name, folder, veth)
    server = subprocess.Popen(server_words, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)
    client = None
    try:
        if server.stdout.readline() != 'ready\n':
            raise Failed('%s: the server did not start: %s' % (name, stop(server)[1].strip()))
        client = subprocess.Popen(client_words, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)
        try:
            out, err = client.communicate(timeout=90 + 10 * args.seconds)
        except subprocess.TimeoutExpired:
            raise Failed('%s: the client did not exit' % name) from None
        if client.returncode != 0:
            raise Failed('%s: the client exited with status %d: %s%s' % (name, client.returncode, out, err))
        server.wait(timeout=20)
    except subprocess.TimeoutExpired:
        raise Failed('%s: the server did not exit' % name) from None
    finally:
        for process in (client, server):
            if process:
                stop(process)
    return json.loads(out)


def samples(reports):
    """Yields the figures of each short test, with the CPU distances before and after the test."""
    for report in reports:
        for t in report['tests']:
            if t['test'] == 'rate':
                f = {'rate': t['messages_per_s'] / 1e6}
            elif t['test'] == 'bulk':
                f = {'bulk': t['goodput_bit_per_s'] / 1e9}
            else:
                f = {'rr_' + p: t['rtt_us'][p] for p in ('p50', 'p99', 'p99.9') if p in t['rtt_us']}
            yield f, t.get('near_ns', [0, 0])


def border(results):
    return border_of(ns for reports in results.values() for _, near in samples(reports) for ns in near)


def figures(results):
    """Groups the samples as {(measurement, CPU class): {figure: [values]}}."""
    limit, found = border(results), {}
    for name, reports in results.items():
        for f, near in samples(reports):
            where = place(near, limit)
            if where is not None:
                values = found.setdefault((name, where), {})
                for key, value in f.items():
                    values.setdefault(key, []).append(value)
    return found


def show_run(args, number, name, report):
    values = {}
    for f, near in samples([report]):
        for key, value in f.items():
            values.setdefault(key, []).append(value)
        values.setdefault('near_ns', []).append(near[0])
    print('run %d of %d, %-17s %s' % (number + 1, args.runs, name, '  '.join(
        '%s %.2f' % (k, statistics.median(values[k]))
        for k in ('rate', 'rr_p50', 'rr_p99.9', 'bulk', 'near_ns') if k in values)), flush=True)


def run_all(args, names):
    results = {name: [] for name in names}
    quiet = Quiet()
    with tempfile.TemporaryDirectory(prefix='rpbench-') as folder:
        veth = Veth()
        try:
            if any(not MEASUREMENTS[name].devices for name in names):
                veth.__enter__()
            for number in range(args.runs):
                for name in names:
                    quiet.wait()
                    report = measure(args, name, folder, veth)
                    results[name].append(report)
                    show_run(args, number, name, report)
        finally:
            veth.__exit__()
    return results, quiet.busy_runs


def machine(args, results, busy_runs):
    """Describes the conditions of the run."""
    pages = {r['hugepages'] for rs in results.values() for r in rs if 'hugepages' in r}
    return common.facts_of(args, 'tcp', pages, busy_runs, sum(len(r) for r in results.values()))


def medians(found):
    return {k: {key: statistics.median(v) for key, v in values.items()} for k, values in found.items()}


def classes(found):
    return sorted({where for _, where in found}, reverse=True)


def ratios(middle):
    """Yields (description, CPU class, ratio, target, whether reached) for each target that was measured."""
    for text, over, under, key, target in TARGETS:
        for where in classes(middle):
            a, b = middle.get((over, where), {}), middle.get((under, where), {})
            if key in a and key in b:
                value = a[key] / b[key]
                yield text, where, value, target, value >= target


def cell(values, middle, key, form):
    if key not in values:
        return '-'
    text = form % middle[key]
    if key in ('rr_p99', 'rr_p99.9'):
        return text
    return '%s (%s–%s)' % (text, form % min(values[key]), form % max(values[key]))


def page(facts, results, found, middle):
    limit = border(results)
    lines = common.facts_table(facts, limit)
    lines += ['', '| | CPUs | 64 B one way, M messages/s | 64 B request/reply p50, µs | p99 | p99.9 | bulk, Gbit/s |',
              '|---|---|---|---|---|---|---|']
    for where in classes(found):
        for name in results:
            if (name, where) not in found:
                continue
            v, m = found[name, where], middle[name, where]
            lines.append('| %s | %s | %s | %s | %s | %s | %s |' % (
                MEASUREMENTS[name].title, where or '-', cell(v, m, 'rate', '%.2f'), cell(v, m, 'rr_p50', '%.2f'),
                cell(v, m, 'rr_p99', '%.2f'), cell(v, m, 'rr_p99.9', '%.1f'), cell(v, m, 'bulk', '%.1f')))
    lines += ['', '| ratio of medians | CPUs | measured | target | |', '|---|---|---|---|---|']
    for text, where, value, target, good in ratios(middle):
        lines.append('| %s | %s | %.2f | ≥ %.1f | %s |' % (
            text, where or '-', value, target, 'reached' if good else 'not reached'))
    return '\n'.join(lines) + '\n'


def add_arguments(parser):
    common.add_run_arguments(parser, MEASUREMENTS, runs=5)
    parser.add_argument('--idle', choices=['poll', 'adaptive'], default='poll', help="ringperf's idle policy (default poll)")
    parser.add_argument('--ringperf', metavar='PATH', help='use this ringperf from a build folder instead of building one')


def run(args):
    common.require_root()
    common.require_programs({'ip': 'iproute2', 'ethtool': 'ethtool', 'iperf3': 'iperf3', 'taskset': 'util-linux'})
    args.ringperf = common.find_ringperf(args)
    results, busy_runs = run_all(args, args.only or list(MEASUREMENTS))
    found = figures(results)
    middle = medians(found)
    facts = machine(args, results, busy_runs)
    common.report(args, page(facts, results, found, middle))
    if args.json:
        Path(args.json).write_text(json.dumps({'machine': dict(facts), 'results': results}, indent=1) + '\n')
    measured = list(ratios(middle))
    missing = {t[0] for t in TARGETS} - {r[0] for r in measured}
    return 1 if args.check and (missing or not all(r[-1] for r in measured)) else 0

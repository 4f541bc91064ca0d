# SPDX-License-Identifier: Apache-2.0
"""Compares Ringpost's queues with other ways to carry messages.

One-way and request/reply traffic through queues, over memif and kernel sockets, is compared with raw frames,
unary gRPC calls and a nats-server. The puts, ranges and watch events of ringpostd are compared with those of etcd,
using the same client. The measurements are interleaved, and each result is the median of all runs.
"""
import argparse
import contextlib
import json
import os
import shutil
import socket
import statistics
import subprocess
import sys
import tempfile
import time
import typing
from pathlib import Path

from ports import free_port

from . import common


class Measurement(typing.NamedTuple):
    title: str
    kind: str                # memif or veth: two ringperfs; raw: raw frames; nats, etcd or ringpost: that server
    mode: str
    more: tuple = ()         # options for both processes
    needs: str = ''          # a program without which the measurement is skipped
    rate: float = 1e6        # the unit in which the rate is shown


ETCD = ('--connections', '4', '--window', '16', '--keys', '10000')
WATCH = ('--connections', '4', '--window', '4', '--watchers', '100')
WARM = ('--warmup-ms', '2500')
MEASUREMENTS = {
    'deliver-memif': Measurement('one way through a queue, Ringpost TCP, memif', 'memif', 'deliver'),
    'deliver-ktcp': Measurement('one way through a queue, kernel TCP, veth', 'veth', 'deliver'),
    'grpc-veth': Measurement('gRPC unary, veth', 'veth', 'grpc', ('--window', '1024')),
    'grpc-ordered': Measurement('gRPC unary, one call at a time, veth', 'veth', 'grpc', ('--window', '1')),
    'deliver-10': Measurement('one way over 10 queues, memif', 'memif', 'deliver', ('--queues', '10', *WARM)),
    'deliver-10k': Measurement('one way over 10,000 queues, memif', 'memif', 'deliver', ('--queues', '10000', *WARM)),
    'deliver-10k-open': Measurement('one way over 10 queues, 10,000 streams open, memif', 'memif', 'deliver',
                                    ('--queues', '10000', '--busy', '10', *WARM)),
    'nats': Measurement('nats-server, one way', 'nats', 'nats', needs='nats-server'),
    'raw': Measurement('raw frames, memif', 'raw', 'rr'),
    'rr-memif': Measurement('request/reply through two queues, Ringpost TCP, memif', 'memif', 'rr'),
    'rr-ktcp': Measurement('request/reply through two queues, kernel TCP, veth', 'veth', 'rr'),
    'rr-nats': Measurement('request/reply through a nats-server', 'nats', 'nats-rr', needs='nats-server'),
    'put-ringpost': Measurement('puts, ringpostd in memory', 'ringpost', 'etcd-put', ETCD, rate=1e3),
    'put-etcd': Measurement('puts, etcd-server on tmpfs', 'etcd', 'etcd-put', ETCD, 'etcd', 1e3),
    'range-ringpost': Measurement('ranges, ringpostd in memory', 'ringpost', 'etcd-range', ETCD, rate=1e3),
    'range-etcd': Measurement('ranges, etcd-server on tmpfs', 'etcd', 'etcd-range', ETCD, 'etcd', 1e3),
    'watch-ringpost': Measurement('events to 100 watchers, ringpostd in memory', 'ringpost', 'etcd-watch', WATCH, rate=1e3),
    'watch-etcd': Measurement('events to 100 watchers, etcd-server on tmpfs', 'etcd', 'etcd-watch', WATCH, 'etcd', 1e3),
}


def over(a, b):
    return a / b


# (description, inputs as (measurement, figure), function of the inputs, comparison, bound)
TARGETS = [
    ('one way through a queue, 64 B, memif, M messages/s', (('deliver-memif', 'rate'),), lambda a: a, '≥', 3.0),
    ('one way through a queue, 64 B: memif / gRPC unary', (('deliver-memif', 'rate'), ('grpc-veth', 'rate')), over, '≥', 20.0),
    ('the same, one call at a time', (('deliver-memif', 'rate'), ('grpc-ordered', 'rate')), over, '≥', 20.0),
    ('one way through a queue, 64 B: memif / kernel TCP', (('deliver-memif', 'rate'), ('deliver-ktcp', 'rate')), over, '≥', 5.0),
    ('one way: 10,000 streams open, 10 busy / 10', (('deliver-10k-open', 'rate'), ('deliver-10', 'rate')), over, '≥', 0.8),
    ('one way: 10,000 streams, all busy / 10', (('deliver-10k', 'rate'), ('deliver-10', 'rate')), over, '≥', 0.8),
    ('request/reply p50: queues minus raw frames, µs', (('rr-memif', 'p50'), ('raw', 'p50')), lambda a, b: a - b, '≤', 2.5),
    ('request/reply p50: kernel TCP / memif', (('rr-ktcp', 'p50'), ('rr-memif', 'p50')), over, '≥', 4.0),
    ('request/reply p50: nats-server / memif', (('rr-nats', 'p50'), ('rr-memif', 'p50')), over, '≥', 5.0),
] + [row for what, name in (('puts', 'put'), ('ranges', 'range'), ('events', 'watch')) for row in (
    (f'{what} per second: Ringpost / etcd-server', ((f'{name}-ringpost', 'rate'), (f'{name}-etcd', 'rate')), over, '≥', 3.0),
    (f'{what}, p99: etcd-server / Ringpost', ((f'{name}-etcd', 'p99'), (f'{name}-ringpost', 'p99')), over, '≥', 1.0))]


@contextlib.contextmanager
def program(words, **more):
    p = subprocess.Popen(words, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True, **more)
    try:
        yield p
    finally:
        common.stop(p)


@contextlib.contextmanager
def listening(words, port, **more):
    """Starts a server and enters the context once the server accepts connections."""
    with open(os.devnull, 'wb') as null:
        p = subprocess.Popen(words, stdout=null, stderr=null, **more)
    try:
        end = time.monotonic() + 20
        while True:
            with contextlib.suppress(OSError):
                socket.create_connection(('127.0.0.1', port), timeout=1).close()
                break
            if p.poll() is not None or time.monotonic() > end:
                raise common.Failed('%s did not start' % words[0])
            time.sleep(0.05)
        yield p
    finally:
        common.stop(p)


def client(args, words, name):
    r = subprocess.run([args.ringperf, *words], capture_output=True, text=True, timeout=120, check=False)
    if r.returncode not in (0, 1) or not r.stdout.startswith('{'):
        raise common.Failed('%s: %s%s' % (name, r.stdout, r.stderr))
    value = json.loads(r.stdout)
    if value.get('rate', {}).get('wrong', 0) > 0 or value.get('rate', {}).get('done', 1) == 0:
        raise common.Failed('%s: responses were wrong or missing: %s' % (name, value['rate']))
    if not value.get('good', True):
        print('%s: the run did not pass: %s %s' % (name, json.dumps(value.get('rate')), r.stderr.strip()), flush=True)
    return value


def run_words(args, m, *more):
    words = ['run', m.mode, '--json', '--seconds', '%g' % args.seconds, *more]
    if '--warmup-ms' not in m.more:
        words += ['--warmup-ms', '300']
    return words + list(m.more)


def with_ringperf(args, name, folder, veth):
    """Runs a ringperf server and client over a memif port or between two network namespaces."""
    m = MEASUREMENTS[name]
    idle = ['--idle', args.idle]
    ends = []
    for i, role in enumerate(('server', 'client')):
        ours, peer = '10.77.0.%d' % (i + 1), '10.77.0.%d' % (2 - i)
        words = ['--ipv4', ours + ('/24' if m.kind != 'veth' or m.mode != 'grpc' else ''), '--peer', peer]
        if m.kind == 'memif':
            words = ['--device', 'net_memif0,role=%s,socket-abstract=no,socket=%s' % (role, os.path.join(folder, name)),
                     *words]
        ends.append(words)
    inside = veth.inside if m.kind == 'veth' else lambda end: []
    with program([*inside(0), args.ringperf, 'run', m.mode, '--serve', *idle, *ends[0], *m.more]) as server:
        if server.stdout.readline() != 'ready\n':
            raise common.Failed('%s: the server did not start: %s' % (name, common.stop(server)[1].strip()))
        words = [*inside(1), args.ringperf, *run_words(args, m, *idle, *ends[1])]
        return client(argparse.Namespace(ringperf=words[0]), words[1:], name)


def raw(args, name, folder):
    """Measures the round trip of raw frames, the baseline for request/reply."""
    devices = [d.format(os.path.join(folder, name)) for d in common.MEMIF]
    options = ['--transport', 'raw', '--idle', args.idle]
    with program([args.ringperf, 'server', *options, '--sessions', '1', '--device', devices[0]]) as server:
        server.stdout.readline()
        v = client(args, ['client', *options, '--device', devices[1], '--test', 'rr', '--json', '--seconds',
                          '%g' % args.seconds], name)
    return {'hugepages': v['hugepages'], 'rr': v['tests'][0]}


def with_nats(args, name, folder):
    """Runs both ringperf processes through a nats-server on loopback. They sleep when idle, so that the server gets a
    CPU."""
    m, port = MEASUREMENTS[name], free_port()
    to = ['--peer', '127.0.0.1', '--port', str(port), '--idle', 'adaptive', '--idle-spin-us', '0']
    with listening(['nats-server', '-a', '127.0.0.1', '-p', str(port)], port, cwd=folder):
        with program([args.ringperf, 'run', m.mode, '--serve', *to]) as server:
            if server.stdout.readline() != 'ready\n':
                raise common.Failed('%s: the subscriber did not start' % name)
            time.sleep(1)
            return client(args, run_words(args, m, *to), name)


def with_etcd(args, name, folder):
    m, port = MEASUREMENTS[name], free_port()
    if m.kind == 'ringpost':
        words = [str(Path(args.ringperf).parents[1] / 'ringpostd' / 'ringpostd'), '--listen-client-urls',
                 'http://127.0.0.1:%d' % port, '--dpdk-hugepages', 'off']
    else:
        peer = 'http://127.0.0.1:%d' % free_port()
        url = 'http://127.0.0.1:%d' % port
        words = ['etcd', '--data-dir', os.path.join(folder, name), '--listen-client-urls', url, '--advertise-client-urls',
                 url, '--listen-peer-urls', peer, '--initial-advertise-peer-urls', peer, '--initial-cluster',
                 'default=' + peer]
    with listening(words, port, cwd=folder):
        time.sleep(1)
        v = client(args, run_words(args, m, '--peer', '127.0.0.1', '--port', str(port), '--connect-s', '30'), name)
    shutil.rmtree(os.path.join(folder, name), ignore_errors=True)
    return v


def measure(args, name, folder, veth):
    kind = MEASUREMENTS[name].kind
    if kind in ('memif', 'veth'):
        return with_ringperf(args, name, folder, veth)
    return {'raw': raw, 'nats': with_nats, 'etcd': with_etcd, 'ringpost': with_etcd}[kind](args, name, folder)


def figures_of(name, report):
    if 'rr' in report:
        return {'rate': report['rr']['messages_per_s'] / 1e6, 'p50': report['rr']['rtt_us']['p50'],
                'p99': report['rr']['rtt_us']['p99']}
    rate = report['units']['per_s'] if 'units' in report else report['rate']['achieved']
    h = report['latency_us']['corrected']
    return {'rate': rate / MEASUREMENTS[name].rate, 'p50': h['p50'], 'p99': h['p99']}


def run_all(args, names):
    """Returns {name: [(figures, [CPU distance before, after], report)]} and the number of runs on a busy machine."""
    results, quiet = {name: [] for name in names}, common.Quiet()
    shm = '/dev/shm' if os.path.isdir('/dev/shm') else None
    with tempfile.TemporaryDirectory(prefix='rpbench-', dir=shm) as folder:
        veth = common.Veth()
        try:
            if any(MEASUREMENTS[name].kind == 'veth' for name in names):
                veth.__enter__()
            for number in range(args.runs):
                for name in names:
                    if not args.smoke:
                        quiet.wait()
                    near = [common.near_ns(args)]
                    report = measure(args, name, folder, veth)
                    near.append(common.near_ns(args))
                    figures = figures_of(name, report)
                    results[name].append((figures, near, report))
                    print('run %d of %d, %-15s %s' % (number + 1, args.runs, name, '  '.join(
                        '%s %.2f' % item for item in figures.items())), flush=True)
        finally:
            veth.__exit__()
    return results, quiet.busy_runs


def medians(results):
    """Returns {(name, CPU class): {figure: (median, minimum, maximum)}} and the border between the classes."""
    limit = common.border_of(ns for runs in results.values() for _, near, _ in runs for ns in near)
    found = {}
    for name, runs in results.items():
        # The CPU distance hardly matters with an external server and blocking clients.
        free = MEASUREMENTS[name].kind in ('nats', 'etcd', 'ringpost')
        for f, near, _ in runs:
            where = '' if free else common.place(near, limit)
            for key, value in f.items() if where is not None else ():
                found.setdefault((name, where), {}).setdefault(key, []).append(value)
    return {k: {key: (statistics.median(v), min(v), max(v)) for key, v in values.items()}
            for k, values in found.items()}, limit


def targets(middle):
    """Yields (description, CPU class, value, comparison, bound, whether reached) for each measured target."""
    for what, parts, how, sign, bound in TARGETS:
        for where in sorted({w for _, w in middle}, reverse=True):
            found = [middle.get((name, where)) or middle.get((name, '')) for name, _ in parts]
            if not all(found) or (where and not any((name, where) in middle for name, _ in parts)):
                continue
            if not where and any((name, '') not in middle for name, _ in parts):
                continue
            value = how(*(f[figure][0] for f, (_, figure) in zip(found, parts)))
            yield what, where, value, sign, bound, value >= bound if sign == '≥' else value <= bound


def page(facts, middle, limit):
    lines = common.facts_table(facts, limit)
    lines += ['', '| | CPUs | per second | p50, µs | p99, µs |', '|---|---|---|---|---|']
    for where in sorted({w for _, w in middle}, reverse=True):
        for name, m in MEASUREMENTS.items():
            f = middle.get((name, where))
            if f:
                unit = ' M' if m.rate == 1e6 else ' k'
                lines.append('| %s | %s | %.3f%s (%.3f–%.3f) | %.2f (%.2f–%.2f) | %.2f |' % (
                    m.title, where or '-', f['rate'][0], unit, *f['rate'][1:], *f['p50'], f['p99'][0]))
    lines += ['', '| comparison of medians | CPUs | measured | target | |', '|---|---|---|---|---|']
    for what, where, value, sign, bound, good in targets(middle):
        lines.append('| %s | %s | %.2f | %s %.1f | %s |' % (what, where or '-', value, sign, bound,
                                                          'reached' if good else 'not reached'))
    return '\n'.join(lines) + '\n'


def add_arguments(parser):
    common.add_ringperf_arguments(parser, MEASUREMENTS)
    parser.add_argument('--smoke', action='store_true', help='only check that the benchmark works, with one short run')


def available(names):
    """Returns the measurements whose programs are installed, and reports the missing programs."""
    missing = sorted({MEASUREMENTS[n].needs for n in names if MEASUREMENTS[n].needs
                      and not shutil.which(MEASUREMENTS[n].needs)})
    if missing:
        print('bench messages: not installed, so skipped: %s' % ', '.join(missing), file=sys.stderr)
    return [n for n in names if MEASUREMENTS[n].needs not in missing]


def run(args):
    if args.smoke:
        args.runs, args.seconds, args.idle = 1, 0.2, 'adaptive'
    common.require_root()
    args.ringperf = common.find_ringperf(args)
    results, busy_runs = run_all(args, available(args.only or list(MEASUREMENTS)))
    middle, limit = medians(results)
    pages = {r['machine']['hugepages'] for n, runs in results.items() for _, _, r in runs
             if MEASUREMENTS[n].kind == 'memif'}
    facts = common.facts_of(args, 'messages', pages, busy_runs, sum(len(t) for t in results.values()))
    common.report(args, page(facts, middle, limit))
    if args.json:
        Path(args.json).write_text(json.dumps({'machine': dict(facts), 'results': {
            n: [{'near_ns': near, 'report': r} for _, near, r in runs] for n, runs in results.items()}}, indent=1) + '\n')
    reached = list(targets(middle))
    missing = {t[0] for t in TARGETS} - {t[0] for t in reached}
    return 1 if args.check and (missing or not all(t[-1] for t in reached)) else 0

# SPDX-License-Identifier: Apache-2.0
"""Compares Raft mode with etcd: writes and linearizable reads.

Each cluster has three members on this host, with their data in the same temporary folder. etcd's Go client keeps 255
requests with values of 64 bytes in flight, spread over the members. The servers and the client share the CPUs. Set
TMPDIR to choose the disk.
"""
import contextlib
import json
import statistics
import subprocess
import tempfile
import time

from harness import toolchains
from harness.ports import free_port

from . import common

# The name of each measurement, and the least ratio to etcd that --check accepts.
MEASUREMENTS = {'put': ('writes', 2), 'get': ('linearizable reads', 1)}


def add_arguments(parser):
    common.add_run_arguments(parser, MEASUREMENTS, 3)
    parser.set_defaults(seconds=3)
    parser.add_argument('--ringpostd', help='the daemon to measure (default: the release build)')


@contextlib.contextmanager
def cluster(program):
    """Starts three members from etcd's flags, which both servers take, and yields the endpoints."""
    clients, peers = ([f'http://127.0.0.1:{free_port()}' for _ in range(3)] for _ in range(2))
    members = ','.join(f'n{i}={url}' for i, url in enumerate(peers))
    with tempfile.TemporaryDirectory() as folder:
        servers = [subprocess.Popen([
            program, f'--name=n{i}', f'--data-dir={folder}/{i}', f'--initial-cluster={members}',
            f'--listen-peer-urls={peers[i]}', f'--initial-advertise-peer-urls={peers[i]}',
            f'--listen-client-urls={clients[i]}', f'--advertise-client-urls={clients[i]}',
            *([] if program == 'etcd' else [f'--links-listen={free_port()}'])],
            stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) for i in range(3)]
        try:
            end = time.monotonic() + 60
            while subprocess.run(['etcdctl', '--endpoints', ','.join(clients), 'endpoint', 'health'],
                                 capture_output=True, check=False).returncode != 0:
                if time.monotonic() > end:
                    raise common.Failed(f'the members of {program} do not become healthy')
            yield ','.join(clients)
        finally:
            for server in servers:
                server.kill()
                server.wait()


def run(args):
    common.require_programs({'etcd': 'etcd-server', 'etcdctl': 'etcd-client'})
    programs = {'Ringpost': args.ringpostd or str(common.build() / 'app/ringpostd/ringpostd'), 'etcd': 'etcd'}
    names, rates, quiet = args.only or list(MEASUREMENTS), {}, common.Quiet()
    client = toolchains.go_build('test/integration/raft/client')
    for _ in range(args.runs):
        for server, program in programs.items():
            with cluster(program) as endpoints:
                for name in names:
                    quiet.wait()
                    rate = float(common.sh(client, name, endpoints, str(args.seconds)))
                    rates.setdefault(name, {}).setdefault(server, []).append(rate)
    lines = ['# Raft mode, beside etcd', '', '`tools/bench raft` wrote this page.', '', __doc__.split('\n\n')[1].strip(), '',
             '| per second, median | Ringpost | etcd | ratio | target |', '|---|---|---|---|---|']
    missed = False
    for name in names:
        (title, target), (ours, theirs) = MEASUREMENTS[name], map(statistics.median, rates[name].values())
        lines.append(f'| {title} | {ours:.0f} | {theirs:.0f} | {ours / theirs:.2f} | {target} |')
        missed |= ours < target * theirs
    facts = common.facts_of(args, 'raft', None, quiet.busy_runs, 2 * args.runs * len(names))
    facts.append(('etcd', common.output_of('etcd', '--version').splitlines()[0]))
    common.report(args, '\n'.join(lines + [''] + common.facts_table(facts, None)) + '\n')
    if args.json:
        with open(args.json, 'w', encoding='utf-8') as f:
            json.dump(rates, f, indent=1)
    return int(args.check and missed)

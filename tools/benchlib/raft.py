# SPDX-License-Identifier: Apache-2.0
"""Compares Raft mode with etcd: writes and linearizable reads.

Each cluster has three members, which share one machine and one disk. etcd's Go client keeps 255 requests with values of
64 bytes in flight, spread over the members.
"""
import contextlib
import subprocess
import tempfile
import time

from harness import toolchains
from harness.ports import free_port

from . import common, results

MEASUREMENTS = {'put': 'writes', 'get': 'linearizable reads'}


def add_arguments(parser):
    results.add_arguments(parser, MEASUREMENTS, seconds=3)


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
    found = results.prepare(args)
    programs = {'Ringpost': str(args.build / 'app/ringpostd/ringpostd'), 'etcd': 'etcd'}
    names = args.only or list(MEASUREMENTS)
    client = toolchains.go_build('test/integration/raft/client')
    for _ in range(args.runs):
        for server, program in programs.items():
            with cluster(program) as endpoints:
                for name in names:
                    found.wait_until_quiet()
                    found.add(server, {name: float(common.sh(client, name, endpoints, str(args.seconds)))})
    lines = [__doc__.split('\n\n')[1], '', '| per second | Ringpost | etcd | ratio |', '|---|---|---|---|']
    for name in names:
        ratio = found.value(results.Figure('', 'Ringpost', name, 'etcd'))
        lines.append(f'| {MEASUREMENTS[name]} | {found.cell("Ringpost", name)} | {found.cell("etcd", name)} | {ratio} |')
    return found.finish('raft', 'Raft mode, beside etcd', lines,
                        facts=[('etcd', common.output_of('etcd', '--version').splitlines()[0])])

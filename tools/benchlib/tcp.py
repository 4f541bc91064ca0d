# SPDX-License-Identifier: Apache-2.0
"""Compares Ringpost's TCP on a DPDK link with the kernel's TCP, without queues."""
import tempfile
from pathlib import Path

from . import common, results
from .common import CLIENT_ADDRESS, SERVER_ADDRESS
from .embedded import cpu_of
from .tables import HIGHER, LOWER, Contest, Row, Table

SECONDS = 1
ECHO_BYTES, WRITE_BYTES = 64, 65536
PORT = 7118

METHOD = """Two processes have one core each, and use one TCP connection without any queue.
The DPDK link has `ringperf` with Ringpost's own TCP, and the kernel's TCP crosses a veth pair.
Both links have TSO, and the bulk transfer reads every byte at both ends.

The kernel gets its best figure from a small program that has one plain socket, and no code of Ringpost.
That program polls for the round trip, and its bulk rate is the better of polling and blocking.
iperf3 checks that program's rate, with less work, because it does not read its data.
The last column is the transport that Ringpost's links use on kernel sockets, which adds epoll and mbufs."""
COLUMNS = {'dpdk': 'DPDK link', 'kernel': 'kernel sockets', 'iperf3': 'iperf3', 'ktcp': "Ringpost's kernel transport"}
TABLES = [
    Table('TCP alone', METHOD, COLUMNS,
          [Row('median round trip of 64 bytes, µs', 'tcp', 'p50', LOWER), Row('bulk transfer, Gbit/s', 'tcp', 'gbit', HIGHER)],
          [Contest('DPDK against kernel sockets', 'dpdk', ('kernel', 'iperf3', 'ktcp'))]),
]


def one_run(args, veth, link, mode, *client_options):
    """Runs a mode of ringperf between two new processes, and returns the client's report."""
    server, client = ([*veth.inside(end), args.ringperf, *mode, '--idle=poll', f'--cpu={cpu_of(end)}', f'--ipv4={address}/24']
                      for end, address in enumerate((SERVER_ADDRESS, CLIENT_ADDRESS)))
    with tempfile.TemporaryDirectory(prefix='rpbench-') as folder:
        if link == 'dpdk':
            server += ['--device', f'net_vhost0,iface={folder}/s']
            client += ['--device', f'net_virtio_user0,path={folder}/s']
        with results.reporting([*server, '--serve']) as process:
            process.stdout.readline()
            return results.json_of([*client, *client_options, '--peer', SERVER_ADDRESS, '--seconds', args.seconds,
                                    '--warmup-ms', 200, '--cool-ms', 0, '--json'])


def with_ringperf(args, veth, link):
    echo = one_run(args, veth, link, ['tcp-rr'], '--size', ECHO_BYTES)
    bulk = one_run(args, veth, link, ['tcp-stream', '--sum'], '--size', WRITE_BYTES)
    return {'p50': echo['latency_us']['raw']['p50'], 'gbit': bulk['rate']['achieved'] * WRITE_BYTES * 8 / 1e9}


def between_ends(veth, server_words, client_words):
    """Runs a server, which prints a line when it listens, and returns the JSON of its client."""
    server, client = ([*veth.inside(end), 'taskset', '-c', cpu_of(end), *words]
                      for end, words in enumerate((server_words, client_words)))
    with results.reporting(server) as process:
        process.stdout.readline()
        return results.json_of(client)


def with_plain_socket(args, veth, link):
    def run(waiting, server_mode, client_mode, size):
        program, words = [args.plain_socket, waiting], [SERVER_ADDRESS, PORT, size]
        return between_ends(veth, [*program, server_mode, *words], [*program, client_mode, *words, args.seconds])

    return {'p50': run('poll', 'echo', 'round-trip', ECHO_BYTES)['p50'],
            'gbit': max(run(waiting, 'discard', 'stream', WRITE_BYTES)['gbit'] for waiting in ('poll', 'block'))}


def with_iperf3(args, veth, link):
    report = between_ends(veth, ['iperf3', '--server', '--one-off', '--forceflush'],
                          ['iperf3', '--client', SERVER_ADDRESS, '--time', max(1, round(args.seconds)), '--json'])
    if 'error' in report:
        raise common.Failed(f'iperf3 has failed: {report["error"]}')
    return {'gbit': report['end']['sum_received']['bits_per_second'] / 1e9}


PROGRAMS = {'dpdk': with_ringperf, 'kernel': with_plain_socket, 'iperf3': with_iperf3, 'ktcp': with_ringperf}


def measure(args, found):
    common.require_root()
    common.require_programs({'ip': 'iproute2', 'iperf3': 'iperf3'})
    args.plain_socket = args.build / 'plain_socket'
    common.sh('cc', '-O3', '-march=native', str(Path(__file__).with_name('plain_socket.c')), '-o', str(args.plain_socket))
    with common.Veth() as veth:
        for link in found.rounds([list(COLUMNS)]):
            found.wait_until_quiet()
            found.add(f'tcp-{link}', PROGRAMS[link](args, veth, link))

# SPDX-License-Identifier: Apache-2.0
"""Measures jobs with large bodies, against core request/reply on nats-server.

A Go worker echoes each job, with 64 jobs of 64 KiB or 16 jobs of 1 MB in flight. Ringpost's clients use the SDK, and those of
nats-server use nats.go. The port is `net_af_packet` on a veth pair, which runs the client's TCP on the node's thread. The
port's rate therefore does not predict the rate with a NIC. The count of copies omits the port's driver.
"""
import contextlib
import tempfile
from pathlib import Path

from harness.namespaces import Namespace

from .. import common, copies, engine, results, systems
from ..results import Figure

TITLE = 'Jobs with large bodies'
SECONDS = 1.5
MB = 1_000_000
SERVER_ADDRESS, CLIENT_ADDRESS, LOOPBACK = '10.77.0.1', '10.77.0.9', '127.0.0.1'
NATS_PORT = 4222
# A function other than memcpy that stores less than this share of the bodies is listed, but not counted.
INLINE_SHARE_MIN = 0.05
LISTED_SHARE_MIN = 0.005
# The node must copy each body once, so a lower count is a fault of the measurement.
SEEN_COPIES_MIN = 0.95

# {load: (description, bytes, jobs in flight)}
LOADS = {'64k': ('64 KiB', 65536, 64), '1m': ('1 MB', MB, 16)}
WAYS = {'sdk': 'Ringpost on loopback', 'peer': 'nats-server on loopback',
        'port': 'Ringpost on the port', 'cable': 'Ringpost on kernel sockets across the cable'}
MEASUREMENTS = [('64k', 'sdk'), ('64k', 'peer'), *(('1m', way) for way in WAYS)]
FIGURES = [
    *(Figure(f'jobs of {LOADS[load][0]} a second, {WAYS[way]}', f'{load}-{way}', 'rate') for load, way in MEASUREMENTS),
    *(Figure(f'rate with {text}, Ringpost / nats-server', f'{load}-sdk', 'rate', f'{load}-peer')
      for load, (text, _, _) in LOADS.items()),
    Figure("copies of a 1 MB job's body in the node, between two clients on the port", 'copies', 'value'),
]


@contextlib.contextmanager
def network(way):
    """Yields the namespaces of the server and the clients, and the server's address."""
    with Namespace('server') as server:
        if way in ('sdk', 'peer'):
            yield server, server, LOOPBACK
            return
        with Namespace('clients') as clients:
            server.connect('cable', clients, 'cable')
            clients.ip('address', 'add', f'{CLIENT_ADDRESS}/24', 'dev', 'cable')
            if way == 'cable':
                server.ip('address', 'add', f'{SERVER_ADDRESS}/24', 'dev', 'cable')
            for space in (server, clients):
                space.run('ethtool', '-K', 'cable', 'tx', 'off', 'tso', 'off', 'gso', 'off')
            yield server, clients, SERVER_ADDRESS


@contextlib.contextmanager
def ringpost(space, address, has_port, launcher=None):
    """Yields a node in a namespace."""
    config = {'nats': {'listen': f'{address}:{NATS_PORT}'}}
    if has_port:
        config['ports'] = [{'device': 'net_af_packet0,iface=cable,framecnt=8192', 'ipv4': f'{address}/24'}]
        # A polling shard would take one of two CPUs from the clients.
        config['shards'] = {'idle': 'adaptive'}
    if launcher:
        config.update(dpdk='{hugepages: off}', shards={'idle': 'adaptive', 'idle_spin_us': 0})

    def prepare(node):
        node.prefix = space.prefix
        if launcher:
            node.launcher = launcher

    with systems.ringpost(config=config, prepare=prepare) as cluster:
        yield cluster.nodes[0]


@contextlib.contextmanager
def nats_server(args, space):
    with systems.process([*space.prefix, args.nats_server, '--addr', LOOPBACK, '--port', str(NATS_PORT)]):
        with space.inside():
            systems.wait_for_port('nats-server', NATS_PORT)
        yield


def run_jobs(args, space, address, library, size, window):
    """Runs a worker and a requester, and returns the requester's report."""
    words = [*space.prefix, args.jobload, f'-library={library}', f'-server=nats://{address}:{NATS_PORT}', f'-size={size}',
             f'-window={window}', f'-seconds={args.seconds}']
    with engine.reporting([*words, '-work']) as worker:
        if worker.stdout.readline() != 'ready\n':
            raise common.Failed('the worker has not started')
        return results.json_of(words, args.seconds + 120)


def measure_rate(args, found, load, way):
    _, size, window = LOADS[load]
    with network(way) as (server, clients, address):
        with nats_server(args, server) if way == 'peer' else ringpost(server, address, way == 'port'):
            found.wait_until_quiet()
            report = run_jobs(args, clients, address, 'nats' if way == 'peer' else 'ringpost', size, window)
    found.add(f'{load}-{way}', {'rate': report['jobs'] / report['seconds']})


def is_copy(function, share):
    """Returns true if the stores of a function, which amount to this share of the bodies, count as copies."""
    return function.startswith(copies.MEMCPY_IN) or share >= INLINE_SHARE_MIN


def count_copies(args, found):
    """Returns {function: its copies of a body} for the last run."""
    launcher = [*copies.EXACT_MEMCPY, *copies.CALLGRIND, '--instr-atstart=no', '--callgrind-out-file=profile']
    _, size, window = LOADS['1m']

    def tell_callgrind(*command):
        common.sh('vgdb', f'--pid={node.process.pid}', *command)

    with network('port') as (server, clients, address), ringpost(server, address, True, launcher) as node:
        tell_callgrind('instrumentation', 'on')
        for run in range(args.runs):
            tell_callgrind('zero')
            report = run_jobs(args, clients, address, 'ringpost', size, window)
            tell_callgrind('dump')
            # The report leaves out the requester's first job.
            body_bytes = 2 * size * (report['jobs'] + 1)
            copied = copies.copied_bytes(Path(node.dir) / f'profile.{run + 1}')
            shares = {function: count / body_bytes for function, count in copied.items()}
            counted = sum(share for function, share in shares.items() if is_copy(function, share))
            if counted < SEEN_COPIES_MIN:
                raise common.Failed('callgrind has not seen even one copy of the bodies; this measurement needs x86-64')
            found.add('copies', {'value': round(counted, 1)})
        # The node clears its memory when it stops, which takes minutes with instrumentation.
        tell_callgrind('instrumentation', 'off')
    return shares


def measure(args, found):
    common.require_root()
    common.require_programs({args.nats_server: 'nats-server', 'valgrind': 'valgrind', 'objdump': 'binutils',
                             'ethtool': 'ethtool', 'etcdctl': 'etcd-client'})
    with tempfile.TemporaryDirectory(prefix='rpbench-') as folder:
        args.jobload = common.build_go('jobload', Path(folder))
        for _ in range(args.runs):
            for load, way in MEASUREMENTS:
                measure_rate(args, found, load, way)
        shares = count_copies(args, found)
    listed = [f'{share:.3f} by {function}' for function, share in shares.items() if share >= LISTED_SHARE_MIN]
    return [('nats-server', common.output_of(args.nats_server, '--version')),
            ('copies with all functions', f'{sum(shares.values()):.3f}, of which ' + ', '.join(listed))]

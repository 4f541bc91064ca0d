# SPDX-License-Identifier: Apache-2.0
"""Counts the copies that a node makes of jobs of 1 MB, whose clients reach the node through a DPDK port."""
import contextlib
from pathlib import Path

from harness.namespaces import Namespace

from . import common, copies, results, systems
from .common import CLIENT_ADDRESS, SERVER_ADDRESS
from .tables import Row, Table

SECONDS = 2
JOB_BYTES, WINDOW = 1_000_000, 16
NATS_PORT = 4222
# A function other than memcpy that stores less than this share of the bodies is not counted.
INLINE_SHARE_MIN = 0.05
# The node must copy each body once, so a lower count is a fault of the measurement.
SEEN_COPIES_MIN = 0.95

METHOD = """A requester and a worker with the Go SDK reach one node through a DPDK port, and keep 16 jobs of 1 MB in flight.
callgrind counts the copies, without those of the port's driver."""
TABLES = [Table('Copies of large jobs', METHOD, {'port': 'count'}, [Row('copies of a body in the node', 'bodies', 'copies')])]


@contextlib.contextmanager
def network():
    """Yields the namespaces of the server and the clients."""
    with Namespace('server') as server, Namespace('clients') as clients:
        server.connect('cable', clients, 'cable')
        clients.ip('address', 'add', f'{CLIENT_ADDRESS}/24', 'dev', 'cable')
        for space in (server, clients):
            space.run('ethtool', '-K', 'cable', 'tx', 'off', 'tso', 'off', 'gso', 'off')
        yield server, clients


@contextlib.contextmanager
def ringpost(space, launcher):
    """Yields a node in a namespace."""
    config = {'nats': {'listen': f'{SERVER_ADDRESS}:{NATS_PORT}'},
              'ports': [{'device': 'net_af_packet0,iface=cable,framecnt=8192', 'ipv4': f'{SERVER_ADDRESS}/24'}],
              'dpdk': '{hugepages: off}', 'shards': {'idle': 'adaptive', 'idle_spin_us': 0}}

    def prepare(node):
        node.prefix, node.launcher = space.prefix, launcher

    with systems.ringpost(config=config, prepare=prepare) as cluster:
        yield cluster.nodes[0]


def run_jobs(args, space):
    """Runs a worker and a requester, and returns the requester's report."""
    words = [*space.prefix, args.jobload, f'-server=nats://{SERVER_ADDRESS}:{NATS_PORT}', f'-size={JOB_BYTES}',
             f'-window={WINDOW}', f'-seconds={args.seconds}']
    with results.reporting([*words, '-work']) as worker:
        if worker.stdout.readline() != 'ready\n':
            raise common.Failed('the worker has not started')
        return results.json_of(words, args.seconds + 120)


def is_copy(function, share):
    """Returns true if the stores of a function, which amount to this share of the bodies, count as copies."""
    return function.startswith(copies.MEMCPY_IN) or share >= INLINE_SHARE_MIN


def count_copies(args):
    launcher = [*copies.EXACT_MEMCPY, *copies.CALLGRIND, '--instr-atstart=no', '--callgrind-out-file=profile']

    def tell_callgrind(*command):
        common.sh('vgdb', f'--pid={node.process.pid}', *command)

    with network() as (server, clients), ringpost(server, launcher) as node:
        tell_callgrind('instrumentation', 'on')
        tell_callgrind('zero')
        report = run_jobs(args, clients)
        tell_callgrind('dump')
        copied = copies.copied_bytes(Path(node.dir) / 'profile.1')
        # The node clears its memory when it stops, which takes minutes with instrumentation.
        tell_callgrind('instrumentation', 'off')
    # The report leaves out the requester's first job.
    body_bytes = 2 * JOB_BYTES * (report['jobs'] + 1)
    shares = {function: count / body_bytes for function, count in copied.items()}
    counted = sum(share for function, share in shares.items() if is_copy(function, share))
    if counted < SEEN_COPIES_MIN:
        raise common.Failed('callgrind has not seen even one copy of the bodies; this measurement needs x86-64')
    return round(counted, 1)


def measure(args, found):
    common.require_root()
    common.require_programs({'valgrind': 'valgrind', 'objdump': 'binutils', 'ethtool': 'ethtool'})
    args.jobload = common.build_go('jobload', args.build)
    found.add('bodies-port', {'copies': count_copies(args)})

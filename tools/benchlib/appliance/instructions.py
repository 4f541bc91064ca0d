# SPDX-License-Identifier: Apache-2.0
"""Counts the daemon's instructions for a job and for a token.

256 requesters and 64 workers use the Go SDK, each on its own connection, with 128 jobs of 64 bytes in flight. A token has
16 bytes, and its figure includes a fiftieth of a job. callgrind counts the daemon's user-space instructions, which include the
port's TCP and driver, but not the kernel's TCP. Polls and timers also count, so a slower machine gives higher figures.
"""
import contextlib
import re
import subprocess
import tempfile
from pathlib import Path

from harness.namespaces import Namespace

from .. import common, systems
from ..results import Figure

TITLE = 'Instructions for a job and for a token'
REQUESTERS, WORKERS, WINDOW = 256, 64, 128
JOBS, TOKENS = 2500, 50
WARM_UP_JOBS = 300
PORT_ADDRESS, CLIENT_ADDRESS = '10.77.0.1', '10.77.0.9'

# {measurement: (description, whether the clients are on a port, the number of shards)}
SETUPS = {'kernel': ('on kernel sockets', False, 1), 'port': ('on the port', True, 1),
          'shards': ('on kernel sockets with four shards', False, 4)}
FIGURES = [Figure(f'instructions for a {figure}, {text}', name, figure)
           for name, (text, _, shards) in SETUPS.items() for figure in (('job', 'token') if shards == 1 else ('job',))]


def add_cable(space):
    """Creates the interface `port` for the node, and its other end for the kernel's clients."""
    space.ip('link', 'add', 'name', 'port', 'type', 'veth', 'peer', 'name', 'clients')
    space.ip('address', 'add', f'{CLIENT_ADDRESS}/24', 'dev', 'clients')
    for interface in ('port', 'clients'):
        space.ip('link', 'set', 'dev', interface, 'addrgenmode', 'none')
        space.ip('link', 'set', 'dev', interface, 'up')
    # The port verifies checksums, so the kernel must not leave them to a device.
    space.run('ethtool', '-K', 'clients', 'tx', 'off')


@contextlib.contextmanager
def counted_node(has_port, shards):
    """Yields a node under callgrind in a network namespace of its own, and the URL of its NATS listener."""
    address = f'{PORT_ADDRESS if has_port else "127.0.0.1"}:4222'
    cpus = ','.join(str(shard % 2) for shard in range(shards))
    config = {'nats': {'listen': address}, 'shards': {'cpus': cpus, 'idle': 'adaptive', 'idle_spin_us': 0},
              'dpdk': '{hugepages: off}'}
    if has_port:
        config['ports'] = [{'device': 'net_af_packet0,iface=port,framecnt=8192', 'ipv4': f'{PORT_ADDRESS}/24'}]

    def prepare(node):
        node.prefix = space.prefix
        node.launcher = ['valgrind', '--tool=callgrind', '--fair-sched=try', '--instr-atstart=no', '--callgrind-out-file=profile']

    with Namespace('instructions') as space:
        if has_port:
            add_cable(space)
        with systems.ringpost(config=config, prepare=prepare) as cluster:
            yield cluster.nodes[0], f'nats://{address}'


@contextlib.contextmanager
def crowd(program, node, url):
    """Connects the clients, and yields a function that runs a number of jobs with a number of tokens each."""
    words = [*node.prefix, program, '-server', url, '-crowd', REQUESTERS, '-workers', WORKERS, '-window', WINDOW]
    process = subprocess.Popen([str(word) for word in words], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)

    def run(jobs, tokens):
        print(jobs, tokens, file=process.stdin, flush=True)
        if process.stdout.readline() != 'done\n':
            raise common.Failed('jobload has failed')
    try:
        yield run
    finally:
        process.kill()
        process.wait()


def tell_callgrind(node, *command):
    common.sh('vgdb', f'--pid={node.process.pid}', *command)


def count(node, run, jobs, tokens):
    """Returns the daemon's instructions for run(jobs, tokens)."""
    # An idle connection gives its buffers back, and the warm-up makes each connection allocate them again.
    run(WARM_UP_JOBS, 1)
    tell_callgrind(node, 'zero')
    run(jobs, tokens)
    tell_callgrind(node, 'dump')
    profile, = Path(node.dir).glob('profile.*')
    total = int(re.search(r'^totals: (\d+)', profile.read_text(errors='replace'), re.M)[1])
    profile.unlink()
    return total


def measure_setup(args, found, program, name):
    _, has_port, shards = SETUPS[name]
    jobs, tokens = (REQUESTERS, 2) if args.smoke else (JOBS, TOKENS)
    with counted_node(has_port, shards) as (node, url), crowd(program, node, url) as run:
        # The first jobs open the sessions, and make the daemon allocate its memory.
        run(2 * REQUESTERS, 1)
        tell_callgrind(node, 'instrumentation', 'on')
        for _ in range(args.runs):
            found.wait_until_quiet()
            figures = {'job': count(node, run, jobs, 0) / jobs}
            if shards == 1:
                figures['token'] = count(node, run, WINDOW, tokens) / (WINDOW * tokens)
            found.add(name, figures)


def measure(args, found):
    common.require_root()
    common.require_programs({'valgrind': 'valgrind', 'vgdb': 'valgrind', 'ethtool': 'ethtool', 'etcdctl': 'etcd-client'})
    with tempfile.TemporaryDirectory(prefix='rpbench-') as folder:
        program = common.build_go('jobload', Path(folder))
        for name in SETUPS:
            measure_setup(args, found, program, name)

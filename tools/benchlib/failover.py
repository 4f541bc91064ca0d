# SPDX-License-Identifier: Apache-2.0
"""Measures what the loss of one of three nodes does to streaming jobs, against a cluster of three nats-servers."""
import contextlib
import json
import shutil
from pathlib import Path

from harness.common import wait_until
from harness.namespaces import NamespaceCluster, PartitionedCluster

from . import common, results, systems
from .tables import LOWER, Contest, Row, Table

SECONDS = 10
FAULTS = {'kill': '`kill -9`', 'silent': 'silent loss'}
PARTS = [f'{fault}-{system}' for fault in FAULTS for system in ('ringpost', 'nats')]
FIGURES = {
    'running': 'failed jobs, of those that had run for a second',
    'idempotent': 'failed idempotent jobs, waiting and new ones included',
    'failed': 'failed jobs, of all 400',
    'pause': 'longest pause of a stream, s',
    'wait': 'longest wait for a failure, s',
}
NATS_CONFIG = """listen: "{host}:4222"
server_name: n{index}
ping_interval: "1s"
ping_max: 3
cluster {{name: bench, listen: "{host}:6222", routes: {routes}}}
"""

METHOD = """Three servers each have a worker with spare slots and a requester, all in Go.
Twenty jobs arrive each second and stream 100 chunks in 10 s, so 200 run at a time, and every second job is idempotent.
After 10 s one server is lost, which for Ringpost is the dispatcher, and jobs keep arriving for another 10 s.
In a silent loss, the server's host stops answering, as after a power failure. No client dies.

Ringpost has its default timers.
nats-server carries core request/reply with a queue group, which promises no delivery, so a stream with a gap counts as failed.
Its servers and clients ping each second instead of every two minutes, and so notice a silent loss about as soon as Ringpost.
Its requesters repeat an idempotent job after 2 s without a first chunk, up to three times.
JetStream could keep the chunks by replicating each of them, and was not measured."""
TABLES = [
    Table('The loss of a node', METHOD, {'ringpost': 'Ringpost', 'nats': 'nats-server'},
          [Row(f'{fault_text}: {text}', fault, figure, LOWER) for fault, fault_text in FAULTS.items()
           for figure, text in FIGURES.items()],
          [Contest('against nats-server', 'ringpost', ('nats',))]),
]


@contextlib.contextmanager
def ringpost():
    """Yields the hosts, and a function that kills the first host's server."""
    cluster = PartitionedCluster(config={'election_timeout': 1000, 'heartbeat_interval': 100})
    cluster.resume_ms = None
    for node in cluster.nodes:
        node.extra['nats'] = {'listen': f'{node.host}:4222'}
    with cluster:
        for node in cluster.nodes:
            wait_until('the node is ready', lambda: 'ready: caught up' in node.log_text())
        yield cluster, cluster.nodes[0].process.kill
        if not any(node.stat('queue_dispatchers_lost') for node in cluster.nodes[1:]):
            raise common.Failed('the lost node was not the dispatcher')
        cluster.kill()


@contextlib.contextmanager
def nats_servers(program):
    """Is like ringpost()."""
    hosts, servers = NamespaceCluster(3), []
    routes = json.dumps([f'nats://{node.host}:6222' for node in hosts.nodes])
    with hosts.network as stack:
        stack.callback(shutil.rmtree, hosts.dir)
        hosts.create_network()
        for node in hosts.nodes:
            config, log = Path(node.dir, 'nats.conf'), Path(node.dir, 'log')
            config.write_text(NATS_CONFIG.format(host=node.host, index=node.index, routes=routes), encoding='utf-8')
            servers.append(stack.enter_context(systems.process([*node.prefix, program, '--config', config, '--log', log])))
            wait_until('nats-server is ready', lambda: 'Server is ready' in log.read_text(encoding='utf-8'))
        yield hosts, servers[0].kill


def lose_server(args, fault, system):
    with ringpost() if system == 'ringpost' else nats_servers(args.nats_server) as (hosts, kill):
        hosts.hub.ip('addr', 'add', '10.98.0.100/24', 'dev', 'hub')
        # A bridge otherwise has the address of one of its ports, and would change it in the fault.
        hosts.hub.ip('link', 'set', 'hub', 'address', '02:00:00:00:01:00')
        with results.reporting([*hosts.hub.prefix, args.load, f'--library={system}', f'--duration={args.seconds}s',
                                *(f'nats://{node.host}:4222' for node in hosts.nodes)]) as load:
            load.stdout.readline()
            if fault == 'silent':
                hosts.cut(0)
            kill()
            report = load.stdout.readline()
        if not report:
            raise common.Failed('the load has printed no result')
    figures = json.loads(report)
    if figures.pop('twice'):
        raise common.Failed(f'{system} has run a job twice that is not idempotent')
    return figures


def measure(args, found):
    common.require_root()
    found.add_peer('nats-server', args.nats_server, '--version')
    args.load = common.build_go('failoverload', args.build)
    for name in args.parts * args.runs:
        found.wait_until_quiet()
        found.add(name, lose_server(args, *name.split('-')))

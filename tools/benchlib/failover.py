# SPDX-License-Identifier: Apache-2.0
"""Measures what the loss of one of three nodes does to streaming jobs, to a full pool and to a large fleet of clients.

A full pool also meets a dead worker's host, a lossy cable and a dispatcher that stutters.
"""
import concurrent.futures
import contextlib
import functools
import json
import shutil
from pathlib import Path

from harness import faults
from harness.certificates import Authority
from harness.common import wait_until, write_private
from harness.namespaces import HostCluster, NamespaceCluster, PartitionedCluster

from . import common, results, systems
from .tables import LOWER, Contest, Row, Table

SECONDS = 10
FAULTS = {'kill': '`kill -9`', 'silent': 'silent loss'}
POOL_VICTIMS = {'dispatcher': 'the dispatcher', 'other': 'another node'}
DURABILITIES = {'memory': 'memory queue', 'disk': 'disk queue'}
POOL_FAULTS = {f'{fault}_{victim}': f'{fault_text} of {victim_text}'
               for fault, fault_text in FAULTS.items() for victim, victim_text in POOL_VICTIMS.items()}
SICK_PARTS = {'worker': "a worker's host dies", 'cable': 'a cable loses 30 %', 'stutter': 'the dispatcher stutters'}
PARTS = [*(f'{fault}-{system}' for fault in FAULTS for system in ('ringpost', 'nats')),
         *(f'{fault}-{durability}' for fault in ('healthy', *POOL_FAULTS, *SICK_PARTS) for durability in DURABILITIES),
         *(f'fleet-{fault}' for fault in FAULTS)]
POOLS_AT_ONCE = 4
FLEET_CLIENTS, SMOKE_CLIENTS = 4000, 60
PASSWORD = 'bench'
DOOMED_HOST = '10.98.0.101'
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

The clients use kernel sockets, which the kernel resets after `kill -9`.
**A DPDK port sends no resets after a crash,** so its clients see every crash as a silent loss, and their streams pause for about 5 s.
Other NATS clients need shorter ping settings there, or an idle one stays deaf for minutes.

Ringpost has its default timers.
nats-server carries core request/reply with a queue group, which promises no delivery, so a stream with a gap counts as failed.
Its servers and clients ping each second instead of every two minutes, and so notice a silent loss about as soon as Ringpost.
Its requesters repeat an idempotent job after 2 s without a first chunk, up to three times.
JetStream could keep the chunks by replicating each of them, and was not measured."""
POOL_METHOD = f"""Three nodes each have a worker with four slots, and 40 callers that each submit one job after another.
A job takes 0.1 to 1 s, so about 5 s of work is waiting at all times.
Every third response has 1 MiB, every second job is idempotent, and the deadline is 30 s.
After 10 s one node is lost, and the callers go on for another 20 s. All timers have their defaults, and no client dies.
A job that is not idempotent fails if it was waiting in the lost node's memory queue, or for a caller at that node.
The workers only sleep, so up to {POOLS_AT_ONCE} such pools share the machine, each with its own nodes and network."""
POOL_FIGURES = {'slowest': 'slowest successful job, s', 'idempotent': 'failed idempotent jobs', 'failed': 'failed jobs'}
SICK_METHOD = """The pool is that of the previous table, but the fault lasts, and the callers go on for 40 s.
The rate is that of the last 10 s, as a share of what the slots of the remaining workers allow.

* The host of one of the three workers stops answering. The jobs that ran there fail unless they are idempotent.
* The nodes have their links on DPDK ports, and the cable of the dispatcher's port loses 30 % of the packets in each direction.
  The clients and the gRPC fallback use another network, which stays healthy.
* The dispatcher's process runs for only 0.1 s of each 0.8 s."""
SICK_FIGURES = {'rate': 'rate after 30 s, %', 'idempotent': 'failed idempotent jobs', 'failed': 'failed jobs'}
FLEET_METHOD = f"""{FLEET_CLIENTS:,} Go clients connect to three nodes with TLS and a login, and each runs one job and waits for one.
Half of the jobs stream a chunk each second, and the others are idempotent and silent.
The dispatcher is then lost, so a third of the clients must connect again, and all jobs must be rejoined.
The clients run in one process, and share the machine's CPUs with the nodes.
An idempotent job runs again if its rejoin takes too long, so a slower machine repeats more jobs.
The sizing guide has advice for larger fleets."""
FLEET_FIGURES = {'failed': 'failed jobs', 'repeated': 'repeated runs of idempotent jobs', 'pause': 'longest pause of a stream, s'}
TABLES = [
    Table('The loss of a node', METHOD, {'ringpost': 'Ringpost', 'nats': 'nats-server'},
          [Row(f'{fault_text}: {text}', fault, figure, LOWER) for fault, fault_text in FAULTS.items()
           for figure, text in FIGURES.items()],
          [Contest('against nats-server', 'ringpost', ('nats',))]),
    Table('A full pool loses a node', POOL_METHOD, DURABILITIES,
          [Row(f'no fault: {POOL_FIGURES["slowest"]}', 'healthy', 'slowest', digits=3),
           *(Row(f'{fault_text}: {text}', fault, figure, digits=3) for fault, fault_text in POOL_FAULTS.items()
             for figure, text in POOL_FIGURES.items())]),
    Table('A full pool has a sick part', SICK_METHOD, DURABILITIES,
          [Row(f'{fault_text}: {text}', fault, figure, digits=3) for fault, fault_text in SICK_PARTS.items()
           for figure, text in SICK_FIGURES.items()]),
    Table('A fleet loses a node', FLEET_METHOD, FAULTS, [Row(text, 'fleet', figure) for figure, text in FLEET_FIGURES.items()]),
]


def secure(cluster):
    """Lets the clients of a cluster use TLS and a login, and returns the load's options for that."""
    authority = Authority(cluster.dir)
    password_file = write_private(f'{cluster.dir}/root-password', PASSWORD)
    for node in cluster.nodes:
        cert, key = authority.issue(node.name, names=f'IP:{node.host}')
        node.extra['nats']['tls'] = True
        node.extra.update(tls={'cert_file': cert, 'key_file': key}, auth={'required': True, 'root_password_file': password_file})
    return [f'--ca={authority.cert}', f'--password={PASSWORD}']


def new_cluster(kind=PartitionedCluster):
    cluster = kind(config={'election_timeout': 1000, 'heartbeat_interval': 100})
    cluster.resume_ms = None
    for node in cluster.nodes:
        node.extra['nats'] = {'listen': f'{node.host}:4222'}
    return cluster


@contextlib.contextmanager
def running(cluster):
    with cluster:
        for node in cluster.nodes:
            wait_until('the node is ready', lambda: 'ready: caught up' in node.log_text())
        yield cluster
        cluster.kill()


def dispatcher(cluster):
    """Returns the node that dispatches the load's queue."""
    return wait_until('the queue has a dispatcher', lambda: next((node for node in cluster.nodes if node.stat('queue_unacked')), None))


@contextlib.contextmanager
def nats_servers(program):
    """Yields the hosts, and the first host's server."""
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
        yield hosts, servers[0]


def run_load(args, hosts, options, lose_server, scheme='nats'):
    """Runs a load, calls lose_server() when the fault is due, and returns the figures."""
    hosts.hub.ip('addr', 'add', '10.98.0.100/24', 'dev', 'hub')
    # A bridge otherwise has the address of one of its ports, and would change it in the fault.
    hosts.hub.ip('link', 'set', 'hub', 'address', '02:00:00:00:01:00')
    with results.reporting([*hosts.hub.prefix, args.load, *options, f'--duration={args.seconds}s',
                            *(f'{scheme}://{node.host}:4222' for node in hosts.nodes)]) as load:
        if load.stdout.readline():
            lose_server()
        report = load.stdout.readline()
    if not report:
        raise common.Failed('the load has printed no result')
    figures = json.loads(report)
    if figures.pop('twice'):
        raise common.Failed('a job that is not idempotent has run twice')
    return figures


def lose(hosts, index, process, fault):
    if fault == 'silent':
        hosts.cut(index)
    process.kill()


def lose_node(cluster, fault, victim='dispatcher'):
    node = dispatcher(cluster)
    if victim == 'other':
        node = cluster.others(node)[0]
    lose(cluster, node.index, node.process, fault)


def measure_streams(args, fault, system):
    if system == 'nats':
        with nats_servers(args.nats_server) as (hosts, server):
            return run_load(args, hosts, ['--library=nats'], lambda: lose(hosts, 0, server, fault))
    with running(new_cluster()) as cluster:
        return run_load(args, cluster, [], lambda: lose_node(cluster, fault))


def measure_pool(args, fault, durability):
    with running(new_cluster()) as cluster:
        cluster.nodes[0].run_ctl('queue', 'set', 'bench', f'durability={durability}')
        return run_load(args, cluster, ['--load=pool'], lambda: fault == 'healthy' or lose_node(cluster, *fault.split('_')))


def measure_sick_pool(args, fault, durability):
    options = ['--load=pool', '--periods-after=4']
    cluster = new_cluster(HostCluster if fault == 'cable' else PartitionedCluster)
    with running(cluster), contextlib.ExitStack() as lasting:
        def begin_fault():
            if fault == 'worker':
                cluster.hub.ip('addr', 'del', f'{DOOMED_HOST}/32', 'dev', 'hub')
            elif fault == 'cable':
                cluster.lose_packets(dispatcher(cluster).index, 30)
            else:
                lasting.enter_context(faults.stuttering(dispatcher(cluster).process))

        cluster.nodes[0].run_ctl('queue', 'set', 'bench', f'durability={durability}')
        if fault == 'worker':
            cluster.hub.ip('addr', 'add', f'{DOOMED_HOST}/32', 'dev', 'hub')
            options.append(f'--doomed-host={DOOMED_HOST}')
        return run_load(args, cluster, options, begin_fault)


def measure_fleet(args, fault):
    cluster = new_cluster()
    options = ['--load=fleet', f'--clients={SMOKE_CLIENTS if args.smoke else args.clients}', *secure(cluster)]
    with running(cluster):
        return run_load(args, cluster, options, lambda: lose_node(cluster, fault), scheme='tls')


def add_arguments(parser):
    parser.add_argument('--clients', type=common.bounded(int, 3, 20000), default=FLEET_CLIENTS,
                        help='the size of the fleet (default %(default)s)')


def measure_part(args, name):
    row, column = name.split('-')
    if row == 'fleet':
        return measure_fleet(args, column)
    if row in SICK_PARTS:
        return measure_sick_pool(args, row, column)
    if column in DURABILITIES:
        return measure_pool(args, row, column)
    return measure_streams(args, row, column)


def groups(parts):
    """Returns the groups for the rounds. Each run of a group is a list of the parts that run at the same time."""
    pools = [name for name in parts if name.split('-')[1] in DURABILITIES]
    return [*([[name] for name in row] for row in results.by_row([name for name in parts if name not in pools])),
            *([pools[first:first + POOLS_AT_ONCE]] for first in range(0, len(pools), POOLS_AT_ONCE))]


def measure(args, found):
    common.require_root()
    found.add_peer('nats-server', args.nats_server, '--version')
    args.load = common.build_go('failoverload', args.build)
    for group in found.rounds(groups(args.parts)):
        found.wait_until_quiet()
        # Each part needs a process, because the namespaces are named after the process.
        with concurrent.futures.ProcessPoolExecutor(len(group)) as processes:
            for name, figures in zip(group, processes.map(functools.partial(measure_part, args), group)):
                found.add(name, figures)

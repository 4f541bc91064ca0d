# SPDX-License-Identifier: Apache-2.0
"""Measures what an application gets from ringpostd through each way in, beside NATS JetStream and Redis Streams.

One producer and one consumer exchange 64-byte messages through a work queue. Every server but core NATS keeps one copy of a
message in memory, confirms the message, and removes it after its ack. The rate has 256 messages in flight, which libringpost
batches. The latency counts from publish to delivery, with one message in flight. With two nodes, the producer and the
consumer use different nodes.
"""
import contextlib
import os
import typing
from pathlib import Path

from harness.ports import free_port

from . import common, results, systems
from .results import Figure

WINDOW = 256
REDELIVERIES = 20


class Measurement(typing.NamedTuple):
    servers: str        # a key of SERVERS
    protocol: str       # the way in
    client: str         # a description
    words: tuple        # ('go', SYSTEM, BATCH) or ('ringperf', ARGUMENT...)


SERVERS = {
    'ringpost-poll': 'Ringpost, `shards.idle: poll`',
    'ringpost': 'Ringpost',
    'nats': 'nats-server',
    'redis': 'Redis',
    'ringpost-2': 'Ringpost, two nodes, kernel sockets',
    'ringpost-2-dpdk': 'Ringpost, two nodes, DPDK vhost',
    'nats-2': 'nats-server, two nodes',
}
SLEEPING = ('--idle', 'adaptive')
JETSTREAM = ('ringperf', 'jetstream', *SLEEPING, '--hugepages', 'off')
MEASUREMENTS = {
    'shm-poll': Measurement('ringpost-poll', 'shm', 'libringpost, batched, polling', ('ringperf', 'deliver')),
    'shm': Measurement('ringpost', 'shm', 'libringpost, batched, sleeping', ('ringperf', 'deliver', *SLEEPING)),
    'nats-ringperf': Measurement('ringpost', 'nats', 'JetStream API, ringperf', JETSTREAM),
    'nats-go': Measurement('ringpost', 'nats', 'JetStream API, nats.go', ('go', 'jetstream', 1)),
    'etcd-txn': Measurement('ringpost', 'etcd', 'etcd API, Go, transactions of 64', ('go', 'etcd', 64)),
    'etcd': Measurement('ringpost', 'etcd', 'etcd API, Go', ('go', 'etcd', 1)),
    'redelivery': Measurement('ringpost', 'shm', '', ()),
    'jetstream-ringperf': Measurement('nats', 'nats', 'JetStream API, ringperf', JETSTREAM),
    'jetstream': Measurement('nats', 'nats', 'JetStream API, nats.go', ('go', 'jetstream', 1)),
    'core-nats': Measurement('nats', 'nats', 'core NATS without storage or acks, nats.go', ('go', 'nats', 1)),
    'redis': Measurement('redis', 'redis', 'Streams, go-redis, pipelines of up to 64',
                         ('go', 'redis', 64)),
    'nats-go-2': Measurement('ringpost-2', 'nats', 'JetStream API, nats.go', ('go', 'jetstream', 1)),
    'etcd-2': Measurement('ringpost-2', 'etcd', 'etcd API, Go', ('go', 'etcd', 1)),
    'nats-go-2-dpdk': Measurement('ringpost-2-dpdk', 'nats', 'JetStream API, nats.go', ('go', 'jetstream', 1)),
    'etcd-2-dpdk': Measurement('ringpost-2-dpdk', 'etcd', 'etcd API, Go', ('go', 'etcd', 1)),
    'jetstream-2': Measurement('nats-2', 'nats', 'JetStream API, nats.go', ('go', 'jetstream', 1)),
}
SUMMARY = [
    Figure('rate of libringpost, polling / Redis Streams', 'shm-poll', 'rate', 'redis'),
    Figure('rate with nats.go / JetStream', 'nats-go', 'rate', 'jetstream'),
    Figure('median latency with nats.go / JetStream', 'nats-go', 'p50', 'jetstream'),
    Figure(f"ms until a killed client's message is redelivered, median of {REDELIVERIES}", 'redelivery', 'ms'),
]


def open_ways_in(node):
    node.nats_port, node.socket = free_port(), os.path.join(node.dir, 'client.sock')
    node.extra.update(nats=f'{{listen: "127.0.0.1:{node.nats_port}"}}', shm=f'{{socket: {node.socket}}}')


@contextlib.contextmanager
def start(args, servers):
    """Yields {protocol: [the port or socket of each node]}."""
    nodes = 2 if '-2' in servers else 1
    if servers == 'redis':
        with systems.redis() as port:
            yield {'redis': [port]}
    elif servers.startswith('nats'):
        with systems.nats_server(args.nats_server, nodes) as ports:
            yield {'nats': ports}
    else:
        config = {'shards': '{idle: poll}'} if servers.endswith('-poll') else {}
        with systems.ringpost(nodes, 'vhost' if servers.endswith('-dpdk') else None, config, open_ways_in) as c:
            yield {'etcd': [n.port for n in c.nodes], 'nats': [n.nats_port for n in c.nodes], 'shm': [n.socket for n in c.nodes]}


def one_run(args, m, addresses, window):
    """Returns the rate and the latency percentiles with `window` messages in flight."""
    options = ['--window', window, '--seconds', args.seconds]
    if m.words[0] == 'go':
        return results.json_of([args.workqueue, '--system', m.words[1], '--batch', min(m.words[2], window), *options,
                                '--producer', f'127.0.0.1:{addresses[0]}', '--consumer', f'127.0.0.1:{addresses[-1]}'])
    options += ['--socket', addresses[0]] if m.protocol == 'shm' else ['--peer', '127.0.0.1', '--port', addresses[0]]
    report = results.json_of([args.ringperf, *m.words[1:], *options, '--json'])
    return {'rate': report['rate']['achieved'], **results.percentiles(report)}


def measure(args, name, addresses):
    m = MEASUREMENTS[name]
    if name == 'redelivery':
        report = results.json_of([args.ringperf, 'redeliver', '--socket', addresses[0], '--count', REDELIVERIES, '--json'])
        return {'ms': results.percentiles(report)['p50'] / 1000}
    figures = {'rate': one_run(args, m, addresses, WINDOW)['rate']}
    if name != 'etcd-txn':
        figures.update((p, value) for p, value in one_run(args, m, addresses, 1).items() if p in ('p50', 'p99'))
    return figures


def add_arguments(parser):
    results.add_arguments(parser, MEASUREMENTS)
    parser.add_argument('--nats-server', metavar='PATH', default='nats-server', help='the nats-server to compare with')


def run(args):
    names = [name for name in MEASUREMENTS if not args.only or name in args.only]
    used = [s for s in SERVERS if any(MEASUREMENTS[name].servers == s for name in names)]
    versions = {s: program
                for s, program in (('nats', args.nats_server), ('redis', 'redis-server')) if s in used or s + '-2' in used}
    common.require_programs({'etcdctl': 'etcd-client', **{program: s + '-server' for s, program in versions.items()}})
    found = results.prepare(args)
    if any(MEASUREMENTS[name].words[:1] == ('go',) for name in names):
        args.workqueue = common.build_go('workqueue', args.build)
    for _ in range(args.runs):
        for servers in used:
            # A polling shard would make the machine look busy, so check before the servers start.
            found.wait_until_quiet()
            with start(args, servers) as addresses:
                for name in names:
                    if MEASUREMENTS[name].servers == servers:
                        found.add(name, measure(args, name, addresses[MEASUREMENTS[name].protocol]))
    shown = {name: MEASUREMENTS[name] for name in names if MEASUREMENTS[name].client}
    lines = [__doc__.split('\n\n')[1].strip(), '', '| server | client | messages per second | median latency, µs | p99, µs |',
             '|---|---|---|---|---|']
    lines += ['| %s | %s | %s |' % (SERVERS[m.servers], m.client, ' | '.join(found.cell(name, f) for f in ('rate', 'p50', 'p99')))
              for name, m in shown.items()]
    facts = [(Path(program).name, common.output_of(program, '--version').split(' sha=')[0]) for program in versions.values()]
    return found.finish('clients', 'What an application gets', lines, SUMMARY, facts)

# SPDX-License-Identifier: Apache-2.0
"""Compares a queue in memory with NATS JetStream and Redis Streams, through each system's Go client."""
import contextlib
import typing

from . import common, results, systems
from .tables import HIGHER, LOWER, Contest, Row, Table

SECONDS = 2
WINDOW = 256


class Way(typing.NamedTuple):
    text: str
    library: str
    batch: int


PARTS = {
    'ringpost': Way('Ringpost, nats.go', 'jetstream', 1),
    'etcd': Way("Ringpost, etcd's client", 'etcd', 64),
    'jetstream': Way('JetStream, nats.go', 'jetstream', 1),
    'redis': Way('Redis Streams, go-redis', 'redis', 64),
}
METHOD = """One producer and one consumer exchange messages of 64 bytes.
Each server keeps one copy of a message in memory, confirms the message, and removes it after its ack.
No message survives a crash: Ringpost has no data directory, JetStream has memory storage, and Redis has no persistence.
By default, a queue of Ringpost is on disk instead.
The rate has 256 messages in flight, which **the application's code batches** into pipelines of 64 for Redis, and into
transactions of 64 for etcd's client.
The latency counts from publish to delivery, with one message in flight."""
TABLES = [
    Table('Messages in memory', METHOD, {name: way.text for name, way in PARTS.items()},
          [Row('messages a second', 'messages', 'rate', HIGHER), Row('median latency, µs', 'messages', 'p50', LOWER)],
          [Contest(f'{client} against the better of JetStream and Redis', name, ('jetstream', 'redis'))
           for name, client in (('ringpost', 'nats.go'), ('etcd', "etcd's client"))]),
]


@contextlib.contextmanager
def server(args, name):
    """Yields the port for the clients."""
    if name == 'redis':
        with systems.redis() as port:
            yield port
    elif name == 'jetstream':
        with systems.nats_server(args.nats_server) as (port,):
            yield port
    else:
        with systems.ringpost(prepare=systems.open_ways_in) as cluster:
            node, = cluster.nodes
            systems.wait_for_port('ringpostd', node.nats_port)
            yield node.port if name == 'etcd' else node.nats_port


def measure(args, found):
    found.add_peer('nats-server', args.nats_server, '--version')
    found.add_peer('Redis', 'redis-server', '--version')
    workqueue = common.build_go('workqueue', args.build)
    for name in found.rounds([args.parts]):
        way = PARTS[name]
        with server(args, name) as port:
            found.wait_until_quiet()
            words = [workqueue, '--system', way.library, f'--producer=127.0.0.1:{port}', f'--consumer=127.0.0.1:{port}']
            busy = results.json_of([*words, '--window', WINDOW, '--batch', way.batch, '--seconds', args.seconds])
            idle = results.json_of([*words, '--window', 1, '--seconds', max(args.seconds / 2, results.SMOKE_S)])
        found.add(f'messages-{name}', {'rate': busy['rate'], 'p50': idle['p50']})

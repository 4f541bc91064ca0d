# SPDX-License-Identifier: Apache-2.0
"""Compares durable queues with NATS JetStream, and measures a failover."""
import contextlib
import time

from harness.common import wait_until
from harness.members import RaftCluster
from harness.ports import free_port
from harness.queue_client import Client, Consumer

from . import common, results, systems
from .tables import HIGHER, Contest, Row, Table

SECONDS = 2
# The number of nodes, the client's options, and the configuration of nats-server or None for Ringpost.
RATES = {
    'default-ringpost': (3, ['--replicas=3', '--file'], None),
    'default-jetstream': (3, ['--replicas=3', '--file'], ''),
    'default-always': (3, ['--replicas=3', '--file'], systems.SYNC_ALWAYS),
    'replicated-ringpost': (3, ['--replicas=3'], None),
    'replicated-jetstream': (3, ['--replicas=3'], ''),
    'disk-ringpost': (1, ['--file'], None),
    'disk-jetstream': (1, ['--file'], ''),
    'disk-always': (1, ['--file'], systems.SYNC_ALWAYS),
}
PARTS = [*RATES, 'failover-ringpost']

METHOD = """The same program uses a JetStream work queue on both systems, through nats.go.
It publishes messages of 1 KiB asynchronously with 256 in flight, and a pull consumer acknowledges each message.
On disk, Ringpost syncs a message before it confirms the message, as it does by default.
JetStream has the same durability only with `sync_interval: always`, and otherwise syncs in the background.
The failover is that of a queue with three copies, and was not measured for JetStream.
A killed process closes its connections, so a host that falls silent takes longer to replace."""
TABLES = [
    Table('Durable queues', METHOD,
          {'ringpost': 'Ringpost', 'jetstream': 'JetStream', 'always': 'JetStream, `sync_interval: always`'},
          [Row('three copies on disk, messages a second', 'default', 'rate', HIGHER),
           Row('three copies in memory, messages a second', 'replicated', 'rate', HIGHER),
           Row('one copy on disk, messages a second', 'disk', 'rate', HIGHER),
           Row("time from the dispatcher's `kill -9` to the next delivery, ms", 'failover', 'ms')],
          [Contest("against JetStream's faster setting", 'ringpost', ('jetstream', 'always'))]),
]


@contextlib.contextmanager
def ringpost(nodes, launcher=(), **config):
    c = RaftCluster(nodes, {'election_timeout': 1000, 'heartbeat_interval': 100, **config})
    for node in c.nodes:
        node.launcher = launcher
        node.nats_port = free_port()
        node.extra['nats'] = {'listen': f'127.0.0.1:{node.nats_port}'}
    with c:
        c.join()
        yield c
        # A planned stop would first move the benchmark's queues.
        for node in c.nodes:
            node.kill()


def rates(args, name):
    nodes, options, nats_config = RATES[name]
    with contextlib.ExitStack() as stack:
        if nats_config is None:
            c = stack.enter_context(ringpost(nodes))
            port = c.nodes[0].nats_port
            # The listener learns the number of voters with a delay.
            time.sleep(1)
        else:
            port = stack.enter_context(systems.nats_server(args.nats_server, nodes, nats_config))[0]
        words = [args.workqueue, '--system=jetstream', '--seconds', args.seconds, *options,
                 f'--producer=127.0.0.1:{port}', f'--consumer=127.0.0.1:{port}']
        figures = {'rate': results.json_of([*words, '--size=1024'])['rate']}
        if nats_config is None and 'dispatcher' not in c.nodes[0].ctl('copies'):
            raise common.Failed('the stream did not become a durable queue')
        return figures


def failover():
    with ringpost(3, queues={'policies': [{'match': 'q', 'durability': 'replicated'}]}) as c:
        # The node of the first put becomes the dispatcher.
        Client(c.nodes[0]).put('/q/q/p/key', 'value')
        consumer = Consumer('q').start(c.nodes[1])
        consumer.take()
        wait_until('the queue has three copies', lambda: c.nodes[0].ctl('copies').count('in sync') == 2)
        began = time.monotonic()
        c.nodes[0].kill()
        consumer.take()
        return {'ms': (time.monotonic() - began) * 1000}


def measure(args, found):
    version = found.add_peer('nats-server', args.nats_server, '--version')
    if any(name.endswith('-always') for name in args.parts):
        systems.require_sync_always(args.nats_server, version)
    args.workqueue = common.build_go('workqueue', args.build)
    for name in found.rounds(results.by_row(args.parts)):
        found.wait_until_quiet()
        found.add(name, rates(args, name) if name in RATES else failover())

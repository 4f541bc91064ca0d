# SPDX-License-Identifier: Apache-2.0
"""Measures messages through a queue between two nodes: Gbit/s by set-up and by size, with and without TLS and TSO, and the CPU time."""
import argparse
import contextlib
from pathlib import Path

from harness.certificates import Authority, secure_links
from harness.cluster import Node
from harness.common import wait_until

from . import common, embedded, latency, results, systems
from .common import Failed
from .embedded import PATIENCE_S
from .tables import HIGHER, Row, Table

RUNS, SECONDS = 5, 2
KIB, MIB = 1 << 10, 1 << 20
QUEUE = 'bench'
IN_FLIGHT_BYTES, IN_FLIGHT_MESSAGES = 4 * MIB, 4096
WARMUP_MS = 500
# With these port options, every segment is a frame of its own.
SINGLE_FRAMES = {'tso': 'off', 'lro': 'off'}

SIZES_KIB = (1, 4, 64)
# {column: (heading, whether the link uses TLS, the options of the ports)}
LINKS = {'tso': ('plain, with TSO and LRO', False, {}), 'plain': ('plain, without', False, SINGLE_FRAMES),
         'tls-tso': ('TLS, with TSO and LRO', True, {}), 'tls': ('TLS, without', True, SINGLE_FRAMES)}

SIZES = """A producer at one node sends batches of messages through a queue in memory to a consumer at another node.
A default queue is on disk, so it needs `durability=memory` for these rates.
Each node polls on one core, **which also runs the node's client**, and the figures count the bodies that reach the consumer.
With TSO and LRO, the virtual cable passes frames of up to 64 KiB whole.
Many NICs have no LRO, so plan with the columns without those offloads, in which the MTU is 1500."""
CPU = """Two sleeping nodes carry messages of 64 KiB through a queue in memory, between libringpost clients,
with TSO and LRO and without TLS.
The CPU time is that of both nodes together, without their clients."""
SETUPS = """Messages of 64 KiB pass a queue, and the consumer reads every byte.
Embedded clients run inside two polling nodes, and share those nodes' buffers.
Clients in other processes use libringpost and sleeping nodes, and all processes share the CPUs.
The default queue has three nodes, which sync each message to the same disk, and whose links are kernel sockets because the virtual
cable has only two ends."""
TABLES = [
    Table('Throughput by set-up', SETUPS, latency.LINKS,
          [Row('a queue in memory, embedded clients, Gbit/s', 'embedded', 'gbit'),
           Row('a queue in memory, clients in other processes, Gbit/s', 'processes', 'gbit'),
           Row('the default queue with three copies on disk, Gbit/s', 'default', 'gbit')]),
    Table('Throughput by message size', SIZES, {link: heading for link, (heading, _, _) in LINKS.items()},
          [Row(f'{kib} KiB, Gbit/s for each core', f'{kib}k', 'gbit') for kib in SIZES_KIB]),
    Table('CPU time of large messages', CPU, latency.LINKS, [Row('Gbit for each CPU second', 'cpu', 'gbit', HIGHER)],
          latency.CONTESTS),
]


def gbit(messages, size):
    return messages * size * 8 / 1e9


def window(size: int) -> int:
    return min(IN_FLIGHT_BYTES // size, IN_FLIGHT_MESSAGES)


def check_path(producer, messages, size, dpdk=True):
    """Raises Failed unless the producer's node has sent the messages to the other node over the intended link."""
    seen = producer.stats()
    # The confirmations of the last window may not have reached the producer's node.
    least = {'queue_puts_forwarded': messages - window(size), 'stream_link_sent_bytes': messages * size,
             **({'port_tx_bytes': messages * size} if dpdk else {})}
    short = {name: seen.get(name, 0) for name, bound in least.items() if seen.get(name, 0) < bound}
    if messages == 0 or short or seen['stream_fallback_sent_bytes'] > 0:
        raise Failed(f'the link did not carry {messages} messages of {size} bytes: {short}, '
                     f'and {seen["stream_fallback_sent_bytes"]} bytes used the gRPC fallback')


def load(size):
    return ['--queue', QUEUE, '--size', size, '--window', window(size), '--json']


def consumer_words(args: argparse.Namespace) -> list[object]:
    return ['consume', '--queue', QUEUE, '--seconds', args.seconds, '--warmup-ms', WARMUP_MS, '--json']


def producer_words(size: int) -> list[object]:
    return ['publish', *load(size), '--seconds', 3600]


def queue_rate(args, size, tls, port_options=None, port='vhost'):
    """Returns the Gbit/s of bodies that reach the consumer, through a queue between two embedded nodes."""
    with embedded.nodes(args, 2, port) as (cluster, start):
        consumer, producer = cluster.nodes
        consumer.port_options = producer.port_options = port_options or {}
        if tls:
            secure_links(cluster, Authority(Path(cluster.dir) / 'ca'))
        consuming = start(consumer, *consumer_words(args))
        consumer.wait_dispatcher(QUEUE)
        # The first message begins the consumer's warm-up.
        start(producer, *producer_words(size))
        report = results.read_report(consuming)
        if not report['good']:
            raise Failed('the consumer failed: %s' % report['rate'])
        check_path(producer, report['rate']['done'], size, port is not None)
        if port_options == SINGLE_FRAMES and producer.stat('port_tx_tso') > 0:
            raise Failed('the link has carried frames above the MTU')
        if port and not port_options and producer.stat('port_tx_tso') == 0:
            raise Failed('the link has not used TSO')
        return gbit(report['rate']['achieved'], size)


def measure_sizes(args, found):
    for kib, link in found.rounds([(kib, link) for link in LINKS] for kib in SIZES_KIB):
        if not found.wants(f'{kib}k-{link}'):
            continue
        _, tls, port_options = LINKS[link]
        found.wait_until_quiet()
        found.add(f'{kib}k-{link}', {'gbit': queue_rate(args, kib * KIB, tls, port_options)})


def client_words(args: argparse.Namespace, consumer: Node, producer: Node) -> list[object]:
    """Creates the queue, and returns the command of a ringperf that is a client of both nodes."""
    # The first message makes the consumer's node the dispatcher. ringperf ignores that message.
    wait_until('the queue exists', lambda: consumer.etcdctl('put', f'/q/{QUEUE}/producer/first', 'x'))
    producer.wait_dispatcher(QUEUE)
    return [args.ringperf, 'deliver', '--socket', producer.socket, '--consumer-socket', consumer.socket,
            '--idle', 'adaptive', '--connect-s', PATIENCE_S, *load(64 * KIB)]


@contextlib.contextmanager
def daemons(args, port):
    """Yields the consumer's node, the producer's node, and the command of a ringperf that is a client of both."""
    with systems.ringpost(2, port, prepare=systems.open_ways_in) as cluster:
        consumer, producer = cluster.nodes
        yield consumer, producer, client_words(args, consumer, producer)


def cpu_seconds(*nodes):
    return sum(common.cpu_seconds(node.process.pid) for node in nodes)


def gbit_per_cpu_second(args, port):
    with daemons(args, port) as (consumer, producer, client):
        before = cpu_seconds(consumer, producer)
        report = results.json_of([*client, '--seconds', args.seconds, '--warmup-ms', 0, '--cool-ms', 0],
                                 PATIENCE_S + args.seconds)
        used = cpu_seconds(consumer, producer) - before
        check_path(producer, report['rate']['done'], 64 * KIB, port is not None)
        return gbit(report['rate']['done'], 64 * KIB) / used


def measure_cpu(args, found):
    for link, port in found.rounds([list(latency.PORTS.items())]):
        found.wait_until_quiet()
        found.add(f'cpu-{link}', {'gbit': gbit_per_cpu_second(args, port)})


def delivered_gbit(args: argparse.Namespace, client: list[object]) -> float:
    report = results.json_of([*client, '--seconds', args.seconds, '--warmup-ms', WARMUP_MS], PATIENCE_S + args.seconds)
    return gbit(report['rate']['achieved'], 64 * KIB)


def setup_rate(args: argparse.Namespace, setup: str, port: str | None) -> float:
    if setup == 'embedded':
        return queue_rate(args, 64 * KIB, tls=False, port=port)
    if setup == 'processes':
        with daemons(args, port) as (_, _, client):
            return delivered_gbit(args, client)
    with systems.ringpost(3, prepare=systems.open_ways_in, in_memory=False) as cluster:
        consumer, producer, _ = cluster.nodes
        client = client_words(args, consumer, producer)
        wait_until('the queue has three copies', lambda: consumer.ctl('copies').count('in sync') == 2, systems.START_S)
        rate = delivered_gbit(args, client)
        # A planned stop would first move the queue.
        for node in cluster.nodes:
            node.kill()
        return rate


def measure_setups(args: argparse.Namespace, found: results.Results) -> None:
    groups = [[(setup, link) for link in latency.PORTS] for setup in ('embedded', 'processes')]
    for setup, link in found.rounds([*groups, [('default', 'kernel')]]):
        if not found.wants(f'{setup}-{link}'):
            continue
        found.wait_until_quiet()
        found.add(f'{setup}-{link}', {'gbit': setup_rate(args, setup, latency.PORTS[link])})


PARTS = {'setups': measure_setups, 'sizes': measure_sizes, 'cpu': measure_cpu}


def measure(args, found):
    common.require_programs({'openssl': 'openssl'})
    found.add_openssl()
    for name in args.parts:
        PARTS[name](args, found)

# SPDX-License-Identifier: Apache-2.0
"""Compares durable queues with NATS JetStream, and measures a failover and large backlogs.

One producer and one consumer exchange messages through nats.go, with 256 messages in flight. All servers share one disk.

The servers keep their files in the folder that TMPDIR selects. The largest backlog needs 5 GiB.
"""
import contextlib
import re
import time
from pathlib import Path

from harness.common import wait_until
from harness.members import RaftCluster
from harness.ports import free_port
from harness.queue_client import Client, Consumer

from . import backlog_costs, common, results, systems
from .results import Figure

# The description, the number of nodes, the client's options, and the configuration of nats-server or None for Ringpost.
RATES = {
    'replicated': ('Ringpost, three copies in memory', 3, ['--replicas=3'], None),
    'jetstream-replicated': ('JetStream, memory storage, three replicas', 3, ['--replicas=3'], ''),
    'disk': ('Ringpost, one copy on disk, every confirmation synced', 1, ['--file'], None),
    'jetstream-always': ('JetStream, file storage, `sync_interval: always`', 1, ['--file'], 'jetstream {sync_interval: always}'),
    'jetstream-file': ('JetStream, file storage, default syncs', 1, ['--file'], ''),
}
# The figure, and the size of its messages.
SIZES = {'rate': 64, 'rate_1k': 1024}
# These measurements count bytes, so they run only once.
COSTS = {
    'few-subjects': backlog_costs.few_subjects,
    'unique-keys': backlog_costs.unique_keys,
    'memory-queue': lambda args: backlog_costs.dispatcher_memory(args, 1),
    'replicated-queue': lambda args: backlog_costs.dispatcher_memory(args, 3),
    'interleaved': backlog_costs.interleaved,
    'idle-backlog': backlog_costs.idle_backlog,
}
MEASUREMENTS = [*RATES, 'failover', *COSTS]
SUMMARY = [
    Figure('replicated, rate / JetStream with three replicas', 'replicated', 'rate', 'jetstream-replicated'),
    Figure('disk, rate / JetStream with `sync_interval: always`', 'disk', 'rate', 'jetstream-always'),
    Figure("disk, rate / JetStream's default file storage", 'disk', 'rate', 'jetstream-file'),
    Figure("ms from the dispatcher's kill to the first delivery", 'failover', 'ms'),
]
BACKLOGS = [
    Figure('bytes of memory for a waiting message on disk, 8 subjects', 'few-subjects', 'memory'),
    Figure('bytes of memory for a waiting message on disk, unique keys of 200 bytes', 'unique-keys', 'memory'),
    Figure('memory of a replicated queue at its dispatcher / a memory queue', 'replicated-queue', 'memory', 'memory-queue'),
    Figure('bytes read for a refill / bytes sent, 100 interleaved queues', 'interleaved', 'refill'),
    Figure('bytes read for consuming / bytes sent, 100 interleaved queues', 'interleaved', 'consume'),
    Figure('bytes written / bytes published, beside an idle backlog of 70 % of the disk', 'idle-backlog', 'written'),
    Figure('publishes refused beside that backlog', 'idle-backlog', 'refused'),
    Figure('bytes read at a start / a backlog of 4 GiB', 'few-subjects', 'read'),
    Figure('seconds from a kill until the node serves that backlog again', 'few-subjects', 'start_s'),
]


@contextlib.contextmanager
def ringpost(nodes, **config):
    c = RaftCluster(nodes, {'election_timeout': 1000, 'heartbeat_interval': 100, **config})
    for node in c.nodes:
        node.nats_port = free_port()
        node.extra['nats'] = {'listen': f'127.0.0.1:{node.nats_port}'}
    with c:
        c.join()
        yield c
        # A planned stop would first move the benchmark's queues.
        for node in c.nodes:
            node.kill()


def rates(args, name):
    _, nodes, options, nats_config = RATES[name]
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
        figures = {figure: results.json_of([*words, f'--size={size}'])['rate'] for figure, size in SIZES.items()}
        if nats_config is None and 'dispatcher' not in c.nodes[0].ctl('copies'):
            raise common.Failed('the stream did not become a durable queue')
        return figures


def failover(args):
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


def add_arguments(parser):
    results.add_arguments(parser, MEASUREMENTS)
    parser.add_argument('--nats-server', metavar='PATH', default='nats-server', help='the nats-server to compare with')


def run(args):
    names = args.only or MEASUREMENTS
    timed, facts = [name for name in names if name not in COSTS], []
    if any(name.startswith('jetstream') for name in names):
        common.require_programs({args.nats_server: 'nats-server'})
        version = common.output_of(args.nats_server, '--version')
        if [int(part) for part in re.findall(r'\d+', version)[:2]] < [2, 10]:
            raise common.Failed(f'{version} lacks the option sync_interval; name version 2.10 or later with --nats-server')
        facts.append((Path(args.nats_server).name, version))
    found = results.prepare(args)
    if set(names) & set(RATES):
        args.workqueue = common.build_go('workqueue', args.build)
    for name in timed * args.runs:
        found.wait_until_quiet()
        found.add(name, failover(args) if name == 'failover' else rates(args, name))
    for name in filter(COSTS.get, names):
        found.add(name, COSTS[name](args))
    lines = [__doc__.split('\n\n')[1].strip(), '', '| server | 64-byte messages per second | 1 KiB messages per second |',
             '|---|---|---|']
    lines += [f'| {RATES[name][0]} | {found.cell(name, "rate")} | {found.cell(name, "rate_1k")} |'
              for name in names if name in RATES]
    lines += ['', '## Large backlogs', '', backlog_costs.__doc__.split('\n\n')[1], '', *found.table(BACKLOGS)]
    if args.smoke:
        lines += ['', 'This smoke run used smaller backlogs than the table names.']
    return found.finish('durable', 'Durable queues', lines, SUMMARY, facts)

# SPDX-License-Identifier: Apache-2.0
"""Runs linked nodes inside ringperf processes, so that each client runs on the lcore of a polling shard."""
import contextlib
import os

from . import results, systems
from .common import Failed

# The time in which a client must find the other node.
PATIENCE_S = 300


def cpu_of(index):
    cpus = sorted(os.sched_getaffinity(0))
    return cpus[index % len(cpus)]


@contextlib.contextmanager
def nodes(args, count, port):
    """Yields a cluster.Cluster whose nodes have not started, and a function that starts a node.

    start(node, *words) returns the process of `ringperf *words`, which embeds the node, and which is killed at the end.
    """
    def start(node, *words):
        node.extra['shards'] = '{idle: poll, cpus: "%d"}' % cpu_of(node.index)
        node.write_config()
        return stack.enter_context(results.reporting([args.ringperf, *words, '--connect-s', PATIENCE_S,
                                                     '--node-config', os.path.join(node.dir, 'config.yml')]))

    cluster = systems.configure(count, port, {'log_level': 'error'})
    with contextlib.ExitStack() as stack:
        stack.push(cluster)
        yield cluster, start


def run_jobs(args, port, worker_words, requester_words, mode='job'):
    """Returns the report of `ringperf job`, or of another mode with --serve. The workers' node is the dispatcher."""
    job = [mode, '--queue', 'bench']
    with nodes(args, 2, port) as (cluster, start):
        dispatcher, other = cluster.nodes
        start(dispatcher, *job, '--serve', *worker_words)
        dispatcher.wait_dispatcher('bench')
        report = results.read_report(start(other, *job, '--json', *requester_words))
        rate, seen = report['rate'], dispatcher.stats()
    if rate['done'] == 0 or rate['lost'] or rate['wrong']:
        raise Failed(f'the jobs have failed: {rate}')
    payload_bytes = rate['done'] * report['setting']['size']
    carried_bytes = seen['port_tx_bytes' if port else 'stream_link_sent_bytes']
    if carried_bytes < payload_bytes:
        raise Failed(f"the link has carried only {carried_bytes} bytes for {rate['done']} jobs")
    return report

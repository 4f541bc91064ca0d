# SPDX-License-Identifier: Apache-2.0
"""Runs two linked nodes inside two ringperf processes, so that each client runs on the lcore of a polling shard."""
import contextlib
import os
import socket

from harness.common import wait_until
from harness.ports import free_port

from . import engine, systems
from .common import Failed

# The time in which a client must find the other node.
PATIENCE_S = 300


def cpu_of(index):
    cpus = sorted(os.sched_getaffinity(0))
    return cpus[index % len(cpus)]


@contextlib.contextmanager
def pair(args, port):
    """Yields a cluster.Cluster whose nodes have not started, and a function that starts a node.

    start(node, *words) returns the process of `ringperf *words`, which embeds the node, and which is killed at the end.
    """
    def start(node, *words):
        node.extra['shards'] = '{idle: poll, cpus: "%d"}' % cpu_of(node.index)
        node.write_config()
        return stack.enter_context(engine.reporting([args.ringperf, *words, '--connect-s', PATIENCE_S,
                                                     '--node-config', os.path.join(node.dir, 'config.yml')]))

    cluster = systems.configure(2, port, {'log_level': 'critical'})
    with contextlib.ExitStack() as stack:
        stack.push(cluster)
        yield cluster, start


def connect_idle_client(stack, node):
    """Logs in to a node's NATS listener, and keeps the connection until `stack` closes."""
    def log_in():
        client = stack.enter_context(socket.create_connection(('127.0.0.1', node.nats_port), systems.START_S))
        client.sendall(b'CONNECT {"verbose":false}\r\nPING\r\n')
        with client.makefile('rb') as lines:
            return b'PONG\r\n' in lines

    wait_until('a NATS client has logged in', log_in, systems.START_S, pause_max_s=0.01)


def run_jobs(args, port, worker_words, requester_words, has_idle_clients=False, requester_dispatches=False):
    """Returns the report of `ringperf job`. By default, the workers' node is the dispatcher."""
    job = ['job', '--queue', 'bench']
    serve, request = [*job, '--serve', *worker_words], [*job, '--json', *requester_words]
    with pair(args, port) as (cluster, start), contextlib.ExitStack() as stack:
        dispatcher, other = cluster.nodes
        listening = cluster.nodes if has_idle_clients else ()
        for node in listening:
            node.nats_port = free_port()
            node.extra['nats'] = {'listen': f'127.0.0.1:{node.nats_port}'}
        if requester_dispatches:
            requester = start(dispatcher, *request)
            dispatcher.wait_dispatcher('bench')
            # An unpinned queue would follow its consumers.
            dispatcher.etcdctl('put', '/q/bench', ';pinned')
            start(other, *serve)
        else:
            start(dispatcher, *serve)
            dispatcher.wait_dispatcher('bench')
            requester = start(other, *request)
        for node in listening:
            connect_idle_client(stack, node)
        report = engine.read_report(requester)
        workers = other if requester_dispatches else dispatcher
        rate, seen = report['rate'], workers.stats()
    if rate['done'] == 0 or rate['lost'] or rate['wrong']:
        raise Failed(f'the jobs have failed: {rate}')
    if requester_dispatches and seen['queue_enqueued'] > 0:
        raise Failed("the queue has moved to the workers' node; use shorter runs")
    payload_bytes = rate['done'] * report['setting']['size']
    carried_bytes = seen['port_tx_bytes' if port else 'stream_link_sent_bytes']
    if carried_bytes < payload_bytes:
        raise Failed(f"the link has carried only {carried_bytes} bytes for {rate['done']} jobs")
    return report

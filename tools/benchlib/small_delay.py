# SPDX-License-Identifier: Apache-2.0
"""Measures how much large messages delay the small messages of another queue and another client.

Two daemons are connected by vhost/virtio-user. One client sends 64-byte messages from one node to the other at a fixed rate,
first alone, and then while a second client sends 1 MiB messages the same way, one at a time and without a pause.
"""
import contextlib
import os

from harness.common import wait_until

from . import engine, results, systems
from .common import Failed

LARGE_BYTES = 1 << 20
SMALL_MESSAGES_PER_S = 2000
PATIENCE_S = 300


@contextlib.contextmanager
def without_time_slices():
    """Gives new processes a real-time priority, if permitted. The kernel's time slices are longer than the delay."""
    with contextlib.suppress(PermissionError):
        os.sched_setscheduler(0, os.SCHED_RR, os.sched_param(1))
    try:
        yield
    finally:
        os.sched_setscheduler(0, os.SCHED_OTHER, os.sched_param(0))


def delay_ms(args):
    """Returns the growth of the 99th percentile of the small messages' latency."""
    def client(queue, *words):
        return [args.ringperf, 'deliver', '--socket', producer.socket, '--consumer-socket', consumer.socket, '--queue', queue,
                '--idle', 'adaptive', '--connect-s', PATIENCE_S, '--json', *words]

    def latency_ms():
        report = results.json_of(client('small', '--rate', SMALL_MESSAGES_PER_S, '--seconds', max(1, args.seconds / 2)),
                                 PATIENCE_S)
        return results.percentiles(report)['p99'] / 1000

    def large_count():
        return producer.stats('ringpost_stream')['stream_shared_bytes'] // LARGE_BYTES

    config = {'shards': '{idle: adaptive, idle_spin_us: 0}'}
    with without_time_slices(), systems.ringpost(2, 'vhost', config, engine.open_socket) as cluster:
        consumer, producer = cluster.nodes
        alone = latency_ms()
        with engine.reporting(client('large', '--size', LARGE_BYTES, '--window', 1, '--seconds', 3600)) as large:
            wait_until('large messages cross the link', lambda: large_count() > 10)
            beside = latency_ms()
            if large.poll() is not None:
                raise Failed('the client of the large messages has stopped')
        return max(0, beside - alone)


def measure(args, found):
    """Adds the delay to the results, for each run."""
    for _ in range(args.runs):
        found.wait_until_quiet()
        found.add('delay', {'value': delay_ms(args)})

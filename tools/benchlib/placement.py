# SPDX-License-Identifier: Apache-2.0
"""Measures the publishes to a queue with three copies on disk, before and after one follower's disk becomes slow or full.

A queue has three copies on disk. One NATS client publishes 100 bytes, waits for the confirmation, and pauses for 5 ms. One
follower's disk then becomes full, or takes 100 ms longer for each sync.
"""
import statistics
import time

from harness import build, bulk, faults

from . import results

FAULTS = {'slow': lambda node: faults.slow_down_disk(node, 100), 'full': faults.fill_disk}
SETTLE_S = 10


def publish(client, seconds):
    """Returns the median duration of a publish in microseconds, and the number of refusals."""
    times, refused, end = [], 0, time.monotonic() + seconds
    while (began := time.monotonic()) < end:
        refused += len(client.try_publish([(b'Q.x', bytes(100))])[1])
        times.append(time.monotonic() - began)
        time.sleep(0.005)
    return statistics.median(times) * 1e6, refused


def measure(args, name):
    with bulk.make_cluster_with_faulty_disks(name == 'full', election_timeout=1000, heartbeat_interval=100) as c:
        c.join()
        # The node of the first publish becomes the dispatcher.
        client = bulk.Client(c.nodes[0])
        client.create('Q', 'file', 3)
        client.fill('Q', 1)
        bulk.wait_served(c, ['Q'])
        before, _ = publish(client, args.seconds)
        FAULTS[name](c.nodes[2])
        first, refused = publish(client, 2)
        refused += publish(client, SETTLE_S - 2)[1]
        after, refused_after = publish(client, args.seconds)
        assert refused_after == 0, f'{refused_after} publishes were refused ten seconds after the fault'
        return {'before': before, 'first': first, 'after': after, 'refused': refused}


def add_arguments(parser):
    results.add_arguments(parser, list(FAULTS), seconds=3)


def run(args):
    names, found = args.only or list(FAULTS), results.prepare(args)
    for name in names * args.runs:
        found.wait_until_quiet()
        found.add(name, measure(args, name))
    lines = [__doc__.split('\n\n')[1].strip(), '',
             '| disk | median publish before, µs | in the first two seconds | after ten seconds | publishes refused |',
             '|---|---|---|---|---|']
    lines += [f'| {name} | {" | ".join(found.cell(name, figure) for figure in ("before", "first", "after", "refused"))} |'
              for name in names]
    return found.finish('placement', 'A slow or full follower', lines,
                        facts=[('build type', build.option('buildtype'))])

# SPDX-License-Identifier: Apache-2.0
"""Measures the memory and the I/O of large backlogs from outside the daemon, for `tools/bench durable`.

Messages have 1 KiB, and each backlog is measured once. Memory is the growth of the daemon's resident set, and a disk queue is
measured after a restart. Bytes read and written include the Raft log, and do not depend on the page cache.
"""
import os
import time

from harness import bulk, faults
from harness.common import KIB, MIB

from . import common

QUEUES = 100
WAIT_S = 600


def process_figure(node, file, name):
    return int(common.first_match(f'/proc/{node.process.pid}/{file}', rf'^{name}:\s+(\d+)'))


def resident_bytes(node):
    return process_figure(node, 'status', 'VmRSS') * KIB


def read_bytes(nodes):
    """Returns the bytes that the nodes have read, except for the scrub, which depends only on the time."""
    return sum(process_figure(n, 'io', 'rchar') - n.stats('ringpost_durable').get('durable_scrubbed_bytes', 0) for n in nodes)


def restart(c, name):
    node, = c.nodes
    node.kill()
    node.start()
    bulk.wait_served(c, [name], seconds=WAIT_S)


def restart_with_backlog(args, count, subject_of):
    """Returns the cost of a backlog after a kill and a start. The cache of bodies is then empty, and hides nothing."""
    # The reserve sets the size of the log files, whose messages a start loads. A small backlog needs small files.
    with bulk.make_cluster(1, 512 * MIB, queues={'disk_reserve_bytes': min(count * KIB // 16, 256 * MIB)}) as c:
        c.wait_ready()
        node, value = c.nodes[0], os.urandom(KIB)
        client = bulk.Client(node)
        client.create('Q')
        client.fill('Q', 1)
        restart(c, 'Q')
        memory, read = resident_bytes(node), process_figure(node, 'io', 'rchar')
        bulk.Client(node).publish((subject_of(i), value) for i in range(count))
        began = time.monotonic()
        restart(c, 'Q')
        figures = {'start_s': time.monotonic() - began, 'memory': (resident_bytes(node) - memory) / count,
                   'read': max(process_figure(node, 'io', 'rchar') - read, 0) / (count * KIB)}
        if bulk.Client(node).depth('Q') != count + 1:
            raise common.Failed('the restart has lost messages')
        return figures


def few_subjects(args):
    subjects = [b'Q.subject%d' % i for i in range(8)]
    return restart_with_backlog(args, 1 << (16 if args.smoke else 22), lambda i: subjects[i % 8])


def unique_keys(args):
    return restart_with_backlog(args, 1 << (16 if args.smoke else 20), lambda i: b'Q.%0198d' % i)


def dispatcher_memory(args, replicas):
    count = 1 << (15 if args.smoke else 18)
    with bulk.make_cluster(3, 1024 * MIB, stop={'grace_ms': 0}) as c:
        c.join()
        # The node of the first publish becomes the dispatcher. The first messages also fill the buffers of the links.
        node = c.nodes[0]
        client = bulk.Client(node)
        client.create('Q', 'memory', replicas)
        client.fill('Q', count // 4)
        if replicas > 1 and bulk.wait_served(c, ['Q']) is not node:
            raise common.Failed('the queue has an unexpected dispatcher')
        before = resident_bytes(node)
        client.fill('Q', count)
        memory = (resident_bytes(node) - before) / count
        client.must(f'{bulk.API}STREAM.PURGE.Q')
        return {'memory': memory}


def interleaved(args):
    """Publishes to all queues in turn while one node is down, refills that node, and consumes from all queues in turn."""
    names, rounds, batch = [f'Q{i}' for i in range(QUEUES)], 200 if args.smoke else 1000, 20
    sent = QUEUES * rounds * KIB
    with bulk.make_cluster(3, max(sent // 6, 8 * MIB), election_timeout=1000, stop={'grace_ms': 0},
                           queues={'rebalance_s': 0}) as c:
        c.join()
        client = bulk.Client(c.nodes[0])
        for name in names:
            client.create(name, replicas=3)
            client.add_consumer(name)
        client.publish((f'{name}.x'.encode(), bytes(KIB)) for name in names)
        bulk.wait_served(c, names)
        c.nodes[2].stop()
        bulk.wait_served(c, names, ('degraded',))
        client.publish((f'{name}.x'.encode(), bytes(KIB)) for _ in range(rounds) for name in names)
        before = read_bytes(c.nodes[:2])
        c.nodes[2].start()
        bulk.wait_served(c, names, seconds=WAIT_S)
        refill, before = read_bytes(c.nodes[:2]) - before, read_bytes(c.nodes)
        for _ in range(rounds // batch):
            pulls = [client.pull(name, batch=batch) for name in names]
            client.settle([client.take(sid) for sid in pulls for _ in range(batch)])
            for sid in pulls:
                client.end(sid)
        return {'refill': refill / sent, 'consume': (read_bytes(c.nodes) - before) / sent}


def idle_backlog(args):
    """Runs traffic beside a backlog. The consumer lags by several log files, so every message moves to its queue's file."""
    disk_bytes, step = (160 if args.smoke else 320) * MIB, 1024
    published = disk_bytes // 3 if args.smoke else disk_bytes
    c = bulk.make_cluster(1, 32 * MIB, queues={'disk_reserve_bytes': 8 * MIB})
    node = c.nodes[0]
    faults.limit_disk(node, disk_bytes)
    with c:
        c.wait_ready()
        client, refused = bulk.Client(node), 0
        for name in ('idle', 'busy'):
            client.create(name)
        client.add_consumer('busy')
        client.fill('idle', disk_bytes * 7 // 10 // KIB)
        client.fill('busy', 3 * step)
        before = process_figure(node, 'io', 'wchar')
        for _ in range(published // KIB // step):
            stored, refusals = client.try_publish([(b'busy.x', bytes(KIB))] * step)
            refused += len(refusals)
            client.consume('busy', stored)
        written = process_figure(node, 'io', 'wchar') - before
        return {'written': written / max(published - refused * KIB, KIB), 'refused': refused}

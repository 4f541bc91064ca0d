# SPDX-License-Identifier: Apache-2.0
"""Measures the bytes for a job and the idle cost with 3, 16 and 32 nodes, and the costs of a worker and a queue.

Three nodes are permanent members, and the others are edge nodes. Each node has one shard, kernel sockets without TLS, and the
default timers. Jobs run one at a time over NATS, with 100 bytes each way. Bytes count all packets, including those of the
clients, less the idle traffic.
"""
import contextlib
import resource
import time
import typing
from pathlib import Path

from harness import build, bulk, nats_wire
from harness.common import KIB, MIB, wait_until
from harness.members import SmallCluster
from harness.namespaces import enter_new_network

from . import results

PERMANENT = 3
SIZES, SMOKE_SIZES = (3, 16, 32), (3, 5)
JOBS, OBJECTS = 10_000, 1_000
SMOKE_DIVISOR = 50
BODY = bytes(100)
JOIN_S = 300


class Usage(typing.NamedTuple):
    """What an idle cluster uses. The lists have an entry for each node."""
    bytes_per_s: float
    cpu_ms_per_s: list
    resident_bytes: list


def traffic_bytes():
    return int(Path('/proc/thread-self/net/dev').read_text(encoding='ascii').split('lo:')[1].split()[0])


def cpu_ms(node):
    return sum(int(path.read_text().split()[0]) for path in Path(f'/proc/{node.process.pid}').glob('task/*/schedstat')) / 1e6


def resident_bytes(node):
    return int(Path(f'/proc/{node.process.pid}/statm').read_text(encoding='ascii').split()[1]) * resource.getpagesize()


def idle_usage(c, seconds):
    # The work of the preceding change ends first.
    time.sleep(seconds)
    began, sent, used = time.monotonic(), traffic_bytes(), [cpu_ms(n) for n in c.nodes]
    time.sleep(seconds)
    elapsed = time.monotonic() - began
    return Usage((traffic_bytes() - sent) / elapsed, [(cpu_ms(n) - ms) / elapsed for n, ms in zip(c.nodes, used)],
                 [resident_bytes(n) for n in c.nodes])


def make_cluster():
    """Returns the permanent members, with the daemon's defaults in place of the tests' timers and memory."""
    c = SmallCluster(PERMANENT, election_timeout=1000, heartbeat_interval=100, dpdk={'hugepages': 'off'})
    c.resume_ms = None
    return c


def job_bytes(source, target, queue, count, idle):
    """Returns the bytes for a job whose requester is at the node `source`, and whose worker is at `target`."""
    with contextlib.closing(bulk.Client(source)) as requester, contextlib.closing(bulk.Client(target)) as worker:
        jobs, replies = worker.subscribe(f'$RP.JOB.{queue}', 'workers'), requester.inbox()
        source.wait_dispatcher(queue)
        began, sent = time.monotonic(), traffic_bytes()
        for _ in range(count):
            requester.send(nats_wire.frame(f'$RP.JOB.{queue}', BODY, f'_INBOX.{replies}'))
            worker.send(nats_wire.frame(worker.take(jobs).reply, BODY))
            assert requester.take(replies).data == BODY, 'a job has failed'
        return (traffic_bytes() - sent - idle.bytes_per_s * (time.monotonic() - began)) / count


def measure_nodes(found, sizes, jobs):
    with make_cluster() as c:
        for size in sizes:
            while len(c.nodes) < size:
                edge = c.create(edge=True)
                edge.extra['initial_cluster'] = [f'{n.name}={n.peer_url}' for n in (*c.nodes[:PERMANENT], edge)]
                edge.start()
            c.join(JOIN_S)
            idle = idle_usage(c, found.args.seconds)
            figures = {
                'bytes for a job between permanent members': job_bytes(*c.nodes[:2], f'p{size:02}', jobs, idle),
                'idle traffic of the cluster, KiB/s': idle.bytes_per_s / KIB,
                'idle CPU time of the average node, ms/s': sum(idle.cpu_ms_per_s) / size,
                'idle CPU time of the busiest node, ms/s': max(idle.cpu_ms_per_s),
                'resident memory of the average node, MiB': sum(idle.resident_bytes) / size / MIB}
            if size > PERMANENT:
                figures['bytes for a job between edge nodes'] = job_bytes(*c.nodes[-2:], f'e{size:02}', jobs, idle)
            found.add(f'{size} nodes', figures)
        c.kill()


def add_workers(c, clients, count):
    for _ in range(count):
        clients.enter_context(contextlib.closing(bulk.Client(c.nodes[0]))).subscribe('$RP.JOB.pool', 'workers')


def add_queues(c, clients, count):
    client = clients.enter_context(contextlib.closing(bulk.Client(c.nodes[0])))
    for i in range(count):
        wait_until(f'the queue q{i} has a message', lambda: client.must(f'$RP.PUB.q{i}', BODY)['id'])


def add_disk_queues(c, clients, count):
    for i in range(count):
        c.nodes[0].define(f'q{i}', durability='disk')
    add_queues(c, clients, count)


KINDS = {'worker with its own connection': add_workers, 'queue in memory': add_queues, 'queue on three disks': add_disk_queues}


def measure_objects(found, kind, count):
    with make_cluster() as c, contextlib.ExitStack() as clients:
        c.join()
        before = idle_usage(c, found.args.seconds)
        KINDS[kind](c, clients, count)
        after = idle_usage(c, found.args.seconds)
        found.add(kind, {
            'resident memory, KiB': (sum(after.resident_bytes) - sum(before.resident_bytes)) / count / KIB,
            'idle CPU time, µs/s': max(sum(after.cpu_ms_per_s) - sum(before.cpu_ms_per_s), 0) * 1000 / count})
        c.kill()


def table(found, columns):
    rows = [f'| {figure} | {" | ".join(found.cell(name, figure) for name in columns)} |'
            for figure in sorted(found.values[columns[-1]])]
    return [f'| | {" | ".join(columns)} |', '|---' * (len(columns) + 1) + '|', *rows, '']


def add_arguments(parser):
    results.add_arguments(parser, ['nodes', 'objects'], runs=1, seconds=5)


def run(args):
    names, found = args.only or ['nodes', 'objects'], results.prepare(args)
    sizes, divisor = (SMOKE_SIZES, SMOKE_DIVISOR) if args.smoke else (SIZES, 1)
    files_max = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    # The loopback interface of a new namespace carries only the benchmark's traffic.
    enter_new_network()
    lines = []
    if 'nodes' in names:
        for _ in range(args.runs):
            measure_nodes(found, sizes, JOBS // divisor)
        lines += [__doc__.split('\n\n')[1].strip(), '', *table(found, [f'{size} nodes' for size in sizes])]
    if 'objects' in names:
        for kind in list(KINDS) * args.runs:
            measure_objects(found, kind, OBJECTS // divisor)
        lines += [f'One of {OBJECTS // divisor:,} workers or queues costs three members this much together. '
                  'Each queue has one message.', '', *table(found, list(KINDS))]
    return found.finish('sizing', 'The costs of nodes, workers and queues', lines,
                        facts=[('build type', build.option('buildtype'))])

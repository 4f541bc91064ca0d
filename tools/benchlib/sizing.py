# SPDX-License-Identifier: Apache-2.0
"""Measures the idle cost of clusters with 3 and 32 nodes, and the memory of a worker and of a queue."""
import contextlib
import resource
import time
from pathlib import Path

from harness import bulk
from harness.common import KIB, MIB, wait_until
from harness.members import SmallCluster
from harness.namespaces import enter_new_network

from . import common
from .tables import Row, Table

SECONDS = 3
PERMANENT = 3
SIZES, SMOKE_SIZES = {'small': 3, 'large': 32}, {'small': 3, 'large': 5}
OBJECTS, SMOKE_OBJECTS = 1000, 20
BODY = bytes(100)
JOIN_S = 300

NODES = """Three nodes are permanent members, and the others are edge nodes.
Each node has one sleeping shard, kernel sockets without TLS, and the default timers.
Every node links to every other, so the traffic grows with the square of their number.
The runs are consecutive intervals in one cluster."""
MEMORY = """A cluster of three members gets 1,000 idle workers, or 1,000 queues with one message each.
The queues have `durability=memory` or `durability=disk`.
The figure is the growth of the resident memory of all members together, and is measured once."""
TABLES = [
    Table('Idle nodes', NODES, {name: f'{size} nodes' for name, size in SIZES.items()},
          [Row('resident memory of the average node, MiB', 'idle', 'memory', digits=3),
           Row('CPU time of the average node, % of a core', 'idle', 'cpu'),
           Row('traffic of the whole cluster, KiB/s', 'idle', 'traffic')]),
    Table('Workers and queues', MEMORY, {'': 'KiB for each'},
          [Row('a worker with its own connection', 'worker', 'memory'), Row('a queue in memory', 'queue', 'memory'),
           Row('a queue on three disks', 'disk-queue', 'memory')]),
]


def traffic_bytes():
    return int(Path('/proc/thread-self/net/dev').read_text(encoding='ascii').split('lo:')[1].split()[0])


def cpu_seconds(c):
    return sum(common.cpu_seconds(node.process.pid) for node in c.nodes)


def resident_bytes(c):
    return KIB * sum(int(common.first_match(f'/proc/{node.process.pid}/status', r'^VmRSS:\s+(\d+)')) for node in c.nodes)


def idle_usage(c, seconds):
    began, sent, used = time.monotonic(), traffic_bytes(), cpu_seconds(c)
    time.sleep(seconds)
    elapsed = time.monotonic() - began
    return {'traffic': (traffic_bytes() - sent) / elapsed / KIB, 'cpu': 100 * (cpu_seconds(c) - used) / elapsed / len(c.nodes),
            'memory': resident_bytes(c) / len(c.nodes) / MIB}


def make_cluster():
    """Returns the permanent members, with the daemon's defaults in place of the tests' timers and memory."""
    c = SmallCluster(PERMANENT, election_timeout=1000, heartbeat_interval=100, dpdk={'hugepages': 'off'},
                     queues={'policies': [{'match': 'q*', 'durability': 'memory'}]})
    c.resume_ms = None
    return c


def measure_nodes(args, found):
    sizes = SMOKE_SIZES if args.smoke else SIZES
    with make_cluster() as c:
        for name, size in sizes.items():
            while len(c.nodes) < size:
                edge = c.create(edge=True)
                edge.extra['initial_cluster'] = [f'{n.name}={n.peer_url}' for n in (*c.nodes[:PERMANENT], edge)]
                edge.start()
            c.join(JOIN_S)
            # The work of joining ends first.
            time.sleep(args.seconds)
            for _ in range(args.runs):
                found.add(f'idle-{name}', idle_usage(c, args.seconds))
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


def measure_objects(args, found):
    count = SMOKE_OBJECTS if args.smoke else OBJECTS
    for name, add in (('worker', add_workers), ('queue', add_queues), ('disk-queue', add_disk_queues)):
        with make_cluster() as c, contextlib.ExitStack() as clients:
            c.join()
            time.sleep(args.seconds)
            before = resident_bytes(c)
            add(c, clients, count)
            time.sleep(args.seconds)
            found.add(name, {'memory': (resident_bytes(c) - before) / count / KIB})
            c.kill()


PARTS = {'nodes': measure_nodes, 'objects': measure_objects}


def measure(args, found):
    files_max = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    # The loopback interface of a new namespace carries only the benchmark's traffic.
    enter_new_network()
    for name in args.parts:
        PARTS[name](args, found)

# SPDX-License-Identifier: Apache-2.0
"""Measures one core that dispatches jobs for many clients: on a DPDK port, on kernel sockets, and with nats-server."""
import concurrent.futures
import contextlib
import functools
import json
import os
import socket
import subprocess
import tempfile
import time
import typing
from pathlib import Path

from harness.certificates import NODE_NAMES, Authority, secure_links
from harness.common import wait_until
from harness.namespaces import Namespace
from harness.threads import shard_threads, thread_seconds

from . import common, results, systems
from .common import CLIENT_ADDRESS, SERVER_ADDRESS, Failed
from .tables import HIGHER, LOWER, Contest, Row, Table

RUNS, SECONDS = 5, 5
# The loads that are not in MAIN_LOADS run for at most this time.
SIDE_SECONDS = 2
NATS_PORT, QUEUE = 4222, 'fleet'
LINK_ADDRESSES = ('10.78.0.1', '10.78.0.2')
WORKERS_ADDRESS = '10.77.0.3'
WARMUP_MS, PATIENCE_S, SAMPLE_S = 300, 60, 0.05
SIZES, USUAL_SIZE, LIGHT_RATE = (32, 512, 4096), 512, 5000
SPREAD_SIZE = 1024
LARGE_CLIENTS, JUMBO_MTU = 32, 9000
# {name: (text, bytes)}
BODIES = {'64k': ('64 KiB', 65536), '1m': ('1 MB', 1_000_000)}
IDLE = {'idle': 'adaptive', 'idle_spin_us': 0}


class Load(typing.NamedTuple):
    name: str
    clients: int = USUAL_SIZE
    rate: int = 0
    job_bytes: int = 64
    response_bytes: int = 64


def large_loads(prefix=''):
    return [Load(prefix + name, LARGE_CLIENTS, job_bytes=size, response_bytes=size) for name, (_, size) in BODIES.items()]


class Part(typing.NamedTuple):
    servers: tuple
    loads: list
    shards: int = 0    # if not 0, the node has so many shards, and the CPU time of each is measured


SMALL_LOADS = [Load(str(size), size) for size in SIZES]
PARTS = {
    # The largest fleet comes last, because a virtual machine's CPU has often stalled in the seconds after that load.
    'sizes': Part(('port', 'kernel', 'nats'), [*SMALL_LOADS[:-1], Load('light', rate=LIGHT_RATE), SMALL_LOADS[-1]]),
    'remote': Part(('port', 'kernel'), [Load('remote')]),
    'copying': Part(('port',), [Load('copying'), *large_loads('copying-')]),
    'steered': Part(('kernel', 'nats'), [Load('steered')]),
    'one-shard': Part(('port',), [Load('one-shard', SPREAD_SIZE)], shards=1),
    'four-shards': Part(('port',), [Load('four-shards', SPREAD_SIZE)], shards=4),
    'large': Part(('port', 'jumbo', 'kernel', 'nats'), large_loads()),
    'lro': Part(('port',), large_loads('lro-')),
    'single-frames': Part(('port', 'jumbo'), large_loads('single-frames-')),
    'far': Part(('port', 'jumbo', 'kernel'), [*large_loads('far-'), Load('far-upload', LARGE_CLIENTS, job_bytes=1_000_000)]),
}
BASELINE = Part(('port',), [Load('baseline'), *large_loads('baseline-')])
OPENSSL = Part(('port',), large_loads('openssl-'))
MAIN_LOADS = (str(USUAL_SIZE), *(load.name for part in (PARTS['large'], BASELINE, OPENSSL) for load in part.loads))
PARTS_WITHOUT_LRO = ('large', 'baseline', 'openssl')

SERVERS = {'port': 'DPDK port', 'kernel': 'kernel sockets', 'nats': 'nats-server'}
COLUMNS = {**SERVERS, **{f'tls-{server}': f'{heading}, TLS' for server, heading in SERVERS.items()}}
CONTESTS = [Contest('a port against the better of kernel sockets and nats-server', 'port', ('kernel', 'nats')),
            Contest('a port against the better of kernel sockets and nats-server, with TLS',
                    'tls-port', ('tls-kernel', 'tls-nats'))]
FIGURES = (('CPU time for a job, µs', 'cpu', LOWER), ('jobs a second', 'rate', HIGHER),
           ('median latency, µs', 'p50', LOWER), ('p99 latency, µs', 'p99', LOWER))
METHOD = """Half of the clients are requesters with one job of 64 bytes in flight, and the others are workers that answer at once.
Each client has its own connection, without a login.
The server has one CPU, and `ringperf fleet` polls on another.
Ringpost's clients use the SDKs' sessions, and those of nats-server use request/reply with a queue group.
With more cores, nats-server would spread that group over them, and Ringpost its clients.
A run lasts two seconds, except in the closed loop of 512 clients.

The CPU time is that of the whole server, whose shard sleeps as soon as it is idle.
At the full rate, the latency is mostly the wait behind the other clients, so three rows have a light load in an open loop.
Each of those jobs wakes the server, which then costs more than the job itself.
A virtual machine's CPU can stop for 0.1 s, even for a real-time thread, which then sets the p99 of that run.
In the last row, the clients' node passes each job over a link of the column's kind, and both nodes share the CPU."""
BIAS = """Neither virtual cable divides the work as a NIC does, so these rows show how much that matters with 512 clients.

The port above is virtio-user, for which the generator copies the frames, as a NIC's DMA would.
With the ends exchanged, the server makes those copies.
The sockets above use a veth pair, where the sender also runs the receiver's TCP, so the server pays for the clients'
receiving instead of its own.
Steering each packet to its receiver's CPU (RPS) corrects that, but adds interrupts, which are expensive in a virtual machine.
The table above therefore does without RPS.

No column of the table above pays for a NIC's driver or for checksums.
Where the generator is nearly always busy, the server could reach a higher rate."""
SPREAD = """A queue belongs to one shard, but the TCP, the TLS and the protocol of its clients run on all shards.
These rows have 1,024 clients and one queue, as above, and show how much work remains for the queue's shard.
Several shards gain little from the fast path of short jobs, because each job and each response crosses a ring by itself.

**All shards share one CPU, so these are CPU times, and no rate on several cores was measured.**
The virtual cable has one receive queue, so one further shard passes all frames to and from the others, which a NIC's RSS would save."""
LARGE = """These rows have 32 clients as above, and a response has the size of its job.
**Plan with the first four rows,** in which the port has TSO and no LRO, as most NICs do.
The veth pair of the sockets passes 64 KiB at once in both directions.
The MTU is 1500, except in the column of jumbo frames, where it is 9000.
In the port's columns, the generator copies the frames, as a NIC's DMA would, whereas the sockets pay for their copies.
The last rows show a port with LRO whose server has to make those copies too.
A run with other offloads lasts at most two seconds."""
FAR = """The 16 requesters are at one node, and the 16 workers and their queue at another, so each body crosses the link once.
**All clients use kernel sockets here,** because the generator has a single cable, and only the link differs between the columns.
The CPU time is that of both nodes, which share one CPU.
With TLS, the clients' connections and the link are encrypted.
The clients' sockets take most of the time, so the kind of link matters little."""
LARGE_COLUMNS = {'port': 'DPDK port', 'jumbo': 'DPDK port, jumbo frames', 'kernel': 'kernel sockets', 'nats': 'nats-server'}
FAR_COLUMNS = {'port': 'DPDK link', 'jumbo': 'DPDK link, jumbo frames', 'kernel': 'kernel sockets'}


def bodies(prefix=''):
    """Returns {the name of a load: its text} for large_loads(prefix)."""
    return {prefix + name: text for name, (text, _) in BODIES.items()}


def large_rows(loads, figure_text='CPU time for a job, µs'):
    """Returns the rows without and with TLS for {the name of a load: its text}."""
    return [Row(f'{text}{tls_text}, {figure_text}', name + tls, 'cpu', LOWER)
            for tls, tls_text in (('', ''), ('-tls', ' with TLS')) for name, text in loads.items()]


TABLES = [
    Table('A fleet of clients', METHOD, COLUMNS,
          [*(Row(f'{size:,} clients, {text}', str(size), figure, better) for text, figure, better in FIGURES for size in SIZES),
           *(Row(f'512 clients at {LIGHT_RATE:,} jobs a second, {text}', 'light', figure, better)
             for text, figure, better in FIGURES if figure != 'rate'),
           Row('512 clients, the queue on another node, CPU time of both nodes, µs', 'remote', 'cpu', LOWER)], CONTESTS),
    Table('Large jobs', LARGE, LARGE_COLUMNS,
          [*large_rows(bodies()),
           *large_rows(bodies('openssl-'), 'the OpenSSL of `--openssl`, µs'),
           *large_rows(bodies('baseline-'), 'the build of `--baseline`, µs'),
           *large_rows(bodies('lro-'), 'with TSO and LRO, µs'),
           *large_rows(bodies('single-frames-'), 'without TSO and LRO, µs'),
           *large_rows(bodies('copying-'), 'if the server copies the frames, µs')],
          CONTESTS[:1]),
    Table('Large jobs across a link', FAR, FAR_COLUMNS,
          large_rows({**bodies('far-'), 'far-upload': '1 MB with a response of 64 bytes'}),
          [Contest('DPDK against kernel sockets', 'port', ('kernel',))]),
    Table('One queue on several shards', SPREAD, {column: COLUMNS[column] for column in ('port', 'tls-port')},
          [Row("one shard: CPU time for a job, µs", 'one-shard', 'all-shards'),
           Row("four shards: CPU time of the queue's shard for a job, µs", 'four-shards', 'queue-shard'),
           Row('four shards: of the busiest other shard, µs', 'four-shards', 'other-shard'),
           Row('four shards: of all shards together, µs', 'four-shards', 'all-shards')]),
    Table("The bias of the fleet's cables", BIAS, COLUMNS,
          [Row('CPU time for a job as above, µs', '512', 'cpu'), Row('if the server copies the frames, µs', 'copying', 'cpu'),
           Row('if each CPU receives its own packets, µs', 'steered', 'cpu'),
           Row('with the build of `--baseline`, µs', 'baseline', 'cpu'),
           *(Row(f'{size:,} clients, busy time of the generator, %', str(size), 'busy') for size in SIZES)]),
]


class Server(typing.NamedTuple):
    pids: list
    generator: list    # the command of a ringperf that reaches the server
    nodes: list = []


def cpu_mask(cpu):
    """Returns one CPU in the format of sysfs."""
    return f'{1 << cpu % 32:x}' + ',00000000' * (cpu // 32)


@contextlib.contextmanager
def veth(args, is_steered):
    """Yields the namespaces of the server and the clients."""
    with Namespace('server') as server, Namespace('clients') as clients:
        server.connect('cable', clients, 'cable')
        for space, address, cpu in (server, SERVER_ADDRESS, args.server_cpu), (clients, CLIENT_ADDRESS, args.client_cpu):
            space.ip('address', 'add', f'{address}/24', 'dev', 'cable')
            if is_steered:
                space.sh(f'echo {cpu_mask(cpu)} >/sys/class/net/cable/queues/rx-0/rps_cpus')
        yield server, clients


def virtual_cable(folder, number):
    """Returns the two devices of a cable. The second device copies the frames in both directions."""
    return f'net_virtio_user{number},path={folder}/cable{number}', f'net_vhost{number},iface={folder}/cable{number}'


def with_libraries(folder: Path) -> list[str]:
    """Returns the words that make a command prefer the shared libraries in a folder."""
    return ['env', f'LD_LIBRARY_PATH={folder.resolve()}']


def configure(args, part, tls):
    """Returns a cluster whose first node serves the clients, and whose last node will have the queue."""
    cluster = systems.configure(2 if part in ('remote', 'far') else 1, None, {'shards': IDLE})
    cluster.nodes[0].extra['nats'] = {'listen': f'{SERVER_ADDRESS}:{NATS_PORT}', 'tls': tls}
    if part == 'far':
        cluster.nodes[1].extra['nats'] = {'listen': f'{WORKERS_ADDRESS}:{NATS_PORT}', 'tls': tls}
    shards = PARTS.get(part, BASELINE).shards
    if shards > 1:
        # A node on a NIC has one link for each shard by default, which gives every shard a TCP stack.
        cluster.nodes[0].extra['shards'] = {**IDLE, 'cpus': ','.join([str(args.server_cpu)] * shards)}
        cluster.nodes[0].extra['links'] = {'per_peer': shards}
    if tls and len(cluster.nodes) > 1:
        secure_links(cluster, args.ca)
    elif tls:
        cluster.nodes[0].extra['tls'] = args.ca.server_options()
    for node in cluster.nodes:
        node.launcher = ['taskset', '-c', str(args.server_cpu)]
        if part == 'openssl':
            node.launcher += with_libraries(args.openssl)
        if part == 'baseline':
            node.program = str(args.baseline.resolve() / 'app/ringpostd/ringpostd')
    return cluster


@contextlib.contextmanager
def running(cluster, generator):
    with cluster:
        cluster.join(systems.START_S)
        # The node that first uses a queue becomes its dispatcher. Without the pin, the queue would follow its workers.
        cluster.nodes[-1].run_ctl('publish', QUEUE, 'first')
        cluster.nodes[-1].run_ctl('consume', QUEUE, '-n', 1)
        cluster.nodes[-1].etcdctl('put', f'/q/{QUEUE}', ';pinned')
        cluster.nodes[0].wait_dispatcher(QUEUE)
        yield Server([node.process.pid for node in cluster.nodes], generator, cluster.nodes)
        for node in cluster.nodes:
            node.kill()


def link_by_ports(cluster, mtu):
    for node, device in zip(cluster.nodes, virtual_cable(cluster.dir, 1)):
        node.extra['ports'] = [{'device': device, 'ipv4': f'{LINK_ADDRESSES[node.index]}/24', 'mtu': mtu}]


def on_port(args, part, tls, mtu=1500):
    if part == 'far':
        return on_kernel(args, part, tls, link_mtu=mtu)
    cluster = configure(args, part, tls)
    server_end, client_end = virtual_cable(cluster.dir, 0)
    if part == 'copying':
        server_end, client_end = client_end, server_end
    if part == 'remote':
        link_by_ports(cluster, mtu)
    # The generator reads one ring.
    port = {'device': server_end, 'ipv4': f'{SERVER_ADDRESS}/24', 'rings': 1, 'mtu': mtu}
    generator = [args.ringperf, 'fleet', '--device', client_end, '--ipv4', CLIENT_ADDRESS, '--mtu', mtu]
    if part in PARTS_WITHOUT_LRO:
        port.update(lro='off')
        generator += ['--tso', 'off']
    if part == 'single-frames':
        port.update(tso='off', lro='off')
        generator += ['--tso', 'off', '--lro', 'off']
    cluster.nodes[0].extra.setdefault('ports', []).append(port)
    return running(cluster, generator)


@contextlib.contextmanager
def on_kernel(args, part, tls, link_mtu=None):
    """Serves the clients on kernel sockets. With `link_mtu`, the nodes link over DPDK."""
    with veth(args, part == 'steered') as (space, clients):
        cluster = configure(args, part, tls)
        for node in cluster.nodes:
            node.prefix = space.prefix
        generator = [*clients.prefix, args.ringperf, 'fleet']
        if part == 'far':
            space.ip('address', 'add', f'{WORKERS_ADDRESS}/24', 'dev', 'cable')
            generator += ['--worker-peer', WORKERS_ADDRESS]
        if link_mtu:
            link_by_ports(cluster, link_mtu)
        with running(cluster, generator) as server:
            yield server


@contextlib.contextmanager
def nats_server(args, part, tls):
    words = ['taskset', '-c', str(args.server_cpu), args.nats_server, '--addr', SERVER_ADDRESS]
    if tls:
        words += ['--tls', '--tlscert', args.ca.path('node.pem'), '--tlskey', args.ca.path('node.key')]
    with veth(args, part == 'steered') as (space, clients), systems.process([*space.prefix, *words]) as process:
        with clients.inside():
            wait_until('nats-server listens', lambda: socket.create_connection((SERVER_ADDRESS, NATS_PORT), 1)).close()
        yield Server([process.pid], [*clients.prefix, args.ringperf, 'fleet', '--protocol', 'core'])


STARTS = {'port': on_port, 'jumbo': functools.partial(on_port, mtu=JUMBO_MTU), 'kernel': on_kernel, 'nats': nats_server}


def run_sampling(words, pids, threads):
    """Runs ringperf. Returns its report, and rows of a time and the CPU seconds by then: of the processes, and of each thread."""
    samples = []
    with concurrent.futures.ThreadPoolExecutor() as pool:
        run = pool.submit(subprocess.run, [str(word) for word in words], capture_output=True, text=True, check=False)
        while not run.done():
            time.sleep(SAMPLE_S)
            samples.append((time.monotonic(), sum(map(common.cpu_seconds, pids)), *map(thread_seconds, threads)))
    # A stall at the end of an open loop makes ringperf miss its rate, which only shows in the latency.
    report = json.loads(run.result().stdout or '{}')
    if 'fleet' not in report or any(report['rate'][fault] for fault in ('open', 'lost', 'wrong')):
        raise Failed(f'ringperf fleet has failed: {report.get("rate")} {run.result().stderr}')
    return report, samples


def interpolate(samples, when):
    (t0, *before), (t1, *after) = next(pair for pair in zip(samples, samples[1:]) if pair[1][0] >= when)
    return [v0 + (v1 - v0) * (when - t0) / (t1 - t0) for v0, v1 in zip(before, after)]


def by_shard(node, metric):
    """Returns the values of a metric, in the order of the shards."""
    return [float(line.split()[-1]) for line in node.ctl('stats', f'ringpost_{metric}').splitlines()]


def shard_figures(node, job_us):
    """Names the CPU times of the shards."""
    if not all(by_shard(node, 'nats_accepts')):
        raise Failed('a shard has served no client')
    others = list(job_us)
    own = others.pop(node.ctl_json('route', 'explain', QUEUE)['shard'])
    return {'queue-shard': own, 'other-shard': max(others, default=0), 'all-shards': sum(job_us)}


def one_run(args, server, load, tls, has_shard_figures):
    seconds = args.seconds if load.name in MAIN_LOADS else min(args.seconds, SIDE_SECONDS)
    words = [*server.generator, '--peer', SERVER_ADDRESS, '--port', NATS_PORT, '--queue', QUEUE, '--cpu', args.client_cpu,
             '--requesters', load.clients // 2, '--rate', load.rate, '--seconds', seconds, '--warmup-ms', WARMUP_MS,
             '--size', load.job_bytes, '--response-size', load.response_bytes,
             '--connect-s', PATIENCE_S, '--json', *(['--cacert', args.ca.cert] if tls else [])]
    report, samples = run_sampling(words, server.pids, shard_threads(server.nodes[0]) if has_shard_figures else [])
    if len(server.nodes) > 1 and server.nodes[0].stat('queue_puts_forwarded') < report['rate']['done']:
        raise Failed('the jobs have not crossed the link')
    began, rate, latency = report['fleet']['window_begin_s'], report['rate']['achieved'], report['latency_us']['corrected']
    cpu_us, *shard_us = (1e6 * (after - before) / (rate * seconds)
                         for before, after in zip(interpolate(samples, began), interpolate(samples, began + seconds)))
    return {'cpu': cpu_us, 'rate': rate, 'p50': latency['p50'], 'p99': latency.get('p99', latency['max']),
            'busy': 100 * report['fleet']['busy_ratio'], **(shard_figures(server.nodes[0], shard_us) if shard_us else {})}


def add_arguments(parser):
    parser.add_argument('--baseline', type=Path, metavar='DIR', help="also measure the port of this build folder's node")
    parser.add_argument('--openssl', type=Path, metavar='DIR',
                        help='also measure large jobs with the libssl and libcrypto in this folder')


def measure(args, found):
    common.require_root()
    common.require_programs({'openssl': 'openssl', 'ip': 'iproute2'})
    cpus = sorted(os.sched_getaffinity(0))
    if len(cpus) < 2:
        raise Failed('this benchmark needs two CPUs')
    args.server_cpu, args.client_cpu = cpus[:2]
    found.add_peer('nats-server', args.nats_server, '--version')
    found.add_openssl()
    parts = {name: PARTS[name] for name in args.parts}
    if args.baseline:
        found.add_peer('the baseline', str(args.baseline / 'app/ringpostd/ringpostd'), '--version')
        parts = {'baseline': BASELINE, **parts}
    setups = [[(name, kind, tls) for kind in part.servers] for tls in (False, True) for name, part in parts.items()]
    if args.openssl:
        found.add_peer('the other OpenSSL', *with_libraries(args.openssl), *results.OPENSSL_VERSION_COMMAND)
        parts['openssl'] = OPENSSL
        setups.append([('openssl', 'port', True)])
    with tempfile.TemporaryDirectory(prefix='rpbench-') as folder:
        args.ca = Authority(folder)
        args.ca.issue('node', names=f'{NODE_NAMES},IP:{LINK_ADDRESSES[0]},IP:{LINK_ADDRESSES[1]},IP:{WORKERS_ADDRESS}')
        for name, kind, tls in found.rounds(setups):
            loads = {f'{load.name}-{"tls-" if tls else ""}{kind}': load for load in parts[name].loads}
            if not found.wants(*loads):
                continue
            found.wait_until_quiet()
            with STARTS[kind](args, name, tls) as server:
                for measurement in filter(found.wants, loads):
                    found.add(measurement, one_run(args, server, loads[measurement], tls, parts[name].shards > 0))

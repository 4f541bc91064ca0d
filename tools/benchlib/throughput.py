# SPDX-License-Identifier: Apache-2.0
"""Measures large messages through a queue between two nodes: rates, CPU time, copies, and the cost of TLS.

Two nodes with one shard each are connected by vhost/virtio-user, with the port's default options. **TSO and LRO then pass
frames of up to 64 KiB whole, so nothing is cut to the MTU of 1500.** [The appliance](appliance.md) has the rates without those
offloads, and the cores for 100 Gbit/s. The producer uses libringpost at the virtio-user end. The consumer and the
queue's dispatcher are at the vhost end. The gRPC fallback is off, and the nodes' counters must show that the link carried
every message.

* **Rates.** The two shards take two CPUs, so **the clients run on the shards' lcores**: each of two ringperf processes
  embeds a node. Bare TCP is `ringperf tcp-stream` of version 0.2.1, with the same port, MTU, direction and CPUs. That
  stream neither writes nor reads its payload, apart from the checksums.
* **CPU time.** Two daemons sleep when they are idle, and the clients are in a third process. The figure counts the user
  and system time of both daemons. The kernel sockets use the loopback interface.
* **Delay.** A client sends 2,000 messages of 64 bytes a second, first alone, and then while another client sends 1 MiB
  messages through another queue without a pause. The figure is the growth of the small messages' p99 latency. The daemons
  and the clients share the CPUs, so they get a real-time priority if that is permitted.
* **Copies.** Both daemons and the clients run under callgrind. The figure is the bytes that vector stores and string
  moves write outside the device, for each byte of a body. Functions that move less than 2 % of a body are left out,
  because they copy headers and records.
* **TLS logins.** 1,000 clients with P-256 certificates log in at the NATS listener of one shard, 500 at a time, and then
  disconnect together. The figure is the longest iteration of the shard's loop, in the CPU time of the shard's thread.
* **Pauses.** Messages of almost 32 MiB take each path between two daemons in Raft mode that are linked by kernel sockets. The
  figure is the longest iteration of either shard's loop, in the CPU time of the shard's thread.
"""
import collections
import contextlib
import math
import shutil
import subprocess
import tempfile
from pathlib import Path

from harness import instructions
from harness.certificates import Authority, secure_links
from harness.common import wait_until

from . import ROOT, common, copies, embedded, engine, pauses, results, small_delay, systems, tls_logins
from .common import Failed
from .embedded import PATIENCE_S, cpu_of
from .results import Target

KIB, MIB = 1 << 10, 1 << 20
QUEUE = 'bench'
IN_FLIGHT_BYTES = 4 * MIB
WARMUP_MS = 500
# The commit of version 0.2.1.
BASELINE = '0501d7cc'
# The instructions of a batched message before bodies were passed by reference, with gcc 12.2.
BATCHED_BEFORE = 404.6
COPIED_MESSAGES = 400
COPY_SHARE_MIN = 0.02
LINE_RATES = (25, 100)
# With these port options, every segment is a frame of its own.
SINGLE_FRAMES = {'tso': 'off', 'lro': 'off'}

# {measurement: (the size of a message, whether the link uses TLS)}
QUEUES = {'64k': (64 * KIB, False), '1m': (MIB, False), 'tls': (64 * KIB, True)}
# {measurement: (description, unit)}
ROWS = {
    'bare': ('bare TCP of version 0.2.1', 'Gbit/s'),
    '64k': ('a queue with 64 KiB messages', 'Gbit/s'),
    '1m': ('a queue with 1 MiB messages', 'Gbit/s'),
    'tls': ('a queue with 64 KiB messages and `links.tls`', 'Gbit/s'),
    'delay': ('delay of small messages by 1 MiB messages on the same link', 'ms'),
    'cpu-dpdk': ('64 KiB messages over DPDK', 'Gbit for each CPU second'),
    'cpu-kernel': ('64 KiB messages over kernel sockets', 'Gbit for each CPU second'),
    'logins': ('longest pause of a shard during 1,000 TLS logins', 'ms of CPU time'),
    **{f'pause-{name}': (f'longest pause of a shard with 32 MiB messages: {text}', 'ms of CPU time')
       for name, text in pauses.PATHS.items()},
    'batched': ('engine only: a batched 64-byte message, both nodes', 'instructions'),
}
TARGETS = [
    Target('copies of a 64 KiB body between two libringpost clients, outside the device', 'copies', 'value', '≤', 3),
    Target('Gbit/s through a queue with 64 KiB messages / bare TCP', '64k', 'value', '≥', 0.6, 'bare'),
    Target('the same with 1 MiB messages', '1m', 'value', '≥', 0.6, 'bare'),
    Target('delay of small messages by 1 MiB messages on the same link, ms', 'delay', 'value', '≤', 1),
    Target('Gbit for each CPU second with 64 KiB messages, DPDK / kernel sockets', 'cpu-dpdk', 'value', '≥', 1.5, 'cpu-kernel'),
    Target('Gbit/s with `links.tls` / without', 'tls', 'value', '≥', 0.4, '64k'),
    Target('longest pause of a shard during 1,000 TLS logins with a P-256 certificate, ms of CPU time',
           'logins', 'value', '≤', 1),
    *(Target(f'{ROWS[name][0]}, ms of CPU time', name, 'value', '≤', 1) for name in ROWS if name.startswith('pause-')),
    Target(f'instructions for a batched 64-byte message / the earlier {BATCHED_BEFORE}', 'batched', 'ratio', '≤', 1.03),
]


def build_baseline():
    """Builds ringperf of version 0.2.1 from the repository's history, once, and returns the build folder."""
    source = ROOT / 'build-baseline'
    script = (f'[ -e meson.build ] || git -C .. archive {BASELINE} | tar -x; '
              f'. tools/common.sh && build_in {common.BUILD} --buildtype=release -- app/ringperf/ringperf')
    source.mkdir(exist_ok=True)
    if subprocess.run(['bash', '-c', script], cwd=source, check=False).returncode != 0:
        raise Failed('cannot build version 0.2.1; build that version elsewhere, and name its build folder with --baseline')
    return source / common.BUILD


def gbit(messages, size):
    return messages * size * 8 / 1e9


def bare_rate(args, ringperf, *options):
    """Returns the Gbit/s of one TCP connection from the virtio-user end to the vhost end."""
    with tempfile.TemporaryDirectory(prefix='rpbench-') as folder:
        words = [ringperf, 'tcp-stream', *options]
        server = ['--serve', '--device', f'net_vhost0,iface={folder}/s', '--ipv4', common.SERVER_ADDRESS + '/24',
                  '--cpu', cpu_of(0)]
        client = ['--device', f'net_virtio_user0,path={folder}/s', '--ipv4', common.CLIENT_ADDRESS + '/24', '--cpu', cpu_of(1),
                  '--peer', common.SERVER_ADDRESS, '--size', 64 * KIB, '--seconds', args.seconds, '--warmup-ms', WARMUP_MS]
        with engine.reporting([*words, *server]) as p:
            p.stdout.readline()
            return gbit(results.json_of([*words, *client, '--json'], PATIENCE_S + args.seconds)['units']['per_s'], 1)


def check_path(producer, messages, size, dpdk=True):
    """Raises Failed unless the producer's node has sent the messages to the other node over the intended link."""
    seen = producer.stats()
    least = {'queue_puts_forwarded': messages, 'stream_link_sent_bytes': messages * size,
             **({'port_tx_bytes': messages * size} if dpdk else {})}
    short = {name: seen.get(name, 0) for name, bound in least.items() if seen.get(name, 0) < bound}
    if messages == 0 or short or seen['stream_fallback_sent_bytes'] > 0:
        raise Failed(f'the link did not carry {messages} messages of {size} bytes: {short}, '
                     f'and {seen["stream_fallback_sent_bytes"]} bytes used the gRPC fallback')


def load(size):
    return ['--queue', QUEUE, '--size', size, '--window', IN_FLIGHT_BYTES // size, '--json']


class Flow:
    """Messages of `size` bytes through a queue between two embedded nodes. The consumer starts at once."""

    def __init__(self, stack, args, size, tls, port_options=None):
        """`stack` is a contextlib.ExitStack, which kills the processes."""
        cluster, self.start = stack.enter_context(embedded.pair(args, 'vhost'))
        consumer, self.producer = cluster.nodes
        self.size = size
        consumer.port_options = self.producer.port_options = port_options or {}
        if tls:
            secure_links(cluster, Authority(Path(cluster.dir) / 'ca'))
        self.consumer_process = self.start(consumer, 'consume', '--queue', QUEUE, '--seconds', args.seconds,
                                           '--warmup-ms', WARMUP_MS, '--json')
        self.producer_process = None
        consumer.wait_dispatcher(QUEUE)

    def start_producer(self):
        """Starts the messages. The first message begins the consumer's warm-up."""
        self.producer_process = self.start(self.producer, 'publish', *load(self.size), '--seconds', 3600)

    def read_rate(self):
        """Waits for the end of the run, and returns the Gbit/s of bodies that have reached the consumer."""
        report = engine.read_report(self.consumer_process)
        if not report['good']:
            raise Failed('the consumer failed: %s' % report['rate'])
        check_path(self.producer, report['rate']['done'], self.size)
        if self.producer.port_options == SINGLE_FRAMES and self.producer.stat('port_tx_tso') > 0:
            raise Failed('the link has carried frames above the MTU')
        return gbit(report['rate']['achieved'], self.size)


def queue_rate(args, size, tls, port_options=None):
    """Returns the Gbit/s of bodies that reach the consumer."""
    with contextlib.ExitStack() as stack:
        flow = Flow(stack, args, size, tls, port_options)
        flow.start_producer()
        return flow.read_rate()


def measure_rates(args, found):
    args.baseline = args.baseline or build_baseline()
    for _ in range(args.runs):
        found.wait_until_quiet()
        found.add('bare', {'value': bare_rate(args, Path(args.baseline) / 'app/ringperf/ringperf')})
        for name, (size, tls) in QUEUES.items():
            found.wait_until_quiet()
            found.add(name, {'value': queue_rate(args, size, tls)})


@contextlib.contextmanager
def daemons(args, port, prepare=engine.open_socket, config=None):
    """Yields the consumer's node, the producer's node, and the command of a ringperf that is a client of both."""
    with systems.ringpost(2, port, config, prepare) as cluster:
        consumer, producer = cluster.nodes
        # The first message makes the consumer's node the dispatcher. ringperf ignores that message.
        wait_until('the queue exists', lambda: consumer.etcdctl('put', f'/q/{QUEUE}/producer/first', 'x'))
        producer.wait_dispatcher(QUEUE)
        yield consumer, producer, [args.ringperf, 'deliver', '--socket', producer.socket, '--consumer-socket', consumer.socket,
                                   '--idle', 'adaptive', '--connect-s', PATIENCE_S, *load(64 * KIB)]


def cpu_seconds(*nodes):
    return sum(int(path.read_text().split()[0]) for node in nodes
               for path in Path(f'/proc/{node.process.pid}/task').glob('*/schedstat')) / 1e9


def gbit_per_cpu_second(args, port):
    with daemons(args, port) as (consumer, producer, client):
        before = cpu_seconds(consumer, producer)
        report = results.json_of([*client, '--seconds', args.seconds, '--warmup-ms', 0, '--cool-ms', 0],
                                 PATIENCE_S + args.seconds)
        used = cpu_seconds(consumer, producer) - before
        check_path(producer, report['rate']['done'], 64 * KIB, port is not None)
        return gbit(report['rate']['done'], 64 * KIB) / used


def measure_cpu(args, found):
    for _ in range(args.runs):
        for name, port in (('cpu-dpdk', 'vhost'), ('cpu-kernel', None)):
            found.wait_until_quiet()
            found.add(name, {'value': gbit_per_cpu_second(args, port)})


def count_copies(args, found):
    def under_callgrind(node):
        engine.open_socket(node)
        node.launcher = [*copies.CALLGRIND, '--instr-atstart=no', '--callgrind-out-file=profile']

    def tell_callgrind(*command):
        for node in (consumer, producer):
            common.sh('vgdb', f'--pid={node.process.pid}', *command)

    common.require_programs({'valgrind': 'valgrind', 'objdump': 'binutils'})
    # callgrind slows the nodes down, and cannot reserve the address space that DPDK needs for hugepages.
    config = {'shards': '{idle: adaptive, idle_spin_us: 0}', 'dpdk': '{hugepages: off}', 'links': {'dead_after_ms': 60000}}
    with daemons(args, 'vhost', under_callgrind, config) as (consumer, producer, client):
        profiles = {"producer's node": Path(producer.dir) / 'profile.1', "consumer's node": Path(consumer.dir) / 'profile.1',
                    'clients': Path(consumer.dir) / 'clients'}
        tell_callgrind('instrumentation', 'on')
        results.json_of([*copies.CALLGRIND, f'--callgrind-out-file={profiles["clients"]}', *client, '--count', COPIED_MESSAGES])
        tell_callgrind('dump')
        check_path(producer, COPIED_MESSAGES, 64 * KIB)
        shares = collections.Counter()
        for where, profile in profiles.items():
            for function, copied in copies.copied_bytes(profile).items():
                shares[where, function] = copied / (COPIED_MESSAGES * 64 * KIB)
            if args.profiles:
                Path(args.profiles).mkdir(parents=True, exist_ok=True)
                shutil.copy(profile, Path(args.profiles) / where.split("'")[0])
    args.copies = {place: share for place, share in shares.items() if share >= COPY_SHARE_MIN}
    if sum(args.copies.values()) < 1:
        raise Failed('callgrind has not seen even one copy of the bodies; this measurement needs x86-64')
    found.add('copies', {'value': round(sum(args.copies.values()), 1)})


def count_batched(args, found):
    common.require_programs({'valgrind': 'valgrind'})
    mode, n = next(iter(instructions.MODES['messages'].values()))
    cost = instructions.cost(str(args.build / 'tools/load/message_cost'), mode, n)
    found.add('batched', {'value': cost, 'ratio': cost / BATCHED_BEFORE})


PARTS = {'rates': measure_rates, 'cpu': measure_cpu, 'delay': small_delay.measure, 'copies': count_copies,
         'logins': tls_logins.measure, 'pauses': pauses.measure, 'batched': count_batched}


def describe_cores(found):
    """Returns the lines that extrapolate from the rates of QUEUES on one shard to the speeds of NICs."""
    lines = ['The numbers of cores are the speed of a NIC divided by the measured rate, for each node. They assume that the '
             'traffic is spread evenly over as many queues and links as there are shards, and that the memory keeps up.', '',
             '| | Gbit/s for each core | ' + ' | '.join(f'cores for {rate} Gbit/s' for rate in LINE_RATES) + ' |',
             '|---|---|---|---|']
    for name in QUEUES:
        rate = found.median(name, 'value')
        lines.append(f'| {ROWS[name][0]} | {found.cell(name, "value")} | '
                     + ' | '.join(str(math.ceil(r / rate)) for r in LINE_RATES) + ' |')
    return lines


def add_arguments(parser):
    results.add_arguments(parser, PARTS, seconds=10)
    parser.add_argument('--baseline', metavar='DIR',
                        help='a release build folder of version 0.2.1, instead of building that version')
    parser.add_argument('--profiles', metavar='DIR', help='keep the profiles of the part copies in DIR, for callgrind_annotate')


def run(args):
    common.require_programs({'etcdctl': 'etcd-client', 'openssl': 'openssl'})
    found = results.prepare(args)
    for name in args.only or PARTS:
        PARTS[name](args, found)
    lines = [__doc__.split('\n\n', 1)[1].strip(), '', '| | measured | |', '|---|---|---|']
    lines += [f'| {text} | {found.cell(name, "value")} | {unit} |' for name, (text, unit) in ROWS.items() if name in found.values]
    if 'copies' in found.values:
        lines += ['', '## Copies', '', '| process | function | bytes copied for each byte of a body |', '|---|---|---|']
        lines += [f'| {where} | `{function}` | {share:.2f} |' for (where, function), share in args.copies.items()]
    return found.finish('throughput', 'Throughput of a queue', lines, TARGETS)

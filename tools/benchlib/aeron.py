# SPDX-License-Identifier: Apache-2.0
"""Compares round trips and one-way messages with Aeron, between two nodes and in shared memory. Each end polls on one CPU."""
import argparse
import contextlib
import os
import tempfile
import typing
from pathlib import Path

from harness import toolchains
from harness.ports import free_port

from . import common, embedded, latency, results, systems, throughput
from .embedded import PATIENCE_S, cpu_of
from .tables import HIGHER, LOWER, Contest, Row, Table

SECONDS = 1
VERSION = '1.47.4'
JAVA_OPTIONS = ('--add-opens=java.base/jdk.internal.misc=ALL-UNNAMED', '--add-opens=java.base/java.util.zip=ALL-UNNAMED',
                '-XX:+UseParallelGC', '-XX:+UnlockExperimentalVMOptions', '-XX:+TrustFinalNonStaticFields',
                '-XX:+UnlockDiagnosticVMOptions', '-XX:GuaranteedSafepointInterval=300000')
# Aeron's settings ask for socket buffers of this size.
SOCKET_BUFFER_BYTES = 2 << 20


class Load(typing.NamedTuple):
    text: str
    figure: str
    size: int
    window: int = 0    # the round trips in flight, or 0 for messages in one direction
    mode: str = 'job'  # ringperf's mode for a round trip


LOADS = {'lone': Load('median round trip of a job of 64 bytes, µs', 'p50', 64, 1),
         'lone-echo': Load('median round trip of a message of 64 bytes, µs', 'p50', 64, 1, 'rr'),
         'pipelined': Load(f'jobs a second, {latency.WINDOW} in flight', 'rate', 64, latency.WINDOW),
         'pipelined-echo': Load(f'echoed messages a second, {latency.WINDOW} in flight', 'rate', 64, latency.WINDOW, 'rr'),
         'small': Load('one way, messages of 64 bytes a second', 'rate', 64),
         'large': Load('one way, messages of 64 KiB, Gbit/s', 'gbit', 64 * throughput.KIB)}
# {part: its columns}. Aeron is in both ratios of the first part, so it runs in the middle.
PARTS = {'nodes': ('dpdk', 'aeron', 'kernel'), 'shm': ('ringpost', 'aeron')}

NODES = """**Aeron is a transport without a queue, and runs on kernel sockets,** here UDP on the loopback interface.
Aeron echoes a message in each round trip, and Ringpost either runs a job or echoes a message through two queues.
Ringpost's messages pass queues in memory, with confirmations and acks.
Each end polls on one core, which runs the client together with Ringpost's node or with the driver that sends for Aeron.
Aeron has its Java driver and its recommended settings for latency and throughput, but the driver gets no cores of its own.
With the three further cores that those settings ask for, Aeron may be faster."""
SHM = ("The loads are those of the table above. One end runs inside Ringpost's node or Aeron's driver, "
       'and the other end is a second process.')


def rows(part: str) -> list[Row]:
    return [Row(load.text, f'{part}-{name}', load.figure, LOWER if load.figure == 'p50' else HIGHER) for name, load in LOADS.items()]


TABLES = [
    Table('Aeron between nodes', NODES, {'dpdk': 'Ringpost on DPDK', 'kernel': 'Ringpost on kernel sockets', 'aeron': 'Aeron'},
          rows('nodes'),
          [Contest('DPDK against Aeron', 'dpdk', ('aeron',)), Contest('sockets against Aeron', 'kernel', ('aeron',))]),
    Table('Aeron in shared memory', SHM, {'ringpost': 'libringpost', 'aeron': 'Aeron'}, rows('shm'),
          [Contest('against Aeron', 'ringpost', ('aeron',))]),
]


def build_load() -> str:
    """Downloads Aeron from Maven Central, compiles AeronLoad.java, and returns the class path."""
    source, jar = Path(__file__).with_name('AeronLoad.java'), f'aeron-all-{VERSION}.jar'

    def make(folder: Path) -> None:
        toolchains.download('Aeron', 'mvn', '--quiet', '--batch-mode', 'dependency:copy',
                            f'-Dartifact=io.aeron:aeron-all:{VERSION}', f'-DoutputDirectory={folder}')
        common.sh('javac', '-cp', str(folder / jar), '-d', str(folder), str(source))

    folder = toolchains.cached('aeron', [VERSION, source], make)
    return f'{folder}:{folder / jar}'


def with_aeron(args: argparse.Namespace, part: str, load: Load) -> dict[str, float]:
    is_shm = part == 'shm'
    channels = ['aeron:ipc' if is_shm else f'aeron:udp?endpoint=127.0.0.1:{free_port()}' for _ in range(2)]
    with tempfile.TemporaryDirectory(prefix='rpbench-', dir=systems.MEMORY_FOLDER) as folder, contextlib.ExitStack() as stack:
        ends = []
        for end, role in enumerate(('echo', 'request') if load.window else ('consume', 'publish')):
            driver = (f'{folder}/0', 'shared') if is_shm and end == 1 else (f'{folder}/{end}', 'own')
            ends.append(stack.enter_context(results.reporting([
                'taskset', '-c', cpu_of(end), 'java', *JAVA_OPTIONS, '-cp', args.class_path, 'AeronLoad', role, *driver,
                channels[end], channels[1 - end], load.size, load.window, args.seconds])))
            if ends[end].stdout.readline() != 'ready\n':
                raise common.Failed(f"Aeron's role {role} has not started")
        return results.read_report(ends[1] if load.window else ends[0])


def job_words(args: argparse.Namespace, load: Load) -> list[object]:
    return [*latency.extent(args), '--window', load.window]


def job_figures(report: dict) -> dict[str, float]:
    return {'rate': report['rate']['achieved'], 'p50': report['latency_us']['raw']['p50']}


def across_link(args: argparse.Namespace, link: str, load: Load) -> dict[str, float]:
    if load.window:
        return job_figures(embedded.run_jobs(args, latency.PORTS[link], [], job_words(args, load), load.mode))
    gbit = throughput.queue_rate(args, load.size, tls=False, port=latency.PORTS[link])
    return {'rate': gbit / throughput.gbit(1, load.size)}


def through_shm(args: argparse.Namespace, load: Load) -> dict[str, float]:
    queue = ['--queue', throughput.QUEUE]
    with embedded.nodes(args, 1, None) as (cluster, start):
        node, = cluster.nodes
        systems.open_ways_in(node)
        inside = start(node, *([load.mode, *queue, '--serve'] if load.window else throughput.consumer_words(args)))
        node.wait_dispatcher(throughput.QUEUE)
        words = [load.mode, *queue, '--json', *job_words(args, load)] if load.window else throughput.producer_words(load.size)
        with results.reporting(['taskset', '-c', cpu_of(1), args.ringperf, *words, '--socket', node.socket,
                                '--connect-s', PATIENCE_S]) as outside:
            report = results.read_report(outside if load.window else inside)
    if not report['good']:
        raise common.Failed(f'ringperf has failed: {report["rate"]}')
    return job_figures(report) if load.window else {'rate': report['rate']['achieved']}


def one_run(args: argparse.Namespace, part: str, load: Load, column: str) -> float:
    if column == 'aeron':
        figures = with_aeron(args, part, load)
    else:
        figures = through_shm(args, load) if part == 'shm' else across_link(args, column, load)
    return throughput.gbit(figures['rate'], load.size) if load.figure == 'gbit' else figures[load.figure]


def measure(args: argparse.Namespace, found: results.Results) -> None:
    common.require_programs({'mvn': 'maven', 'javac': 'default-jdk-headless'})
    if len(os.sched_getaffinity(0)) < 2:
        raise common.Failed('this benchmark needs two CPUs')
    for name in ('rmem_max', 'wmem_max'):
        if int(Path('/proc/sys/net/core', name).read_text()) < SOCKET_BUFFER_BYTES:
            raise common.Failed(f"Aeron's socket buffers do not fit; run sysctl net.core.{name}={SOCKET_BUFFER_BYTES}")
    args.class_path = build_load()
    found.peers.append(f'Aeron {VERSION}')
    found.add_peer('Java', 'java', '--version')
    groups = ([(part, name, column) for column in PARTS[part]] for part in args.parts for name in LOADS)
    for part, name, column in found.rounds(groups):
        if not found.wants(f'{part}-{name}-{column}'):
            continue
        found.wait_until_quiet()
        found.add(f'{part}-{name}-{column}', {LOADS[name].figure: one_run(args, part, LOADS[name], column)})

# SPDX-License-Identifier: Apache-2.0
"""Measures HTTP servers behind ringpost-http, against the same servers behind HAProxy."""
import concurrent.futures
import contextlib
import tempfile
import typing
import urllib.request
from pathlib import Path

from harness.common import wait_until
from harness.ports import free_port

from . import ROOT, common, results, systems
from .tables import LOWER, Contest, Row, Table

SECONDS = 40
SERVERS, FRONTS = 16, 4
SERVICE_S, UTILIZATION = 0.1, 0.8
QUEUE = 'pool'
WARM_UP_S = 1
SYSTEMS = {'ringpost': 'Ringpost, four front doors', 'leastconn': 'four HAProxies, shared servers',
           'random': 'the same with `balance random`', 'divided': 'four HAProxies, divided servers', 'haproxy': 'one HAProxy',
           'keep-alive': 'Ringpost with `--keep-alive`', 'closing': 'one HAProxy without reuse'}

HAPROXY = """
global
    nbthread 1
    maxconn 2000
    log stdout format raw local0
defaults
    mode http
    log global
    option httplog
    option forwardfor
    option {connections}
    option http-no-delay
    option abortonclose
    timeout connect 3s
    timeout queue 30s
    timeout client 10m
    timeout server 10m
listen pool
    bind 127.0.0.1:{port}
    balance {balance}
    http-reuse {reuse}
    option httpchk GET /health
    default-server maxconn {slots} check inter 1s
"""


class Load(typing.NamedTuple):
    """A mode of httpload with its options. `share` is the load's part of --seconds, and `slots` are those of each server."""
    words: tuple
    share: float
    slots: int
    systems: tuple = ('ringpost', 'haproxy')


PARTS = {
    'pool': Load(('requests', f'--rate={UTILIZATION * SERVERS / SERVICE_S}', f'--service={SERVICE_S}s'), 1, 1, tuple(SYSTEMS)),
    'instant': Load(('requests', '--rate=100'), 1 / 20, 1),
    'streams': Load(('streams', f'--streams={16 * SERVERS}'), 1 / 20, 16),
    'lone-streams': Load(('streams', f'--streams={SERVERS}'), 1 / 20, 1),
}

POOL = """Sixteen HTTP servers each run one request at a time, and each request arrives at a random front end.
Service times are exponential with a mean of 100 ms, and Poisson arrivals give 80 % load.
All set-ups get the same requests at the same time, and each has servers of its own.
Ringpost consists of one node with the default settings, four `ringpost-http serve`, and a `ringpost-http work` for each server.
The CPU time covers all of those processes.

Each HAProxy has one thread, `balance leastconn`, a server's slots as `maxconn`, `http-reuse always` and `option http-no-delay`.
Four HAProxies that share the servers do not know of each other's requests, so several may choose the same server.
The usual remedy is to divide `maxconn`, which with one slot means that each HAProxy gets four servers of its own.
A request may then wait at one HAProxy while the servers of another are idle.
One HAProxy is the reference: it has a single queue, which all requests pass, just as they pass Ringpost's one node.
By default Ringpost connects to a server for each POST, so it is also measured with `--keep-alive`, and HAProxy without reuse.
Both systems check each server once a second and write an access log, and neither needs code in the application."""
OVERHEAD = """A request passes three of Ringpost's processes, against one HAProxy, which matters more the shorter it is.
In the first load, the same servers answer 100 requests a second at once.
In the others, each stream gets an event of about 200 bytes every 10 to 20 ms, as from a language model, and the latency counts
from the server's write.
A run lasts a twentieth of `--seconds`."""
AGAINST_ONE = Contest('against one HAProxy', 'ringpost', ('haproxy',))
LATENCIES = {'p50': 'median latency, ms', 'p99': 'p99 latency, ms'}
TABLES = [
    Table('Four front ends', POOL, SYSTEMS,
          [Row(text, 'pool', figure, LOWER)
           for figure, text in {**LATENCIES, 'most': 'most requests at one server', 'cpu': 'CPU time for a request, µs'}.items()],
          [Contest('against the best set-up of four HAProxies', 'ringpost', ('leastconn', 'random', 'divided')), AGAINST_ONE,
           Contest('both with reuse', 'keep-alive', ('haproxy',)), Contest('both without reuse', 'ringpost', ('closing',))]),
    Table('Short requests and streams', OVERHEAD, {system: SYSTEMS[system] for system in PARTS['streams'].systems},
          [Row('an instant request, median latency, ms', 'instant', 'p50', LOWER),
           *(Row(f'{streams} streams, {text}', name, figure, LOWER)
             for name, streams in (('lone-streams', SERVERS), ('streams', 16 * SERVERS))
             for figure, text in {**LATENCIES, 'cpu': 'CPU time for an event, µs'}.items())],
          [AGAINST_ONE]),
]


def wait_for_url(url):
    wait_until(f'{url} answers', lambda: urllib.request.urlopen(url, timeout=5).status == 200, systems.START_S)


def relay_options(port: int, slots: int, reuses: bool) -> list[str]:
    return ['--to', f'http://127.0.0.1:{port}', '--slots', str(slots), '--health', '/health', *(['--keep-alive'] if reuses else [])]


@contextlib.contextmanager
def ringpost(args, server_ports, slots, reuses):
    """Yields the URLs of the front ends, and the (group, pid) pairs of the system's processes."""
    def listen(node):
        node.nats_port = free_port()
        node.extra.update(nats=f'{{listen: "127.0.0.1:{node.nats_port}"}}')

    def has_all_slots():
        return sum(worker['prefetch'] for worker in node.ctl_json('consumers', QUEUE, '-x')['consumers']) == SERVERS * slots

    def start(command, *words):
        words = [args.program, command, *words, '--servers', f'nats://127.0.0.1:{node.nats_port}']
        return command, stack.enter_context(systems.process(words)).pid

    with contextlib.ExitStack() as stack:
        node, = stack.enter_context(systems.ringpost(prepare=listen)).nodes
        fronts = [f'127.0.0.1:{free_port()}' for _ in range(FRONTS)]
        pids = [('node', node.process.pid)]
        pids += [start('serve', '--queue', QUEUE, '--listen', front) for front in fronts]
        pids += [start('work', QUEUE, *relay_options(port, slots, reuses)) for port in server_ports]
        wait_until('all slots are offered', has_all_slots, systems.START_S)
        for front in fronts:
            wait_for_url(f'http://{front}/readyz')
        yield [f'http://{front}/q/{QUEUE}' for front in fronts], pids


@contextlib.contextmanager
def haproxies(pools, slots, balance='leastconn', reuses=True):
    """Starts an HAProxy for each list of server ports in `pools`, and yields the same as ringpost()."""
    with contextlib.ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix='rpbench-')))
        urls, pids = [], []
        for server_ports in pools:
            port = free_port()
            servers = ''.join(f'    server s{server} 127.0.0.1:{server}\n' for server in server_ports)
            config = folder / f'{port}.cfg'
            text = HAPROXY.format(port=port, slots=slots, balance=balance, reuse='always' if reuses else 'never',
                                  connections='http-keep-alive' if reuses else 'http-server-close')
            config.write_text(text + servers, encoding='ascii')
            pids.append(('haproxy', stack.enter_context(systems.process(['haproxy', '-db', '-f', config])).pid))
            urls.append(f'http://127.0.0.1:{port}')
            wait_for_url(urls[-1] + '/health')
        yield urls, pids


def start_system(args, system, server_ports, slots):
    if system in ('ringpost', 'keep-alive'):
        return ringpost(args, server_ports, slots, reuses=system == 'keep-alive')
    if system in ('haproxy', 'closing'):
        return haproxies([server_ports], slots, reuses=system == 'haproxy')
    if system == 'divided':
        return haproxies([server_ports[i::FRONTS] for i in range(FRONTS)], slots)
    return haproxies([server_ports] * FRONTS, slots, balance=system)


def build_program(folder):
    common.sh(str(ROOT / 'tools/build-http'), '--output', str(folder), '--no-install')
    return folder / 'ringpost-http'


@contextlib.contextmanager
def servers(args, count=SERVERS):
    """Yields the ports of a new pool."""
    ports = [free_port() for _ in range(count)]
    with systems.process([args.httpload, 'servers', *map(str, ports)]):
        for port in ports:
            wait_for_url(f'http://127.0.0.1:{port}/health')
        yield ports


def measure_together(args, found, name, names_of_systems, seed):
    load = PARTS[name]
    warm_up_s, seconds = (0, args.seconds) if args.smoke else (WARM_UP_S, args.seconds * load.share)
    words = [args.httpload, *load.words, f'--seed={seed}', f'--warm-up={warm_up_s}s', f'--duration={seconds}s']
    with concurrent.futures.ThreadPoolExecutor(len(SYSTEMS)) as threads, contextlib.ExitStack() as stack:
        commands = {}
        for system in names_of_systems:
            ports = stack.enter_context(servers(args))
            urls, pids = stack.enter_context(start_system(args, system, ports, load.slots))
            commands[system] = [*words, '--pids=' + ','.join(f'{group}={pid}' for group, pid in pids), *urls]
        found.wait_until_quiet()
        runs = {system: threads.submit(results.json_of, command, seconds + 300) for system, command in commands.items()}
        for system, run in runs.items():
            found.add(f'{name}-{system}', run.result())


def measure(args, found):
    found.add_peer('HAProxy', 'haproxy', '-v')
    args.program = build_program(args.build / 'bench-http')
    args.httpload = common.build_go('httpload', args.build)

    def runs(name):
        # The pools mostly sleep, whereas the other loads would compete for the CPUs.
        wanted = [system for system in PARTS[name].systems if found.wants(f'{name}-{system}')]
        together = [wanted] if name == 'pool' else [(system,) for system in wanted]
        return [(name, names_of_systems) for names_of_systems in together]

    for name, names_of_systems in found.rounds(map(runs, args.parts)):
        measure_together(args, found, name, names_of_systems, found.rounds.index)

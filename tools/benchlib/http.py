# SPDX-License-Identifier: Apache-2.0
"""Measures HTTP servers behind ringpost-http, against the same servers behind HAProxy.

The pool has 16 HTTP servers. Ringpost consists of one node with the default settings, four `serve` processes, and a `work`
process for each server. Each request goes to a random front end, over a connection that is kept alive.
"""
import contextlib
import os
import re
import shutil
import tempfile
import typing
import urllib.request
from pathlib import Path

from harness.common import wait_until
from harness.ports import free_port
from harness.real_servers import trial
from harness.real_servers.scenarios import SCENARIOS

from . import ROOT, common, results, systems

SERVERS, FRONTS = 16, 4
SERVICE_S, UTILIZATION = 0.02, 0.8
QUEUE = 'pool'
WARM_UP_S, SMOKE_S = 1.5, 0.5
SYSTEMS = {'ringpost': 'Ringpost, four front doors', 'haproxy': 'one HAProxy', 'haproxies': 'four HAProxies'}
PROCESSES = {'node': 'the node', 'serve': '`serve`', 'work': '`work`'}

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
    option http-keep-alive
    option http-no-delay
    option abortonclose
    timeout connect 3s
    timeout queue 30s
    timeout client 10m
    timeout server 10m
listen pool
    bind 127.0.0.1:{port}
    balance leastconn
    http-reuse always
    option httpchk GET /health
    default-server maxconn {slots} check inter 1s
"""
PEER = ("Each HAProxy has one thread, `balance leastconn`, a server's slots as `maxconn`, `http-reuse always` and "
        '`option http-no-delay`. Both systems check the health of each server once a second, and write an access log.')


class Load(typing.NamedTuple):
    """A mode of httpload with its options. `share` is the load's part of --seconds, and `slots` are those of each server."""
    text: str
    words: tuple
    share: float
    slots: int
    systems: tuple = ('ringpost', 'haproxy')


LOADS = {
    'pool': Load('a small request, in the pool above',
                 ('requests', f'--rate={UTILIZATION * SERVERS / SERVICE_S}', f'--service={SERVICE_S}s'), 1, 1, tuple(SYSTEMS)),
    'streams': Load('an event, with 16 streams at each server', ('streams', f'--streams={16 * SERVERS}'), 0.2, 16),
    'lone-streams': Load('an event, with one stream at each server', ('streams', f'--streams={SERVERS}'), 0.2, 1),
}

POOL = ('Each server has one slot. Service times are exponential with a mean of 20 ms, and Poisson arrivals give 80 % load. '
        "One HAProxy has a single queue, and so is the ideal. Four HAProxies do not know of each other's requests.")
POOL_ROWS = {'most': 'most requests at one server', 'p50': 'median latency, ms', 'p99': 'p99 latency, ms'}

CPU = ("The CPU time covers all of a system's processes, and Ringpost is compared with one HAProxy. A small request has about "
       '100 bytes each way. A stream gets an event of about 200 bytes every 10 to 20 ms, as from a language model. A lone '
       "event wakes three of Ringpost's processes, against one HAProxy. The relay opens a connection for each request.")

REAL = ('The table has the percentage of calls that succeed, with the openai client and, unless named, uvicorn. '
        '`test/harness/real_servers` has the scenarios and the configurations. Overload lasts 30 s, and the relay has '
        '`--abort-on-close` where servers notice a close.')


def wait_for_url(url):
    wait_until(f'{url} answers', lambda: urllib.request.urlopen(url, timeout=5).status == 200, systems.START_S)


@contextlib.contextmanager
def ringpost(args, server_ports, slots):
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
        pids += [start('work', QUEUE, '--to', f'http://127.0.0.1:{port}', '--slots', str(slots), '--health', '/health')
                 for port in server_ports]
        wait_until('all slots are offered', has_all_slots, systems.START_S)
        for front in fronts:
            wait_for_url(f'http://{front}/readyz')
        yield [f'http://{front}/q/{QUEUE}' for front in fronts], pids


@contextlib.contextmanager
def haproxies(args, server_ports, slots, count):
    """Yields the same as ringpost()."""
    servers = ''.join(f'    server s{port} 127.0.0.1:{port}\n' for port in server_ports)
    with contextlib.ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix='rpbench-')))
        urls, pids = [], []
        for port in [free_port() for _ in range(count)]:
            config = folder / f'{port}.cfg'
            config.write_text(HAPROXY.format(port=port, slots=slots) + servers, encoding='ascii')
            pids.append(('haproxy', stack.enter_context(systems.process([args.haproxy, '-db', '-f', config])).pid))
            urls.append(f'http://127.0.0.1:{port}')
            wait_for_url(urls[-1] + '/health')
        yield urls, pids


def start_system(args, system, server_ports, slots):
    if system == 'ringpost':
        return ringpost(args, server_ports, slots)
    return haproxies(args, server_ports, slots, FRONTS if system == 'haproxies' else 1)


def measure(args, found, loads):
    """Runs each of the named loads on each system, with the number of the run as the seed."""
    ports = [free_port() for _ in range(SERVERS)]
    with systems.process([args.httpload, 'servers', *map(str, ports)]):
        for port in ports:
            wait_for_url(f'http://127.0.0.1:{port}/health')
        for seed, name in [(seed, name) for seed in range(args.runs) for name in loads]:
            load = LOADS[name]
            warm_up_s, seconds = (0, SMOKE_S) if args.smoke else (WARM_UP_S, args.seconds * load.share)
            for system in load.systems:
                with start_system(args, system, ports, load.slots) as (urls, pids):
                    found.wait_until_quiet()
                    words = [args.httpload, *load.words, f'--seed={seed}', f'--warm-up={warm_up_s}s', f'--duration={seconds}s',
                             '--pids=' + ','.join(f'{group}={pid}' for group, pid in pids), *urls]
                    found.add(f'{name}-{system}', results.json_of(words, seconds + 300))


def find_llama_cpp():
    """Puts llama-server on the PATH, as tools/check does."""
    script = '. "$0" && conda_install llama-server llama.cpp >&2 && echo "$PATH"'
    os.environ['PATH'] = common.sh('bash', '-c', script, str(ROOT / 'tools/common.sh')).strip()
    if not shutil.which('llama-server'):
        raise common.Failed('llama-server is not installed; install llama.cpp or micromamba, or omit `llama` with --only')


def measure_scenarios(args, found, names):
    for seed in range(args.runs):
        found.wait_until_quiet()
        for (name, proxy), (outcomes, most) in trial.compare(args.program, names, seed=seed, haproxy=args.haproxy).items():
            calls = outcomes.total()
            found.add(f'{name}-{proxy}', {'calls': calls, 'percent': 100 * outcomes['ok'] / calls, 'most': most, **outcomes})


def describe_scenarios(found, names):
    def cell(name, proxy):
        excess = max(found.values[f'{name}-{proxy}']['most']) - SCENARIOS[name].slots
        percents = found.values[f'{name}-{proxy}']['percent']
        text = found.cell(f'{name}-{proxy}', 'percent') if len(set(percents)) > 1 else results.number(percents[0])
        return f'{text}, **{excess} above the slots**' if excess > 0 else text

    def row(name):
        calls = results.number(found.median(f'{name}-ringpost', 'calls'))
        return f'| {SCENARIOS[name].text} | {calls} | {" | ".join(cell(name, proxy) for proxy in trial.PROXIES)} |'

    return ['', '## Real servers', '', REAL, '', '| | calls | Ringpost | HAProxy | HAProxy with `abortonclose` |',
            '|---' * 5 + '|', *map(row, names)]


def scenario_versions(names):
    script = 'import importlib.metadata, sys; print(importlib.metadata.version(sys.argv[1]))'
    versions = [(name, common.output_of(trial.python(), '-c', script, name)) for name in ('openai', 'uvicorn', 'gunicorn')]
    if 'llama' in names:
        output = common.output_of('sh', '-c', 'llama-server --version 2>&1')
        versions += [('llama.cpp', version) for version in re.findall(r'^version: (.+)', output, re.M)]
    return versions


def describe_pool(found):
    return ['', POOL, '', f'| | {" | ".join(SYSTEMS.values())} |', '|---' * (1 + len(SYSTEMS)) + '|',
            *(f'| {text} | {" | ".join(found.cell(f"pool-{system}", figure) for system in SYSTEMS)} |'
              for figure, text in POOL_ROWS.items())]


def describe_cpu(found, loads):
    def table(heading, columns, cells_of):
        return ['', f'| {heading} | {" | ".join(columns)} |', '|---' * (1 + len(columns)) + '|',
                *(f'| {LOADS[name].text} | {" | ".join(cells_of(f"{name}-ringpost", f"{name}-haproxy"))} |' for name in loads)]

    def times(ours, peer):
        ratio = found.median(ours, 'cpu') / found.median(peer, 'cpu')
        parts = [results.number(found.median(ours, f'cpu-{group}')) for group in PROCESSES]
        rate = results.number(found.median(ours, 'rate'))
        return [rate, found.cell(ours, 'cpu'), found.cell(peer, 'cpu'), results.number(ratio), *parts]

    def latencies(ours, peer):
        return [found.cell(system, figure) for figure in ('p50', 'p99') for system in (ours, peer)]

    return ['', '## CPU time', '', CPU,
            *table('CPU time in µs for', ['operations in a second', 'Ringpost', 'HAProxy', 'ratio', *PROCESSES.values()], times),
            '', "The latency of an event counts from the server's write.",
            *table('latency in ms of', ['Ringpost, median', 'HAProxy, median', 'Ringpost, p99', 'HAProxy, p99'], latencies)]


def build_program(folder):
    common.sh(str(ROOT / 'tools/build-http'), '--output', str(folder), '--no-install')
    return folder / 'ringpost-http'


def add_arguments(parser):
    results.add_arguments(parser, [*SCENARIOS, *LOADS], seconds=15)
    parser.add_argument('--haproxy', metavar='PROGRAM', default='haproxy', help='the HAProxy to compare with')
    parser.add_argument('--program', metavar='FILE', help='use this ringpost-http instead of building one')


def run(args):
    common.require_programs({'etcdctl': 'etcd-client', args.haproxy: 'haproxy'})
    found = results.prepare(args)
    args.program = args.program or build_program(args.build / 'bench-http')
    scenarios = [name for name in SCENARIOS if name in (args.only or SCENARIOS)]
    loads = [name for name in LOADS if name in (args.only or LOADS)]
    lines = []
    versions = [('haproxy', common.output_of(args.haproxy, '-v').splitlines()[0].split(' - ')[0])]
    if 'llama' in scenarios:
        find_llama_cpp()
    if scenarios:
        measure_scenarios(args, found, scenarios)
        lines += describe_scenarios(found, scenarios)
        versions += scenario_versions(scenarios)
    if loads:
        args.httpload = common.build_go('httpload', args.build)
        measure(args, found, loads)
        lines += ['', '## The pool', '', __doc__.split('\n\n')[1].strip(), '', PEER]
        if 'pool' in loads:
            lines += describe_pool(found)
        lines += describe_cpu(found, loads)
    return found.finish('http', 'HTTP servers behind Ringpost', lines, facts=versions)

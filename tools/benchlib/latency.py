# SPDX-License-Identifier: Apache-2.0
"""Measures the latency and the highest rate of jobs between two nodes, across a DPDK link and across kernel sockets."""
from . import common, embedded, results, stalls, systems
from .tables import HIGHER, LOWER, Contest, Row, Table

SECONDS = 2
STALLS_S = 0.5
IDLE_JOBS_PER_S = 2000
WINDOW = 256
SMOKE_JOBS = 300
# The kind of port and the heading of each column, for all benchmarks that compare the two links.
PORTS = {'dpdk': 'vhost', 'kernel': None}
LINKS = {'dpdk': 'DPDK link', 'kernel': 'kernel sockets'}
CONTESTS = [Contest('DPDK against kernel sockets', 'dpdk', ('kernel',))]

METHOD = """A requester at one node sends jobs of 64 bytes to a worker at another node, which also has the queue.
For the latency, 2,000 jobs a second each travel alone, and for the rate, 256 jobs are in flight and travel in batches.
Within a row, only the link between the nodes differs.

*Polling* nodes each spin on one core, as an appliance does, and **their clients are embedded on the same cores**.
*Sleeping* nodes have the default configuration, and their clients are separate processes with the Go SDK on kernel sockets.
The last row is the delay that a bare spin loop suffers on this machine, so a p99 near that figure says little about Ringpost."""
FIGURES = (('p50', 'median latency, µs', LOWER), ('p99', 'p99 latency, µs', LOWER), ('rate', 'jobs a second', HIGHER))
TABLES = [
    Table('Jobs across a link', METHOD, LINKS,
          [*(Row(f'{mode}, {text}', mode, figure, better)
             for mode in ('polling', 'sleeping') for figure, text, better in FIGURES),
           Row("p99 of the machine's own stalls, µs", 'polling', 'stalls')],
          CONTESTS),
]


def extent(args):
    """Returns the option that ends a run. A busy machine may complete no job in the short time of a smoke run."""
    return ['--count', SMOKE_JOBS] if args.smoke else ['--seconds', args.seconds]


def idle_latency(args, port):
    report = embedded.run_jobs(args, port, [], [*extent(args), '--rate', IDLE_JOBS_PER_S])
    return {p: report['latency_us']['corrected'][p] for p in ('p50', 'p99')}


def highest_rate(args, port):
    return embedded.run_jobs(args, port, [], [*extent(args), '--window', WINDOW])['rate']['achieved']


def polling(args, port):
    return {'stalls': stalls.p99_us(STALLS_S), **idle_latency(args, port), 'rate': highest_rate(args, port)}


def sleeping(args, port):
    with systems.ringpost(2, port, prepare=systems.open_ways_in) as cluster:
        words = [args.jobload, f'-window={WINDOW}', f'-seconds={args.seconds}']
        work, request = ([*words, f'-server=nats://127.0.0.1:{node.nats_port}'] for node in cluster.nodes)
        with results.reporting([*work, '-work']) as worker:
            if worker.stdout.readline() != 'ready\n':
                raise common.Failed('the worker has not started')
            cluster.nodes[1].wait_dispatcher('bench')
            idle = results.json_of([*request, f'-rate={IDLE_JOBS_PER_S}'])
            busy = results.json_of(request)
        if port and cluster.nodes[0].stat('port_tx_bytes') < 64 * busy['jobs']:
            raise common.Failed('the port has not carried the jobs')
    return {'p50': idle['p50'], 'p99': idle['p99'], 'rate': busy['jobs'] / busy['seconds']}


PARTS = {'polling': polling, 'sleeping': sleeping}


def measure(args, found):
    args.jobload = common.build_go('jobload', args.build)
    for mode, link in found.rounds([(mode, link) for link in PORTS] for mode in args.parts):
        found.wait_until_quiet()
        found.add(f'{mode}-{link}', PARTS[mode](args, PORTS[link]))

# SPDX-License-Identifier: Apache-2.0
"""Measures the latency of an idle job, and the highest rate of jobs, between two nodes.

A job and its response have 64 bytes. Idle jobs arrive 2,000 times a second, and travel alone. The highest rate has 256 jobs in
flight, which travel in batches. The default configuration has kernel sockets, sleeping shards and Go SDK clients. The other
rows have one polling shard for each node, and two CPUs force **the clients onto the shards' lcores**. The DPDK link is
vhost/virtio-user. The worker's node dispatches, unless a row says otherwise.
"""
from .. import clients, common, embedded, engine, results, stalls, systems

TITLE = 'Jobs across a link'
SECONDS = 1.5
IDLE_JOBS_PER_S = 2000
WINDOW = 256
# {measurement: (description, the kind of port)}
LINKS = {'dpdk': ('a DPDK link', 'vhost'), 'kernel': ('kernel sockets', None)}
# {measurement: (description, the options of embedded.run_jobs())}
POLLING = {
    'kernel': ('kernel sockets', {'port': None}),
    'dpdk': ('a DPDK link', {'port': 'vhost'}),
    'nats': ('a DPDK link, with an idle kernel NATS client at each node', {'port': 'vhost', 'has_idle_clients': True}),
    'remote': ('a DPDK link, with the worker not at the dispatcher', {'port': 'vhost', 'requester_dispatches': True}),
}
ROWS = {'default': 'the default configuration', **{name: text for name, (text, _) in POLLING.items()}}
COLUMNS = {'p50': 'idle median, µs', 'p99': 'idle p99, µs', 'stalls': stalls.TEXT, 'rate': 'highest rate, jobs per second'}
FIGURES = []


def run_polling(args, name, *words):
    return embedded.run_jobs(args, worker_words=[], requester_words=['--seconds', args.seconds, *words], **POLLING[name][1])


def idle_latency(args, name):
    latency = run_polling(args, name, '--rate', IDLE_JOBS_PER_S)['latency_us']['corrected']
    return {p: latency[p] for p in ('p50', 'p99')}


def highest_rate(args, name):
    return run_polling(args, name, '--window', WINDOW)['rate']['achieved']


def measure_default(args, jobload):
    with systems.ringpost(2, prepare=clients.open_ways_in) as cluster:
        work, request = ([jobload, f'-server=nats://127.0.0.1:{node.nats_port}', f'-window={WINDOW}', f'-seconds={args.seconds}']
                         for node in cluster.nodes)
        with engine.reporting([*work, '-work']) as worker:
            if worker.stdout.readline() != 'ready\n':
                raise common.Failed('the worker has not started')
            cluster.nodes[1].wait_dispatcher('bench')
            idle = results.json_of([*request, f'-rate={IDLE_JOBS_PER_S}'])
            busy = results.json_of(request)
    return {'p50': idle['p50'], 'p99': idle['p99'], 'rate': busy['jobs'] / busy['seconds']}


def measure(args, found):
    common.require_programs({'etcdctl': 'etcd-client'})
    jobload = common.build_go('jobload', args.build)
    for _ in range(args.runs):
        for name in ROWS:
            found.wait_until_quiet()
            found.add(name, {'stalls': stalls.p99_us(args.seconds)})
            if name in POLLING:
                found.add(name, {**idle_latency(args, name), 'rate': highest_rate(args, name)})
            else:
                found.add(name, measure_default(args, jobload))


def describe(found):
    rows = [f'| {text} | {" | ".join(found.cell(name, figure) for figure in COLUMNS)} |'
            for name, text in ROWS.items() if name in found.values]
    return [f'| | {" | ".join(COLUMNS.values())} |', '|---' * (1 + len(COLUMNS)) + '|', *rows, '', stalls.METHOD]

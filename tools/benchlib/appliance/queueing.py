# SPDX-License-Identifier: Apache-2.0
"""Compares the latency of jobs under load with an ideal central queue, across a DPDK link and across kernel sockets.

`ringperf job --load` sends Poisson arrivals to 16 simulated workers, which run one job at a time with exponential service
times. The requester is across the link. A queue follows its consumers, so the workers' node dispatches the jobs, and a
worker gets its next job without waiting for the link. That holds only on the queue's own shard, and each node has one shard
here. Two CPUs force **the clients onto the shards' lcores**. The DPDK link is vhost/virtio-user, and the kernel sockets use
the loopback interface.

A job's latency counts from its scheduled arrival, and its slowdown is that latency divided by its own service time. The ideal
queue (M/M/16) gets the same arrivals and service times, and takes no time to dispatch. The p99 slowdown belongs to the
shortest jobs, so it shows the fixed cost of a job. A curve ends before the first load that most runs could not sustain.
"""
from .. import chart, common, embedded, results
from ..results import Target
from .latency import LINKS

TITLE = 'Latency under load'
SECONDS = 0.5
WORKERS = 16
# {the mean service time in µs: the loads in percent}
LOADS = {200: (20, 50, 70, 80, 90), 50: (10, 30, 50, 70, 80), 20: (5, 10, 20, 30, 50, 70)}
PERCENTILES = ('p50', 'p99')
TARGETS = [Target("p99 latency across a DPDK link / the ideal queue, with 16 workers, exponential service of 200 µs, 80 % load, "
                  "and the clients on the shards' lcores", 'dpdk-200-80', 'p99/ideal', '≤', 1.3)]


def figures_of(point):
    figures = {'saturated': int(point['saturated'])}
    for p in PERCENTILES:
        figures[p] = point['latency_us'][p]
        figures[f'{p}/ideal'] = point['latency_us'][p] / point['ideal_latency_us'][p]
        figures[f'slowdown-{p}'] = point['slowdown'][p]
        figures[f'ideal-slowdown-{p}'] = point['ideal_slowdown'][p]
    return figures


def sweep(args, port, service_us):
    """Returns the points of one sweep."""
    loads = LOADS[service_us][:1 if args.smoke else None]
    workers = ['--workers', WORKERS]
    words = [*workers, '--service-us', service_us, '--load', ','.join(map(str, loads)),
             '--seconds', args.seconds, '--warmup-ms', 50, '--cool-ms', 10]
    return embedded.run_jobs(args, port, workers, words)['sweep']['points']


def measure(args, found):
    common.require_programs({'etcdctl': 'etcd-client'})
    for _ in range(args.runs):
        for service_us in list(LOADS)[:1 if args.smoke else None]:
            found.wait_until_quiet()
            for name, (_, port) in LINKS.items():
                points = sweep(args, port, service_us)
                for point in points:
                    found.add(f'{name}-{service_us}-{point["load_percent"]:g}', figures_of(point))
                for load in LOADS[service_us][len(points):]:
                    found.add(f'{name}-{service_us}-{load}', {'saturated': 1})


def sustained(found, name, service_us):
    """Returns {load: measurement} for the loads that most runs have sustained."""
    points = {load: f'{name}-{service_us}-{load}' for load in LOADS[service_us]}
    return {load: point for load, point in points.items() if found.median(point, 'saturated') == 0}


def ideal_of(found, service_us, figure):
    """Returns {load: value} for the ideal queue, which is known wherever a run has taken place."""
    values = {load: found.median(f'dpdk-{service_us}-{load}', f'ideal-{figure}') for load in LOADS[service_us]}
    return {load: value for load, value in values.items() if value}


def row(found, service_us, load, name):
    point = sustained(found, name, service_us).get(load)
    cells = [f'{service_us} µs', f'{load} %', f'{WORKERS * load * 10000 // service_us:,}', LINKS[name][0]]
    if not point:
        return [*cells, 'saturated', '', '', '', '']
    slowdowns = [f'{results.number(found.median(point, f"slowdown-{p}"))}; '
                 f'{results.number(found.median(point, f"ideal-slowdown-{p}"))}' for p in PERCENTILES]
    return [*cells, found.cell(point, 'p50'), found.cell(point, 'p99'), found.cell(point, 'p99/ideal'), *slowdowns]


def describe(found):
    rows = [row(found, service_us, load, name) for service_us, loads in LOADS.items() for name in LINKS for load in loads]
    return ['| service | load | jobs per second | across | p50, µs | p99, µs | p99 / ideal | p50 slowdown; ideal '
            '| p99 slowdown; ideal |', '|---' * 9 + '|', *(f'| {" | ".join(cells)} |' for cells in rows)]


def draw(found):
    def curves(service_us, figure):
        measured = [{load: found.median(point, figure) for load, point in sustained(found, name, service_us).items()}
                    for name in LINKS]
        return [*measured, ideal_of(found, service_us, figure)]

    panels = [[(f'{p} slowdown, service of {service_us} µs', curves(service_us, f'slowdown-{p}')) for service_us in LOADS]
              for p in PERCENTILES]
    return chart.draw_curves(panels, [*(text for text, _ in LINKS.values()), 'the ideal queue'],
                             f"Load in % of {WORKERS} workers. The clients run on the shards' lcores.")

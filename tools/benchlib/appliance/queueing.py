# SPDX-License-Identifier: Apache-2.0
"""Compares the latency of jobs under load with an ideal central queue, across a DPDK link and across kernel sockets.

With the same nodes, Poisson arrivals reach 16 simulated workers, which run one job at a time with exponential service times. A
job's latency counts from its scheduled arrival, and its slowdown is that latency divided by its own service time. The ideal
queue (M/M/16) gets the same jobs, and takes no time to dispatch. The p99 slowdown belongs to the shortest jobs, so it shows the
fixed cost of a job. A load is saturated if most runs could not sustain it.
"""
from .. import common, embedded, results, stalls
from .latency import LINKS

TITLE = 'Latency under load'
SECONDS = 1
WORKERS = 16
# {the mean service time in µs: the loads in percent}
LOADS = {200: (20, 50, 70, 80, 90), 50: (10, 30, 50, 70, 80), 20: (5, 10, 20, 30, 50, 70)}
PERCENTILES = ('p50', 'p99')
FIGURES = []


def figures_of(point):
    figures = {'saturated': int(point['saturated'])}
    for p in PERCENTILES:
        figures[p] = point['latency_us'][p]
        figures[f'{p}/ideal'] = point['latency_us'][p] / point['ideal_latency_us'][p]
        figures[f'slowdown-{p}'] = point['slowdown'][p]
        figures[f'ideal-slowdown-{p}'] = point['ideal_slowdown'][p]
    return figures


def sweep(args, port, service_us, loads):
    """Returns the points of one sweep."""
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
                found.add(f'{name}-{service_us}', {'stalls': stalls.p99_us(args.seconds)})
                points = sweep(args, port, service_us, LOADS[service_us][:1 if args.smoke else None])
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


def rows(found, service_us, name):
    """Yields the cells of a row for each load, up to the highest load that was sustained and one more."""
    points = sustained(found, name, service_us)
    stalled = found.cell(f'{name}-{service_us}', 'stalls').split()[0]
    for load in LOADS[service_us]:
        cells = [str(service_us), str(load), name.replace('dpdk', 'DPDK')]
        if load in points:
            ratios = [results.number(found.median(points[load], f)) for f in ('p99/ideal', 'slowdown-p50', 'slowdown-p99')]
            yield [*cells, *(found.cell(points[load], p) for p in PERCENTILES), stalled, *ratios]
            continue
        yield [*cells, 'saturated', '', '', '', '', '']
        if load > max(points, default=0):
            return


def describe(found):
    return [f'| service, µs | load, % | link | p50, µs | p99, µs | {stalls.TEXT} | p99 / ideal | p50 slowdown | p99 slowdown |',
            '|---' * 9 + '|',
            *(f'| {" | ".join(cells)} |' for service_us in LOADS for name in LINKS for cells in rows(found, service_us, name))]


def slowdowns(found, service_us, percentile):
    """Returns {load: slowdown} for each link, and for the ideal queue."""
    figure = f'slowdown-{percentile}'
    measured = [{load: found.median(point, figure) for load, point in sustained(found, name, service_us).items()}
                for name in LINKS]
    return [*measured, ideal_of(found, service_us, figure)]

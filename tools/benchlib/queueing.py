# SPDX-License-Identifier: Apache-2.0
"""Compares the latency of jobs under load with an ideal central queue, across a DPDK link and across kernel sockets."""
from . import embedded
from .latency import CONTESTS, LINKS, PORTS
from .tables import LOWER, Row, Table

SECONDS = 2
WORKERS, LOAD_PERCENT = 16, 50
SERVICES_US = (200, 2000)
PERCENTILES = {'p50': 'median', 'p99': 'p99'}

METHOD = """The longer a job runs, the less the link matters.
Between the polling nodes, Poisson arrivals give 50 % load to 16 simulated workers with exponential service times.
A job's latency counts from its scheduled arrival, and includes its service time.
The ideal queue is a simulation that gets the same jobs, and takes no time to dispatch them."""
TABLES = [
    Table('Latency under load', METHOD, {**LINKS, 'ideal': 'ideal queue'},
          [Row(f'jobs of {service_us:,} µs, {text} latency, µs', str(service_us), figure, LOWER)
           for service_us in SERVICES_US for figure, text in PERCENTILES.items()],
          CONTESTS),
]


def one_run(args, port, service_us):
    workers = ['--workers', WORKERS]
    words = [*workers, '--service-us', service_us, '--load', LOAD_PERCENT, '--seconds', args.seconds,
             '--warmup-ms', 50, '--cool-ms', 10]
    point, = embedded.run_jobs(args, port, workers, words)['sweep']['points']
    return point


def measure(args, found):
    for service_us, link in found.rounds([(service_us, link) for link in PORTS] for service_us in SERVICES_US):
        found.wait_until_quiet()
        point = one_run(args, PORTS[link], service_us)
        found.add(f'{service_us}-{link}', {p: point['latency_us'][p] for p in PERCENTILES})
        if link == 'kernel':
            found.add(f'{service_us}-ideal', {p: point['ideal_latency_us'][p] for p in PERCENTILES})

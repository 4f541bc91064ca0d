# SPDX-License-Identifier: Apache-2.0
"""Measures the latency of an idle job, and the highest rate of jobs, across a DPDK link and across kernel sockets.

Two nodes have one polling shard each, and two CPUs force **the clients onto the shards' lcores**. The worker's node dispatches
the jobs, and the requester is across the link. The DPDK link is vhost/virtio-user, and the kernel sockets use the loopback
interface. A job and its response have 64 bytes. Idle jobs arrive 2,000 times a second, and the highest rate has 256 jobs in
flight.
"""
from .. import common, embedded
from ..results import Figure

TITLE = 'Jobs across a link'
SECONDS = 1.5
IDLE_JOBS_PER_S = 2000
WINDOW = 256
# {measurement: (description, the kind of port)}
LINKS = {'dpdk': ('a DPDK link', 'vhost'), 'kernel': ('kernel sockets', None)}
FIGURES = [
    *(Figure(text.format(link), name, figure)
      for figure, text in (('p50', 'median latency of an idle job across {}, µs'),
                           ('p99', 'p99 latency of an idle job across {}, µs'),
                           ('rate', 'highest rate across {}, jobs per second'))
      for name, (link, _) in LINKS.items()),
    Figure('median latency, DPDK link / kernel sockets', 'dpdk', 'p50', 'kernel'),
]


def measure(args, found):
    common.require_programs({'etcdctl': 'etcd-client'})
    for _ in range(args.runs):
        for name, (_, port) in LINKS.items():
            found.wait_until_quiet()
            idle = embedded.run_jobs(args, port, [], ['--seconds', args.seconds, '--rate', IDLE_JOBS_PER_S])
            busy = embedded.run_jobs(args, port, [], ['--seconds', args.seconds, '--window', WINDOW])
            latency = idle['latency_us']['corrected']
            found.add(name, {'p50': latency['p50'], 'p99': latency['p99'], 'rate': busy['rate']['achieved']})

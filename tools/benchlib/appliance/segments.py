# SPDX-License-Identifier: Apache-2.0
"""Measures a queue and bare TCP across a link on which every segment is a frame of its own.

The set-up is that of [Throughput of a queue](throughput.md), but no frame exceeds the MTU of 1500. The devices compute no
checksums, but the vhost end copies every frame. **The clients run on the shards' lcores.** Bare TCP never writes its payload,
whereas the queue's producer writes each body, and the path copies that body three times.
"""
from .. import common, throughput
from ..results import Figure

TITLE = 'Throughput without TSO and LRO'
SECONDS = 1.5
QUEUES = {name: throughput.ROWS[name][0] for name in throughput.QUEUES}
PLAIN = ('64k', '1m')
FIGURES = [
    Figure('Gbit/s of bare TCP', 'bare', 'value'),
    Figure('Gbit/s of bare TCP whose sender writes every byte', 'fill', 'value'),
    *(Figure(f'{QUEUES[name]} / {text}', name, 'value', reference)
      for reference, text in (('bare', 'bare TCP'), ('fill', 'bare TCP that writes')) for name in PLAIN),
]
BARE_OPTIONS = [f'--{name}={value}' for name, value in throughput.SINGLE_FRAMES.items()]


def measure(args, found):
    common.require_programs({'etcdctl': 'etcd-client', 'openssl': 'openssl'})
    for _ in range(args.runs):
        found.wait_until_quiet()
        found.add('bare', {'value': throughput.bare_rate(args, *BARE_OPTIONS)})
        found.add('fill', {'value': throughput.bare_rate(args, *BARE_OPTIONS, '--fill')})
        for name, (size, tls) in throughput.QUEUES.items():
            found.add(name, {'value': throughput.queue_rate(args, size, tls, throughput.SINGLE_FRAMES)})


def describe(found):
    return throughput.describe_cores(found)

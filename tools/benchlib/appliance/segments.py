# SPDX-License-Identifier: Apache-2.0
"""Measures a queue and bare TCP across a link on which every segment is a frame of its own.

The set-up is that of [Throughput of a queue](throughput.md), but both ports have `tso: off` and `lro: off`, so no frame exceeds
the MTU of 1500. The devices compute no checksums, which a NIC would do in hardware, but the vhost end copies every frame. Two
CPUs force **the clients onto the shards' lcores**, so one core of each node also writes or receives the bodies. Bare TCP is
`ringperf tcp-stream` of the same build, with the same port options. That stream neither writes nor reads its payload, whereas
the queue's producer writes each body, and the path copies the body three times. For comparison, a second stream reads every
byte at both ends.
"""
from .. import common, throughput
from ..results import Target

TITLE = 'Throughput without TSO and LRO'
SECONDS = 1.5
QUEUES = {name: throughput.ROWS[name][0] for name in throughput.QUEUES}
TARGETS = [Target(f"Gbit/s for each core through {QUEUES[name]} / bare TCP, without TSO and LRO, with the clients on the "
                  "shards' lcores", name, 'value', '≥', 0.7, 'bare') for name in ('64k', '1m')]
FIGURES = {('bare', 'value'): 'Gbit/s of bare TCP', ('read', 'value'): 'Gbit/s of bare TCP whose ends read every byte'}
BARE_OPTIONS = [f'--{name}={value}' for name, value in throughput.SINGLE_FRAMES.items()]


def measure(args, found):
    common.require_programs({'etcdctl': 'etcd-client', 'openssl': 'openssl'})
    for _ in range(args.runs):
        found.wait_until_quiet()
        found.add('bare', {'value': throughput.bare_rate(args, args.ringperf, *BARE_OPTIONS)})
        found.add('read', {'value': throughput.bare_rate(args, args.ringperf, *BARE_OPTIONS, '--sum')})
        for name, (size, tls) in throughput.QUEUES.items():
            found.add(name, {'value': throughput.queue_rate(args, size, tls, throughput.SINGLE_FRAMES)})


def describe(found):
    return throughput.describe_cores(found)

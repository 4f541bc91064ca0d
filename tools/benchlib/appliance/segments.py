# SPDX-License-Identifier: Apache-2.0
"""Measures a queue and bare TCP across a link on which every segment is a frame of its own.

The set-up is that of [Throughput of a queue](throughput.md), but both ports have `tso: off` and `lro: off`, so no frame exceeds
the MTU of 1500. The devices compute no checksums, which a NIC would do in hardware, but the vhost end copies every frame. Two
CPUs force **the clients onto the shards' lcores**, so one core of each node also writes or receives the bodies. Bare TCP is
`ringperf tcp-stream` of the same build, with the same port options, direction and CPUs, and with one connection.

**The two do not treat the payload alike.** Bare TCP never writes its payload, so the vhost end copies bytes that need not come
from the other CPU. The queue's producer writes each body, and the path copies the body three times. Neither sink reads the
payload. The requirement uses the unwritten stream, which is the faster one. The stream with `--fill` writes every byte, and so
shows what this link can carry for a program that sends real data.
"""
from .. import common, throughput
from ..results import Target

TITLE = 'Throughput without TSO and LRO'
SECONDS = 1.5
QUEUES = {name: throughput.ROWS[name][0] for name in throughput.QUEUES}
PLAIN = ('64k', '1m')
TARGETS = [Target(f"Gbit/s for each core through {QUEUES[name]} / bare TCP, without TSO and LRO, with the clients on the "
                  "shards' lcores", name, 'value', '≥', 0.7, 'bare') for name in PLAIN]
FIGURES = {('bare', 'value'): 'Gbit/s of bare TCP', ('fill', 'value'): 'Gbit/s of bare TCP whose sender writes every byte'}
BARE_OPTIONS = [f'--{name}={value}' for name, value in throughput.SINGLE_FRAMES.items()]


def measure(args, found):
    common.require_programs({'etcdctl': 'etcd-client', 'openssl': 'openssl'})
    for _ in range(args.runs):
        found.wait_until_quiet()
        found.add('bare', {'value': throughput.bare_rate(args, args.ringperf, *BARE_OPTIONS)})
        found.add('fill', {'value': throughput.bare_rate(args, args.ringperf, *BARE_OPTIONS, '--fill')})
        for name, (size, tls) in throughput.QUEUES.items():
            found.add(name, {'value': throughput.queue_rate(args, size, tls, throughput.SINGLE_FRAMES)})


def describe(found):
    written = found.median('fill', 'value')
    shares = [f"{found.median(name, 'value') / written:.2f} for {QUEUES[name]}" for name in PLAIN]
    return [f"Against the stream that writes every byte, the ratio is {', and '.join(shares)}.", '',
            *throughput.describe_cores(found)]

# SPDX-License-Identifier: Apache-2.0
"""Compares the rates of `tools/bench throughput` with those of an earlier version.

Large messages pass through a queue between two nodes, as in [Throughput of a queue](throughput.md). Two CPUs force **the
clients onto the shards' lcores**.

The speed of a shared machine changes by a third within seconds. Both versions therefore take part in the same run, and get
the CPUs in turns of 50 ms, while the processes of the other version are stopped. A rate counts only the version's own half of
the time. The required figure is the median of the runs' ratios.
"""
import argparse
import contextlib
import re
import select
import signal
import time
from pathlib import Path

from .. import common, embedded, throughput
from ..results import Target

TITLE = 'Throughput against an earlier version'
SECONDS = 5
TURN_S = 0.05
# A shorter run could miss all turns of a version.
SECONDS_MIN = 1
LOADS = {name: throughput.ROWS[name][0] for name in throughput.QUEUES}
TARGETS = [Target(f'Gbit/s through {text} / the earlier version', name, 'ratio', '≥', 0.95) for name, text in LOADS.items()]
FIGURES = {(name, figure): f'Gbit/s through {text}{version}'
           for name, text in LOADS.items() for figure, version in (('gbit', ''), ('earlier', ', earlier version'))}


def add_arguments(parser):
    parser.add_argument('--baseline', metavar='DIR', help='the release build of an earlier version, for the group regression')


def send_signal(flow, number):
    for process in (flow.consumer_process, flow.producer_process):
        process.send_signal(number)


def has_ended(flow):
    """Returns true if the consumer has begun to write its report, or has exited."""
    readable, _, _ = select.select([flow.consumer_process.stdout], [], [], 0)
    return bool(readable)


def has_hugepages(process):
    return re.search(r'HugetlbPages:\s*[1-9]', Path(f'/proc/{process.pid}/status').read_text()) is not None


def take_turns(flows, seconds):
    """Lets one flow run at a time, until all have ended. A flow keeps its turns after its end, so the shares stay equal."""
    deadline = time.monotonic() + embedded.PATIENCE_S + seconds
    for flow in flows:
        send_signal(flow, signal.SIGSTOP)
    while not all(map(has_ended, flows)):
        if time.monotonic() > deadline:
            raise common.Failed('a consumer has not ended its run')
        for flow in flows:
            send_signal(flow, signal.SIGCONT)
            time.sleep(TURN_S)
            send_signal(flow, signal.SIGSTOP)
    for flow in flows:
        send_signal(flow, signal.SIGCONT)


def rates_in_turns(args, versions, size, tls):
    """Returns {name: Gbit/s} for {name: the options of a version}. The versions start in the order of the dictionary."""
    flows, rates = {}, {}
    with contextlib.ExitStack() as stack:
        for name, version in versions.items():
            with common.programs_of(version.build):
                flows[name] = throughput.Flow(stack, version, size, tls)
        with_hugepages = [has_hugepages(flow.consumer_process) for flow in flows.values()]
        for flow in flows.values():
            flow.start_producer()
        take_turns(flows.values(), args.seconds)
        with_hugepages += [has_hugepages(flow.producer_process) for flow in flows.values()]
        if any(with_hugepages) and not all(with_hugepages) and not args.smoke:
            raise common.Failed('only some of the four nodes got hugepages, which favours one version; reserve 1 GiB or none')
        for name, version in versions.items():
            with common.programs_of(version.build):
                rates[name] = flows[name].read_rate() * len(flows)
    return rates


def measure(args, found):
    if not args.baseline:
        raise common.Failed('the group regression needs a release build of an earlier version; name its folder with --baseline')
    common.require_programs({'etcdctl': 'etcd-client', 'openssl': 'openssl'})
    args.seconds = max(args.seconds, SECONDS_MIN)
    earlier = argparse.Namespace(**vars(args))
    earlier.build = Path(args.baseline).resolve()
    earlier.ringperf = str(earlier.build / 'app/ringperf/ringperf')
    versions = {'gbit': args, 'earlier': earlier}
    for _ in range(args.runs):
        for name, (size, tls) in throughput.QUEUES.items():
            found.wait_until_quiet()
            rates = rates_in_turns(args, versions, size, tls)
            found.add(name, {**rates, 'ratio': rates['gbit'] / rates['earlier']})
            # Neither version always has the first choice of memory.
            versions = dict(reversed(versions.items()))
    return [('earlier version', common.output_of(earlier.ringperf, '--version'))]

# SPDX-License-Identifier: Apache-2.0
"""Measures the queue engine: instructions, rates between two nodes, memory, and the pause of a transfer.

In the rows marked "engine only", the producer and the consumer run on the shards' own lcores, in batches. An application with
its own process [gets less](clients.md). Messages have 64 bytes unless a row says otherwise.
"""
import contextlib
import json
import os
import re
import signal
import subprocess
import time

from harness import instructions
from harness.common import wait_until

from . import common, results, systems
from .common import Failed

MESSAGES = 1000000
TRANSFERS = 20
# The time in which 10,000 queues find their dispatcher.
WARMUP_MS = 2500
UNLIMITED = {'limits': '{queue_depth: 1000000000}'}
QUEUES = {1: 'one queue, batched', 10000: '10,000 busy queues'}

# {measurement: (description, unit)}
ROWS = {
    **{text: (text, 'instructions') for text in instructions.MODES['messages']},
    **{f'rate-{n}': (f'engine only: two nodes over memif, {text}', 'messages/s') for n, text in QUEUES.items()},
    'message': ("a ready message of 100 bytes, beyond its key and value, in the daemon's resident memory", 'bytes'),
    'capacity': ('100-byte messages in one queue with the default memory, and `limits.queue_depth` raised', 'messages'),
    'idle': ('an idle queue with its record, among a million, in resident memory', 'bytes'),
    'transfer': ("a producer's longest wait during a drain of a million messages over kernel sockets", 'ms'),
}


def open_socket(node):
    node.socket = os.path.join(node.dir, 'client.sock')
    node.extra['shm'] = f'{{socket: {node.socket}}}'


@contextlib.contextmanager
def reporting(words):
    """Runs a program whose standard output the caller reads, and kills the program at the end."""
    with subprocess.Popen([str(w) for w in words], stdout=subprocess.PIPE, text=True) as p:
        try:
            yield p
        finally:
            p.kill()


def read_report(process):
    """Reads ringperf's JSON result, without waiting for an embedded node to stop."""
    text = ''
    for line in process.stdout:
        text += line
        if line == '}\n':
            return json.loads(text)
    raise Failed('%s printed no result' % ' '.join(process.args))


def count_instructions(args, found):
    common.require_programs({'valgrind': 'valgrind'})
    for text, (mode, n) in instructions.MODES['messages'].items():
        found.add(text, {'value': instructions.cost(str(args.build / 'tools/load/message_cost'), mode, n)})


def rate(args, queues):
    """Returns the messages per second that the consumer's node delivers."""
    cluster = systems.configure(2, 'memif', {'log_level': 'critical'})
    cpus = sorted(os.sched_getaffinity(0))
    with contextlib.ExitStack() as stack:
        stack.push(cluster)
        processes = []
        for node, words in zip(cluster.nodes, (['consume', '--seconds', args.seconds], ['publish', '--seconds', 600])):
            node.extra['shards'] = '{idle: poll, cpus: "%d"}' % cpus[node.index % len(cpus)]
            node.write_config()
            processes.append(stack.enter_context(reporting([
                args.ringperf, *words, '--node-config', os.path.join(node.dir, 'config.yml'), '--queues', queues,
                '--warmup-ms', WARMUP_MS, '--connect-s', 60, '--json'])))
        report = read_report(processes[0])
        if not report['good'] or not cluster.nodes[1].stats('ringpost_stream')['stream_link_sent_bytes']:
            raise Failed('the messages did not travel over the link: %s' % report['rate'])
        return report['rate']['achieved']


def measure_rates(args, found):
    for _ in range(args.runs):
        for queues in QUEUES:
            found.wait_until_quiet()
            found.add(f'rate-{queues}', {'value': rate(args, 300 if args.smoke and queues > 1 else queues)})


def publish(args, node, *more):
    return [args.ringperf, 'publish', '--socket', node.socket, '--idle', 'adaptive', '--json', *more]


def resident_bytes(node):
    return 1024 * int(common.first_match(f'/proc/{node.process.pid}/status', r'^VmRSS:\s+(\d+)'))


def measure_memory(args, found):
    with systems.ringpost(config=UNLIMITED, prepare=open_socket) as cluster:
        node, = cluster.nodes
        before = resident_bytes(node)
        results.json_of(publish(args, node, '--size', 100, '--count', MESSAGES))
        # ringperf's message key has one byte.
        found.add('message', {'value': (resident_bytes(node) - before) / MESSAGES - 101})
        refusal = subprocess.run([str(w) for w in publish(args, node, '--size', 100, '--count', 1000 * MESSAGES)],
                                 capture_output=True, text=True, timeout=600, check=False).stderr
        if 'FULL' not in refusal:
            raise Failed('the node did not refuse messages for lack of space: ' + refusal)
        found.add('capacity', {'value': node.stats('ringpost_queue_messages')['queue_messages']})


def measure_idle_queues(args, found):
    with reporting([args.build / 'tools/load/many_queues', 10000 if args.smoke else MESSAGES]) as p:
        for line in p.stdout:
            if match := re.match(r'bytes of an idle queue with its record: ([\d.]+)', line):
                found.add('idle', {'value': float(match[1])})
                return
    raise Failed('many_queues did not report the memory of an idle queue')


def pause_ms(args, source, target):
    """Drains `source` while a producer at `target` publishes every millisecond, and returns the producer's longest wait."""
    def stored(node):
        return node.stats('ringpost_queue_messages')['queue_messages']

    before = stored(source)
    with reporting(publish(args, target, '--rate', 1000, '--warmup-ms', 0, '--seconds', 600)) as producer:
        wait_until('the producer has started', lambda: stored(source) > before)
        source.ctl('drain')
        wait_until('the queue has moved', lambda: stored(source) == 0, 120)
        # A publish that was held up during the transfer must have completed before the producer stops.
        moved = stored(target)
        wait_until('the producer continues', lambda: stored(target) > moved + 100)
        producer.send_signal(signal.SIGINT)
        report = read_report(producer)
    if report['rate']['lost'] > 0 or stored(target) < before + report['rate']['done']:
        raise Failed('messages were refused or lost during the transfer: %s' % report['rate'])
    source.ctl('undrain')
    time.sleep(0.2)
    return report['latency_us']['corrected']['max'] / 1000


def measure_transfers(args, found):
    with systems.ringpost(2, config=UNLIMITED, prepare=open_socket) as cluster:
        results.json_of(publish(args, cluster.nodes[0], '--count', MESSAGES))
        for i in range(2 if args.smoke else TRANSFERS):
            found.wait_until_quiet()
            found.add('transfer', {'value': pause_ms(args, cluster.nodes[i % 2], cluster.nodes[1 - i % 2])})


MEASUREMENTS = {'instructions': count_instructions, 'rates': measure_rates, 'memory': measure_memory,
                'idle-queues': measure_idle_queues, 'transfer': measure_transfers}


def add_arguments(parser):
    results.add_arguments(parser, MEASUREMENTS)


def run(args):
    common.require_programs({'etcdctl': 'etcd-client'})
    found = results.prepare(args)
    for name in args.only or MEASUREMENTS:
        MEASUREMENTS[name](args, found)
    lines = [__doc__.split('\n\n')[1].strip()]
    lines += ['', '| | measured | |', '|---|---|---|']
    lines += [f'| {text} | {found.cell(name, "value")} | {unit} |' for name, (text, unit) in ROWS.items() if name in found.values]
    return found.finish('engine', 'The queue engine', lines)

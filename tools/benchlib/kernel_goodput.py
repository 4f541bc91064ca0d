# SPDX-License-Identifier: Apache-2.0
"""Compares the goodput of Ringpost's TCP sender with the kernel's over the same emulated links, in real time.

tools/load/link_emulator.c emulates a link with a rate, a buffer, a round-trip time and impairments. The receiver is
always the kernel's TCP behind a tap. The two senders alternate and use the same seeds. A run measures the bytes that
the receiver reads after a warm-up, and each table cell is the median of its runs.
"""
import contextlib
import os
import statistics
import subprocess
import sys

from .common import Failed, sh

WARMUP_S, RUN_S, SMOKE_RUN_S = 1, 4, 2
# The least ratio of Ringpost's goodput to the kernel's.
RATIO_MIN = 0.95
HEAD = ['| round trip | Mbit/s | loss | reordered | ours, MB/s | Linux, MB/s | ratio |', '|---|---|---|---|---|---|---|']
PORT = 9000
SENDER, RECEIVER = '192.0.2.1', '192.0.2.2'

RECEIVE = r'''
import socket, sys, time
s = socket.socket()
s.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
s.bind(('%s', %d))
s.listen(1)
print('listening', flush=True)
s.settimeout(30)
c, _ = s.accept()
warm, seconds = float(sys.argv[1]), float(sys.argv[2])
buf, total, mark = bytearray(1 << 18), 0, None
begin = time.monotonic()
c.settimeout(0.05)
while (now := time.monotonic()) < begin + seconds:
    if mark is None and now >= begin + warm:
        mark = (now, total)
    try:
        n = c.recv_into(buf)
    except TimeoutError:
        continue
    if n == 0:
        break
    total += n
end = time.monotonic()
print((total - mark[1]) / (end - mark[0]) if mark else 0, flush=True)
''' % (RECEIVER, PORT)

SEND = r'''
import socket, sys, time
s = socket.create_connection(('%s', %d), timeout=30)
end, data = time.monotonic() + float(sys.argv[1]), bytes(1 << 16)
s.settimeout(0.2)
while time.monotonic() < end:
    try:
        s.send(data)
    except TimeoutError:
        pass
    except OSError:
        break
''' % (RECEIVER, PORT)


@contextlib.contextmanager
def namespace(end):
    name = f'rpbench-{os.getpid()}-{end}'
    sh('ip', 'netns', 'add', name)
    try:
        sh(*inside(name, 'sysctl', '-q', '-w', 'net.ipv6.conf.default.disable_ipv6=1', 'net.ipv6.conf.all.disable_ipv6=1'))
        yield name
    finally:
        sh('ip', 'netns', 'del', name)


def inside(ns, *words):
    return ['ip', 'netns', 'exec', ns, *map(str, words)]


def configure(ns, device, address):
    sh('ip', '-n', ns, 'addr', 'add', address + '/24', 'dev', device)
    sh('ip', '-n', ns, 'link', 'set', device, 'up')
    # Select CUBIC per route so that the host's default does not matter, and disable the cache of TCP metrics.
    sh('ip', '-n', ns, 'route', 'replace', '192.0.2.0/24', 'dev', device, 'src', address,
       'congctl', 'cubic')
    sh(*inside(ns, 'sysctl', '-q', '-w', 'net.ipv4.tcp_no_metrics_save=1'))


def goodput(args, cell, sender, seed):
    """Runs one measurement, and returns the receiver's bytes per second."""
    def start(ns, *words):
        process = stack.enter_context(subprocess.Popen(inside(ns, *words), stdin=subprocess.PIPE, stdout=subprocess.PIPE,
                                                       text=True))
        stack.callback(process.kill)
        return process

    seconds = SMOKE_RUN_S if args.smoke else RUN_S
    with namespace('a') as a, namespace('b') as b, contextlib.ExitStack() as stack:
        link = start(a, args.build / 'tools/load/link_emulator', '--sender', sender, '--rtt-us', cell['rtt_us'],
                     '--mbps', cell['mbps'], '--buffer', cell['buffer'], '--impair', cell['impair'],
                     '--seconds', seconds + 60, '--seed', seed, '--port', PORT)
        if link.stdout.readline() != 'ready\n':
            raise Failed('the link emulator did not start')
        sh('ip', '-n', a, 'link', 'set', 'lkb', 'netns', b)
        configure(b, 'lkb', RECEIVER)
        if sender == 'linux':
            configure(a, 'lka', SENDER)
        receiver = start(b, sys.executable, '-c', RECEIVE, WARMUP_S, seconds)
        receiver.stdout.readline()
        print('go', file=link.stdin, flush=True)
        if sender == 'linux':
            start(a, sys.executable, '-c', SEND, seconds + 1)
        return float(receiver.communicate(timeout=seconds + 60)[0] or 0)


def cells():
    for rtt_us, mbps in ((1000, 200), (10000, 100), (50000, 50)):
        product = int(rtt_us * 1e-6 * mbps * 1e6 / 8 / 1514)
        for loss, share in ((0.0001, 0), (0.001, 0), (0.01, 0), (0.05, 0), (0.01, 0.1),
                            (0.01, 0.5), (0, 0.1), (0, 0.5)):
            impair = 'drop=%g' % loss
            if share:
                impair += ',reorder=%g,reorder_us=%d' % (share, rtt_us / 2)
            yield {'rtt_us': rtt_us, 'mbps': mbps, 'buffer': max(product, 100), 'loss': loss,
                   'share': share, 'impair': impair,
                   'name': 'rtt=%gms loss=%g%% reorder=%g%%' % (
                       rtt_us / 1000, loss * 100, share * 100)}


def measure(args, cell):
    figures = {'linux': [], 'ours': []}
    for i in range(args.runs):
        order = ('linux', 'ours') if i % 2 == 0 else ('ours', 'linux')
        for sender in order:
            figures[sender].append(goodput(args, cell, sender, seed=i + 1))
    return figures


def text_of(values):
    return '%.2f (%.2f–%.2f)' % tuple(
        x / 1e6 for x in (statistics.median(values), min(values), max(values)))


def table(args):
    """Measures the cells of --cells. Returns the lines of the table, and whether every cell has reached RATIO_MIN."""
    lines, is_reached = list(HEAD), True
    for cell in cells():
        if args.cells not in cell['name']:
            continue
        figures = measure(args, cell)
        ratio = statistics.median(figures['ours']) / max(statistics.median(figures['linux']), 1)
        is_reached &= ratio >= RATIO_MIN
        lines.append('| %g ms | %d | %g %% | %g %% | %s | %s | %.2f |' % (
            cell['rtt_us'] / 1000, cell['mbps'], cell['loss'] * 100, cell['share'] * 100,
            text_of(figures['ours']), text_of(figures['linux']), ratio))
        print(lines[-1], flush=True)
    return lines, is_reached

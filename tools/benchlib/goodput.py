# SPDX-License-Identifier: Apache-2.0
"""Measures the goodput of one TCP connection over a matrix of emulated links, with delay, loss and reordering.

  dctcp    the default configuration on the virtual clock, against the attainable rate of each link
  cubic    the same with links.congestion: cubic
  kernel   Ringpost's sender against the kernel's sender, in real time; needs root and an idle machine

The whole of each matrix takes 15 minutes or more. docs/internals/tcp.md describes the links.
"""
import subprocess
import sys
from pathlib import Path

from . import common
from .common import Failed

MATRICES = ('dctcp', 'cubic', 'kernel')
KERNEL_HEAD = ['| round trip | Mbit/s | loss | reordered | ours, MB/s | Linux, MB/s | ratio |', '|---|---|---|---|---|---|---|']


def command(o, matrix):
    if matrix == 'kernel':
        short = ['--seconds', '2', '--only', 'rtt=10ms loss=0.1%'] if o.smoke else []
        return [sys.executable, common.ROOT / 'tools/load/kernel_goodput.py', '--runs', str(o.runs), *short,
                '--links', o.build / 'tools/load/link_emulator']
    return [o.build / 'test/unit/net/tcp/tcp_links', '--table', '--runs', str(o.runs), *(['--quick'] if o.smoke else []),
            *(['--config', 'links: {congestion: cubic}'] if matrix == 'cubic' else [])]


def table(o, matrix):
    """Runs one matrix, and returns its table. The programs exit with 1 if a cell is below its target, which is a result."""
    lines = []
    with subprocess.Popen(command(o, matrix), stdout=subprocess.PIPE, text=True) as program:
        try:
            for line in program.stdout:
                print(line, end='', flush=True)
                lines.append(line.rstrip())
        except KeyboardInterrupt:
            program.terminate()
            raise
    rows = [line for line in lines if line.startswith('|')]
    if program.returncode not in (0, 1) or not rows:
        raise Failed(f'{matrix}: the measurement ended with status {program.returncode}: {lines[-1:]}')
    return [f'**{matrix}**', '', *(KERNEL_HEAD if matrix == 'kernel' else []), *rows, '']


def add_arguments(parser):
    parser.add_argument('--only', choices=MATRICES, action='append', help='measure this matrix; may be repeated (default all)')
    parser.add_argument('--runs', type=common.bounded(int, 1, 9), default=3, help='runs of each cell (default 3)')
    parser.add_argument('--build', type=Path, metavar='DIR', help='use this build folder instead of building a release')
    parser.add_argument('--smoke', action='store_true', help='only check that the benchmark works, with a part of the cells')


def run(o):
    matrices = o.only or MATRICES
    if 'kernel' in matrices:
        common.require_root()
    o.runs = 1 if o.smoke else o.runs
    o.build = o.build or common.build()
    common.report(o, '\n'.join(line for matrix in matrices for line in table(o, matrix)))
    return 0

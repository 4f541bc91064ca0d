# SPDX-License-Identifier: Apache-2.0
"""Measures the goodput of one TCP connection over a matrix of emulated links, with delay, loss and reordering.

  dctcp    the default configuration on the virtual clock, against the attainable rate of each link
  cubic    the same with links.congestion: cubic
  kernel   Ringpost's sender against the kernel's sender, in real time; needs root and an idle machine

The whole of each matrix takes 15 minutes or more. test/unit/net/tcp/links.c describes the links.
"""
import subprocess
from pathlib import Path

from . import common, kernel_goodput
from .common import Failed

MATRICES = ('dctcp', 'cubic', 'kernel')


def simulated(o, matrix):
    """Runs a matrix on the virtual clock. Returns the lines of its table, and whether every cell has reached its target."""
    command = [o.build / 'test/unit/net/tcp/tcp_links', '--table', '--runs', str(o.runs)]
    command += ['--quick'] if o.smoke else []
    command += ['--only', o.cells] if o.cells else []
    command += ['--config', 'links: {congestion: cubic}'] if matrix == 'cubic' else []
    lines = []
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as program:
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
    return rows, program.returncode == 0


def add_arguments(parser):
    parser.add_argument('--only', choices=MATRICES, action='append', help='measure this matrix; may be repeated (default all)')
    parser.add_argument('--runs', type=common.bounded(int, 1, 9), default=3, help='runs of each cell (default 3)')
    parser.add_argument('--cells', default='', metavar='TEXT', help='measure the cells whose name has TEXT, such as "rtt=10ms"')
    parser.add_argument('--check', action='store_true', help='exit with status 1 if a cell is below its target')
    parser.add_argument('--build', type=Path, metavar='DIR', help='use this build folder instead of building a release')
    parser.add_argument('--smoke', action='store_true', help='only check that the benchmark works, with short runs')


def run(o):
    matrices = o.only or MATRICES
    if 'kernel' in matrices:
        common.require_root()
    o.runs = 1 if o.smoke else o.runs
    o.build = common.build(o.build)
    lines, is_reached = [], True
    for matrix in matrices:
        rows, is_matrix_reached = kernel_goodput.table(o) if matrix == 'kernel' else simulated(o, matrix)
        lines += [f'**{matrix}**', '', *rows, '']
        is_reached &= is_matrix_reached
    common.report(o, '\n'.join(lines))
    return 1 if o.check and not is_reached else 0

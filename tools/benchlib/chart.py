# SPDX-License-Identifier: Apache-2.0
"""Draws the README's chart from the records of the benchmarks `http` and `fleet`."""
import statistics
import typing
from xml.sax.saxutils import escape

from . import tables
from .tables import Row

WIDTH, HEIGHT, MARGIN = 900, 420, 20
GROUP_TOP, GROUP_HEIGHT, BAR_ROW, BAR_HEIGHT, BAR_WIDTH = 100, 138, 26, 18, 140
PAPER, INK, FAINT, OURS, PEER, REFERENCE = '#ffffff', '#1f2328', '#59636e', '#54a0f0', '#f0a060', '#c4cad1'
DARK = {PAPER: '#0d1117', INK: '#e6edf3', FAINT: '#9198a1', OURS: '#1f6feb', PEER: '#b35a16', REFERENCE: '#525a65'}
BOLD = ' font-weight="bold"'
NOTES = ('Shorter is better. A bar is the median of the runs, and a line is their range. Each group has its own scale.',
         'All programs share one machine. The DPDK port is virtio-user, not a physical NIC. The left panel uses no DPDK.')


class Panel(typing.NamedTuple):
    x: int
    label_width: int
    title: str
    method: tuple
    benchmark: str
    groups: tuple    # of Row
    bars: dict       # {column: (label, colour)}


PANELS = (
    Panel(MARGIN, 212, 'Four front ends, one pool',
          ('16 HTTP servers with one slot each, at 80 % load.', 'A request takes 100 ms on average.'), 'http',
          (Row('Median latency, ms', 'pool', 'p50'), Row('99th percentile, ms', 'pool', 'p99')),
          {'ringpost': ('Ringpost, four front doors', OURS), 'leastconn': ('four HAProxies, shared servers', PEER),
           'divided': ('four HAProxies, divided servers', PEER), 'haproxy': ('one HAProxy, for reference', REFERENCE)}),
    Panel(505, 160, 'One core dispatches for 512 clients',
          ('256 requesters and 256 workers have a connection each.', 'Each requester has one job of 64 bytes in flight.'), 'fleet',
          (Row('CPU time for a job, µs', '512', 'cpu'), Row('The same with TLS, µs', '512-tls', 'cpu')),
          {'port': ('Ringpost, DPDK port', OURS), 'kernel': ('Ringpost, kernel sockets', REFERENCE),
           'nats': ('nats-server', PEER)}),
)


def text(x, y, content, colour=INK, more=''):
    return f'<text x="{x:.0f}" y="{y:.0f}" fill="{colour}"{more}>{escape(content)}</text>'


def bar(x, y, lengths, colour, caption):
    low, high = x + min(lengths), x + max(lengths)
    return [f'<rect x="{x}" y="{y}" width="{statistics.median(lengths):.1f}" height="{BAR_HEIGHT}" fill="{colour}"/>',
            f'<path d="M{low:.1f} {y + 5}v8m0 -4H{high:.1f}m0 -4v8" fill="none" stroke="{INK}"/>',
            text(high + 7, y + 14, caption)]


def draw_group(panel, row, top, record):
    samples = {column: tables.samples(record, row, column) for column in panel.bars}
    largest = max(sum(samples.values(), []), default=0)
    out = [text(panel.x, top, row.text, more=BOLD)]
    for i, (column, (label, colour)) in enumerate(panel.bars.items()):
        y = top + 10 + BAR_ROW * i
        out.append(text(panel.x, y + 14, label))
        lengths = [BAR_WIDTH * value / largest for value in samples[column]]
        if lengths:
            out += bar(panel.x + panel.label_width, y, lengths, colour, tables.cell(record, row, column))
    return out


def draw_panel(panel, record):
    out = [text(panel.x, 32, panel.title, more=' font-size="17"' + BOLD)]
    out += [text(panel.x, 53 + 17 * i, line, FAINT) for i, line in enumerate(panel.method)]
    for i, row in enumerate(panel.groups):
        out += draw_group(panel, row, GROUP_TOP + GROUP_HEIGHT * i, record)
    return out


def draw(records):
    """Returns the SVG text. The chart has its own background, and so stays legible if a page's theme is not the browser's."""
    dark = ' '.join(f'[{part}="{light}"]{{{part}:{colour}}}' for light, colour in DARK.items() for part in ('fill', 'stroke'))
    return '\n'.join([
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH} {HEIGHT}" width="{WIDTH}" height="{HEIGHT}" '
        'font-family="Helvetica, Arial, sans-serif" font-size="13">',
        f'<style>@media (prefers-color-scheme: dark) {{ {dark} }}</style>',
        f'<rect width="{WIDTH}" height="{HEIGHT}" rx="6" fill="{PAPER}"/>',
        *(element for panel in PANELS for element in draw_panel(panel, records.get(panel.benchmark, {}))),
        *(text(MARGIN, HEIGHT - 36 + 18 * i, note, FAINT) for i, note in enumerate(NOTES)),
        '</svg>']) + '\n'

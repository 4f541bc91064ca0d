# SPDX-License-Identifier: Apache-2.0
"""Draws the charts of `tools/bench` as SVG. Most values span several powers of ten, so most charts have dots
on logarithmic axes instead of bars."""
import math
from xml.sax.saxutils import escape

from .results import number

WIDTH, LABELS, PANEL, GAP = 940, 300, 290, 35
TOP, ROW, BOTTOM = 42, 26, 58
OURS, OTHERS, INK, FAINT, GRID = '#0b62c4', '#7b838c', '#1f2328', '#59636e', '#dfe3e8'
CURVE_WIDTH, CURVE_HEIGHT = 245, 190
# The colour and the dashes of Ringpost's curve, of another system's curve, and of a bound.
CURVE_STYLES = ((OURS, 'none'), (OTHERS, 'none'), (INK, '4 4'))


def text(x, y, content, colour=INK, anchor='start', weight='normal'):
    return f'<text x="{x:.0f}" y="{y:.0f}" fill="{colour}" text-anchor="{anchor}" font-weight="{weight}">{escape(content)}</text>'


def tick_label(power):
    thousands = min(max(power // 3, 0), 2)
    return f'{10 ** (power - 3 * thousands):g}' + ('', ' k', ' M')[thousands]


def panel(left, title, values, colours, width=PANEL):
    """Returns the elements of one axis with a dot for each value. None leaves a row empty."""
    known = [v for v in values if v]
    if not known:
        return []
    # The margin on the right has space for the largest value's label.
    low = math.floor(math.log10(min(known)))
    high = low + (math.log10(max(known)) - low + 0.01) / 0.72
    bottom = TOP + ROW * len(values)

    def x_of(power):
        return left + width * (power - low) / (high - low)

    out = [text(left, TOP - 16, title, weight='bold')]
    for power in range(low, math.floor(high) + 1):
        out += [f'<path d="M{x_of(power):.0f} {TOP}V{bottom}" stroke="{GRID}"/>',
                text(x_of(power), bottom + 16, tick_label(power), FAINT, 'middle')]
    for row, (value, colour) in enumerate(zip(values, colours)):
        if value:
            x, y = x_of(math.log10(value)), TOP + ROW * (row + 0.5)
            out += [f'<path d="M{left} {y:.0f}H{x:.0f}" stroke="{colour}" stroke-dasharray="1 3"/>',
                    f'<circle cx="{x:.1f}" cy="{y:.0f}" r="5.5" fill="{colour}"/>',
                    text(x + 10, y + 4.5, number(float(f'{value:.3g}')))]
    return out


def labels(rows):
    return [text(LABELS - 14, TOP + ROW * (i + 0.5) + 4.5, row[0], OURS if row[1] else INK, 'end') for i, row in enumerate(rows)]


def document(height, elements, caption):
    return '\n'.join([f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH} {height}" width="{WIDTH}" height="{height}" '
                      'font-family="Helvetica, Arial, sans-serif" font-size="13">',
                      f'<rect width="{WIDTH}" height="{height}" fill="white"/>',
                      *elements, text(WIDTH / 2, height - 14, caption, FAINT, 'middle'), '</svg>']) + '\n'


def draw(rows, caption):
    """Returns the SVG text for rows of (label, whether the server is Ringpost, messages per second, latency in us)."""
    colours = [OURS if ours else OTHERS for _, ours, _, _ in rows]
    out = labels(rows)
    out += panel(LABELS, 'Messages per second (higher is better)', [row[2] for row in rows], colours)
    out += panel(LABELS + PANEL + GAP, 'Median latency in µs (lower is better)', [row[3] for row in rows], colours)
    return document(TOP + ROW * len(rows) + BOTTOM, out, caption)


def draw_sections(sections, caption):
    """Returns the SVG text for (title, rows) pairs, one below the other. A row is (label, whether to highlight it, value)."""
    out, top = [], 0
    for title, rows in sections:
        colours = [OURS if highlighted else OTHERS for _, highlighted, _ in rows]
        if dots := panel(LABELS, title, [row[2] for row in rows], colours, 2 * PANEL + GAP):
            out += [f'<g transform="translate(0 {top})">', *labels(rows), *dots, '</g>']
            top += TOP + ROW * (len(rows) + 1)
    return document(top + BOTTOM - ROW, out, caption)


def draw_bars(sections, caption):
    """Works as draw_sections() with bars on linear axes, for shares and counts that can be 0. A row with None is left out."""
    out, top = [], 0
    for title, all_rows in sections:
        rows = [row for row in all_rows if row[2] is not None]
        if not rows:
            continue
        largest = max(row[2] for row in rows)
        # The axis of a ratio ends at 1, and that of a percentage at 100.
        scale = 2 * PANEL / max(largest, 100 if '%' in title else 1)
        out += [f'<g transform="translate(0 {top})">', text(LABELS, TOP - 8, title, weight='bold'), *labels(rows)]
        for i, (_, highlighted, value) in enumerate(rows):
            y, width = TOP + ROW * (i + 0.5), max(1, scale * value)
            colour = OURS if highlighted else OTHERS
            out += [f'<rect x="{LABELS}" y="{y - 8:.0f}" width="{width:.1f}" height="16" fill="{colour}"/>',
                    text(LABELS + width + 8, y + 4.5, number(value))]
        out.append('</g>')
        top += TOP + ROW * len(rows)
    return document(top + BOTTOM, out, caption)


def curve_panel(title, curves):
    """Returns the elements of one diagram with a percentage on the x axis and a logarithmic y axis that starts at 1."""
    largest = max((value for curve in curves for value in curve.values()), default=1)
    decades = max(1, math.ceil(math.log10(largest)))

    def place(percent, value):
        return CURVE_WIDTH * percent / 100, CURVE_HEIGHT * (1 - math.log10(value) / decades)

    out = [text(0, -12, title, weight='bold')]
    for power in range(decades + 1):
        _, y = place(0, 10 ** power)
        out += [f'<path d="M0 {y:.0f}H{CURVE_WIDTH}" stroke="{GRID}"/>', text(-8, y + 4.5, tick_label(power), FAINT, 'end')]
    out += [text(place(percent, 1)[0], CURVE_HEIGHT + 18, str(percent), FAINT, 'middle') for percent in range(0, 101, 20)]
    for curve, (colour, dashes) in zip(curves, CURVE_STYLES):
        dots = [place(*point) for point in curve.items()]
        corners = ' '.join(f'{x:.1f},{y:.1f}' for x, y in dots)
        out.append(f'<polyline points="{corners}" fill="none" stroke="{colour}" stroke-width="2" stroke-dasharray="{dashes}"/>')
        out += [f'<circle cx="{x:.1f}" cy="{y:.1f}" r="3" fill="{colour}"/>' for x, y in dots]
    return out


def draw_curves(rows, names, caption):
    """Returns the SVG for rows of up to three (title, curves) pairs. A curve is {percent: value}, in the order of `names`."""
    out, left, step = [], 60, CURVE_WIDTH + 60
    for i, (name, (colour, dashes)) in enumerate(zip(names, CURVE_STYLES)):
        out += [f'<path d="M{left + i * step} 20h30" stroke="{colour}" stroke-width="2" stroke-dasharray="{dashes}"/>',
                text(left + i * step + 38, 24.5, name)]
    top = TOP + ROW
    for panels in rows:
        for i, (title, curves) in enumerate(panels):
            out += [f'<g transform="translate({left + i * step} {top})">', *curve_panel(title, curves), '</g>']
        top += CURVE_HEIGHT + TOP + ROW
    return document(top, out, caption)

# SPDX-License-Identifier: Apache-2.0
"""Collects the figures of repeated runs, and formats them as a page."""
import json
import statistics
import subprocess
import typing
from pathlib import Path

from . import common, stalls

MEDIANS = 'A figure is the median of the runs, with their range in parentheses.'
SINGLE_RUN = 'A figure without a range comes from a single run.'
STALLS_S = 3


class Figure(typing.NamedTuple):
    """A row of a summary: a figure of a measurement, or the ratio of its median to that of the same figure in `reference`."""
    text: str
    name: str
    figure: str
    reference: str = ''


class Results:
    def __init__(self, args):
        self.args = args
        self.values = {}    # {measurement: {figure: [value of each run]}}
        self.quiet = common.Quiet()
        self.timed_runs = 0

    def add(self, name, figures):
        for figure, value in figures.items():
            self.values.setdefault(name, {}).setdefault(figure, []).append(value)
        print('%-20s %s' % (name, '  '.join(f'{figure} {number(value)}' for figure, value in figures.items())), flush=True)

    def wait_until_quiet(self):
        """Precedes each timed run."""
        self.timed_runs += 1
        if not self.args.smoke:
            self.quiet.wait()

    def median(self, name, figure):
        values = self.values.get(name, {}).get(figure)
        return statistics.median(values) if values else None

    def cell(self, name, figure):
        """Formats the median with the minimum and the maximum."""
        values = self.values.get(name, {}).get(figure)
        if not values:
            return '-'
        spread = f' ({number(min(values))}–{number(max(values))})' if len(values) > 1 else ''
        return number(statistics.median(values)) + spread

    def value(self, row):
        """Formats a Figure, or returns None if a measurement is missing."""
        value = self.median(row.name, row.figure)
        divisor = self.median(row.reference, row.figure) if row.reference else 1
        if value is None or not divisor:
            return None
        return number(value / divisor) if row.reference else self.cell(row.name, row.figure)

    def table(self, figures):
        """Returns the lines of a table with those of the Figures that were measured."""
        rows = [f'| {row.text} | {self.value(row)} |' for row in figures if self.value(row)]
        return ['| | measured |', '|---|---|', *rows] if rows else []

    def finish(self, command, title, lines, summary=(), facts=()):
        """Prints and saves the page, and returns the exit status. `summary` is a list of Figures."""
        facts = [*common.facts_of(self.args, command, set(), self.quiet.busy_runs, self.timed_runs), *facts]
        body = [*self.table(summary), '', *lines]
        notes = [SINGLE_RUN if self.args.runs == 1 else MEDIANS]
        if any('p99' in line for line in body):
            delay_us = stalls.p99_us(self.args.seconds if self.args.smoke else STALLS_S)
            notes.append(f"The machine's own stalls would cause a p99 of {number(delay_us)} µs.")
        page = [f'# {title}', '', *notes, '', *body, '', *common.conditions(facts)]
        common.report(self.args, common.markdown(page))
        if self.args.json:
            Path(self.args.json).write_text(json.dumps({'machine': dict(facts), 'results': self.values}, indent=1) + '\n')
        return 0


def number(value):
    return f'{value:,.0f}' if value >= 100 else f'{value:.3g}'


def json_of(words, timeout_s=300):
    """Runs a program that prints JSON, and returns the parsed output. Raises Failed unless the program succeeds."""
    words = [str(w) for w in words]
    r = subprocess.run(words, capture_output=True, text=True, timeout=timeout_s, check=False)
    if r.returncode != 0:
        raise common.Failed('%s exited with status %d: %s' % (' '.join(words), r.returncode, r.stderr.strip() or r.stdout))
    return json.loads(r.stdout)


def percentiles(report):
    """Returns the median and p99 latency of a report of ringperf, as far as its samples support them."""
    return {p: report['latency_us']['raw'][p] for p in ('p50', 'p99') if p in report['latency_us']['raw']}


def add_arguments(parser, measurements, runs=3, seconds=1):
    common.add_run_arguments(parser, measurements, runs=runs, seconds=seconds)
    parser.add_argument('--build', metavar='DIR', help='use this build folder instead of building a release')
    parser.add_argument('--smoke', action='store_true', help='only check that the benchmark works, with one short run')


def prepare(args):
    """Completes the options of add_arguments(), and returns empty results."""
    if args.smoke:
        args.runs, args.seconds = 1, 0.2
    args.build = common.build(args.build)
    args.ringperf = str(args.build / 'app/ringperf/ringperf')
    return Results(args)

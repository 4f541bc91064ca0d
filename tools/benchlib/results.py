# SPDX-License-Identifier: Apache-2.0
"""Collects the figures of repeated runs, and formats them as a page with targets."""
import json
import statistics
import subprocess
import typing
from pathlib import Path

from . import common


class Target(typing.NamedTuple):
    """A bound for the median of a figure, or for its ratio to the median of the same figure in `reference`."""
    text: str
    name: str
    figure: str
    sign: str
    bound: float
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

    def judge(self, target):
        """Returns the measured value and whether it reaches the target, or (None, False) if a measurement is missing."""
        value = self.median(target.name, target.figure)
        divisor = self.median(target.reference, target.figure) if target.reference else 1
        if value is None or not divisor:
            return None, False
        value /= divisor
        return value, value >= target.bound if target.sign == '≥' else value <= target.bound

    def finish(self, command, title, lines, targets, facts=()):
        """Prints and saves the page, and returns the exit status."""
        facts = [*common.facts_of(self.args, command, set(), self.quiet.busy_runs, self.timed_runs), *facts]
        method = 'Each figure is the median of the runs, followed by the minimum and the maximum.'
        if self.args.runs == 1:
            method = 'Each figure comes from a single run, unless the text says otherwise.'
        page = [f'# {title}', '', f'`tools/bench {command}` wrote this page. {method}', '', *lines, '',
                '## Targets', '', '| | measured | target | |', '|---|---|---|---|']
        for t in targets:
            value, reached = self.judge(t)
            verdict = 'not measured' if value is None else 'reached' if reached else '**not reached**'
            page.append(f'| {t.text} | {"-" if value is None else number(value)} | {t.sign} {t.bound:,} | {verdict} |')
        common.report(self.args, '\n'.join([*page, '', '## Conditions', '', *common.facts_table(facts, None)]) + '\n')
        if self.args.json:
            Path(self.args.json).write_text(json.dumps({'machine': dict(facts), 'results': self.values}, indent=1) + '\n')
        return 1 if self.args.check and not all(self.judge(t)[1] for t in targets) else 0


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

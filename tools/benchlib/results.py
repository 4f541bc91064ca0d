# SPDX-License-Identifier: Apache-2.0
"""Runs one benchmark, and collects the figures that its programs report.

The outcome is a record: {"conditions": {fact: text}, "results": {measurement: {figure: [the value of each run]}}}.
"""
import argparse
import contextlib
import json
import re
import subprocess
import sys
from pathlib import Path

from . import common, pages, paired, published, rounds, speeds, tables

RUNS = 3
LIMIT_S = 180
SMOKE_S = 0.5
OPENSSL_VERSION_COMMAND = (sys.executable, '-c', 'import ssl; print(ssl.OPENSSL_VERSION)')


class Results:
    def __init__(self, args, name, benchmark_tables):
        self.args, self.name, self.tables = args, name, benchmark_tables
        self.rounds = rounds.Rounds(args.runs, args.limit, self.ratios_of)
        if args.published:
            self.rounds = rounds.Rounds(args.runs, args.limit, self.published_estimates, is_enough=paired.Ratio.is_publishable)
        self.values = {}
        self.peers = []
        self.quiet = common.Quiet()

    def ratios_of(self, measurements: set[str]) -> list[paired.Ratio]:
        comparisons = (tables.compare({'results': self.values}, row, contest)
                       for table in self.tables for contest in table.contests for row in table.rows
                       if tables.measurement(row, contest.ours) in measurements)
        return [found.ratio for found in comparisons if found]

    def published_estimates(self, measurements: set[str]) -> list[paired.Ratio]:
        return [pages.estimate(entry, {self.name: {'results': self.values}}) for entry in published.ENTRIES
                if entry.benchmark == self.name and tables.measurement(entry.row(), entry.ours) in measurements]

    def wants(self, *measurements: str) -> bool:
        """Returns false for a run that the benchmark can omit, because it adds only measurements that are not published."""
        return not self.args.published or not pages.measurements(self.name).isdisjoint(measurements)

    def add(self, name, figures):
        self.rounds.note(name)
        for figure, value in figures.items():
            self.values.setdefault(name, {}).setdefault(figure, []).append(round(value, 3))
        print(f'{name:24}', *(f'{figure}={tables.number(value, 3)}' for figure, value in figures.items()), flush=True)

    def add_peer(self, name, *version_command):
        """Records the version of another program, and returns its major and minor number."""
        match = re.search(r'(\d+)\.(\d+)\.\d+', common.output_of(*version_command))
        if not match:
            raise common.Failed(f'cannot run {version_command[0]}; install {name} as tools/benchlib/README.md describes')
        self.peers.append(f'{name} {match[0]}')
        return int(match[1]), int(match[2])

    def add_openssl(self) -> None:
        """Records the version of the library that encrypts, which LD_LIBRARY_PATH may have replaced."""
        self.add_peer('OpenSSL', *OPENSSL_VERSION_COMMAND)

    def wait_until_quiet(self):
        """Precedes each timed run."""
        if not self.args.smoke:
            self.quiet.wait()


def by_row(measurements: list[str]) -> list[list[str]]:
    """Groups names of the form ROW-COLUMN for Results.rounds."""
    groups: dict[str, list[str]] = {}
    for name in measurements:
        groups.setdefault(name.partition('-')[0], []).append(name)
    return list(groups.values())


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
    raise common.Failed('%s printed no result' % ' '.join(process.args))


def json_of(words, timeout_s=300):
    """Runs a program that prints JSON, and returns the parsed output. Raises Failed unless the program succeeds."""
    words = [str(w) for w in words]
    r = subprocess.run(words, capture_output=True, text=True, timeout=timeout_s, check=False)
    if r.returncode != 0:
        raise common.Failed('%s exited with status %d: %s' % (' '.join(words), r.returncode, r.stderr.strip() or r.stdout))
    return json.loads(r.stdout)


def add_shared_arguments(parser, limit_s=LIMIT_S):
    """Adds the options that `renew` passes on to the benchmarks."""
    parser.add_argument('--nats-server', metavar='PATH', default='nats-server', help='the program for comparisons with NATS')
    parser.add_argument('--build', metavar='DIR', help='use this build folder instead of building a release')
    parser.add_argument('--limit', type=common.bounded(float, 0, 86400), default=limit_s, metavar='SECONDS',
                        help="the time after which a row's interval may stay wide (default %(default)s)")
    parser.add_argument('--smoke', action='store_true', help='only check that the benchmark works, with one short run')


def add_arguments(parser, benchmark):
    def names(text):
        for name in text.split(','):
            if name not in parts:
                raise argparse.ArgumentTypeError(f'{name} is not one of {", ".join(parts)}')
        return text.split(',')

    parts = list(getattr(benchmark, 'PARTS', ()))
    parser.set_defaults(seconds=benchmark.SECONDS, parts=parts)
    parser.add_argument('--runs', type=common.bounded(int, 1, 10000), help='make exactly so many rounds, however wide the intervals are')
    if benchmark.SECONDS:
        parser.add_argument('--seconds', type=common.bounded(float, 0.1, 600), help='duration of a run (default %(default)s)')
    if parts:
        parser.add_argument('--only', dest='parts', type=names, metavar='PART,...', help='parts to run: ' + ', '.join(parts))
    parser.add_argument('--published', action='store_true',
                        help='measure only the rows of docs/results.md, until their intervals are within a factor of 1.5')
    parser.add_argument('--json', type=Path, metavar='FILE', help='write the figures of all runs to FILE')
    add_shared_arguments(parser)
    if hasattr(benchmark, 'add_arguments'):
        benchmark.add_arguments(parser)


def command_line(args, name):
    if args.smoke:
        return f'tools/bench {name} --smoke'
    duration = f' --seconds {args.seconds:g}' if args.seconds else ''
    extent = f'--runs {args.runs}' if args.limit is None else f'--limit {args.limit:g}'
    return f'tools/bench {name} {extent}{duration}'


def run(args, name, benchmark):
    """Measures a benchmark, and prints its tables."""
    common.require_programs({'etcdctl': 'etcd-client'})
    if args.smoke:
        args.runs, args.seconds = 1, SMOKE_S
    if args.runs:
        args.limit = None
    else:
        args.runs = getattr(benchmark, 'RUNS', RUNS)
    args.build = common.build(args.build)
    args.ringperf = str(args.build / 'app/ringperf/ringperf')
    found = Results(args, name, benchmark.TABLES)
    benchmark.measure(args, found)
    conditions = dict(common.machine_facts(), command=command_line(args, name), peers=found.peers,
                      busy_runs=found.quiet.busy_runs, speeds=speeds.describe())
    record = {'conditions': conditions, 'results': found.values}
    if args.json:
        args.json.write_text(json.dumps(record) + '\n', encoding='utf-8')
    print('\n' + common.markdown(tables.sections((table, record) for table in benchmark.TABLES)), end='')

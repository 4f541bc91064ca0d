# SPDX-License-Identifier: Apache-2.0
"""Reads callgrind's profiles, and sums their instructions by folder and by function."""
import bisect
import collections
import os
import re
import typing

from .. import common

# valgrind runs one thread at a time. Without --fair-sched, a polling lcore can keep the others waiting for ever.
CALLGRIND = ['valgrind', '--tool=callgrind', '--fair-sched=try', '--log-file=/dev/null', '--vgdb=no', '--instr-atstart=no',
             '--collect-atstart=no', '--dump-instr=yes', '--compress-pos=no', '--compress-strings=no', '--combine-dumps=yes']


class Place(typing.NamedTuple):
    file: str    # the name of the program or library
    function: str
    address: int


def parse(part, ignored_file):
    code, lines = collections.Counter(), iter(part.splitlines())
    for line in lines:
        if line.startswith('ob='):
            file = os.path.basename(line[3:])
        elif line.startswith('fn='):
            function = line[3:].partition("'")[0]
        elif line.startswith('calls='):
            # The next line holds the cost of the called function.
            next(lines)
        elif line.startswith('0x') and file != ignored_file:
            address, _, count = line.split()[:3]
            code[Place(file, function, int(address, 16))] += int(count)
    return code


def read_parts(path, ignored_file):
    """Yields {Place: instructions} for each dump of a profile."""
    # Most dumps are those of empty iterations, which are alike.
    by_total = {}
    for part in path.read_text(errors='replace').split('\npart: ')[1:]:
        total = part.rpartition('totals:')[2].split()[0]
        if total not in by_total:
            by_total[total] = parse(part, ignored_file)
        yield by_total[total]


class Folders:
    """Finds the source folder of a Place in ringperf. Inlined code belongs to its caller."""

    def __init__(self, build, ringperf):
        objects = [str(path) for top in ('lib', 'app/ringperf') for path in (build / top).rglob('*.o')]
        listing = common.sh('nm', '-ASp', '--target=elf64-little', *objects)
        # The size tells static functions of the same name apart.
        homes = {symbol.lower(): os.path.relpath(path, build).rsplit('/', 2)[0]
                 for path, symbol in re.findall(r'^(.*):\w+ (\w+ [tT] .*)', listing, re.M)}
        functions = re.findall(r'^(\w+) (\w+ [tT] .*)', common.sh('nm', '-Sn', ringperf), re.M)
        self.starts = [int(start, 16) for start, _ in functions]
        self.folders = [homes.get(symbol.lower(), 'other') for _, symbol in functions]

    def folder(self, place):
        if place.file != 'ringperf':
            return 'DPDK' if place.file.startswith('librte') else place.file.partition('.')[0]
        return self.folders[bisect.bisect(self.starts, place.address) - 1]

    def function(self, place):
        return f'{self.folder(place)} {place.function}'


def print_table(columns, name_of):
    """Prints {heading: {Place: instructions}} with a row for each name_of(place), the most expensive first."""
    rows = collections.defaultdict(collections.Counter)
    for heading, code in columns.items():
        for place, count in code.items():
            rows[name_of(place)][heading] += count
    print(*(f'{heading:>9}' for heading in columns))
    for name, row in sorted(rows.items(), key=lambda item: -item[1].total()):
        print(*(f'{row[heading]:9}' for heading in columns), '', name)


def print_per_job(code, jobs):
    """Prints the functions of {Place: instructions} with their instructions for one of so many jobs."""
    functions = collections.Counter()
    for place, count in code.items():
        functions[place.function] += count
    for function, count in functions.most_common():
        if count >= jobs:
            print(f'{count // jobs:9}  {function}')

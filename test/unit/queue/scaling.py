#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Checks that the cost of a message does not grow with the number of other messages, consumers or filters.

Usage: scaling.py QUEUE_SCALING [SCENARIO...]

The script counts the instructions of each scenario of scaling.c with callgrind, with a small and with a large count.
For a scan, the script counts the instructions of the longest loop iteration.
"""
import os
import re
import subprocess
import sys
import tempfile

# Maps a scenario to (the small count, the large count, the highest ratio of their costs).
SCENARIOS = {
    'close': (10, 4000, 1.25),
    'needs': (10, 4000, 1.25),
    'match': (10, 4000, 1.25),
    'busy': (10, 10000, 1.25),
    'prefixes': (0, 1000, 1.5),
    'patterns': (0, 1000, 1.5),
    'caps': (0, 1000, 1.5),
    'shared': (0, 1000, 1.5),
    'sets': (0, 1000, 1.5),
    'rejected': (0, 4000, 1.5),
    'delayed': (0, 4000, 1.25),
    'groups': (10, 20000, 1.5),
    'delays': (10, 20000, 1.5),
    'chunks': (0, 10000, 1.5),
    'leave': (0, 10000, 1.5),
}
# Maps a scan to its count.
SCANS = {'filter': 20000, 'stat': 4000, 'purge': 4000, 'cancel': 20000, 'detach': 20000,
         'restart': 20000, 'timeout': 20000, 'streams': 2000, 'move-jobs': 20000, 'move-workers': 10000}
# About a millisecond.
ITERATION_MAX = 3000000
# The target of a transfer may receive the jobs from two of the source's iterations together.
ITERATIONS = {'move-jobs': 2}


def callgrind(program, scenario, others, *options):
    """Returns the instructions of measure(), with one count for each part of the profile."""
    with tempfile.NamedTemporaryFile('r') as profile:
        words = ['valgrind', '--tool=callgrind', '--toggle-collect=measure*', '--instr-atstart=no',
                 f'--callgrind-out-file={profile.name}', *options, program, scenario, str(others)]
        run = subprocess.run(words, capture_output=True, text=True, check=False)
        with open(profile.name, encoding='utf-8', errors='replace') as parts:
            counts = [int(n) for n in re.findall(r'^totals: (\d+)', parts.read(), re.M)]
    if run.returncode != 0 or not any(counts):
        sys.exit('%s ended with %d\n%s' % (' '.join(words), run.returncode, run.stderr))
    return counts


def costs(program, scenario):
    """Returns the instructions of a scenario with its small and with its large count."""
    return [sum(callgrind(program, scenario, others)) for others in SCENARIOS[scenario][:2]]


def main():
    # With meson's MALLOC_PERTURB_, the counts would include the filling of every allocated and freed block.
    os.environ.pop('MALLOC_PERTURB_', None)
    failed = False
    for scenario, (small, large, ratio_max) in SCENARIOS.items():
        if sys.argv[2:] and scenario not in sys.argv[2:]:
            continue
        few, many = costs(sys.argv[1], scenario)
        print(f'{scenario}: {few} instructions with {small}, and {many} with {large}: {many / few:.2f} times', flush=True)
        failed |= many > ratio_max * few
    for scenario, others in SCANS.items():
        if sys.argv[2:] and scenario not in sys.argv[2:]:
            continue
        counts = callgrind(sys.argv[1], scenario, others, '--dump-after=rp_queues_poll', '--combine-dumps=yes')
        print(f'{scenario}: {sum(counts)} instructions with {others}, and at most {max(counts)} at a time', flush=True)
        failed |= max(counts) > ITERATION_MAX * ITERATIONS.get(scenario, 1)
    return int(failed)


if __name__ == '__main__':
    sys.exit(main())

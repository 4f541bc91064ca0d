#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Checks that the cost of a message does not grow with the number of other messages, consumers or filters.

Usage: scaling.py QUEUE_SCALING [SCENARIO...]

The script counts the instructions of each scenario of scaling.c with callgrind, with a small and with a large count.
"""
import re
import subprocess
import sys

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
    'chunks': (0, 10000, 1.5),
    'leave': (0, 10000, 1.5),
}


def count(program, scenario, others):
    words = ['valgrind', '--tool=callgrind', '--toggle-collect=measure*', '--callgrind-out-file=/dev/null',
             program, scenario, str(others)]
    run = subprocess.run(words, capture_output=True, text=True, check=False)
    found = re.search(r'Collected : ([1-9]\d*)', run.stderr)
    if run.returncode != 0 or not found:
        sys.exit('%s ended with %d\n%s' % (' '.join(words), run.returncode, run.stderr))
    return int(found.group(1))


def main():
    failed = False
    for scenario, (small, large, ratio_max) in SCENARIOS.items():
        if sys.argv[2:] and scenario not in sys.argv[2:]:
            continue
        few, many = (count(sys.argv[1], scenario, others) for others in (small, large))
        print(f'{scenario}: {few} instructions with {small}, and {many} with {large}: {many / few:.2f} times', flush=True)
        failed |= many > ratio_max * few
    return int(failed)


if __name__ == '__main__':
    sys.exit(main())

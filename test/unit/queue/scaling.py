#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Checks that the cost of a job does not grow with the number of other jobs in the engine.

Usage: scaling.py QUEUE_SCALING

The script counts the instructions of each scenario of scaling.c with callgrind, beside few and beside many other jobs.
"""
import re
import subprocess
import sys

FEW, MANY = 10, 4000
GROWTH_MAX = 1.25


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
    for scenario in ('close', 'needs', 'match'):
        few, many = (count(sys.argv[1], scenario, others) for others in (FEW, MANY))
        print(f'{scenario}: {few} instructions beside {FEW} jobs, and {many} beside {MANY}')
        failed |= many > GROWTH_MAX * few
    return int(failed)


if __name__ == '__main__':
    sys.exit(main())

#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Counts the instructions of the hot paths with callgrind, and fails if a count has grown.

The script runs tcp_cost or message_cost on a virtual clock, with N and with 2N operations. The difference divided
by N is the cost of one operation, accurate to an instruction or two. That cost may exceed the value in
instructions.json by 0.5 %. --update stores the measured values.

The counts depend on the compiler and on AVX2. Without a stored value or without AVX2, the test is skipped (status 77).
"""
import argparse
import json
import os
import re
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

STORED = Path(__file__).with_name('instructions.json')
BOUND = 0.005
# Maps a description, which is the key in instructions.json, to (the program's mode, N).
MODES = {
    'tcp': {
        'request and reply of 64 bytes, both ends': ('rr', 5000),
        'full segment sent and received': ('stream', 5000),
    },
    'messages': {
        'engine only: a message between two nodes, both ends': ('deliver', 25600),
        'engine only: a message within one node': ('deliver-alone', 25600),
        'engine only: a request and its reply between two nodes, both ends': ('rr', 4000),
    },
}


def count(program, mode, n):
    words = ['valgrind', '--tool=callgrind', '--fair-sched=try', '--callgrind-out-file=/dev/null', program, 'steps', mode, str(n)]
    run = subprocess.run(words, capture_output=True, text=True, check=False)
    found = re.search(r'Collected : (\d+)', run.stderr)
    if run.returncode != 0 or not found:
        sys.exit('%s ended with %d\n%s%s' % (' '.join(words), run.returncode, run.stdout, run.stderr))
    return int(found.group(1))


def cost(program, mode, n):
    """Returns the instructions of one operation."""
    with ThreadPoolExecutor(2) as pool:
        once, twice = pool.map(count, [program] * 2, [mode] * 2, [n, 2 * n])
    return round((twice - once) / n, 1)


def main():
    # With meson's MALLOC_PERTURB_, the counts would include the filling of every allocated and freed block.
    os.environ.pop('MALLOC_PERTURB_', None)
    parser = argparse.ArgumentParser(description=__doc__.split('\n\n', maxsplit=1)[0])
    parser.add_argument('program', help='tcp_cost, or message_cost of test/integration/ringperf')
    parser.add_argument('compiler', help='name and version of the compiler')
    parser.add_argument('--of', choices=list(MODES), default='tcp', help='what the program measures')
    parser.add_argument('--update', action='store_true', help='store the measured counts')
    args = parser.parse_args()
    stored = json.loads(STORED.read_text())
    avx2 = re.search(r'^flags.*\bavx2\b', Path('/proc/cpuinfo').read_text(), re.M)
    known = stored.get(args.compiler)
    if known and not known.keys() >= MODES[args.of].keys():
        known = None
    if not avx2 or not (known or args.update):
        print('skipped: no comparable counts for %s, AVX2: %s' % (args.compiler, bool(avx2)))
        return 77
    measured, grown = {}, False
    for what, (mode, n) in MODES[args.of].items():
        measured[what] = cost(args.program, mode, n)
        if known and not args.update:
            over = measured[what] / known[what] - 1
            grown |= over > BOUND
            print('%s: %.1f instructions, %+.2f %% against the stored count%s' % (
                what, measured[what], 100 * over, ', too many' if over > BOUND else ''))
        else:
            print('%s: %.1f instructions' % (what, measured[what]))
    if args.update:
        stored.setdefault(args.compiler, {}).update(measured)
        STORED.write_text(json.dumps(stored, indent=1, sort_keys=True) + '\n')
    return 1 if grown else 0


if __name__ == '__main__':
    sys.exit(main())

# SPDX-License-Identifier: Apache-2.0
"""Checks the confidence intervals: compares a build with itself ten times, while another program loads the machine on and off.

The check fails unless nine of the intervals contain 1. Correct intervals fail it by chance in up to one run of ten.
"""
import argparse
import contextlib
import multiprocessing
import os
import random
import time
from collections.abc import Iterator

from . import common, compare, paired, results
from .tables import HIGHER, Contest, Row, Table

SECONDS = 0.5
TRIALS, TRIALS_NEEDED = 10, 9
SIDES = {'first': 'the build', 'second': 'the same build'}
# The load is on or off for a random time, which ranges from a part of one run to several rounds.
PHASE_S = (0.2, 6.0)
TABLES = [
    Table('A build against itself', 'Each row repeats one part of `tools/bench compare`.', SIDES,
          [Row(f'trial {trial + 1}', str(trial), 'value', HIGHER, digits=3) for trial in range(TRIALS)],
          [Contest('against itself', 'first', ('second',))]),
]


def load_on_and_off(parent: int, seed: int) -> None:
    phases = random.Random(seed)
    while os.getppid() == parent:
        end = time.monotonic() + phases.uniform(*PHASE_S)
        while time.monotonic() < end:
            pass
        time.sleep(phases.uniform(*PHASE_S))


@contextlib.contextmanager
def disturbed() -> Iterator[None]:
    """Loads all CPUs in the same phases until the block ends."""
    seed = random.getrandbits(32)
    with contextlib.ExitStack() as stack:
        for _ in os.sched_getaffinity(0):
            process = multiprocessing.Process(target=load_on_and_off, args=(os.getpid(), seed))
            process.start()
            stack.callback(process.join)
            stack.callback(process.kill)
        yield


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.set_defaults(limit=60)
    parser.add_argument('--part', choices=compare.PARTS, default='sdk', help='what to measure (default %(default)s)')


def measure(args: argparse.Namespace, found: results.Results) -> None:
    args.jobload = common.build_go('jobload', args.build)
    with disturbed():
        for trial, side in found.rounds([(trial, side) for side in SIDES] for trial in range(TRIALS)):
            found.add(f'{trial}-{side}', {'value': compare.one_run(args, args.part, args.build)})
    ratios = found.ratios_of(set(found.values))
    covering = sum(ratio.low <= 1 <= ratio.high for ratio in ratios)
    print(f'{covering} of {TRIALS} intervals contain 1')
    if covering < TRIALS_NEEDED and all(ratio.rounds >= paired.ROUNDS_MIN for ratio in ratios):
        raise common.Failed(f'only {covering} of {TRIALS} intervals contain 1, so the ratios are not reliable on this machine')

# SPDX-License-Identifier: Apache-2.0
"""Counts the ring messages of a job in the simulator, because some of them follow a timer."""
import re
import subprocess

from .. import common

PROGRAM = 'test/sim/sim_traffic'


def count_messages(args):
    if not (args.build / PROGRAM).exists():
        raise common.Failed(f'{PROGRAM} is missing; run ninja -C {args.build} {PROGRAM}')
    # The program is also a test, which prints its counts even if they exceed its limits.
    done = subprocess.run([args.build / PROGRAM], capture_output=True, text=True, check=False)
    match = re.search(r'^ring messages for a job: ([\d.]+)', done.stdout, re.M)
    if not match:
        raise common.Failed(f'{PROGRAM} has failed: {done.stderr}')
    return {'messages': float(match[1])}

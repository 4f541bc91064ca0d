# SPDX-License-Identifier: Apache-2.0
"""Counts the instructions of a running daemon for one operation, from the difference between a long and a short run."""
import re
import shutil
import time
from pathlib import Path

from . import common, engine
from .common import Failed


def under_callgrind(node):
    engine.open_socket(node)
    node.launcher = ['valgrind', '--tool=callgrind', '--fair-sched=try', '--separate-threads=yes', '--instr-atstart=no',
                     '--callgrind-out-file=profile']


def tell_callgrind(node, *command):
    common.sh('vgdb', f'--pid={node.process.pid}', *command)


def profile(args, node, name, count, load, duration_s=0):
    """Runs load(count), and counts for at least `duration_s`.

    Returns the duration, and the instructions of (shard, control thread).
    """
    tell_callgrind(node, 'zero')
    start = time.monotonic()
    load(count)
    time.sleep(max(0, start + duration_s - time.monotonic()))
    duration_s = time.monotonic() - start
    tell_callgrind(node, 'dump')
    shard = control = 0
    for path in Path(node.dir).glob('profile.*-*'):
        thread = int(path.name.rpartition('-')[2])
        total = int(re.search(r'^totals: (\d+)', path.read_text(errors='replace'), re.M)[1])
        # The main thread is the control thread. Beside the shard, the other threads are idle.
        if thread == 1:
            control += total
        else:
            shard += total
        if args.profiles and total > 0:
            shutil.copy(path, Path(args.profiles) / f'{name}-{count}.thread-{thread}')
        path.unlink()
    if shard == 0:
        raise Failed(f'callgrind has counted no instructions for {name}')
    return duration_s, (shard, control)


def cost_of(args, node, name, count, load):
    """Returns the instructions for one operation of load(count), from a long and a short run."""
    if args.profiles:
        Path(args.profiles).mkdir(parents=True, exist_ok=True)
    # The first run creates the queues, and makes the daemon allocate its memory.
    load(count)
    duration_s, long = profile(args, node, name, 2 * count, load)
    _, short = profile(args, node, name, count, load, duration_s)
    shard, control = (max(0, a - b) / count for a, b in zip(long, short))
    return {'daemon': shard + control, 'shard': shard, 'control': control}

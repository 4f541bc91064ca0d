# SPDX-License-Identifier: Apache-2.0
"""Decides from the samples of tools/soak whether a node's resources grow."""
import statistics

from harness.common import MIB

# A run with fewer rounds is too short to show a trend.
ROUNDS_MIN = 9
# For each figure: the heading, the unit, and the growth that still counts as flat.
FIGURES = {'live': ('live bytes, MiB', MIB, 2 * MIB), 'resident': ('resident memory, MiB', MIB, 2 * MIB),
           'descriptors': ('descriptors without live connections', 1, 4), 'mbufs': ('mbufs in use', 1, 32),
           'disk': ('data directory, MiB', MIB, 48 * MIB)}


def judge(samples):
    """Returns (check, measurement, whether the check passed) for each figure. None means too few samples.

    The first third of the samples is the warm-up. A check compares the medians of the other two thirds.
    """
    third = max(1, len(samples) // 3)
    middle, last = samples[-2 * third:][:third], samples[-third:]
    rows = []
    for name, (title, unit, allowed) in FIGURES.items():
        early, late = (statistics.median(sample[name] for sample in part) for part in (middle, last))
        rows.append((f'{title}: grows by at most {allowed // unit}', f'{early / unit:.2f}, then {late / unit:.2f}',
                     late - early <= allowed if len(samples) >= ROUNDS_MIN else None))
    return rows

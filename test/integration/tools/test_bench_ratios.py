# SPDX-License-Identifier: Apache-2.0
"""Checks the statistics of tools/bench, its rounds and its tables, with made-up figures."""
import math
import random
import sys

import pytest

from harness import build

sys.path.append(str(build.ROOT / "tools"))
from benchlib import paired, rounds, tables  # noqa: E402


class Machine:
    """Takes one second for each run, and keeps the figures of the systems "ours" and "peer"."""

    def __init__(self, count=3, limit_s=100):
        self.values, self.order = {"ours": [], "peer": []}, []
        self.rounds = rounds.Rounds(count, limit_s, self.ratios_of, lambda: len(self.order))

    def ratios_of(self, names):
        return [paired.ratio(self.values["ours"], self.values["peer"])] if "ours" in names else []

    def run(self, figure_of, groups=(("ours", "peer"),)):
        for name in self.rounds(groups):
            self.order.append(name)
            self.rounds.note(name)
            self.values.setdefault(name, []).append(figure_of(name))
        return self


def with_noise(seed, advantage=1):
    """Returns the figures of a machine whose speed drifts, and which another program slows down on and off."""
    chance, speed, is_loaded = random.Random(seed), 1000, False

    def figure_of(name):
        nonlocal speed, is_loaded
        speed *= chance.lognormvariate(0, 0.05)
        is_loaded ^= chance.random() < 0.2
        return speed * (0.5 if is_loaded else 1) * (advantage if name == "ours" else 1)
    return figure_of


def table_of(better, **columns):
    """Returns the cells of a table's only row, and the peers against which the row is lost."""
    contest = tables.Contest("against the peers", "ours", tuple(name for name in columns if name != "ours"))
    table = tables.Table("Title", "", {name: name for name in columns}, [tables.Row("row", "r", "f", better)], [contest])
    record = {"results": {f"r-{name}": {"f": values} for name, values in columns.items()}}
    _headings, (_text, *cells) = tables.grid(table, record)
    found = tables.compare(record, table.rows[0], contest)
    return cells, [found.peer] if found and found.outcome == tables.LOSS else []


@pytest.mark.parametrize("count, low, high", [(1, 1, 1), (5, 1, 5), (6, 1, 6), (8, 1, 8), (9, 2, 8), (12, 3, 10), (20, 6, 15),
                                              (100, 40, 61)])
def test_the_interval_has_the_ranks_of_the_sign_test(count, low, high):
    ours = random.Random(1).sample(range(1, count + 1), count)
    assert paired.ratio(ours, [1] * count) == ((count + 1) / 2, low, high, count)


def test_a_drift_that_both_systems_share_cancels_out():
    peer = [100, 400, 50, 200, 800, 25]
    assert paired.ratio([2 * value for value in peer], peer) == (2, 2, 2, 6)


def test_one_disturbed_round_of_nine_moves_nothing():
    assert paired.ratio([3] * 8 + [300], [1] * 9) == (3, 3, 3, 9)


def test_counts_of_zero():
    assert paired.ratio([0, 0, 5], [4, 0, 0]) == (1, 0, math.inf, 3)


@pytest.mark.parametrize("ratio, is_narrow", [((2, 1.81, 2.19, 6), True), ((2, 1.79, 2, 6), False), ((2, 2, 2.21, 6), False),
                                              ((2, 2, 2, 5), False), ((0, 0, 0, 6), True)])
def test_a_narrow_interval_has_six_rounds_and_both_ends_within_a_tenth(ratio, is_narrow):
    assert paired.Ratio(*ratio).is_narrow() == is_narrow


@pytest.mark.parametrize("advantage", [1, 1.5])
def test_nine_of_ten_intervals_contain_the_true_ratio_although_the_rounds_stop_early(advantage):
    ratios = [Machine().run(with_noise(seed, advantage)).ratios_of({"ours"})[0] for seed in range(500)]
    assert sum(ratio.low <= advantage <= ratio.high for ratio in ratios) >= 450
    assert sum(ratio.is_narrow() for ratio in ratios) >= 450


def test_steady_figures_take_six_rounds_in_alternating_order():
    assert Machine().run(lambda name: 1).order == ["ours", "peer", "peer", "ours"] * 3


@pytest.mark.parametrize("limit_s, count", [(40, 20), (0, 6), (None, 3)])
def test_a_wide_interval_ends_at_the_limit(limit_s, count):
    machine = Machine(limit_s=limit_s)
    machine.run(lambda name: 1 + machine.rounds.index % 2 if name == "ours" else 1)
    assert len(machine.values["ours"]) == count


def test_a_group_without_a_ratio_stops_before_the_others():
    machine = Machine().run(lambda name: 1, [("alone",), ("ours", "peer")])
    assert {name: len(values) for name, values in machine.values.items()} == {"alone": 3, "ours": 6, "peer": 6}


@pytest.mark.parametrize("better, ours, cell, is_lost", [
    (tables.HIGHER, [102, 103, 104, 104, 105, 106], "**1.04** (1.02–1.06)", False),
    (tables.LOWER, [102, 103, 104, 104, 105, 106], "1.04 (1.02–1.06)", True),
    (tables.HIGHER, [99, 103, 104, 104, 105, 106], "1.04 (0.99–1.06)", False),
    (tables.LOWER, [100.1] * 6, "1 (1–1)", False),
    (tables.HIGHER, [30, 50, 50, 50, 50, 70], "0.5 (0.3–0.7)†", True),
    (tables.LOWER, [50, 50, 50], "**0.5** (0.5–0.5)†", False),
])
def test_a_win_or_a_loss_follows_from_the_interval(better, ours, cell, is_lost):
    cells, losses = table_of(better, ours=ours, peer=[100] * len(ours))
    assert cells[1:] == ["100", cell]
    assert bool(losses) == is_lost


def test_a_sure_loss_is_not_hidden_by_a_faster_but_erratic_peer():
    cells, losses = table_of(tables.HIGHER, ours=[100] * 6, erratic=[50] + [400] * 5, steady=[200] * 6)
    assert cells[-1] == "0.5 (0.5–0.5)"
    assert losses == ["steady"]


def test_a_row_without_a_ratio_shows_its_range_and_no_empty_column():
    assert table_of(tables.HIGHER, ours=[1, 2, 4], peer=[]) == (["2 (1–4)"], [])

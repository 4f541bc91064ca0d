# SPDX-License-Identifier: Apache-2.0
"""Formats the figures of a benchmark as tables, with the ratios that decide which rows are wins and losses."""
import math
import statistics
import typing

from . import paired

# Which values of a row are better.
HIGHER, LOWER = 1, -1
WIN, TIE, LOSS = 1, 0, -1
# Follows a ratio whose interval is not narrow.
WIDE = '†'
MACHINE = ' Machine: {processor}; {memory}; {system}; DPDK {DPDK}.'


class Row(typing.NamedTuple):
    """A figure of the measurements NAME-COLUMN. Only a row with `better` has ratios."""
    text: str
    name: str
    figure: str
    better: int = 0
    digits: int = 2


class Contest(typing.NamedTuple):
    """Compares a column in each row with the strongest of some other columns."""
    text: str
    ours: str
    peers: tuple


class Table(typing.NamedTuple):
    title: str
    method: str
    columns: dict    # {column: heading}; the column '' shows the measurement NAME itself
    rows: list
    contests: list = []


def rounded(value, digits):
    return float(f'{value:.{digits}g}')


def number(value, digits=2):
    return f'{rounded(value, digits):,.12g}'


def measurement(row, column):
    return f'{row.name}-{column}' if column else row.name


def samples(record, row, column):
    """Returns the value of each run. The list is empty if the cell was not measured."""
    return record.get('results', {}).get(measurement(row, column), {}).get(row.figure, [])


def cell(record, row, column, with_range=True):
    """Formats the median of the runs."""
    values = samples(record, row, column)
    if not values:
        return '-'
    median, low, high = (number(pick(values), row.digits) for pick in (statistics.median, min, max))
    return f'{median} ({low}–{high})' if with_range and len(values) > 1 else median


class Comparison(typing.NamedTuple):
    peer: str
    ratio: paired.Ratio
    outcome: int    # WIN, TIE or LOSS


def ratio_number(value: float) -> str:
    """Formats a ratio, with steps of a hundredth on both sides of 1."""
    return '∞' if math.isinf(value) else number(value, 3 if 1 <= value < 10 else 2)


def outcome(ratio: paired.Ratio, better: int) -> int:
    """A row is a tie if its interval includes 1. Only the printed digits count."""
    if round(ratio.low, 2) > 1:
        return WIN if better == HIGHER else LOSS
    if round(ratio.high, 2) < 1:
        return LOSS if better == HIGHER else WIN
    return TIE


def compare(record: dict, row: Row, contest: Contest) -> Comparison | None:
    """Returns the comparison with the peer against which a row fares worst, or None if the row has no such pair."""
    ours = samples(record, row, contest.ours)
    if not ours or not row.better:
        return None
    ratios = {peer: paired.ratio(ours, samples(record, row, peer)) for peer in contest.peers if samples(record, row, peer)}
    return min((Comparison(peer, ratio, outcome(ratio, row.better)) for peer, ratio in ratios.items()),
               key=lambda found: (found.outcome, row.better * found.ratio.median), default=None)


def ratio_text(found: Comparison) -> str:
    """Formats a ratio with its interval. A win is bold."""
    median, low, high = map(ratio_number, (found.ratio.median, found.ratio.low, found.ratio.high))
    text = f'**{median}**' if found.outcome == WIN else median
    return f'{text} ({low}–{high})' if found.ratio.rounds > 1 else text


def ratio_cell(record: dict, row: Row, contest: Contest) -> str:
    found = compare(record, row, contest)
    if not found:
        return '-'
    return ratio_text(found) + ('' if found.ratio.is_narrow() else WIDE)


def grid(table, record):
    """Returns the headings, and then the cells of each row. Rows and columns without a measurement are left out."""
    def figure_cell(row, column):
        has_ratio = any(compare(record, row, contest) for contest in table.contests)
        return cell(record, row, column, with_range=not has_ratio)

    rows = [row for row in table.rows if any(samples(record, row, column) for column in table.columns)]
    columns = [(heading, [figure_cell(row, column) for row in rows]) for column, heading in table.columns.items()]
    columns += [('ratio' if len(table.columns) == 2 else f'ratio, {contest.text}', [ratio_cell(record, row, contest) for row in rows])
                for contest in table.contests]
    columns = [(heading, cells) for heading, cells in columns if set(cells) != {'-'}]
    return [[heading for heading, _ in columns], *zip((row.text for row in rows), *(cells for _, cells in columns))]


def conditions(facts, earlier):
    """Describes a run, without repeating the `earlier` facts of the previous table, which may be None."""
    if facts == earlier:
        return '<sub>From the same run.</sub>'
    programs = ', '.join([f'Ringpost {facts["version"]}', *facts['peers']])
    text = f'`{facts["command"]}` on {facts["date"]}, with {programs}.'
    if not earlier or MACHINE.format_map(earlier) != MACHINE.format_map(facts):
        text += MACHINE.format_map(facts)
    if facts['busy_runs']:
        text += f' The CPUs were not idle before {facts["busy_runs"]} of the runs.'
    return f'<sub>{text}</sub>'


def sections(pairs):
    """Returns the lines of the (table, record) pairs, each with its heading, method and conditions. A table without a
    measurement is left out."""
    lines, earlier = [], None
    for table, record in pairs:
        headings, *rows = grid(table, record)
        if not rows:
            continue
        lines += [f'## {table.title}', '', table.method, '',
                  f'| | {" | ".join(headings)} |', '|---' * len(rows[0]) + '|',
                  *(f'| {" | ".join(cells)} |' for cells in rows), '', conditions(record['conditions'], earlier), '']
        earlier = record['conditions']
    return lines

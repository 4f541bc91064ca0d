# SPDX-License-Identifier: Apache-2.0
"""Formats the figures of a benchmark as tables, and decides which rows are losses."""
import re
import statistics
import typing

# Which values of a row are better.
HIGHER, LOWER = 1, -1
MACHINE = ' Machine: {processor}; {memory}; {system}; DPDK {DPDK}.'


class Row(typing.NamedTuple):
    """A figure of the measurements NAME-COLUMN. Only a row with `better` can be a loss."""
    text: str
    name: str
    figure: str
    better: int = 0
    digits: int = 2


class Contest(typing.NamedTuple):
    """A column that loses a row if it is behind any of some other columns."""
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


def samples(record, row, column):
    """Returns the value of each run. The list is empty if the cell was not measured."""
    name = f'{row.name}-{column}' if column else row.name
    return record.get('results', {}).get(name, {}).get(row.figure, [])


def cell(record, row, column):
    """Formats the median of the runs, with their range."""
    values = samples(record, row, column)
    if not values:
        return '-'
    median, low, high = (number(pick(values), row.digits) for pick in (statistics.median, min, max))
    return f'{median} ({low}–{high})' if len(values) > 1 else median


def is_behind(record, row, ours, peer):
    """Compares two columns run by run, so that the machine's drift hides no steady loss. Only the printed digits count."""
    our_scores, peer_scores = ([row.better * rounded(value, row.digits) for value in samples(record, row, column)]
                               for column in (ours, peer))
    runs = list(zip(our_scores, peer_scores))
    return bool(runs) and all(our_score < peer_score for our_score, peer_score in runs)


def losses(table, contest, record):
    """Yields the description of each lost row, with the best of the peers that are ahead in that row."""
    def median(row, column):
        return statistics.median(samples(record, row, column))

    for row in table.rows:
        ahead = [peer for peer in contest.peers if is_behind(record, row, contest.ours, peer)]
        if ahead:
            best = max(ahead, key=lambda peer: row.better * median(row, peer))
            ours, theirs = (number(median(row, column), row.digits) for column in (contest.ours, best))
            yield f'{row.text}: {ours} against {theirs}'


def link(table):
    anchor = re.sub(r'[^\w -]', '', table.title.lower()).replace(' ', '-')
    return f'[{table.title}](#{anchor})'


def conditions(facts, earlier):
    """Describes a run, without repeating the `earlier` facts of the previous table, which may be None."""
    if facts == earlier:
        return '<sub>From the same run as the previous table.</sub>'
    programs = ', '.join([f'Ringpost {facts["version"]}', *facts['peers']])
    text = f'`{facts["command"]}` on {facts["date"]}, with {programs}.'
    if not earlier or MACHINE.format_map(earlier) != MACHINE.format_map(facts):
        text += MACHINE.format_map(facts)
    if facts['busy_runs']:
        text += f' The CPUs were not idle before {facts["busy_runs"]} of the runs.'
    return f'<sub>{text}</sub>'


def sections(pairs):
    """Returns the lines of the (table, record) pairs, each with its heading, method and conditions."""
    lines, earlier = [], None
    for table, record in pairs:
        lines += [f'## {table.title}', '', table.method, '']
        rows = [[row.text, *(cell(record, row, column) for column in table.columns)] for row in table.rows
                if any(samples(record, row, column) for column in table.columns)]
        if not rows:
            lines += ['This table has not been measured.', '']
            continue
        lines += [f'| | {" | ".join(table.columns.values())} |', '|---' * len(rows[0]) + '|',
                  *(f'| {" | ".join(cells)} |' for cells in rows), '', conditions(record['conditions'], earlier), '']
        earlier = record['conditions']
    return lines

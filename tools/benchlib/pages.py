# SPDX-License-Identifier: Apache-2.0
"""Writes docs/results.md and the README's figures from the samples in docs/results.json. Nothing is measured.

To change the page's rows or its wording, edit tools/benchlib/published.py.
"""
import argparse
import json
import re
import statistics
from pathlib import Path

from . import ROOT, common, paired, published, tables
from .published import Entry

DOCS, README = ROOT / 'docs', ROOT / 'README.md'
PAGE, SAMPLES = 'results.md', 'results.json'
# The README's first list after this line has the figures.
HEADLINES_START = '<!-- `tools/bench pages` writes this list. -->\n'
UNMEASURED = 'n/a'
RENEWAL = '`tools/bench renew` [measures this page again](reference/performance.md#run-the-benchmarks).'

# {benchmark: its record}, which results.py describes.
Records = dict[str, dict]


def measurements(benchmark: str) -> set[str]:
    """Returns the names of a benchmark's measurements that the page uses."""
    return {tables.measurement(entry.row(), column) for entry in published.ENTRIES if entry.benchmark == benchmark
            for column in (entry.ours, *entry.peers)}


def samples(entry: Entry, records: Records, column: str) -> list[float]:
    return tables.samples(records.get(entry.benchmark, {}), entry.row(), column)


def comparison(entry: Entry, records: Records) -> tables.Comparison | None:
    return tables.compare(records.get(entry.benchmark, {}), entry.row(), entry.contest())


def estimate(entry: Entry, records: Records) -> paired.Ratio:
    """Returns the ratio of a measured row, or the figure itself with its interval if the row has no peer."""
    found, values = comparison(entry, records), samples(entry, records, entry.ours)
    return found.ratio if found else paired.ratio(values, [1] * len(values))


def median(entry: Entry, records: Records, column: str) -> str:
    return tables.number(statistics.median(samples(entry, records, column)))


def table_row(entry: Entry, records: Records) -> str:
    found, result = comparison(entry, records), estimate(entry, records)
    figure, peer, ratio = median(entry, records, entry.ours), '', ''
    mark = '' if result.is_publishable() or result.rounds == 1 and not found else tables.WIDE
    if found:
        peer = f'{entry.peers[found.peer]}: {median(entry, records, found.peer)}'
        ratio = tables.ratio_text(found) + mark
    elif tables.number(result.low) != tables.number(result.high):
        figure += f' ({tables.number(result.low)}–{tables.number(result.high)}){mark}'
    return f'| {entry.text} | {figure} | {peer} | {ratio} |'


def losses(records: Records) -> list[str]:
    """Returns a list item for each peer, with the rows that Ringpost loses against it."""
    lost: dict[str, dict[str, None]] = {}
    for entry in published.ENTRIES:
        for column, peer in entry.peers.items():
            found = comparison(entry._replace(peers={column: peer}), records)
            if found and found.outcome == tables.LOSS:
                lost.setdefault(peer, {})[entry.subject()] = None
    return [f'* **{peer}:** {"; ".join(rows)}.' for peer, rows in lost.items()] or ['In no row was Ringpost behind.']


def conditions(records: Records) -> list[str]:
    """Returns a list item for each machine and version. After a whole renewal, there is one."""
    runs: dict[tuple[str, str], list[str]] = {}
    for name, record in records.items():
        runs.setdefault((record['conditions']['version'], record['conditions']['processor']), []).append(name)
    items = []
    for names in runs.values():
        facts = [records[name]['conditions'] for name in names]
        peers = sorted({peer for fact in facts for peer in fact['peers']}, key=str.lower)
        busy_runs = sum(fact['busy_runs'] for fact in facts)
        text = '* Ringpost {version} on {date}: {processor}; {memory}; {system}; DPDK {DPDK}.'.format_map(facts[0])
        if 'speeds' in facts[0]:
            text += f' One core {facts[0]["speeds"]}.'
        if peers:
            text += f' The other programs: {", ".join(peers)}.'
        if len(runs) > 1:
            text += f' The benchmarks: {", ".join(f"`{name}`" for name in names)}.'
        items.append(text + (f' The CPUs were not idle before {busy_runs} of the runs.' if busy_runs else ''))
    return items


def render(records: Records) -> str:
    lines = ['# Results', '', published.INTRODUCTION, '', '## Losses', '', *losses(records), '']
    for section in published.SECTIONS:
        rows = [table_row(entry, records) for entry in section.entries if samples(entry, records, entry.ours)]
        if rows:
            lines += [f'## {section.title}', '', section.method, '',
                      '| | Ringpost | strongest peer | ratio |', '|---|---|---|---|', *rows, '']
    return common.markdown([*lines, '## Conditions', '', *conditions(records), '', RENEWAL])


def headlines(records: Records) -> str:
    """Returns the README's list, without the items whose rows the page lacks."""
    def figure(placeholder: re.Match[str]) -> str:
        entry = next(entry for entry in published.ENTRIES if entry.text == placeholder[2])
        if not samples(entry, records, entry.ours):
            return UNMEASURED
        return tables.ratio_number(estimate(entry, records).median) if placeholder[1] else median(entry, records, entry.ours)

    lines = re.sub(r'\[(ratio: )?(.+?)\]', figure, published.HEADLINES).splitlines(keepends=True)
    return ''.join(line for line in lines if UNMEASURED not in line)


def with_headlines(readme: str, records: Records) -> str:
    return re.sub(f'(?<={re.escape(HEADLINES_START)})' + r'(\* .*\n)+', lambda _: headlines(records), readme)


def load(folder: Path) -> Records:
    path = folder / SAMPLES
    return json.loads(path.read_text(encoding='utf-8')) if path.exists() else {}


def save(folder: Path, records: Records) -> None:
    """Writes the page's samples, with a benchmark on each line, and then all that derives from them."""
    records = {name: {**records[name], 'results': {key: figures for key, figures in records[name]['results'].items()
                                                   if key in measurements(name)}}
               for name in published.STEPS if name in records}
    lines = [f'\n"{name}": {json.dumps(record)}' for name, record in records.items()]
    folder.mkdir(parents=True, exist_ok=True)
    (folder / SAMPLES).write_text('{' + ','.join(lines) + '\n}\n', encoding='utf-8')
    (folder / PAGE).write_text(render(records), encoding='utf-8')
    if folder.resolve() == DOCS:
        README.write_text(with_headlines(README.read_text(encoding='utf-8'), records), encoding='utf-8')


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument('--folder', type=Path, default=DOCS, metavar='DIR', help='the folder of the page (default docs)')


def run(args: argparse.Namespace) -> None:
    save(args.folder, load(args.folder))

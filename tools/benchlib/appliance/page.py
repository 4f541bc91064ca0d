# SPDX-License-Identifier: Apache-2.0
"""Formats the records of the groups of `tools/bench appliance` as one page."""
from pathlib import Path

from .. import common, results

INTRODUCTION = ('`tools/bench appliance` wrote this page. Each figure is the median of the runs, followed by the minimum and the '
                'maximum if there were several runs. A ratio compares two medians. **No physical NIC was measured.**')


def figures_of(args, record):
    """Returns a group's record as a results.Results."""
    found = results.Results(args)
    found.values = record['results'] if record else {}
    return found


def target_row(found, target):
    value, reached = found.judge(target)
    required = f'{target.sign} {target.bound:,}'
    if value is None:
        return f'| {target.text} | {required} | - | not measured |'
    measured = results.number(value) if target.reference else found.cell(target.name, target.figure)
    return f'| {target.text} | {required} | {measured} | {"reached" if reached else "**not reached**"} |'


def section(args, name, group, found):
    """Returns the lines that describe a measured group. The group's chart is written beside the page."""
    lines = ['', f'## {group.TITLE}', '', group.__doc__.split('\n\n', 1)[1].strip()]
    if hasattr(group, 'FIGURES'):
        lines += ['', '| | measured |', '|---|---|']
        lines += [f'| {text} | {found.cell(*key)} |' for key, text in group.FIGURES.items()]
    if hasattr(group, 'describe'):
        lines += ['', *group.describe(found)]
    if hasattr(group, 'draw') and args.output:
        output = Path(args.output)
        chart = output.with_name(f'{output.stem}-{name}.svg')
        chart.write_text(group.draw(found), encoding='utf-8')
        lines += ['', f'![{group.TITLE}]({chart.name})']
    return lines


def conditions(records):
    """Returns the table of the conditions that all groups share, and a list of each group's other conditions."""
    first, *others = (record['conditions'] for record in records.values())
    shared = {fact: value for fact, value in first.items() if all(other.get(fact) == value for other in others)}
    lines = ['', '## Conditions', '', *common.facts_table(shared.items(), None)]
    if others:
        lines.append('')
        for name, record in records.items():
            own = [f'{fact}: {value}' for fact, value in record['conditions'].items() if fact not in shared]
            lines.append(f'* **{name}.** ' + '; '.join(own))
    return lines


def render(args, groups, records):
    """Returns the Markdown text for {name: group} and {name: record}. A group without a record is not measured."""
    measured = {name: records[name] for name in groups if name in records}
    lines = ['# The appliance', '', INTRODUCTION, '', '| | required | measured | |', '|---|---|---|---|']
    for name, group in groups.items():
        found = figures_of(args, measured.get(name))
        lines += [target_row(found, target) for target in group.TARGETS]
    for name, record in measured.items():
        lines += section(args, name, groups[name], figures_of(args, record))
    if measured:
        lines += conditions(measured)
    return '\n'.join(lines) + '\n'

# SPDX-License-Identifier: Apache-2.0
"""Formats the records of the groups of `tools/bench appliance` as one page."""
from .. import common, results

INTRODUCTION = f'{results.MEDIANS} **No physical NIC was measured.**'


def figures_of(args, record):
    """Returns a group's record as a results.Results."""
    found = results.Results(args)
    found.values = record['results']
    return found


def section(group, found):
    lines = ['', f'## {group.TITLE}', '', group.__doc__.split('\n\n', 1)[1], '', *found.table(group.FIGURES)]
    if hasattr(group, 'describe'):
        lines += ['', *group.describe(found)]
    return lines


def conditions(records):
    """Returns a list item for each group, below the machine that has measured the group."""
    runs = {}
    for record in records:
        facts = record['conditions']
        runs.setdefault(common.describe_machine(facts), []).append('  ' + common.describe_run(facts))
    return ['', '## Conditions', '', *(line for machine, items in runs.items() for line in (machine, *items))]


def render(args, groups, records):
    """Returns the Markdown text for {name: group} and {name: record}. A group without a record is left out."""
    measured = [name for name in groups if name in records]
    lines = ['# The appliance', '', INTRODUCTION]
    for name in measured:
        lines += section(groups[name], figures_of(args, records[name]))
    return common.markdown([*lines, *conditions(records[name] for name in measured)])

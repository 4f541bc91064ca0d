# SPDX-License-Identifier: Apache-2.0
"""Measures Ringpost as an appliance: many clients, clients on a DPDK port, and jobs across a DPDK link.

The rows form groups, which --only selects. With --output PAGE.md, the figures of each run are kept in PAGE.json. The page
then also shows the groups that were recorded earlier, so the groups can be measured one at a time.
"""
# Each group is a module of this package.
#
#   the docstring          a summary, a blank line, and the method, which the page quotes
#   TITLE                  the heading of the group's section
#   FIGURES                the rows of the section's table, as a list of results.Figure
#   measure(args, found)   makes args.runs runs, and passes the figures of each run to found.add(). args.smoke asks for the
#                          smallest load that shows that the group works. The function may return (name, value) pairs for
#                          the group's conditions, such as the version of a peer.
#
# A group may also have:
#
#   SECONDS                the default of args.seconds
#   describe(found)        returns further lines of the section
#
# describe() also runs for figures that were recorded earlier, so it may use nothing but `found`.
import argparse
import importlib
import json
from pathlib import Path

from .. import common, results
from . import page

SECONDS_DEFAULT = 3
GROUPS = ('latency', 'queueing', 'segments', 'bodies', 'tokens', 'restart')


def find_groups():
    """Returns {name: module}."""
    return {name: importlib.import_module(f'{__name__}.{name}') for name in GROUPS}


def add_arguments(parser):
    groups = find_groups()
    results.add_arguments(parser, groups, seconds=None)
    parser.add_argument('--nats-server', metavar='PATH', default='nats-server', help='the nats-server to compare with')
    parser.add_argument('--page-only', action='store_true', help='measure nothing, and write the page from the recorded figures')


def measure_group(args, name, group):
    """Measures one group, and returns its record."""
    own = argparse.Namespace(**vars(args))
    own.only = [name]
    own.seconds = args.seconds or getattr(group, 'SECONDS', SECONDS_DEFAULT)
    found = results.prepare(own)
    own_facts = group.measure(own, found) or ()
    facts = common.facts_of(own, 'appliance', set(), found.quiet.busy_runs, found.timed_runs)
    return {'conditions': dict([*facts, *own_facts]), 'results': found.values}


def save(path, records):
    Path(path).write_text(json.dumps(records, indent=1) + '\n', encoding='utf-8')


def run(args):
    groups = find_groups()
    store = Path(args.output).with_suffix('.json') if args.output else None
    records = json.loads(store.read_text(encoding='utf-8')) if store and store.exists() else {}
    selected = [] if args.page_only else args.only or list(groups)
    for name in selected:
        records[name] = measure_group(args, name, groups[name])
        # A later group may fail, which must not lose this group's figures.
        if store:
            save(store, records)
    if args.json:
        save(args.json, records)
    shown = groups if args.output else {name: groups[name] for name in selected}
    common.report(args, page.render(args, shown, records))
    return 0

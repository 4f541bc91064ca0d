# SPDX-License-Identifier: Apache-2.0
"""Measures Ringpost as an appliance: many clients, clients on a DPDK port, and jobs across a DPDK link.

The rows form groups, which --only selects. With --output PAGE.md, the figures of each run are kept in PAGE.json. The page
then also shows the groups that were recorded earlier, so the groups can be measured one at a time.
"""
# Each module of this package that has a function measure() is a group, and the module's name is the group's name.
#
#   the docstring          a summary, a blank line, and the method, which the page quotes
#   TITLE                  the heading of the group's section
#   TARGETS                the required figures, as a list of results.Target
#   measure(args, found)   makes args.runs runs, and passes the figures of each run to found.add(). args.smoke asks for the
#                          smallest load that shows that the group works. The function may return (name, value) pairs for
#                          the group's conditions, such as the version of a peer.
#
# A group may also have:
#
#   SECONDS                the default of args.seconds
#   FIGURES                {(measurement, figure): description}, for a table of the figures behind the targets
#   describe(found)        returns further lines of the section
#   draw(found)            returns the SVG text of a chart
#   add_arguments(parser)  adds the options that only this group uses
#
# describe() and draw() also run for figures that were recorded earlier, so they may use nothing but `found`.
import argparse
import importlib
import json
import pkgutil
from pathlib import Path

from .. import common, results
from . import page

SECONDS_DEFAULT = 3


def find_groups():
    """Returns {name: module}."""
    modules = {m.name: importlib.import_module(f'{__name__}.{m.name}') for m in pkgutil.iter_modules(__path__)}
    return {name: module for name, module in modules.items() if hasattr(module, 'measure')}


def add_arguments(parser):
    groups = find_groups()
    results.add_arguments(parser, groups, seconds=None)
    parser.add_argument('--nats-server', metavar='PATH', default='nats-server', help='the nats-server to compare with')
    parser.add_argument('--page-only', action='store_true', help='measure nothing, and write the page from the recorded figures')
    for group in groups.values():
        if hasattr(group, 'add_arguments'):
            group.add_arguments(parser)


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
    reached = all(page.figures_of(args, records[name]).judge(t)[1] for name in selected for t in groups[name].TARGETS)
    return 1 if args.check and not reached else 0

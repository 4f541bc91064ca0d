#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Inserts the output of a measurement into a Markdown page.

usage: MEASUREMENT | page.py PAGE PLACE [--command TEXT]

The output replaces the text between <!-- PLACE: begin --> and <!-- PLACE: end -->, after a line with the date, the
version and the command.
"""
import argparse
import datetime
import subprocess
import sys
from pathlib import Path


def version():
    run = subprocess.run(['git', 'describe', '--always', '--dirty'], capture_output=True, text=True, check=False,
                         cwd=Path(__file__).parent)
    return run.stdout.strip() or 'unknown'


def put(page, place, text, command):
    """Replaces the text between the markers of `place`. Returns False if the page lacks the markers."""
    page = Path(page)
    begin, end = '<!-- %s: begin -->' % place, '<!-- %s: end -->' % place
    whole = page.read_text(encoding='utf-8')
    if begin not in whole or end not in whole:
        return False
    head, _, rest = whole.partition(begin)
    _, _, tail = rest.partition(end)
    day = datetime.date.today().isoformat()
    page.write_text('%s%s\n\n%s, version %s: `%s`\n\n%s\n\n%s%s' % (
        head, begin, day, version(), command, text.strip(), end, tail), encoding='utf-8')
    return True


def main():
    parser = argparse.ArgumentParser(description=__doc__.split('\n\n', maxsplit=1)[0])
    parser.add_argument('page')
    parser.add_argument('place')
    parser.add_argument('--command', default='', help='the command that produced the output')
    args = parser.parse_args()
    text = sys.stdin.read()
    if not text.strip():
        sys.exit('the input is empty')
    if not put(args.page, args.place, text, args.command):
        sys.exit('%s has no markers for %s' % (args.page, args.place))


if __name__ == '__main__':
    main()

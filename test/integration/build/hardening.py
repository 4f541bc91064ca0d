#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Tests that the installed ELF files were built with the hardening flags."""
import argparse
import os
import re
import subprocess
import sys

# Each property has a pattern that the output of readelf must contain.
PROPERTIES = {
    'position-independent code': r'Type:\s+DYN',
    'a RELRO segment': r'GNU_RELRO',
    'immediate binding (-z now)': r'\(FLAGS\).*BIND_NOW',
    'a stack that is not executable': r'GNU_STACK.* RW ',
    'the stack protector': r'__stack_chk_fail',
}
FORTIFY = {'_FORTIFY_SOURCE': r'printf_chk'}


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument('--fortify', action='store_true', help='also require _FORTIFY_SOURCE')
    parser.add_argument('files', nargs='+')
    args = parser.parse_args()
    required = PROPERTIES | (FORTIFY if args.fortify else {})
    problems = []
    for path in args.files:
        elf = subprocess.check_output(['readelf', '-W', '-h', '-l', '-d', '--dyn-syms', path], text=True,
                                      env=os.environ | {'LC_ALL': 'C'})
        problems += [f'{path} lacks {name}' for name, pattern in required.items() if not re.search(pattern, elf)]
    print('\n'.join(problems) or f'{len(args.files)} files have {", ".join(required)}')
    return 1 if problems else 0


sys.exit(main())

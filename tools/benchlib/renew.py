# SPDX-License-Identifier: Apache-2.0
"""Measures the results in docs/results.md anew, which needs an idle machine with two CPUs for up to an hour.

Each step runs one benchmark, stores its figures in docs/results.json, and writes the page. A step that fails leaves its
rows as they were, and the other steps still run.
"""
import json
import subprocess
import sys
import tempfile
import time

from . import ROOT, common, pages, published, results

LIMIT_S = 60


def measure(args, name):
    """Returns the record of a benchmark, or None if the benchmark fails."""
    with tempfile.NamedTemporaryFile(prefix='rpbench-') as output:
        words = [sys.executable, ROOT / 'tools/bench', name, '--published', *published.STEPS[name].split(),
                 '--build', args.build, '--nats-server', args.nats_server,
                 '--limit', str(args.limit), '--json', output.name, *(['--smoke'] if args.smoke else [])]
        with subprocess.Popen(words) as process:
            try:
                process.wait()
            finally:
                common.stop(process)
        return json.load(output) if process.returncode == 0 else None


def add_arguments(parser):
    parser.add_argument('steps', nargs='*', metavar='STEP', help='run only these steps: ' + ', '.join(published.STEPS))
    results.add_shared_arguments(parser, LIMIT_S)
    pages.add_arguments(parser)


def run(args):
    unknown = [name for name in args.steps if name not in published.STEPS]
    if unknown:
        raise common.Failed(f'{unknown[0]} is not one of {", ".join(published.STEPS)}')
    args.build = common.build(args.build)
    failed = []
    for name in args.steps or published.STEPS:
        began = time.monotonic()
        record = measure(args, name)
        if record:
            pages.save(args.folder, {**pages.load(args.folder), name: record})
        else:
            failed.append(name)
        print(f'step {name}: {"renewed" if record else "FAILED"} after {time.monotonic() - began:.0f} s', flush=True)
    if failed:
        raise common.Failed(f'repeat these failed steps: {" ".join(failed)}')

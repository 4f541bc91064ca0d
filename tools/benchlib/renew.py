# SPDX-License-Identifier: Apache-2.0
"""Measures the pages of docs/results anew, and draws the chart. This takes about 40 minutes on an idle machine with two CPUs.

A step that fails leaves its page as it was, and the other steps still run. The same command then continues with the steps
that have not finished. Other tools write nics.md and soak.md, and `tools/bench goodput` gives the figures of tcp_links.md.
"""
import subprocess
import sys
import time
import typing
from pathlib import Path

from . import ROOT, common


class Step(typing.NamedTuple):
    output: str
    command: str
    needs: tuple = ()    # the options that the step passes on


# The names of the steps that are done. The file exists until all steps are done.
PROGRESS = 'renewed.txt'
NATS = ('nats_server',)


def appliance(group, options='', needs=()):
    return Step('appliance.md', f'appliance --only {group} {options}', needs)


# The sources of the chart come first.
STEPS = {
    'queueing': appliance('queueing'),
    'pool': Step('pool.md', 'pool', NATS),
    'latency': appliance('latency'),
    'jobs': Step('jobs.md', 'jobs --seconds 1 --only small,chunks,large,beside,pool,python,python-chunks,dispatch', NATS),
    'tasks': Step('tasks.md', 'tasks', ('baseline',)),
    'http': Step('http.md', 'http --seconds 8'),
    'clients': Step('clients.md', 'clients --seconds 0.5', NATS),
    'durable': Step('durable.md', 'durable', NATS),
    'throughput': Step('throughput.md', 'throughput --seconds 1'),
    'segments': appliance('segments', '--seconds 1'),
    'bodies': appliance('bodies', '--seconds 1', NATS),
    'tokens': appliance('tokens', '', NATS),
    'counts': Step('counts.md', 'counts'),
    'restart': appliance('restart', '--runs 1', NATS),
    'keys': Step('keys.md', 'keys'),
    'raft': Step('raft.md', 'raft --seconds 1.5'),
    'engine': Step('engine.md', 'engine'),
    'scheduling': Step('scheduling.md', 'scheduling --runs 1 --seconds 2'),
    'placement': Step('placement.md', 'placement --runs 1'),
    'transports': Step('transports.md', 'tcp --runs 2'),
    'sizing': Step('sizing.md', 'sizing'),
    'page': Step('page.md', 'page --seconds 8'),
}


def bench(*words):
    return subprocess.run([sys.executable, ROOT / 'tools/bench', *words], check=False).returncode == 0


def run_step(args, step):
    """Returns whether the step has written its page."""
    words = [*step.command.split(), '--build', args.build, '--output', args.folder / step.output]
    for name in step.needs:
        words += ['--' + name.replace('_', '-'), getattr(args, name)]
    return bench(*words)


def add_arguments(parser):
    parser.add_argument('steps', nargs='*', metavar='STEP', help='run these steps, even if they are done: ' + ', '.join(STEPS))
    parser.add_argument('--restart', action='store_true', help='forget which steps are done')
    parser.add_argument('--nats-server', metavar='PATH', default='nats-server', help='the nats-server to compare with')
    parser.add_argument('--baseline', metavar='DIR', help='the build folder of an earlier release, for the step `tasks`')
    parser.add_argument('--build', metavar='DIR', help='use this complete build folder instead of building a release')
    parser.add_argument('--folder', type=Path, default=ROOT / 'docs/results', metavar='DIR',
                        help='the folder of the results (default docs/results)')


def run(args):
    unknown = [name for name in args.steps if name not in STEPS]
    if unknown:
        raise common.Failed(f'{unknown[0]} is not one of {", ".join(STEPS)}')
    args.build = common.build(args.build)
    progress = args.folder / PROGRESS
    if args.restart or not progress.exists():
        progress.write_text('', encoding='ascii')
    done = set(progress.read_text(encoding='ascii').split())
    names = args.steps or [name for name in STEPS if name not in done]
    if 'tasks' in names and not args.baseline:
        raise common.Failed('the step `tasks` compares with an earlier release; name its folder with --baseline')

    lines, has_failed = ['| step | seconds | outcome |', '|---|---|---|'], False
    for name in names:
        began = time.monotonic()
        if run_step(args, STEPS[name]):
            done.add(name)
            progress.write_text('\n'.join(done), encoding='ascii')
            outcome = 'renewed'
        else:
            has_failed = True
            outcome = 'FAILED'
        lines.append(f'| {name} | {time.monotonic() - began:.0f} | {outcome} |')
        print(lines[-1], flush=True)
    if done >= set(STEPS):
        progress.unlink()
    is_drawn = bench('chart', '--folder', args.folder)
    common.report(args, '\n'.join(lines) + '\n')
    return 0 if is_drawn and not has_failed else 1

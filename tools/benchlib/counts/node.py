# SPDX-License-Identifier: Apache-2.0
"""Runs one node under callgrind, and counts the instructions that its shards spend on the jobs of NATS clients."""
import argparse
import collections
import contextlib
import json
import os
import struct
import subprocess
import tempfile
import time
from pathlib import Path
from typing import Callable, Iterator

from harness import nats_wire
from harness.common import wait_until
from harness.namespaces import Namespace

from .. import common
from ..embedded import PATIENCE_S, cpu_of
from . import profiles

HOST, PORT = '127.0.0.1', 4222
LIBRARY = 'slow_clock.so'
# struct clock_file of slow_clock.c.
CLOCK = struct.Struct('=2Q')
CLIENTS = 128
# A requester confirms its responses after every 200 jobs, so both runs end with equally many that are unconfirmed.
WARM_JOBS, JOBS = 20 * CLIENTS, 200 * CLIENTS


class Node:
    """A node under callgrind, whose folder has its profiles and its clock."""

    def __init__(self, folder: Path, pid: int) -> None:
        self.folder, self.pid = folder, pid
        self.slow_since_ns = self.skipped_ns = self.dumps = 0

    def control(self, *words: str) -> None:
        common.sh('vgdb', f'--vgdb-prefix={self.folder}/vgdb', f'--pid={self.pid}', *words)

    def skip(self, ns: int) -> None:
        """Moves the node's clock forward."""
        self.skipped_ns += ns
        with open(self.folder / 'clock', 'r+b') as clock:
            clock.write(CLOCK.pack(self.slow_since_ns, self.skipped_ns))

    def slow_down(self) -> None:
        self.slow_since_ns = time.monotonic_ns() + 10**7
        self.skip(0)

    def take_count(self) -> collections.Counter:
        """Returns {profiles.Place: instructions} for the shards' threads since the last call."""
        self.dumps += 1
        self.control('dump')
        texts = [path.read_text(errors='replace') for path in self.folder.glob(f'profile.{self.dumps}-*')]
        return sum((profiles.parse(text, ignored_file=None) for text in texts if '\nfn=rp_queues_poll' in text),
                   collections.Counter())


def is_ready() -> bool:
    try:
        nats_wire.Client(f'{HOST}:{PORT}', wait_s=PATIENCE_S).close()
    except (ConnectionError, nats_wire.Closed):
        return False
    return True


@contextlib.contextmanager
def running(args: argparse.Namespace, shards: int = 1) -> Iterator[Node]:
    """Starts a node. Until the block ends, the caller is in the node's network namespace."""
    with contextlib.ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix='rpbench-')))
        stack.enter_context(stack.enter_context(Namespace('counts')).inside())
        common.sh('cc', '-O1', '-shared', '-fPIC', str(Path(__file__).with_name('slow_clock.c')), '-o', str(folder / LIBRARY))
        (folder / 'clock').write_bytes(bytes(CLOCK.size))
        (folder / 'config.yml').write_text(json.dumps({
            'name': 'n', 'log_level': 'error', 'data_dir': f'{folder}/data', 'admin_socket': f'{folder}/admin',
            'listen_client_urls': f'http://{HOST}:2379', 'nats': {'listen': f'{HOST}:{PORT}'}, 'dpdk': {'hugepages': 'off'},
            'shards': {'cpus': ','.join(str(cpu_of(shard)) for shard in range(shards)), 'idle': 'adaptive', 'idle_spin_us': 0}}))
        words = [*profiles.CALLGRIND, '--vgdb=yes', f'--vgdb-prefix={folder}/vgdb', '--collect-atstart=yes',
                 '--combine-dumps=no', '--separate-threads=yes', '--callgrind-out-file=profile',
                 args.build / 'app/ringpostd/ringpostd', '--config', 'config.yml']
        environment = {name: value for name, value in os.environ.items() if name != 'MALLOC_PERTURB_'}
        process = stack.enter_context(subprocess.Popen(words, cwd=folder, env={**environment, 'LD_PRELOAD': f'./{LIBRARY}'}))
        stack.callback(process.kill)
        wait_until('the node is ready', is_ready, PATIENCE_S)
        node = Node(folder, process.pid)
        node.slow_down()
        yield node


def count(args: argparse.Namespace, node: Node, run: Callable[[int], object], jobs: int) -> dict[str, int]:
    """Counts one of the jobs of run(number). The difference of two runs has none of the work for the connections."""
    # The first run creates the queue.
    run(CLIENTS)
    node.control('instrumentation', 'on')
    run(WARM_JOBS)
    few = node.take_count()
    run(WARM_JOBS + jobs)
    code = node.take_count()
    code.subtract(few)
    if args.profile:
        profiles.print_per_job(code, jobs)
    return {'instructions': round(code.total() / jobs)}


def count_fleet(args: argparse.Namespace, protocol: str, shards: int = 1) -> dict[str, int]:
    """Counts a job between the requesters and the workers of `ringperf fleet`."""
    def run(jobs: int) -> None:
        common.sh(args.ringperf, 'fleet', '--peer', HOST, '--port', str(PORT), '--requesters', str(CLIENTS),
                  '--protocol', protocol, '--count', str(jobs), '--idle', 'adaptive', '--connect-s', str(PATIENCE_S))

    with running(args, shards) as node:
        return count(args, node, run, JOBS)

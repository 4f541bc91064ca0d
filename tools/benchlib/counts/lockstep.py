# SPDX-License-Identifier: Apache-2.0
"""Runs two embedded nodes under callgrind, with shards that take turns on a virtual clock. lockstep.c is the other half."""
import collections
import contextlib
import dataclasses
import json
import os
import struct
import subprocess
import tempfile
import time
import typing
import uuid
from pathlib import Path

from harness.common import wait_until
from harness.namespaces import Namespace

from .. import common
from ..embedded import PATIENCE_S, cpu_of
from . import profiles

WORKER, REQUESTER = 0, 1
PERIOD_NS = 500_000
# The first 20 turns of a period take 1 µs each, and the others let the timers run.
QUICK_TURNS_NS = (*range(0, 20_000, 1000), *range(90_000, PERIOD_NS, 90_000))
WARM_PERIODS, PERIODS = 6, 9
# A link is up when both ends have sent their probes.
PROBE_BYTES = 9000
# struct entry of lockstep.c.
ENTRY = struct.Struct('=4I')
LIBRARY = 'lockstep.so'


class Scenario(typing.NamedTuple):
    commands: tuple    # ringperf's arguments at WORKER and at REQUESTER
    body: bytes        # the turns begin when a packet has carried these bytes
    turn_starts_ns: tuple = QUICK_TURNS_NS
    token_gap_ns: int = 0


@dataclasses.dataclass(eq=False)
class Turn:
    """One loop iteration of one node."""
    packets: list = dataclasses.field(default_factory=list)
    has_ended: bool = False
    shard_clock_reads: int = 0
    client_clock_reads: int = 0
    node: int = 0
    code: collections.Counter = None    # {profiles.Place: instructions}
    instructions: int = 0


def build_library(folder, scenario, first_turn, last_turn):
    macros = {'TURN_STARTS_NS': ','.join(map(str, scenario.turn_starts_ns)), 'PERIOD_NS': PERIOD_NS, 'FIRST_TURN': first_turn,
              'LAST_TURN': last_turn, 'TOKEN_GAP_NS': scenario.token_gap_ns, '_GNU_SOURCE': 1}
    common.sh('cc', '-O1', '-shared', '-fPIC', '-ftls-model=initial-exec', str(Path(__file__).with_suffix('.c')),
              '-o', str(folder / LIBRARY), *(f'-D{name}={value}' for name, value in macros.items()),
              *common.sh('pkg-config', '--cflags', 'libdpdk').split())


def write_config(folder, node):
    secret, path = folder / 'secret', folder / f'config{node}.yml'
    if not secret.exists():
        secret.touch(0o600)
        secret.write_text(os.urandom(32).hex())
    urls = ('http://127.0.0.1:2379', 'http://127.0.0.1:2380')
    device = ('net_vhost0,iface', 'net_virtio_user0,path')[node]
    path.write_text(json.dumps({
        'node': str(uuid.UUID(int=node + 1)), 'cluster': str(uuid.UUID(int=9)), 'name': f'n{node}', 'log_level': 'error',
        'listen_client_urls': urls[node], 'initial_advertise_peer_urls': ','.join(urls), 'admin_socket': f'{folder}/admin{node}',
        'nats': {'listen': ''}, 'shards': {'idle': 'poll', 'cpus': str(cpu_of(0))}, 'dpdk': {'hugepages': 'off'},
        'deliver': {'grpc_fallback': False}, 'links': {'secret_file': str(secret), 'dead_after_ms': 30000},
        'ports': [{'device': f'{device}={folder}/port', 'ipv4': f'10.77.0.{node + 1}/24'}]}))
    return path


def start_nodes(stack, folder, ringperf, scenario):
    """Returns the two processes, which `stack` stops."""
    space = stack.enter_context(Namespace('lockstep'))
    pipes, processes = [os.pipe(), os.pipe()], []
    os.write(pipes[REQUESTER][1], b'.')
    for node in (WORKER, REQUESTER):
        fds = pipes[node][0], pipes[1 - node][1], os.open(folder / f'log{node}', os.O_WRONLY | os.O_CREAT)
        for fd in fds:
            stack.callback(os.close, fd)
        # The requester waits for the link, so that only the worker claims the queue.
        words = [*space.prefix, 'env', '--unset=MALLOC_PERTURB_', f'LD_PRELOAD={folder / LIBRARY}',
                 'LOCKSTEP_FDS=%d %d %d' % fds, 'LOCKSTEP_AWAIT=' + ('linked' if node == REQUESTER else '.'),
                 *profiles.CALLGRIND, f'--callgrind-out-file=profile{node}', ringperf, *scenario.commands[node].split(),
                 '--queue', 'bench', '--connect-s', str(PATIENCE_S), '--node-config', write_config(folder, node)]
        process = stack.enter_context(subprocess.Popen(words, cwd=folder, pass_fds=fds, stdout=subprocess.DEVNULL))
        stack.callback(process.kill)
        processes.append(process)
    return processes


def read_log(folder, node):
    """Returns {number: Turn}. Turn 0 has the packets from before the turns."""
    data, offset, turns = (folder / f'log{node}').read_bytes(), 0, collections.defaultdict(Turn)
    while offset + ENTRY.size <= len(data):
        number, packet_bytes, *clock_reads = ENTRY.unpack_from(data, offset)
        offset += ENTRY.size + packet_bytes
        turn = turns[number]
        turn.node = node
        turn.shard_clock_reads, turn.client_clock_reads = clock_reads
        turn.has_ended = packet_bytes == 0
        if packet_bytes:
            turn.packets.append(data[offset - packet_bytes:offset])
    return turns


def read_turns(folder, node, numbers):
    log = read_log(folder, node)
    for number, code in zip(numbers, profiles.read_parts(folder / f'profile{node}', LIBRARY)):
        turn = log[number]
        if turn.shard_clock_reads == 0:
            raise common.Failed('the clock of the shard was not virtual; rp_clock_now() must not be inlined')
        turn.code, turn.instructions = code, code.total()
        yield turn


def run(ringperf, scenario):
    """Returns a list for each period after the warm-up, with the Turns of both nodes in their order."""
    def wait(what, is_done):
        def has_exited():
            return any(process.poll() is not None for process in processes)

        wait_until(what, lambda: has_exited() or is_done([read_log(folder, node) for node in (WORKER, REQUESTER)]), PATIENCE_S)
        if has_exited():
            raise common.Failed(f'ringperf has exited before {what}')

    def settle_and_create(name):
        # The rest of the exchange may cross the link meanwhile.
        time.sleep(2)
        (folder / name).touch()

    length = len(scenario.turn_starts_ns)
    counted = range(WARM_PERIODS * length, (WARM_PERIODS + PERIODS) * length)
    with contextlib.ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix='rpbench-')))
        build_library(folder, scenario, counted.start, counted.stop)
        processes = start_nodes(stack, folder, ringperf, scenario)
        wait('the link is up', lambda logs: all(sum(map(len, log[0].packets)) > PROBE_BYTES for log in logs))
        settle_and_create('linked')
        wait('the worker has responded', lambda logs: scenario.body in b''.join(logs[WORKER][0].packets))
        settle_and_create('go')
        wait('the last turn has ended', lambda logs: all(log[counted.stop].has_ended for log in logs))
        pairs = zip(read_turns(folder, REQUESTER, counted), read_turns(folder, WORKER, counted))
        turns = [turn for pair in pairs for turn in pair]
    return [turns[start:start + 2 * length] for start in range(0, len(turns), 2 * length)]

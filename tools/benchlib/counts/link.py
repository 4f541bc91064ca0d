# SPDX-License-Identifier: Apache-2.0
"""Counts the packets, frames, loop iterations and instructions of jobs across a DPDK link."""
import collections
import functools
import re
import struct

from .. import ROOT, common
from . import lockstep, profiles
from .lockstep import REQUESTER, WORKER, Scenario

ROLES = {REQUESTER: 'requester', WORKER: 'worker'}
# The pattern in ringperf's jobs and responses.
BODY = bytes((i * 2654435761 & 0xffffffff) >> 24 for i in range(16, 64))
# An iteration that exceeds an empty one by this many instructions has worked for the job.
BUSY_INSTRUCTIONS = 1500
TOKEN_GAP_NS = 50_000
SERVE, ONE_FOR_EACH_PERIOD = 'job --serve', 'job --rate 2000 --window 1 --seconds 60 --warmup-ms 0'
JOB = Scenario((SERVE, ONE_FOR_EACH_PERIOD), BODY)
LARGE = Scenario((SERVE, ONE_FOR_EACH_PERIOD + ' --size 65536'), BODY)
PIPELINED = Scenario((SERVE, 'job --window 256 --seconds 60 --warmup-ms 0'), BODY, tuple(range(0, lockstep.PERIOD_NS, 125_000)))
TOKENS = Scenario((SERVE, 'job --chunks 1000'), BODY, tuple(range(0, lockstep.PERIOD_NS, 10_000)), TOKEN_GAP_NS)

# proto/wire-protocol.md describes the frames of a checked link.
ETHERNET_BYTES, IP_BYTES = 14, 20
LINK_HEADER, QUEUE_HEADER = struct.Struct('<4xBxH4x'), struct.Struct('<IB')
LINK_DATA = 5


@functools.cache
def frame_names():
    table = (ROOT / 'lib/queue/frames.def').read_text()
    return {int(number): name for name, number in re.findall(r'^(?:COMMAND|FRAME)\((\w+), (\d+)', table, re.M)}


def payload_of(packet):
    ip = packet[ETHERNET_BYTES:]
    tcp = ip[IP_BYTES:int.from_bytes(ip[2:4], 'big')]
    return tcp[4 * (tcp[12] >> 4):]


def frames_of(packet):
    """Yields the names of the queue frames in a packet that consists of whole frames."""
    data = payload_of(packet)
    while len(data) >= LINK_HEADER.size:
        kind, size = LINK_HEADER.unpack_from(data)
        body, data = data[LINK_HEADER.size:LINK_HEADER.size + size], data[LINK_HEADER.size + size:]
        payload = body[body[0]:] if kind == LINK_DATA and body else b''
        while len(payload) >= QUEUE_HEADER.size:
            size, kind = QUEUE_HEADER.unpack_from(payload)
            yield frame_names().get(kind, str(kind))
            payload = payload[max(size, QUEUE_HEADER.size):]


def instructions_of(turns):
    return sum(turn.instructions for turn in turns)


def empty_turn(periods, node):
    turns = sorted((turn for period in periods for turn in period if turn.node == node), key=lambda turn: turn.instructions)
    return turns[len(turns) // 4]


def awaited_turns(period, empty):
    """Returns the turns that a job waits for, from its submission until ringperf has the response."""
    path, holder, crossings = [], REQUESTER, 0
    for turn in period:
        if turn.node != holder:
            continue
        path.append(turn)
        # ringperf reads the clock again when it gets an event.
        if crossings == 2 and turn.client_clock_reads > empty[REQUESTER].client_clock_reads:
            return path
        if any(BODY in packet for packet in turn.packets):
            holder, crossings = 1 - holder, crossings + 1
    raise common.Failed('the job has not ended within its period')


def print_turns(period, shown):
    for turn in shown:
        sent = ', '.join(f'{"+".join(frames_of(packet)) or "no frame"} ({len(packet)} bytes)' for packet in turn.packets)
        print(f'{period.index(turn) // 2:3} {ROLES[turn.node]:9} {turn.instructions:7}  {sent}')


def print_profile(args, busy, empty):
    columns = {role: sum((turn.code for turn in busy if turn.node == node), collections.Counter())
               for node, role in ROLES.items()}
    folders = profiles.Folders(args.build, args.ringperf)
    for name_of in (folders.folder, folders.function):
        profiles.print_table({**columns, 'empty': empty[REQUESTER].code}, name_of)


def count_job(args, scenario=JOB):
    """Returns the figures of the job with the median number of instructions."""
    periods = lockstep.run(args.ringperf, scenario)
    empty = {node: empty_turn(periods, node) for node in ROLES}
    period = sorted(periods, key=instructions_of)[len(periods) // 2]
    path = awaited_turns(period, empty)
    busy = [turn for turn in period
            if turn.packets or turn in path or turn.instructions > empty[turn.node].instructions + BUSY_INSTRUCTIONS]
    packets = [packet for turn in period for packet in turn.packets]
    if args.profile:
        print_turns(period, busy)
        print_profile(args, busy, empty)
    return {'packets': len(packets), 'frames': sum(1 for packet in packets for _ in frames_of(packet)),
            'iterations': len(busy), 'instructions': instructions_of(busy), 'path': instructions_of(path),
            'empty': max(turn.instructions for turn in empty.values())}


def count_large_job(args):
    figures = count_job(args, LARGE)
    return {name: figures[name] for name in ('packets', 'instructions')}


def count_pipelined_job(args):
    turns = [turn for period in lockstep.run(args.ringperf, PIPELINED) for turn in period]
    # Two packets can share a body, so the bodies are counted in each direction's stream.
    streams = [b''.join(payload_of(packet) for turn in turns if turn.node == node for packet in turn.packets) for node in ROLES]
    jobs = sum(stream.count(BODY) for stream in streams) // len(streams)
    if jobs < 1000:
        raise common.Failed(f'the link has carried only {jobs} jobs')
    if args.profile:
        for node, role in ROLES.items():
            print(role)
            profiles.print_per_job(sum((turn.code for turn in turns if turn.node == node), collections.Counter()), jobs)
    return {'instructions': round(instructions_of(turns) / jobs)}


def count_tokens(args):
    periods = lockstep.run(args.ringperf, TOKENS)
    packets = [packet for period in periods for turn in period for packet in turn.packets]
    tokens = sum(packet.count(BODY) for packet in packets)
    expected = len(periods) * lockstep.PERIOD_NS // TOKEN_GAP_NS
    if args.profile:
        print_turns(periods[-1], [turn for turn in periods[-1] if turn.packets])
    if tokens != expected:
        raise common.Failed(f'the link has carried {tokens} tokens instead of {expected}')
    return {'packets': len(packets) / tokens}

# SPDX-License-Identifier: Apache-2.0
"""Counts the instructions of jobs that are no prompt successes, with scripted sessions on the node's clock."""
import argparse
import collections
import contextlib
import os
from typing import Callable, NamedTuple

from harness import nats_wire

from .. import common
from . import node

WORKERS = 64
JOBS = 100 * WORKERS
BODY = bytes(64)
ABILITIES = ['exact_slots', 'tasks', 'recovery']
# The commands of a worker for one job, as (milliseconds since the delivery, subject with {} for the job's id, payload).
Script = list[tuple[int, str, bytes]]


def success(after_ms: int, number: int = 0) -> Script:
    return [(after_ms, f'final.{{}}.{number}.1', BODY)]


class Load(NamedTuple):
    script: Callable[[int], Script]    # takes the serial number of a delivery
    requesters: int = WORKERS
    ending: str = 'final'


LOADS = {
    'long': Load(lambda serial: [(50, 'ticket.{}', b'5' * 32), *success(300)]),
    'chunks': Load(lambda serial: [*((n, f'chunks.{{}}.{n}.1', BODY) for n in range(19)), *success(19, 19)]),
    'backlog': Load(lambda serial: success(1), requesters=2 * WORKERS),
    'failing': Load(lambda serial: [(1, 'error.{}.0', b'BAD_INPUT\nthe input is bad')], ending='error'),
    'slow': Load(lambda serial: success(300 if serial % 100 == 0 else 10)),
}


class Pool:
    """Workers with one slot and requesters with one job. Each role has one connection, with a session for each client."""

    def __init__(self, stack: contextlib.ExitStack, host: node.Node, load: Load) -> None:
        self.host, self.load = host, load
        self.now_ms = self.deliveries = self.submitted = self.ended = 0
        self.due: dict[int, list[bytes]] = collections.defaultdict(list)
        self.workers = self.connect(stack, WORKERS, {'role': 'worker', 'queue': 'bench', 'slots': 1})
        self.requesters = self.connect(stack, load.requesters, {'role': 'requester'})
        self.idle = [str(session) for session in range(1, load.requesters + 1)]

    @staticmethod
    def connect(stack: contextlib.ExitStack, sessions: int, role: dict) -> nats_wire.Client:
        client = stack.enter_context(contextlib.closing(nats_wire.Client(f'{node.HOST}:{node.PORT}', wait_s=node.PATIENCE_S)))
        client.subscribe('$RP.E.>')
        for session in range(1, sessions + 1):
            client.send(nats_wire.frame(f'$RP.C.{session}.open', {**role, 'token': os.urandom(16).hex(), 'abilities': ABILITIES}))
            client.take('sub')
        return client

    @staticmethod
    def exchange(client: nats_wire.Client, commands: list[bytes]) -> list[list[str]]:
        """Sends commands, and returns the events up to the node's answer, each as [session, verb, *arguments]."""
        client.send(b''.join(commands) + b'PING\r\n')
        while client.read() != 'PONG':
            pass
        return [message.subject.split('.')[2:] for message in client.mail.pop('sub', ())]

    def serve_requesters(self, total: int) -> None:
        commands = []
        for session, verb, *arguments in self.exchange(self.requesters, []):
            commands += self.on_requester_event(session, verb, arguments)
        while self.idle and self.submitted < total:
            self.submitted += 1
            commands.append(nats_wire.frame(f'$RP.C.{self.idle.pop()}.submit.{self.submitted}.0.bench', BODY))
        for session, verb, *arguments in self.exchange(self.requesters, commands):
            self.requesters.send(b''.join(self.on_requester_event(session, verb, arguments)))

    def on_requester_event(self, session: str, verb: str, arguments: list[str]) -> list[bytes]:
        """Returns the commands that answer an event."""
        if verb == 'mark':
            return [nats_wire.frame(f'$RP.C.{session}.mark.{arguments[0]}')]
        if verb == self.load.ending:
            self.ended += 1
            self.idle.append(session)
        elif verb not in ('chunks', 'ticket'):
            raise common.Failed(f'a requester has received the event {verb}')
        return []

    def serve_workers(self, commands: list[bytes]) -> None:
        for session, verb, *arguments in self.exchange(self.workers, commands):
            if verb == 'job':
                self.deliveries += 1
                for after_ms, subject, payload in self.load.script(self.deliveries):
                    command = nats_wire.frame(f'$RP.C.{session}.{subject.format(arguments[0])}', payload)
                    self.due[self.now_ms + after_ms].append(command)

    def run(self, jobs: int) -> None:
        total = self.ended + jobs
        # Each round sends at least one command of a script, or finds a job that has waited for a step.
        for _ in range(20 * jobs):
            self.serve_requesters(total)
            if self.ended == total:
                return
            self.serve_workers([])
            next_ms = min(self.due, default=self.now_ms)
            if next_ms > self.now_ms:
                self.host.skip((next_ms - self.now_ms) * 10**6)
                self.now_ms = next_ms
                # The node's timers fire before the commands arrive.
                self.serve_workers([])
            self.serve_workers(self.due.pop(next_ms, []))
        raise common.Failed(f'only {self.ended} of {total} jobs have ended')


def count_load(args: argparse.Namespace, load: Load) -> dict[str, int]:
    with node.running(args) as host, contextlib.ExitStack() as stack:
        return node.count(args, host, Pool(stack, host, load).run, JOBS)

# SPDX-License-Identifier: Apache-2.0
"""Measures the memory of kept outcomes and the cost of reading a task's state, for `tools/bench tasks`.

One node keeps a thousand results of 256 bytes on disk, and another node keeps a million.
Memory is the growth of the daemon's resident set without the ids, measured after a restart, when the cache of bodies is empty.
A plain NATS client then asks for the states of random tasks: singly for the round trip, and 256 at a time for the CPU time.
"""
import contextlib
import json
import random
import statistics
import time

from harness import bulk, nats_wire
from harness.common import MIB

from . import backlog_costs, common, page

QUEUE = 'kept'
RESULT = bytes(256)
ID_BYTES = 16
BATCH = 1000
STATUS_BATCH = 256
DEFAULT_MEMORY_BYTES = 512 * MIB
DEFAULT_KEEP_S = 3600


def id_of(number):
    return b'%0*d' % (ID_BYTES, number)


class Client(nats_wire.Client):
    """Sends requests and commands in batches, because an SDK would take minutes for a million tasks."""

    def __init__(self, node, result=RESULT):
        super().__init__(node.nats)
        self.result = result
        self.reply = f'_INBOX.{self.inbox()}'.encode()

    def next_message(self):
        """Returns the subject and the payload of the next message, with any headers. read() would take most of the time."""
        while True:
            words = self.file.readline().split()
            if not words:
                raise common.Failed('the node has closed the connection')
            if words[0] in (b'MSG', b'HMSG'):
                return words[1], self.file.read(int(words[-1]) + 2)
            if words[0] == b'PING':
                self.send(b'PONG\r\n')

    def expect_replies(self, count, text):
        for _ in range(count):
            _, payload = self.next_message()
            if text not in payload:
                raise common.Failed(f'a request about a task got the reply {payload!r}')

    def submit(self, numbers):
        blocks = [b'NATS/1.0\r\nRingpost-Task-Id: %s\r\nRingpost-Max-Bytes: %d\r\n\r\n' % (id_of(number), len(self.result))
                  for number in numbers]
        start = b'HPUB $RP.TASK.SUBMIT.%s %s %d %d\r\n' % (QUEUE.encode(), self.reply, len(blocks[0]), len(blocks[0]))
        self.send(b''.join([start + block + b'\r\n' for block in blocks]))

    def read_states(self, numbers):
        start = b'PUB $RP.TASK.STATUS.%s %s %d\r\n' % (QUEUE.encode(), self.reply, ID_BYTES)
        self.send(b''.join([start + id_of(number) + b'\r\n' for number in numbers]))
        self.expect_replies(len(numbers), b'"succeeded"')

    def become_worker(self):
        description = {'role': 'worker', 'token': random.randbytes(16).hex(), 'queue': QUEUE, 'slots': BATCH, 'revision': 0,
                       'abilities': ['tasks']}
        self.send(b'SUB $RP.E.> events\r\n' + nats_wire.frame('$RP.C.1.open', json.dumps(description)))

    def complete(self, count):
        commands = []
        while len(commands) < count:
            words = self.next_message()[0].split(b'.')
            if words[3] == b'task':
                commands.append(b'PUB $RP.C.1.result.%s %d\r\n%s\r\n' % (words[4], len(self.result), self.result))
        self.send(b''.join(commands))


def run_tasks(node, numbers):
    """Returns when the tasks have their results."""
    with contextlib.closing(Client(node)) as submitter, contextlib.closing(Client(node)) as worker:
        worker.become_worker()
        for first in range(0, len(numbers), BATCH):
            batch = numbers[first:first + BATCH]
            submitter.submit(batch)
            submitter.expect_replies(len(batch), b'"created":true')
            worker.complete(len(batch))
        for number in batch:
            submitter.send(nats_wire.frame(f'$RP.TASK.RESULT.{QUEUE}', id_of(number), submitter.reply.decode()))
        submitter.expect_replies(len(batch), b'succeeded')


@contextlib.contextmanager
def node_with_outcomes(count):
    """Yields a restarted node that keeps `count` outcomes, and the bytes of memory for each."""
    # The reserve sets the size of the log files, whose messages a start loads.
    with bulk.make_cluster(1, 1024 * MIB, queues={'disk_reserve_bytes': 32 * MIB}) as c:
        c.wait_ready()
        node = c.nodes[0]
        node.define(QUEUE, durability='disk')
        run_tasks(node, range(1))
        backlog_costs.restart(c, QUEUE)
        before = backlog_costs.resident_bytes(node)
        run_tasks(node, range(1, count))
        backlog_costs.restart(c, QUEUE)
        yield node, (backlog_costs.resident_bytes(node) - before) / count - ID_BYTES


def outcomes_that_fit(durability, memory_bytes):
    """Runs tasks with results of 1 KiB until the node refuses tasks, and returns the number of their outcomes."""
    with bulk.make_cluster(1, memory_bytes) as c:
        c.wait_ready()
        node = c.nodes[0]
        node.define(QUEUE, durability=durability)
        with contextlib.closing(Client(node, bytes(1024))) as submitter, contextlib.closing(Client(node, bytes(1024))) as worker:
            worker.become_worker()
            for first in range(0, memory_bytes // ID_BYTES, BATCH):
                submitter.submit(range(first, first + BATCH))
                replies = [submitter.next_message()[1] for _ in range(BATCH)]
                refusals = [reply for reply in replies if b'"created":true' not in reply]
                if refusals and b'kept outcomes' in refusals[0]:
                    return first
                if refusals:
                    raise common.Failed(f'task {first} or a later one got the reply {refusals[0]!r}')
                worker.complete(BATCH)
                # A late result could keep an accepted task of the next batch from starting.
                submitter.send(nats_wire.frame(f'$RP.TASK.RESULT.{QUEUE}', id_of(first + BATCH - 1), submitter.reply.decode()))
                submitter.expect_replies(1, b'succeeded')
    raise common.Failed('the node has never refused a task')


def measure_sustained(args, found):
    memory_bytes = 16 * MIB if args.smoke else DEFAULT_MEMORY_BYTES
    found.add('sustained', {name: outcomes_that_fit(name, memory_bytes) / DEFAULT_KEEP_S for name in ('memory', 'disk')})


def status_cost(node, count, seconds):
    """Returns the median round trip and the daemon's CPU time for one request, in microseconds."""
    with contextlib.closing(Client(node)) as client:
        samples_us, end = [], time.monotonic() + seconds / 2
        while not samples_us or time.monotonic() < end:
            began = time.monotonic()
            client.read_states([random.randrange(count)])
            samples_us.append((time.monotonic() - began) * 1e6)
        requests, used_ns, end = 0, page.cpu_ns(node), time.monotonic() + seconds / 2
        while not requests or time.monotonic() < end:
            client.read_states(random.choices(range(count), k=STATUS_BATCH))
            requests += STATUS_BATCH
        return {'us': statistics.median(samples_us), 'cpu_us': (page.cpu_ns(node) - used_ns) / 1000 / requests}


def measure(args, found):
    few, many = 1000, 50000 if args.smoke else 1000000
    with node_with_outcomes(few) as (small, _), node_with_outcomes(many) as (large, memory):
        found.add('outcomes', {'memory': memory})
        for name, node, count in [('thousand', small, few), ('million', large, many)] * args.runs:
            found.wait_until_quiet()
            found.add(name, status_cost(node, count, args.seconds / 2))

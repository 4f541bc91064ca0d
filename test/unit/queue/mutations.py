#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Checks that the simulator notices a broken rule: mutations.py SIMULATOR [GUARANTEE...]

Each mutation changes one passage in a temporary copy of one file of lib/queue. The script links the copy into
the simulator with the build's own commands. The simulator must then report a violation of the named guarantee.
"""
import pathlib
import re
import subprocess
import sys

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1]))
from mutant import Simulator

SEEDS = 600

# (guarantee, the fault, file, original text, replacement)
MUTATIONS = [
    ("G1", "a transfer omits the log", "replica.c",
     "!send_log(s, to) && ", ""),
    ("G1", "the loser of a split brain drops its messages", "transfer.c",
     "if (s->backlog.log.live == 0) {", "if (true) {"),
    ("G1", "a command with an unknown outcome is reported as refused", "publisher.c",
     "i < unknown ? RP_Q_UNREACHABLE : status", "i < unknown ? RP_Q_NO_DISPATCHER : status"),
    ("G2", "a redelivery keeps its old delivery count", "consumer.c",
     "\te->deliveries++;", "\te->deliveries += e->deliveries == 0;"),
    ("G2", "a transfer forgets which consumer has a message", "replica.c",
     "rp_list_foreach (n, &c->runs) {", "rp_list_foreach (n, &c->runs) {\nbreak;"),
    ("G3", "a resent command is executed again", "dispatcher.c",
     "if (command->sequence < session->next_sequence) {", "session->next_sequence = command->sequence;\nif (false) {"),
    ("G3", "a resume requeues the consumer's messages", "consumer.c",
     "if (from == 0 || from > c->next_event) {", "if (!same || from > c->next_event) {"),
    ("G4", "the newest ready message is delivered first", "consumer.c",
     "bool more = backlog_seek_ready(s, s->backlog.unexpired_id, r);",
     "bool more = backlog_seek_ready(s, s->queue->next_id - 1, r) || backlog_seek_ready(s, 0, r);"),
    ("G5", "the survivors do not count the queues of a crashed node", "queue.c",
     "qs->counters.dispatchers_lost += count;", ""),
    ("G6", "a job is redelivered after its first output", "job.c",
     "t && t->state == STREAM_OPEN ? RP_Q_OK", "t ? RP_Q_OK"),
    ("G6", "a job is redelivered although its worker may be alive", "consumer.c",
     "if (e->kind == ENTRY_JOB && why == FAILURE_LOST)", "if (false)"),
    ("G7", "outputs are accepted after the terminal event", "job.c",
     "status = RP_Q_NOT_LIVE;", "enqueue_output(t, m->value, false);\nstatus = RP_Q_NOT_LIVE;"),
    ("G7", "a failed job gets no terminal event", "job.c",
     "enqueue_terminal(t, ref->outcome);", ""),
    ("G8", "a resume does not resend the lost deliveries", "consumer.c",
     "set_resend(c, first_run_from(c, from));", ""),
    ("G1", "a subscription does not attach again after a reset, so messages never arrive", "queue.c",
     "subscriber_on_reset(qs, q, node);", ""),
]


def first_violation(program, guarantee):
    """Returns the simulator's first report about a guarantee, or None."""
    with subprocess.Popen([program, "0", str(SEEDS)], stdout=subprocess.PIPE, text=True) as run:
        found = next((line.strip() for line in run.stdout if re.search(rf"\b{guarantee}\b", line)), None)
        run.kill()
    return found


def main():
    simulator = Simulator(sys.argv[1])
    missed = 0
    for guarantee, fault, name, original, replacement in MUTATIONS:
        if sys.argv[2:] and guarantee not in sys.argv[2:]:
            continue
        with simulator.mutant("lib/queue/" + name, original, replacement) as program:
            found = first_violation(program, guarantee)
        print(f"{'ok' if found else 'MISSED'} {guarantee}, {fault}: {found}", flush=True)
        missed += not found
    return 1 if missed else 0


sys.exit(main())

#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Checks that the simulator notices a broken rule of replication: mutations.py SIMULATOR [NUMBER...]

Each mutation changes one passage in a temporary copy of one source file. The simulator must then report a violation.
A crash of the simulator, an event with the count 0, and a seed that also fails without the mutation do not count.
"""
import pathlib
import re
import subprocess
import sys

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1]))
from mutant import Simulator

SEEDS = 5000

# (the fault, file below lib/, original text, replacement)
MUTATIONS = [
    ("a commit does not wait for the followers", "durable/leader.c",
     "l->committed = RP_MAX(l->committed, sequence);",
     "l->committed = RP_MAX(l->committed, l->committed ? own_sequence(dq) : sequence);"),
    ("a commit does not wait for the dispatcher's own disk", "durable/leader.c",
     "RP_MIN(own_sequence(dq), stored_by_all(dq, &dq->record))", "RP_MIN(l->sequence, stored_by_all(dq, &dq->record))"),
    ("a follower reports changes before their sync", "durable/follower.c",
     "note.position.sequence = copy->stored.sequence;", "note.position.sequence = copy->applied.sequence;"),
    ("a commit ignores the old set while a swap is open", "durable/leader.c",
     "sequence = RP_MIN(sequence, stored_by_all(dq, &l->proposal));",
     "sequence = RP_MIN(own_sequence(dq), stored_by_all(dq, &l->proposal));"),
    ("a commit ignores the new set while a swap is open", "durable/leader.c",
     "sequence = RP_MIN(sequence, stored_by_all(dq, &l->proposal));", ";"),
    ("a follower joins the set before it has caught up", "durable/leader.c",
     "if (b->sequence == 0 || b->sequence < l->committed || is_slow(dq, b))",
     "if (b->state < BACKUP_FILLING || is_slow(dq, b))"),
    ("the set shrinks below min_copies", "durable/leader.c",
     "if (same || next.count < wanted.min_copies ||", "if (same ||"),
    ("a follower keeps the items that the dispatcher lacks", "durable/leader.c",
     "append_ranges(dq, CHANGE_SETTLE, contents->space, &surplus);", "buffer_free(&dq->d->io_memory, &surplus);"),
    ("a follower obeys a dispatcher of an earlier epoch", "durable/follower.c",
     "r->uid != note->uid || r->epoch != note->epoch ||\n\t\tr->dispatcher != node)", "r->uid != note->uid)"),
    ("a replaced dispatcher answers an ack without a commit", "durable/leader.c",
     " && !serve_has_denial(dq))", ")"),
    ("a copy outside the set takes over", "durable/record.c",
     "record_has(&dq->record, self_of(dq), copy->incarnation);", "true;"),
    ("a damaged copy keeps its incarnation", "durable/recovery.c",
     "copy->incarnation = random_id(d);", ""),
    ("the members do not compare their positions before a takeover", "durable/election.c",
     "if (eligible && may_take_over(dq, &s))", "if (eligible)"),
    ("a copy from disk takes over without a second member", "durable/election.c",
     "(s->silent + s->unreachable > 0 ? 2u : 1u)", "1"),
    ("a job is not recorded as started", "durable/serve.c",
     "add_range(s->queue->durable, PENDING_MARKS, (struct id_range){id, 1, deliveries});", ""),
    ("a failover forgets the deduplication window", "durable/serve.c",
     "if (left_ns > 0 && dedup_add(", "if (false && dedup_add("),
    ("a swap does not compare the version", "kv/mvcc/txn.c",
     "if (found == op->user && (v ||", "if ((v ||"),
    ("a shard does not learn the records of a Raft snapshot", "durable/registry.c",
     "note_key(g, r.key);", ";"),
    ("Raft counts an entry as stored before its write", "cluster/raft/step.c",
     "\tr->ops->write(r->ctx, w);\n",
     "\tr->ops->write(r->ctx, w);\n\tif (!raft_is_installing(r) && r->log.last > r->lib.last_stored)\n"
     "raft_step_event(r, &(struct raft_event){.type = RAFT_PERSISTED_ENTRIES, .persisted_entries.index = r->log.last});"),
]


def main():
    simulator = Simulator(sys.argv[1])
    missed = 0
    for number, (fault, name, original, replacement) in enumerate(MUTATIONS):
        if sys.argv[2:] and str(number) not in sys.argv[2:]:
            continue
        with simulator.mutant("lib/" + name, original, replacement) as program:
            run = subprocess.run([program, "0", str(SEEDS)], capture_output=True, text=True)
        found = re.search(r"^seed (\d+), .*", run.stderr, re.MULTILINE)
        if found and subprocess.run([sys.argv[1], found[1], "1"], capture_output=True).returncode != 0:
            found = None
        print(f"{'ok' if found else 'MISSED'} {number}, {fault}: {found[0] if found else run.stderr[:200]}", flush=True)
        missed += not found
    return 1 if missed else 0


sys.exit(main())

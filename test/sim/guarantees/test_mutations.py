# SPDX-License-Identifier: Apache-2.0
"""Checks that the simulator notices a broken rule.

Each mutation changes one passage in a temporary copy of one source file. The test links the copy into the simulator
with the build's own commands. The simulator must then report a violation of the named guarantee or invariant.
A crash of the simulator, an event with the count 0, and a seed that also fails without the mutation do not count.
"""
import re
import subprocess

import pytest

from harness import build
from harness.common import run
from sim.guarantees.mutant import build_mutant

SIMULATOR = "test/sim/guarantees/sim_guarantees"
UNIT_TEST = "test/unit/durable/durable_behaviour_test"
OUTCOME_TEST = "test/unit/durable/durable_outcome_test"
WAITS_TEST = "test/unit/durable/durable_waits_test"
# Most mutations fail within 100 seeds, but a few need thousands.
SEEDS = 30000
# The simulator needs many minutes to find the rarest faults, so one case of UNIT_TEST must fail instead.
UNIT_CASES = {
    "a stop position vouches for an older copy": "an_old_image_falls_short_of_the_stop_position",
    "the stop position of a copy outside the set counts": "the_stop_position_of_a_former_copy_vouches_for_nothing",
    "a restarted node keeps its stop positions": "an_image_from_an_earlier_stop_is_an_old_image",
    "a follower has no stop position": "a_followers_stop_position_vouches_for_the_dispatchers_copy",
    "a dispatcher commits beyond its stop position": "a_dispatcher_with_stop_positions_confirms_nothing",
    "a follower reports beyond its stop position": "a_follower_with_stop_positions_confirms_nothing",
    "a restarted node confirms before it has withdrawn its stop positions":
        "a_restarted_node_confirms_nothing_before_its_withdrawal",
    "a stopping dispatcher exits before it has passed on the delivery state": "a_stopping_dispatcher_waits_for_its_last_commit",
    "a replaced dispatcher answers an ack without a commit": "a_replaced_dispatcher_confirms_no_ack",
    "a commit ignores the new set while a swap is open": "a_commit_waits_for_a_copy_that_an_open_proposal_adds",
    "a replicated queue shrinks to one copy before it is on disk": "a_replicated_queue_keeps_two_copies_until_it_is_on_disk",
    "an automatic queue falls back to memory on a full disk": "an_automatic_queue_refuses_what_a_full_disk_cannot_store",
    "a job is redelivered although its worker may be alive": "an_idempotent_job_does_not_overlap_with_a_worker_that_is_cut_off",
}
# The same for OUTCOME_TEST. No simulated refill is large enough to be sent in several batches.
OUTCOME_CASES = {
    "a copy loses its surplus items before it gets the missing ones":
        "an_in_sync_copy_never_lacks_both_a_task_and_its_outcome",
}
# The same for WAITS_TEST. These faults show only if a crash falls into the time of one sync.
WAITS_CASES = {
    "a delivery passes an earlier event of its consumer": "a_delivery_follows_a_held_redelivery_to_its_consumer",
    "a last permitted delivery passes its record": "a_last_permitted_delivery_waits_for_its_record",
    "a stored job passes the record of its start": "a_stored_job_waits_for_the_record_of_its_start",
}
CASES = {fault: (program, case)
         for program, cases in ((UNIT_TEST, UNIT_CASES), (OUTCOME_TEST, OUTCOME_CASES), (WAITS_TEST, WAITS_CASES))
         for fault, case in cases.items()}
# Few jobs of the other scenarios qualify for the direct calls.
OPTIONS = {"queue/direct.c": ["--short-jobs"]}
# The seeds that last exposed the rare faults are tried first. An outdated seed only costs time.
LIKELY_SEEDS = {
    "a new dispatcher delivers the parked messages": 35,
    "a resent command is executed again": 49,
    "a worker adopts the deliveries that it has not named": 97,
    "a subscription does not attach again after a reset, so messages never arrive": 40,
    "a commit does not wait for the dispatcher's own disk": 34,
    "a follower reports changes before their sync": 41,
    "a commit ignores the old set while a swap is open": 54,
    "a follower obeys a dispatcher of an earlier epoch": 77,
    "a damaged copy keeps its incarnation": 85,
    "a copy from disk takes over without a second member": 41,
    "a message is delivered before its commit": 27,
    "deliveries pass uncommitted acks without a limit": 34,
    "a durable job is not recorded as started": 37,
    "a failover forgets the deduplication window": 169,
    "a checkpoint commits without a sync of the queues' files": 30,
    "a checkpoint deletes files before its commit is synced": 302,
    "a comparison of two copies ends after its first part": 71,
    "a put does not wait for a conversion": 339,
    "a removal leaves the messages of a memory queue": 51,
    "a node that was cut off ignores a removal": 4431,
    "a queue in use keeps its old definition": 399,
    "a late retry after a failover does not hold back its message group": 1751,
    "a late retry after a failover is pending for no consumer group": 167,
    "a new dispatcher ignores the attributes of plain messages": 10,
    "a refill sends its removals at once, and its additions later": 991,
    "a failover forgets the time of a retry": 30,
    "a last permitted delivery is sent before it is recorded": 313,
    "a swap does not compare the version": 27,
    "the Raft adapter does not pass on the deletion of a record": 27,
    "the Raft adapter reports a failed write as a success": 200,
    "a drain is approved without a recorded intent": 140,
    "Raft counts an entry as stored before its write": 591,
    "a plain message without a limit is never isolated": 34,
    "the pauses of a poison message do not grow": 34,
    "a culprit is parked": 34,
    "the jobs of a silent worker go to another worker": 34,
    "a rejoin expects the first chunk again": 173,
    "the loss of an inbox cancels its handlers": 439,
    "an inbox confirms a cancellation without the job's queue": 369,
    "a job with a ticket is sought only while a node is missing": 3447,
    "a lost leg keeps its slot": 141,
    "the waiting jobs of a lost inbox stay in the queue": 243,
    "a handover forgets the jobs that are yet to be doubted": 2531,
    "a doubted job that is confirmed stays away from the workers": 297,
    "a dispatcher does not outbid a missing member": 1495,
    "a drain leaves a busy worker only the usual time": 11,
    "a full disk refuses a transient job": 538,
    "a refusal revokes the delivery that has overtaken it": 97,
    "the newest ready message is delivered first": 14,
    "a queue ignores deliveries_max": 11,
    "a delayed retry does not hold back its group": 10,
    "a transfer ignores the attributes of plain messages": 21,
}

# (the guarantee or a word of the report, or None for any violation; the fault; the file below lib/;
# the original text; the replacement)
MUTATIONS = [
    ("one cluster", "a new node founds a cluster without its silent peers", "cluster/raft/join.c",
     "return (kind == RP_JOIN_EMPTY || kind == RP_JOIN_FOUNDING) && is_own_cluster(j, p);",
     "return kind <= RP_JOIN_FOUNDING;"),
    ("one cluster", "an empty node takes the place of a member", "cluster/raft/join_serve.c",
     "if (is_taken)", "if (is_taken && !is_current)"),
    ("G1", "a transfer omits the log", "queue/transfer/replica.c",
     "has_sent = send_log(s, to);", "(void)0;"),
    ("G1", "the loser of a split brain drops its messages", "queue/transfer/merge.c",
     "if (s->backlog.log.live == 0 && t->merged_key == s->dedup.newest) {", "if (true) {"),
    ("G1", "a command with an unknown outcome is reported as refused", "queue/relay/publisher.c",
     "i < unknown ? RP_Q_UNREACHABLE : status", "i < unknown ? RP_Q_NO_DISPATCHER : status"),
    ("G1", "a new dispatcher delivers the parked messages", "queue/backlog/durable_log.c",
     "} else if (desc->parked) {", "} else if (false) {"),
    ("G1", "a transfer releases the parked messages", "queue/transfer/replica.c",
     "send_desc(s, to, &r);", "(void)0;"),
    ("G2", "a redelivery keeps its old delivery count", "queue/backlog/history.c",
     "\te->deliveries++;", "\te->deliveries += e->deliveries == 0;"),
    ("G2", "a transfer forgets which consumer has a message", "queue/transfer/replica.c",
     "send_run(s, to, rp_list_entry(to->run, struct run, link));", "(void)0;"),
    ("G3", "a resent command is executed again", "queue/dispatch/dispatcher.c",
     "if (command->sequence < session->next_sequence) {", "session->next_sequence = command->sequence;\nif (false) {"),
    ("G3", "a resume requeues the consumer's messages", "queue/redelivery/attach.c",
     "if (from == 0 || from > c->next_event)", "if (!is_same || from > c->next_event)"),
    ("G4", "the newest ready message is delivered first", "queue/schedule/deliver.c",
     "bool found = backlog_seek_ready(s, s->backlog.cursor_id, r);",
     "bool found = backlog_seek_ready(s, s->queue->next_id - 1, r) || backlog_seek_ready(s, 0, r);"),
    ("G5", "the survivors do not count the queues of a crashed node", "queue/peers.c",
     "qs->counters.dispatchers_lost += p->census.count;", ""),
    ("G6", "a job is redelivered after its first chunk", "queue/dispatch/reply_stream.c",
     "!reply || reply->state != REPLY_OPEN", "!reply_is_live(reply)"),
    ("runs twice", "every job runs again after a crash", "queue/redelivery/fate.c",
     "if (!f->may_rerun)", "if (false)"),
    ("runs twice", "the dispatcher takes every job for idempotent", "queue/backlog/entry.c",
     "e->is_idempotent = fields->is_idempotent;", "e->is_idempotent = true;"),
    ("runs twice", "the frames lose a worker's at_most_once", "model/record.c",
     "if (!s->reruns_jobs)", "if (false)"),
    ("is idempotent", "a job loses its mark of idempotence", "queue/fields.c",
     "out->is_idempotent = idempotent_mark_take(&rest);", "idempotent_mark_take(&rest);"),
    ("G6", "a job is redelivered although its worker may be alive", "queue/redelivery/fate.c",
     "\tif (failure_is_loss(f->why))", "if (false)"),
    ("G7", "a failed job gets two final events", "queue/dispatch/reply_stream.c",
     "add_final_chunk(reply, in->outcome, reason);", 2 * "add_final_chunk(reply, in->outcome, reason);\n"),
    ("G7", "a failed job gets no final event", "queue/dispatch/reply_stream.c",
     "add_final_chunk(reply, in->outcome, reason);", ""),
    ("G9", "a repeated chunk is added again", "queue/dispatch/reply_stream.c",
     "RP_MIN(in->count, reply->chunk_count - number);", "0;"),
    ("G9", "a chunk after a gap is accepted", "queue/dispatch/reply_stream.c",
     "bool has_gap = number > reply->chunk_count;", "bool has_gap = false;\nnumber = RP_MIN(number, reply->chunk_count);"),
    ("G9", "a resumed requester skips a chunk", "service/submission.c",
     "job->next_number = chunk_count;", "job->next_number = chunk_count + (chunk_count > 0);"),
    ("presence", "a worker adopts the deliveries that it has not named", "queue/redelivery/orphan.c",
     "\tif (orphan_unseen_event(e, from) != 0) {",
     "\tif (c->settings.names_deliveries) { orphan_adopt(c, e); return; }\n\tif (orphan_unseen_event(e, from) != 0) {"),
    ("G8", "a resume does not resend the lost deliveries", "queue/consumer/send.c",
     "c->resend = first_run_from(c, from);", ""),
    ("G1", "a subscription does not attach again after a reset, so messages never arrive", "queue/relay/subscriber.c",
     "if (reset_follows(qs, sub->queue, sub->node, sub->reset_stamp)) {", "if (false) {"),
    (None, "a commit does not wait for the followers", "durable/replica/commit.c",
     "RP_MAX(leader->committed, sequence);",
     "RP_MAX(leader->committed, leader->committed ? own_sequence(dq) : sequence);"),
    (None, "a commit does not wait for the dispatcher's own disk", "durable/replica/commit.c",
     "RP_MIN(own_sequence(dq), stored_by_all(dq, &dq->record))",
     "RP_MIN(leader->sequence, stored_by_all(dq, &dq->record))"),
    (None, "a follower reports changes before their sync", "durable/replica/follower.c",
     "frame.sequence = copy->stored.sequence;", "frame.sequence = copy->applied.sequence;"),
    (None, "a commit ignores the old set while a swap is open", "durable/replica/commit.c",
     "RP_MIN(sequence, stored_by_all(dq, &leader->proposal))",
     "RP_MIN(own_sequence(dq), stored_by_all(dq, &leader->proposal))"),
    (None, "a commit ignores the new set while a swap is open", "durable/replica/commit.c",
     "sequence = RP_MIN(sequence, stored_by_all(dq, &leader->proposal));", ";"),
    (None, "a follower joins the set before it has caught up", "durable/replica/copy_set.c",
     "!remote_has_position(remote) || remote->sequence < dq->leader->committed", "remote->state < REMOTE_FILLING"),
    (None, "the set shrinks below min_copies", "durable/replica/copy_set.c",
     "if (next->count < target.min_copies)", "if (false)"),
    (None, "a follower keeps the items that the dispatcher lacks", "durable/replica/refill.c",
     "append_ranges(dq, CHANGE_SETTLE, space, &surplus);", "vector_free(memory, &surplus);"),
    (None, "a follower obeys a dispatcher of an earlier epoch", "durable/replica/follower.c",
     "frame->uid == dq->record.uid && is_from_dispatcher(dq, node, frame);", "frame->uid == dq->record.uid;"),
    (None, "a replaced dispatcher answers an ack without a commit", "durable/replica/commit.c",
     "starts_epoch || held_has_denial(dq)", "starts_epoch"),
    (None, "a copy outside the set takes over", "durable/replica/record.c",
     "record_has(&dq->record, self_of(dq), dq->copy->incarnation);", "true;"),
    (None, "a damaged copy keeps its incarnation", "durable/store/recovery.c",
     "copy->incarnation = random_id(store->qs);", ""),
    (None, "the members do not compare their positions before a takeover", "durable/replica/election.c",
     "at_ns = takeover_at(dq, &survey);", "at_ns = 0;"),
    (None, "a copy from disk takes over without a second member", "durable/replica/election.c",
     "(all_have_answered(survey) ? 1u : 2u)", "1"),
    ("G1", "a stop position vouches for an older copy", "durable/durable.c",
     "if (position_after(bound, copy->position))", "if (false)"),
    ("G1", "the stop position of a copy outside the set counts", "node/raft_adapter/stop_positions.c",
     "i < record->count; i++) {\n\t\tconst struct rp_durable_position",
     "i < record->storage.copies; i++) {\n\t\tconst struct rp_durable_position"),
    ("G1", "a restarted node keeps its stop positions", "node/raft_adapter/stop_positions.c",
     "advance(p, RP_POSITIONS_WITHDRAWING);", "p->state = RP_POSITIONS_WITHDRAWN;"),
    ("cold start", "a follower has no stop position", "durable/replica/follower.c",
     "if (report.sequence > 0)", "if (false)"),
    (None, "a dispatcher commits beyond its stop position", "durable/replica/commit.c",
     "if (!node_may_confirm(dq))", "if (false)"),
    (None, "a follower reports beyond its stop position", "durable/replica/follower.c",
     " || !node_may_confirm(dq))", ")"),
    (None, "a restarted node confirms before it has withdrawn its stop positions", "node/raft_adapter/raft_adapter.c",
     "adapter->positions.state != RP_POSITIONS_WITHDRAWN;", "adapter->positions.state > RP_POSITIONS_WITHDRAWN;"),
    ("before its commit", "a message is delivered before its commit", "durable/replica/held.c",
     "if (id < leader->committed_id)", "if (true)"),
    ("lead", "deliveries pass uncommitted acks without a limit", "durable/replica/held.c",
     "if (leader->open_batches.length == 0)", "if (true)"),
    ("G2|G3|G4|G8", "a delivery passes an earlier event of its consumer", "durable/replica/held.c",
     "if (c->last_held <= leader->held_base + leader->held_first)", "if (true)"),
    ("G11", "a last permitted delivery passes its record", "queue/schedule/deliver.c",
     " || delivery_is_last(c, e))", ")"),
    ("G6", "a stored job passes the record of its start", "queue/schedule/deliver.c",
     "(e && e->kind == ENTRY_JOB) || ", ""),
    ("G6", "a durable job is not recorded as started", "durable/replica/serve.c",
     "add_mark(s->queue->durable, ref, (struct mark){.word = mark});", ";"),
    (None, "a failover forgets the deduplication window", "durable/replica/load.c",
     "if (left_ns > 0)", "if (false)"),
    ("G3", "a stopping dispatcher exits before it has passed on the delivery state", "queue/transfer/placement.c",
     "qs->local_count == 0 && !qs->journal", "qs->local_count == 0"),
    (None, "a checkpoint commits without a sync of the queues' files", "durable/store/checkpoint.c",
     "{RP_DURABLE_SYNC});\n\t\t\tset_state(", "{RP_DURABLE_READ});\nset_state("),
    (None, "a checkpoint deletes files before its commit is synced", "durable/store/checkpoint.c",
     " && is_cut_synced", ""),
    (None, "an index does not get the acks", "durable/store/block.c",
     "changes_add_range(copy_memory(copy), &copy->index_changes,\n\t\tcopy_header(copy, CHANGE_SETTLE, space), range);", ""),
    (None, "a dispatcher drops a damaged message without asking the other copies", "durable/replica/repair.c",
     "while (repair->node_index < settings->node_count)", "while (false)"),
    (None, "a comparison of two copies ends after its first part", "durable/replica/refill.c",
     "if (is_compared(remote)) {", "if (true) {"),
    ("G1", "a put does not wait for a conversion", "durable/replica/serve.c",
     "if (serve_is_converting(dq) && !awaits_only_own_copy(dq))", "if (false)"),
    ("G1", "a replicated queue shrinks to one copy before it is on disk", "durable/replica/copy_set.c",
     "target.copies = RP_MAX(target.copies, TWO_COPIES);", ";"),
    ("accounted memory", "a copy's reserve is not charged", "durable/store/account.c",
     "memory_charge(copy_memory(copy), (int64_t)(bytes - copy->account.reserved_bytes));", ";"),
    ("position of the last batch", "the leader's copy ignores the positions", "durable/store/copy.c",
     " || change->type == CHANGE_POSITION)", ")"),
    ("only a filled follower", "a follower keeps its position after its session", "durable/replica/remote.c",
     ".join_after_ns = remote->join_after_ns,", ".join_after_ns = remote->join_after_ns, .sequence = remote->sequence,"),
    ("a checkpoint will store", "a checkpoint overlooks new items", "durable/store/block.c",
     "visit_from(copy, space, id);", "copy_changed(copy);"),
    ("items of its blocks", "a freed block still counts for its copy", "durable/store/block.c",
     "copy->stored_descs -= segment->count;", ""),
    ("its open reads", "a finished read still counts for its copy", "durable/store/cache.c",
     "copy->read_count--;", ""),
    ("accounted memory of durable", "a comparison leaks its list of ids", "durable/replica/refill.c",
     "vector_free(memory, &own_list);", ""),
    ("accounted disk space", "a deleted file still counts as disk space", "durable/store/disk.c",
     "store->disk.file_bytes -= file->bytes;", ""),
    ("removal", "a removal leaves the messages of a memory queue", "queue/dispatch/dispatcher.c",
     "scan_remove(s, /* age_ns= */ 0);", ""),
    ("removal", "a node that was cut off ignores a removal", "queue/receive.c",
     "age_ns = removal_on_frame(qs, f);", "age_ns = RP_NEVER;"),
    (None, "a queue in use keeps its old definition", "queue/settings.c",
     "q->roles->policy_version = q->roles->memory_version = 0;", ""),
    ("definitions", "a snapshot of the catalog reaches only the first shard", "node/queue_proxy/catalog_feed.c",
     "snapshot->unapplied = config->shard_count;",
     "config = &(struct rp_catalog_feed_config){config->queue_proxy, config->catalog, 1}; snapshot->unapplied = 1;"),
    ("parked", "a queue ignores deliveries_max", "queue/redelivery/fate.c",
     "return f->limit > 0 && failures >= f->limit;", "return false;"),
    ("G4", "a delayed retry does not hold back its group", "queue/backlog/entry.c",
     "if (is_delayed_retry || e->state == ENTRY_FENCING) {", "if (false) {"),
    ("its group", "a late retry after a failover does not hold back its message group", "queue/dispatch/ack.c",
     "entry_assume_deliveries(e, 1);", ""),
    ("pending_max", "a late retry after a failover is pending for no consumer group", "queue/dispatch/ack.c",
     "entry_seek_group(e);", ""),
    ("G4", "a new dispatcher ignores the attributes of plain messages", "queue/backlog/durable_log.c",
     "\tbacklog_schedule(s, r);",
     "desc->is_scheduled = 0; uint8_t flags = log_summary(r).flags;\n"
     "if (flags & RP_MESSAGE_JOB || rp_flags_have_task(flags)) backlog_schedule(s, r);"),
    ("group_limit", "a transfer ignores the attributes of plain messages", "queue/transfer/replica.c",
     "m.flags & (RP_MESSAGE_JOB | RP_MESSAGE_ATTRIBUTES);", "m.flags & RP_MESSAGE_JOB;"),
    ("G10", "a copy loses its surplus items before it gets the missing ones", "durable/replica/refill.c",
     "if (remote_is_required(dq, remote))\n\t\tchanges_add_range(", "if (false) changes_add_range("),
    ("G10", "a refill sends its removals at once, and its additions later", "durable/replica/refill.c",
     "if (remote_is_required(dq, remote))\n\t\tchanges_add_range(",
     "struct change_list now = {0};\n"
     "changes_add_range(io_memory_of(dq), &now, copy_header(dq->copy, CHANGE_SETTLE, space), range);\n"
     "changes_sign(&now.bytes, 0); remote->state = REMOTE_FILLED; remote_send(dq, remote, &now);\n"
     "remote->state = REMOTE_FILLING; changes_free(io_memory_of(dq), &now); return; if (false) changes_add_range("),
    ("G10", "a repeated submission creates a second task", "queue/dispatch/publish.c",
     "if (is_known && !task_is_old_failure(s, &known)) {", "is_known = false; if (false) {"),
    ("G10", "the dispatcher does not tell a waiter", "queue/dispatch/task_report.c",
     "task_watch(s, task_at(s, &r), node);", ";"),
    ("G10", "a waiter does not ask a new dispatcher", "queue/relay/task_wait.c",
     "rp_list_splice_back(&waits->woken, &waits->sleeping);\n}\n\nvoid task_waits_on_reset", "}\nvoid task_waits_on_reset"),
    ("G10", "an outcome lacks the worker's result", "queue/task/outcome.c",
     "{.state = RP_TASK_SUCCEEDED, .value = result};", "{.state = RP_TASK_SUCCEEDED};"),
    ("G10", "a stranger may read a task", "queue/dispatch/task_report.c",
     "!task_is_visible(r, caller)", "false"),
    ("G11", "a failover forgets the time of a retry", "queue/redelivery/marks.c",
     "if (!is_delivery && until_ns <= s->qs->now_ns) {", "if (!is_delivery) {"),
    ("G11", "a last permitted delivery is sent before it is recorded", "queue/redelivery/marks.c",
     "else if (delivery_is_last(run->consumer, e))", "else if (false)"),
    (None, "a swap does not compare the version", "kv/mvcc/txn.c",
     "if (found == op->user && (v ||", "if ((v ||"),
    (None, "a shard does not learn the records of a Raft snapshot", "durable/placement/registry.c",
     "note_key(registry, r.key);", ";"),
    (None, "a shard's swap of a record names no version", "node/raft_adapter/shard_end.c",
     ".durable_swap.expected_version = expected", ".durable_swap.expected_version = 0"),
    (None, "the Raft adapter does not pass on the deletion of a record", "node/raft_adapter/raft_adapter.c",
     "send_to_shard(adapter, shard_of(adapter, changed->name), &m);",
     "if (changed->record.length) send_to_shard(adapter, shard_of(adapter, changed->name), &m);"),
    ("G1", "the Raft adapter reports a failed write as a success", "node/raft_adapter/shard_end.c",
     "done->worker, done->ok, now_ns", "done->worker, true, now_ns"),
    ("safe stop", "a drain is approved without a recorded intent", "node/raft_adapter/stop_guard.c",
     "if (has_changed && may_swap)", "if (has_changed && may_swap && g->kind != RP_STOP_DRAIN)"),
    (None, "Raft counts an entry as stored before its write", "cluster/raft/step.c",
     "\tr->ops->write(r->ctx, w);\n",
     "\tr->ops->write(r->ctx, w);\n\tif (!raft_is_installing(r) && r->log.last > r->lib.last_stored)\n"
     "raft_step_event(r, &(struct raft_event){.type = RAFT_PERSISTED_ENTRIES, .persisted_entries.index = r->log.last});"),
    ("poison", "a poison job has no default limit", "queue/redelivery/fate.c",
     "if (d.crashes == CRASHES_MAX)", "if (false)"),
    ("poison", "a plain message without a limit is never isolated", "queue/redelivery/fate.c",
     "if (has_other_cause && f->limit == 0)", "if (f->limit == 0)"),
    ("poison", "the pauses of a poison message do not grow", "queue/redelivery/poison.c",
     "e->is_culprit ? e->pauses + 1u : 1u", "1u"),
    ("parked", "a culprit is parked", "queue/redelivery/fate.c",
     "d.fate = FATE_PAUSE;", "d.fate = d.failures > 3 ? FATE_EXHAUSTED : FATE_PAUSE;"),
    ("poison", "a suspect goes to a busy worker", "queue/schedule/deliver.c",
     "if (list->has_suspects) {", "if (false) {"),
    ("poison", "a transfer forgets the crashes", "queue/transfer/replica.c",
     ".crashes = e->crashes,", ""),
    ("slots", "a revoked delivery frees its slot at once", "queue/consumer/kept_slots.c",
     "if (!settings->exact_slots)\n\t\treturn;", "return;"),
    ("slots", "a report does not free the slot of a revoked delivery", "queue/consumer/consumer.c",
     "c->settings.busy_event = report->busy_event;", ""),
    ("slots", "an ejection never ends", "queue/health/health.c",
     "h->until_ns = now_ns + for_ns;", "h->until_ns = now_ns + 1000 * for_ns;"),
    ("silence", "a silent worker gets jobs", "queue/consumer/consumer.c",
     "c->settings.silent = report->silent != 0;", ""),
    ("G6", "the jobs of a silent worker go to another worker", "queue/dispatch/dispatcher.c",
     "consumer_set_slots(c, f->fixed);",
     "consumer_set_slots(c, f->fixed); if (c->settings.silent) consumer_restart(c, FAILURE_CRASHED);"),
    ("G6", "a rejoin goes to any worker", "queue/dispatch/publish.c",
     "consumer_deliver_rejoin(consumer_find(s, rejoin->ticket.worker), &r);",
     "struct consumer *c = consumers_first(s);\n"
     "consumer_deliver_rejoin(c->state == CONSUMER_ACTIVE && !c->resend ? c : consumer_find(s, rejoin->ticket.worker), &r);"),
    ("G9", "the ticket of a rejected job is not withdrawn", "queue/dispatch/reply_stream.c",
     "if (reply->recovery == RECOVERY_TICKETED) {", "if (false) {"),
    ("G12", "a rejoin expects the first chunk again", "queue/dispatch/reply_stream.c",
     "if (in->mode == RP_JOB_REJOIN) {", "if (false) {"),
    ("G12", "the loss of an inbox cancels its handlers", "queue/dispatch/job.c",
     "outcome = entry_loss_outcome(e, outcome);", ""),
    ("G12", "an inbox confirms a cancellation without the job's queue", "queue/dispatch/reply_stream.c",
     "} else if (reply_may_be_rejoined(reply)) {", "} else if (false) {"),
    ("G7", "a job with a ticket is sought only while a node is missing", "queue/dispatch/reply_stream.c",
     "qs->split_left_ns > 0 || reply_may_be_rejoined(reply);", "qs->split_left_ns > 0;"),
    ("slots", "a lost leg keeps its slot", "queue/consumer/send.c",
     "&c->settings, 1, c->next_event);", "&c->settings, 1, kind == RP_NOTICE_LOSS ? UINT64_MAX : c->next_event);"),
    ("its requester has lost it", "the waiting jobs of a lost inbox stay in the queue", "queue/backlog/review.c",
     "s->backlog.doubts_jobs = true;", ""),
    ("its requester has lost it", "a handover forgets the jobs that are yet to be doubted", "durable/replica/leader.c",
     "|| state_is_unsettled(s))", "|| state_has_leavers(s))"),
    ("beside a free slot", "a doubted job that is confirmed stays away from the workers", "queue/dispatch/job.c",
     "if (status == RP_Q_OK) {\n\t\tconsumers_requeue(e);",
     "if (status == RP_Q_OK) { if (!e->deliveries) entry_hold_until(e, s->qs->now_ns + 40 * RP_NS_PER_S); consumers_requeue(e);"),
    ("defence", "a dispatcher does not outbid a missing member", "queue/relay/ownership.c",
     "ownership_take(qs, q, epoch + DEFENCE_LEAD, q->pinned);", ";"),
    ("G3", "a drain leaves a busy worker only the usual time", "queue/consumer/consumer.c",
     "if (is_drained && has_work) {", "if (false) {"),
    ("G1", "an automatic queue confirms a message in memory", "durable/hooks.c",
     "\t\tif (status != RP_Q_OK)\n\t\t\treturn status;\n\t\tstart_conversion(s);",
     "\t\tif (status != RP_Q_OK || s->is_automatic)\n\t\t\treturn status;\n\t\tstart_conversion(s);"),
    ("G1", "an automatic queue falls back to memory on a full disk", "durable/hooks.c",
     "\t\tif (status != RP_Q_OK)\n\t\t\treturn status;\n\t\tstart_conversion(s);",
     "\t\tif (status != RP_Q_OK)\n\t\t\treturn RP_Q_OK;\n\t\tstart_conversion(s);"),
    ("G1|G10", "a task of an automatic queue is transient", "durable/replica/transient.c",
     "if (!(message.flags & RP_MESSAGE_JOB) || !rp_fields_read(&fields, &message))\n\t\treturn false;",
     "if (!(message.flags & RP_MESSAGE_JOB) || !rp_fields_read(&fields, &message))\n\t\treturn true;"),
    ("a job has put", "a job converts an automatic queue", "queue/dispatch/publish.c",
     "is_transient = state_has_transient_jobs(s) &&", "is_transient = s->journal && state_has_transient_jobs(s) &&"),
    ("a disk has refused", "a full disk refuses a transient job", "queue/dispatch/publish.c",
     "if (s->asks_journal && !is_transient) {", "if (s->journal || (s->asks_journal && !is_transient)) {"),
    ("G8|presence", "a refusal revokes the delivery that has overtaken it", "modules/nats/jobs/worker_command.c",
     "if (result->status != RP_Q_NOT_FOUND && result->status != RP_Q_NOT_HOLDER) {", "if (true) {"),
    ("G6", "a job that has started directly is published too", "queue/direct.c",
     "work_count_command(qs, q->roles, balance);\n\treturn true;", "return false;"),
    ("G8", "a direct response is dropped if its inbox has left the fast path", "queue/direct.c",
     "if (!reply)\n\t\treturn RP_JOB_HELD;", "if (!reply) return RP_JOB_DONE;"),
    ("G8", "a direct response for another node is dropped", "queue/direct.c",
     "return end_elsewhere(qs, job, inbox, &head, end);", "return RP_JOB_DONE;"),
    # One mutation for each group of the invariants in test/check/queue.
    ("in exactly one place", "a requeued message stays in its run", "queue/consumer/release.c",
     "entry_set_run(e, NULL);", ""),
    ("the backlog counts its messages", "a message that gets an entry is counted twice", "queue/backlog/entry.c",
     "s->backlog.assigned--;", ""),
    ("the shard's totals equal", "a closed consumer still counts for its shard", "queue/consumer/consumer.c",
     "s->qs->consumer_count--;", ""),
    ("is in line at its pool", "a consumer with credit is on no list", "queue/consumer/consumer.c",
     "rp_list_push_back(&pool->with_credit[c->credit], &c->in_line);", ""),
    ("the accounted memory equals", "the final chunk of a failed job is never freed", "queue/dispatch/reply_stream.c",
     "memory_free(memory, batch, bytes);", ""),
    ("the accounted memory equals", "a filter is charged to the wrong account of its tenant", "queue/ready/keyed.c",
     "return head->type == KEYED_LIST ? s->memory : s->client_memory;", "return s->memory;"),
    ("a quota's usage is the sum", "a quota does not count the memory of its clients apart", "queue/base/memory.c",
     "if (sum->client_counter)", "if (false)"),
    ("belongs to the quota that covers", "a queue in use ignores a new quota", "queue/dispatch/quota.c",
     "queue_renew_quota(qs, q);", "(void)0;"),
    ("an idle consumer is due for a step", "new credit does not wake a pool", "queue/consumer/consumer.c",
     "has_gained && pool_has_inactive_edges(pool)", "false"),
]
# Only the clients of --mixed reach this fault.
MIXED_LEAK = (None, "an ended queue keeps its idle accounts", "queue/order/share.c", "while (shares->by_list.count > 0) {",
              "while (true) { if (rp_list_empty(&shares->busy)) return shares_expire(s);"
              " account_free(s, account_first(&shares->busy)); continue;")


def first_violation(mutant, guarantee, first, count, options):
    """Returns the mutant's first report about a guarantee in a seed that the simulator passes, or None."""
    with subprocess.Popen([mutant, str(first), str(count), *options], stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
                          text=True) as process:
        try:
            for line in process.stdout:
                found = re.match(rf"seed (\d+), .*(?:{guarantee or ''}).*", line)
                # A run of a single seed would check the state after every step, which can take minutes.
                if found and run(build.built(SIMULATOR), found[1], 2, *options, status=None, timeout=None).returncode == 0:
                    return found[0]
            return None
        finally:
            process.kill()


@pytest.mark.long
@pytest.mark.timeout(3600)
@pytest.mark.parametrize("guarantee, fault, name, original, replacement", MUTATIONS,
                         ids=[re.sub(r"\W+", "_", mutation[1]) for mutation in MUTATIONS])
def test_mutation(tmp_path, guarantee, fault, name, original, replacement):
    program, case = CASES.get(fault, (SIMULATOR, None))
    mutant = build_mutant(program, tmp_path, build.ROOT / "lib" / name, original, replacement)
    if case:
        assert f"[  FAILED  ] {case}" in run(mutant, case, status=1).stdout
        return
    options = OPTIONS.get(name, [])
    # A run of a single seed would print that seed's history.
    report = (first_violation(mutant, guarantee, LIKELY_SEEDS.get(fault, 0), 2, options)
              or first_violation(mutant, guarantee, 0, SEEDS, options))
    assert report
    # `pytest -rP` shows the seed for LIKELY_SEEDS.
    print(report)


@pytest.mark.long
@pytest.mark.timeout(3600)
def test_mixed_clients_find_a_leak_that_needs_jobs_beside_a_backlog(tmp_path):
    _, _, name, original, replacement = MIXED_LEAK
    mutant = build_mutant(SIMULATOR, tmp_path, build.ROOT / "lib" / name, original, replacement)
    result = subprocess.run([mutant, "0", "30", "--mixed"], capture_output=True, text=True)
    assert "assertion failed: queue_memory_bytes" in result.stderr

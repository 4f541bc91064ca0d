/* SPDX-License-Identifier: Apache-2.0 */

/* The life of a durable queue on one node. See lifecycle.h. */

#include <durable/replica/inbox.h>
#include <durable/replica/leader.h>
#include <durable/replica/lifecycle.h>
#include <durable/replica/loss.h>
#include <durable/replica/repair.h>
#include <durable/replica/serve.h>
#include <queue/dispatch/dispatcher.h>
#include <queue/log/dedup.h>
#include <queue/relay/publisher.h>
#include <queue/transfer/transfer.h>

/* ---- Creating and freeing ---- */

struct durable_queue *lifecycle_adopt(struct rp_durable *d, struct queue *q)
{
	struct durable_queue *dq = memory_alloc(&q->roles->memory, sizeof(*dq));
	struct rp_queue_budget *budget = d->qs->config.budget;

	*dq = (struct durable_queue){.d = d,
		.q = q,
		.election = {.search_ns = RP_NEVER, .surplus_ns = RP_NEVER},
		.stall_ns = RP_NEVER};
	rp_list_init(&dq->deferred);
	rp_list_push_back(&d->queues, &dq->link);
	d->queue_count++;
	__atomic_add_fetch(&budget->durable_count, 1, __ATOMIC_RELAXED);
	__atomic_store_n(&budget->crowded_ns, 0, __ATOMIC_RELAXED);
	q->durable = dq;
	/* The engine goes on treating the queue as a memory queue until the record exists. */
	q->roles->awaits_record = true;
	wake_now(dq);
	return dq;
}

/* Opens a queue that exists already, and to which the limit on queues therefore does not apply. */
static struct durable_queue *open_by_name(struct rp_durable *d, struct rp_span name)
{
	uint32_t queues_max = d->qs->config.queues_max;
	struct queue *q;

	d->qs->config.queues_max = UINT32_MAX;
	q = directory_open(d->qs, name, rp_queue_hash(name.data, name.length));
	d->qs->config.queues_max = queues_max;
	if (q->durable)
		return q->durable;
	return lifecycle_adopt(d, q);
}

/* Frees the durable part of a queue that has neither a leader nor a copy. */
static void durable_queue_free(struct durable_queue *dq)
{
	struct rp_durable *d = dq->d;

	RP_ASSERT(!dq->leader && !dq->copy);
	dq->q->durable = NULL;
	dq->q->roles->awaits_record = false;
	/* The engine must ask again whether the queue is durable. */
	dq->q->roles->memory_version = 0;
	d->queue_count--;
	__atomic_sub_fetch(&d->qs->config.budget->durable_count, 1, __ATOMIC_RELAXED);
	rp_list_walk_skip(&d->cursor, &dq->link);
	rp_list_remove(&dq->link);
	inbox_clear(dq);
	follower_drop_parts(dq);
	handover_discard(dq);
	dedup_discard(memory_of(dq), &dq->downgrade.window);
	vector_free(transit_memory_of(dq), &dq->election.answers);
	vector_free(transit_memory_of(dq), &dq->requests);
	memory_free(memory_of(dq), dq, sizeof(*dq));
}

void lifecycle_destroy(struct durable_queue *dq)
{
	if (dq->leader) {
		serve_abandon(dq);
		leader_free(dq);
	}
	if (dq->copy)
		copy_free(dq->copy);
	dq->copy = NULL;
	durable_queue_free(dq);
}

/* ---- From a memory queue, and back ---- */

/* Ends this node's part in the memory queue, whose messages are merged into the durable queue. */
static void leave_memory_queue(struct durable_queue *dq)
{
	struct queue *q = dq->q;

	if (!q->roles->awaits_record)
		return;
	q->roles->awaits_record = false;
	if (q->ownership == OWNERSHIP_LOCAL) {
		ownership_release(dq->d->qs, q);
		if (queue_has_state(q))
			transfer_give_up(dq->d->qs, q);
	}
	/* A node that has just started can find an outdated record, and then needs this view. */
	if (q->owner)
		q->roles->ignored = (struct frame_owner){q->owner, q->epoch};
	serve_follow_record(dq);
}

/*
 * Returns true if this node dispatches the memory queue, and the record is the one it has proposed.
 */
static bool has_won_conversion(const struct durable_queue *dq)
{
	if (!dq->q->roles->awaits_record || dq->q->ownership != OWNERSHIP_LOCAL)
		return false;
	if (dq->claim == 0)
		return false;
	/* Since the proposal, the policy may have let messages in, or the disk may have failed. */
	if (dq->record.count == 0 && dq->record.claim == dq->claim)
		return has_nothing_to_store(queue_state(dq->q)) && !store_of(dq)->disk.failed;
	/* The proposal has named the state with the claim as its incarnation. */
	return record_has(&dq->record, self_of(dq), dq->claim);
}

/* Makes the state of the memory queue the first copy of the durable queue, and starts to lead. */
static void convert_memory_queue(struct durable_queue *dq)
{
	dq->q->roles->awaits_record = false;
	create_own_copy(dq);
	if (dq->record.count > 0)
		dq->copy->incarnation = dq->claim;
	election_restart(dq);
	leader_start(dq);
}

/*
 * Returns the time from which a queue without a record and a copy is a memory queue again,
 * or RP_NEVER.
 */
static uint64_t returns_to_memory_at(const struct durable_queue *dq)
{
	bool wants_record = record_wanted(dq).durability != RP_QUEUE_MEMORY;

	if (is_downgrading(dq))
		return 0;
	/* Only a state or a waiting command is a reason to create the record. */
	if (wants_record)
		return has_memory_state(dq->q) || publisher_pending(dq->q) > 0 ? RP_NEVER : 0;
	/*
	 * The policy has changed back, but this node's proposal may still succeed. The record would
	 * then need the present state, or displace a state that has begun since.
	 */
	if (dq->claim != 0)
		return dq->propose_ns + dead_after_of(dq);
	return 0;
}

/* Frees a queue without a record and without a copy, which is a memory queue from now on. */
static void become_memory_queue(struct durable_queue *dq)
{
	struct rp_queues *qs = dq->d->qs;
	struct queue *q = dq->q;
	const struct frame_owner ignored = q->roles->ignored;
	const uint32_t epoch = dq->downgrade.epoch;
	const uint64_t last_dispatcher = dq->last_dispatcher;
	bool may_go_on_elsewhere = last_dispatcher != 0 && reaches_peer(dq, last_dispatcher);
	struct dedup window = {0};

	dedup_move(&window, &dq->downgrade.window);
	durable_queue_free(dq);
	q->roles->ignored = (struct frame_owner){0};
	/*
	 * After a downgrade, this node dispatches the memory queue with the window that it
	 * has kept.
	 */
	if (window.oldest) {
		struct state *s;

		/* The ids continue their sequence in the new epoch. */
		q->next_id = rp_route_idx_pack(epoch, rp_route_idx_sequence(q->next_id));
		q->first_id = q->next_id;
		ownership_take(qs, q, epoch, /* pinned= */ false);
		s = dispatcher_state(qs, q);
		dedup_move(&s->dedup, &window);
	}
	/*
	 * The last dispatcher may be keeping the queue after a downgrade, and the deletion of the
	 * record can overtake its announcement. That node therefore stays in the view until it
	 * denies being the dispatcher, as it does when an ownership record is deleted.
	 */
	if (may_go_on_elsewhere)
		ownership_learn(qs, q, q->epoch, last_dispatcher);
	/* Other nodes may have seen the end earlier, and chosen a dispatcher since. */
	if (ignored.epoch > q->epoch)
		ownership_learn(qs, q, ignored.epoch, ignored.node);
}

/* ---- Recovered copies ---- */

/* Makes a recovered copy the copy of its queue, and sets the files of any other copy aside. */
static void replace_copy(struct durable_queue *dq, struct copy *copy)
{
	if (dq->copy)
		copy_set_aside(dq->copy);
	dq->copy = copy;
	account_set_queue(copy, dq->q);
}

void lifecycle_attach_named_copies(struct rp_durable *d)
{
	struct rp_list *node, *next;

	rp_list_foreach_safe (node, next, &d->store.copies) {
		struct copy *copy = rp_list_entry(node, struct copy, link);
		struct durable_queue *dq;

		if (copy->name.length == 0)
			continue;
		dq = open_by_name(d, vector_span(&copy->name));
		leave_memory_queue(dq);
		/* Damage can hide the deletion of an earlier queue with the same name. */
		if (dq->copy && position_after(dq->copy->position, copy->position))
			copy_set_aside(copy);
		else
			replace_copy(dq, copy);
	}
}

/* Gives a queue the copy without a name that has the uid of the queue's record, if there is one. */
static void attach_unnamed_copy(struct durable_queue *dq)
{
	struct copy *copy = copy_find(store_of(dq), dq->record.uid);

	if (dq->record.version == 0)
		return;
	if (!copy || copy->queue)
		return;
	/* A copy from another cluster stays until an operator decides. */
	if (dq->copy && dq->copy->foreign)
		return;
	replace_copy(dq, copy);
	copy_assign(copy, dq->q);
	store_of(dq)->stats.copies_damaged++;
}

void lifecycle_attach_unnamed_copies(struct rp_durable *d)
{
	struct rp_list *node, *next;

	rp_list_foreach (node, &d->queues)
		attach_unnamed_copy(durable_queue_of(node));
	rp_list_foreach_safe (node, next, &d->store.copies) {
		struct copy *copy = rp_list_entry(node, struct copy, link);

		if (copy->queue)
			continue;
		if (copy_message_count(copy) > 0)
			RP_LOG(RP_LOG_QUEUE, RP_LOG_WARNING,
				"setting aside the files of %ju messages, because the damaged write-ahead log does not name their queue and no queue has a record for them",
				(uintmax_t)copy_message_count(copy));
		copy_set_aside(copy);
	}
}

void lifecycle_keep_unrecorded_copies(struct rp_durable *d)
{
	struct rp_list *node;

	rp_list_foreach (node, &d->queues) {
		struct durable_queue *dq = durable_queue_of(node);

		if (!dq->copy || has_copy_of_record(dq))
			continue;
		dq->copy->foreign = true;
		copy_describe(dq->copy);
	}
}

/* ---- A failed disk ---- */

/*
 * Returns true if the record names only this node's copy, and promises no files yet. Giving up such
 * a copy for a failed disk would lose messages that have never depended on the disk.
 */
static bool has_only_copy_in_memory(const struct durable_queue *dq)
{
	if (record_is_on_disk(dq) || dq->record.count != 1)
		return false;
	return record_has_own_copy(dq);
}

void lifecycle_on_disk_failure(struct durable_queue *dq)
{
	if (has_only_copy_in_memory(dq) && dq->copy->on_disk)
		copy_abandon_move(dq->copy);
}

/* Gives up a copy that has outlived its disk, once the record has a second copy or needs files. */
static void review_abandoned_move(struct durable_queue *dq)
{
	if (!dq->copy || dq->copy->move != MOVE_ABANDONED)
		return;
	if (!has_only_copy_in_memory(dq))
		copy_fail(dq->copy);
}

/* ---- Following the record ---- */

/* Returns true if the record no longer makes this node's leader the dispatcher. */
static bool leader_is_deposed(const struct durable_queue *dq)
{
	if (dq->record.claim != dq->leader->claim || dq->record.epoch != dq->leader->epoch)
		return true;
	return has_lost_own_copy(dq);
}

/* Returns true if this node's copy belongs to a queue that has ended. */
static bool has_orphaned_copy(const struct durable_queue *dq)
{
	if (!dq->copy || has_copy_of_record(dq))
		return false;
	/* The record of a foreign copy was in another cluster, so its messages still count. */
	return !dq->copy->foreign || copy_message_count(dq->copy) == 0;
}

/* Returns true if the record is the result of the claim that this process has proposed. */
static bool has_won_claim(const struct durable_queue *dq)
{
	if (dq->claim == 0 || dq->record.claim != dq->claim)
		return false;
	return dq->record.dispatcher == self_of(dq);
}

/* Returns true if this node's copy is still good enough to lead with. */
static bool can_lead(const struct durable_queue *dq)
{
	if (dq->record.count > 0)
		return record_has_own_copy(dq);
	/* A new queue has no copy set yet, so any working copy will do. */
	return has_copy_of_record(dq) && dq->copy->incarnation != 0;
}

/* Deletes the copy of a queue that has ended, and starts or stops to lead as the record says. */
static void follow_record(struct durable_queue *dq)
{
	bool needs_first_copy;

	if (dq->leader && leader_is_deposed(dq))
		leader_stop(dq, /* has_successor= */ false);
	/* Until the records are current, a missing record proves nothing. */
	if (!dq->d->ready || dq->leader)
		return;
	if (has_orphaned_copy(dq))
		discard_own_copy(dq, "the queue has been removed since");
	if (!has_won_claim(dq))
		return;
	needs_first_copy = dq->record.count == 0 && !dq->copy;
	if (needs_first_copy && !store_of(dq)->disk.failed)
		create_own_copy(dq);
	/*
	 * A claim is used up even if the copy can no longer lead. The election then starts again.
	 */
	if (can_lead(dq))
		leader_start(dq);
	dq->claim = 0;
}

/*
 * Takes a queue out of service on this node until a valid record arrives. A malformed record must
 * not pass for a missing one, which would delete this node's copy.
 */
static void suspend(struct durable_queue *dq)
{
	QUEUE_LOG(dq, RP_LOG_ERROR,
		"offline on this node, because the record of the queue's copies is malformed; "
		"run the same version on all nodes");
	leave_memory_queue(dq);
	if (dq->leader)
		leader_stop(dq, /* has_successor= */ false);
	election_restart(dq);
	dq->follower.session = 0;
	dq->claim = 0;
	dq->election.refusal = RP_Q_OFFLINE;
	dq->is_suspended = true;
}

/*
 * Returns true if the record is what this node's downgrade has proposed, and not a removal's work.
 */
static bool continues_downgrade(const struct durable_queue *dq, const struct rp_durable_record *old)
{
	/* The queue for which the window was reserved has come and gone. */
	if (old->epoch >= dq->downgrade.epoch)
		return false;
	if (dq->record.version == 0)
		return dq->downgrade.is_to_memory;
	return dq->record.uid != old->uid && dq->record.claim == dq->claim;
}

/* Ends the roles that depended on the record `old`, whose epoch or whole queue has ended. */
static void enter_epoch(struct durable_queue *dq, const struct rp_durable_record *old)
{
	const struct rp_durable_record *record = &dq->record;
	struct rp_queues *qs = dq->d->qs;
	bool had_copy = dq->copy && copy_uid(dq->copy) == old->uid;
	bool is_own_claim = record->claim == dq->claim;

	leave_memory_queue(dq);
	if (!continues_downgrade(dq, old))
		dedup_discard(memory_of(dq), &dq->downgrade.window);
	/* The copy's queue has ended in this cluster, so even a foreign copy may be deleted now. */
	if (had_copy && record->uid != old->uid)
		dq->copy->foreign = false;
	if (record->version == 0 && old->dispatcher == self_of(dq))
		qs->ops->released(qs->ctx, queue_name(dq->q), dq->q->epoch);
	/* Transient jobs can end with their epoch although no node has seemed to be missing. */
	if (record->version != 0 && old->version != 0 && has_automatic_policy(dq))
		__atomic_store_n(&qs->config.budget->takeover_ns, now_of(dq), __ATOMIC_RELAXED);

	dq->follower.session = 0;
	dq->election.claim_after_ns = 0;
	dq->election.surplus_ns = RP_NEVER;
	/*
	 * A claim and a handover apply only to the direct successor of the record they were
	 * made for.
	 */
	if (!is_own_claim || dq->handover.uid != record->uid)
		handover_discard(dq);
	if (!is_own_claim)
		dq->claim = 0;
	if (dq->leader)
		leader_stop(dq, /* has_successor= */ false);
	election_restart(dq);
	serve_follow_record(dq);
	follow_record(dq);
}

/* Makes `next` the record of a queue. A version of 0 means that the record is gone. */
static void apply_record(struct durable_queue *dq, const struct rp_durable_record *next)
{
	const struct rp_durable_record old = dq->record;

	/* A valid record ends the suspension that a malformed one has caused. */
	if (dq->is_suspended) {
		dq->is_suspended = false;
		election_restart(dq);
	}
	if (next->version == old.version)
		return;
	dq->record = *next;
	review_abandoned_move(dq);
	/* become_memory_queue() needs this node if the record is gone. */
	dq->last_dispatcher = old.dispatcher;
	/*
	 * A record that ends while the node catches up is history. The other nodes may have
	 * restarted since, and would take its epoch for that of a rival of their memory queue.
	 */
	if (next->version == 0 && !dq->d->ready) {
		dq->last_dispatcher = 0;
		dq->q->epoch = 0;
	}
	/*
	 * Any proposal was based on the old version, so it has succeeded or can no longer succeed.
	 */
	dq->propose_ns = 0;
	if (dq->leader)
		dq->leader->is_proposing = false;
	/* The record that election_expect_record() has waited for has arrived. */
	if (next->version != 0 && next->uid != old.uid)
		dq->q->roles->abstain_until_ns = 0;

	/* A change within an epoch concerns only the copy set, which the next step sees. */
	if (next->uid == old.uid && next->epoch == old.epoch)
		return;
	if (has_won_conversion(dq))
		convert_memory_queue(dq);
	else
		enter_epoch(dq, &old);
}

void lifecycle_set_record(struct rp_durable *d, struct rp_span name, struct rp_span record)
{
	struct rp_durable_record next = {0};
	bool is_valid = true;
	struct durable_queue *dq;

	if (record.length > 0) {
		is_valid = rp_durable_record_read(record, &next);
	} else {
		/* The deletion of a record concerns only a queue that is durable on this node. */
		const struct queue *q =
			directory_find(d->qs, name, rp_queue_hash(name.data, name.length));

		if (!q || !q->durable)
			return;
	}
	dq = open_by_name(d, name);
	if (is_valid)
		apply_record(dq, &next);
	else
		suspend(dq);
}

/* ---- Removal ---- */

/* Notes the dispatcher that a removal has to wait for, if the queue is being served. */
static void note_removed_dispatcher(struct durable_queue *dq)
{
	dq->removal.dispatcher = dq->election.refusal == RP_Q_OK ? dq->record.dispatcher : 0;
	dq->removal.epoch = dq->record.epoch;
}

void lifecycle_remove(struct queue *q)
{
	struct durable_queue *dq = q->durable;

	dq->removal.uid = dq->record.uid;
	dq->removal.since_ns = now_of(dq);
	note_removed_dispatcher(dq);
}

/*
 * Returns true if the dispatcher of a removed queue is another node that may still be serving it.
 */
static bool awaits_removed_dispatcher(const struct durable_queue *dq)
{
	if (dq->removal.dispatcher == 0)
		return false;
	/* The end of an earlier epoch says nothing about the last dispatcher. */
	if (dq->ended_uid == dq->removal.uid && dq->ended_epoch >= dq->removal.epoch)
		return false;
	return reaches_peer(dq, dq->removal.dispatcher);
}

/*
 * Deletes the record, whatever the state of the copies. Returns true once the record is gone and
 * its dispatcher has stopped, or once the command has timed out.
 */
static bool removal_step(struct durable_queue *dq)
{
	uint64_t dispatcher_timeout_ns = dq->removal.since_ns + dead_after_of(dq);
	uint64_t timeout_ns = dispatcher_timeout_ns + dead_after_of(dq);

	if (is_due(dq, timeout_ns))
		return true;
	wake_at(dq, timeout_ns);
	/* The record still exists, and its dispatcher may have changed. */
	if (dq->record.uid == dq->removal.uid) {
		note_removed_dispatcher(dq);
		record_propose_paced(dq, /* next= */ NULL);
		return false;
	}
	if (!awaits_removed_dispatcher(dq) || is_due(dq, dispatcher_timeout_ns))
		return true;
	wake_at(dq, dispatcher_timeout_ns);
	return false;
}

/* ---- The step ---- */

/*
 * Runs the leader or the follower. A node with either role knows the dispatcher, and does
 * not search.
 */
static void step_role(struct durable_queue *dq)
{
	if (dq->leader) {
		leader_step(dq);
		election_restart(dq);
	} else if (is_following(dq)) {
		follower_step(dq);
		election_restart(dq);
	}
}

/* Repairs this node's copy, and does the copy's housekeeping. */
static void step_copy(struct durable_queue *dq)
{
	bool is_beyond_repair = repair_step(dq);

	if (is_beyond_repair) {
		leader_stop(dq, /* has_successor= */ false);
		repair_give_up(dq);
	}
	if (dq->copy)
		copy_step(dq->copy);
}

void lifecycle_step(struct queue *q)
{
	struct durable_queue *dq = q->durable;
	bool has_removed = false;
	bool has_role;

	if (!rp_list_empty(&dq->deferred))
		inbox_resume(dq);
	if (!is_following(dq))
		follower_drop_parts(dq);
	follower_review_promise(dq);
	if (dq->is_suspended)
		return;
	follow_record(dq);

	if (dq->removal.uid != 0) {
		has_removed = removal_step(dq);
		if (has_removed)
			dq->removal.uid = 0;
		else if (dq->record.version == 0)
			return; /* The queue must not start afresh until the removal has ended. */
	}
	step_role(dq);

	/* A proposal to create the record may still succeed, but then any node can take over. */
	if (dq->record.version == 0 && !dq->copy) {
		uint64_t memory_ns = has_removed ? 0 : returns_to_memory_at(dq);

		if (is_due(dq, memory_ns)) {
			become_memory_queue(dq);
			return;
		}
		wake_at(dq, memory_ns);
	}
	has_role = dq->leader || is_following(dq);
	if (dq->d->ready && !has_role)
		election_step(dq);
	loss_step(dq);
	step_copy(dq);
}

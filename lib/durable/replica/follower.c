/* SPDX-License-Identifier: Apache-2.0 */

/* The follower's side of replication. See follower.h. */

#include <durable/replica/place.h>

/* A follower without space checks this often whether it has space again. */
#define FULL_RETRY_NS (100 * RP_NS_PER_MS)
/* A failed move to disk is reported for this long, which outlasts the pause to the next request. */
#define MOVE_REFUSAL_NS RP_NS_PER_S
/* A follower that is behind checks this often whether its checkpoint has caught up. */
#define BEHIND_RETRY_NS (2 * RP_NS_PER_MS)

/* ---- Space ---- */

/* Returns why this node has no space for new messages of the queue at present, or RP_Q_OK. */
static enum rp_qstatus shortage_of(const struct durable_queue *dq, enum memory_use use)
{
	bool on_disk = dq->copy ? dq->copy->on_disk : record_is_on_disk(dq);
	struct copy_size more = {0};

	if (!is_due(dq, dq->follower.disk_full_until_ns))
		return RP_Q_DISK_FULL;
	if (dq->copy && use == MEMORY_NEW_WORK)
		more.memory_bytes = account_headroom_bytes(dq->copy);
	return account_refusal(store_of(dq), dq->q, on_disk, more, use);
}

static bool is_about_memory(enum rp_qstatus shortage)
{
	return shortage == RP_Q_QUEUE_BUFFERS || shortage == RP_Q_QUOTA_MEMORY;
}

/* Works as shortage_of(), but leaves out a lack of memory that a checkpoint is about to end. */
static enum rp_qstatus refusal_of(const struct durable_queue *dq, enum memory_use use)
{
	enum rp_qstatus shortage = shortage_of(dq, use);
	bool is_behind = is_following(dq) && dq->follower.is_behind;

	return is_behind && is_about_memory(shortage) ? RP_Q_OK : shortage;
}

/* Decides whether the follower is behind, and requests the checkpoint that it then waits for. */
static void review_checkpoint(struct durable_queue *dq)
{
	struct follower_role *follower = &dq->follower;

	follower->is_behind = false;
	if (!copy_is_on_disk(dq->copy))
		return;
	if (window_is_full(dq->copy, WINDOW_UNSTORED, /* extra_percent= */ 0))
		follower->is_behind = true;
	else if (is_about_memory(shortage_of(dq, MEMORY_NEW_WORK)))
		follower->is_behind = account_request_checkpoint(dq->copy);
}

/* Leaves out the quota's refusal of a copy that the queue cannot do without. */
static enum rp_qstatus unless_needed(const struct durable_queue *dq, enum rp_qstatus refusal)
{
	return rp_qstatus_is_quota(refusal) && dq->follower.is_needed ? RP_Q_OK : refusal;
}

/*
 * Returns why this node has no space to go on with a refill, or RP_Q_OK. The dispatcher may have
 * filled its own quota or budget, so a refill counts as progress.
 */
static enum rp_qstatus refill_refusal(const struct durable_queue *dq)
{
	return unless_needed(dq, refusal_of(dq, MEMORY_PROGRESS));
}

static bool is_full(const struct durable_queue *dq)
{
	return refill_refusal(dq) != RP_Q_OK;
}

/* Returns why this node has no space to grow the local copy to `size`, or RP_Q_OK. */
static enum rp_qstatus refusal_of_size(const struct durable_queue *dq, struct copy_size size)
{
	const struct copy_size lack = account_lack(dq->copy, size);

	return unless_needed(dq,
		account_refusal(store_of(dq), dq->q, record_is_on_disk(dq), lack, MEMORY_PROGRESS));
}

/* Returns true if the queue needs a disk, and this shard's disk has failed. */
static bool lacks_working_disk(const struct durable_queue *dq)
{
	return record_is_on_disk(dq) && store_of(dq)->disk.failed;
}

/* Returns true if this node is among the nodes that may have copies. */
static bool is_member(const struct durable_queue *dq)
{
	const struct rp_durable_settings *settings = &dq->d->settings;

	for (uint32_t i = 0; i < settings->node_count; i++) {
		if (settings->nodes[i] == self_of(dq))
			return true;
	}
	return false;
}

bool follower_is_candidate(const struct durable_queue *dq)
{
	if (!is_member(dq) || place_is_reserved(dq))
		return false;
	if (dq->follower.was_full || is_full(dq))
		return false;
	if (place_is_impaired(dq, self_of(dq)) || lacks_working_disk(dq))
		return false;
	if (queue_isolated(dq->d->qs, dq->q, dq->record.dispatcher))
		return false;
	/* The copy from another cluster stays until an operator decides, and is in the way. */
	if (dq->copy && dq->copy->foreign)
		return has_copy_of_record(dq);
	return true;
}

void follower_review_promise(struct durable_queue *dq)
{
	struct copy *copy = dq->copy;

	if (!copy || !account_has_promise(&copy->account))
		return;
	if (is_following(dq) && copy->applied.sequence == 0)
		account_update(copy);
	else
		account_promise(copy, (struct copy_size){0});
}

/* ---- Opening a session ---- */

/* `shortage` is RP_Q_OK unless the reason is a lack of space. */
static void refuse(struct durable_queue *dq, uint64_t node, uint64_t session, bool is_brief,
	enum rp_qstatus shortage)
{
	const struct durable_frame frame = {
		DURABLE_REFUSE, .session = session, .refuse = {shortage, is_brief}};

	/* follower_is_candidate() then knows that no refill is to be expected. */
	if (shortage != RP_Q_OK)
		dq->follower.was_full = true;
	durable_send(dq, node, frame);
}

/*
 * Sends the dispatcher the ids and marks of this copy from `cursor` on, as far as one
 * step may. The dispatcher compares them with its own. Each space's list is encoded as a
 * CHANGE_DELIVERY.
 */
static void send_contents(struct durable_queue *dq, struct list_cursor cursor)
{
	struct durable_frame frame = {DURABLE_CONTENTS, .session = dq->follower.session};
	struct vector *body = &dq->d->changes;
	struct memory *memory = io_memory_of(dq);

	body->length = 0;
	for (unsigned space = 0; space < SPACE_COUNT; space++) {
		struct vector ranges = {0};

		if (cursor_has_reached(&cursor, space))
			cursor.id[space] = copy_list(dq->copy, space, cursor.id[space], &ranges);
		change_append_body(memory, body, copy_header(dq->copy, CHANGE_DELIVERY, space),
			vector_span(&ranges));
		vector_free(memory, &ranges);
	}
	disk_sign(&dq->d->store, body, 0);
	frame.contents = (struct durable_contents){dq->follower.incarnation, cursor};
	frame.rest = vector_span(body);
	durable_send(dq, dq->record.dispatcher, frame);
}

/* Returns true if a frame comes from the dispatcher and the epoch that this node's record names. */
static bool is_from_dispatcher(
	const struct durable_queue *dq, uint64_t node, const struct durable_frame *frame)
{
	return node == dq->record.dispatcher && frame->epoch == dq->record.epoch;
}

/*
 * Returns true if a copy outside the copy set should make way for a new copy of `bytes` of
 * messages. An outdated copy may be the very thing that fills this node.
 */
static bool should_start_afresh(const struct durable_queue *dq, uint64_t bytes)
{
	if (!dq->copy || dq->copy->foreign)
		return false;
	if (!is_full(dq))
		return false;
	/* A copy on a full disk is kept while a new copy would not be much smaller. */
	return refusal_of(dq, MEMORY_PROGRESS) != RP_Q_DISK_FULL ||
	       copy_message_bytes(dq->copy) > 2 * bytes;
}

/* Returns true if nothing but a lack of space can keep this node from starting a session. */
static bool can_follow(const struct durable_queue *dq)
{
	/* An existing copy must be of this queue, and not on a failed disk. */
	if (dq->copy)
		return has_copy_of_record(dq) && dq->copy->incarnation != 0;
	return !lacks_working_disk(dq);
}

/* Returns true if this node starts a session even without enough space. */
static bool must_follow(const struct durable_queue *dq, bool is_in_set)
{
	/* A new queue gets its copies anyway, and then refuses puts with the right reason. */
	if (dq->record.count == 0)
		return true;
	/* Commits wait for a copy in the set. */
	return is_in_set && dq->copy;
}

/* Handles DURABLE_OPEN, which replaces any earlier session. */
static void on_open(struct durable_queue *dq, uint64_t node, const struct durable_frame *frame)
{
	struct copy_size size = {frame->open.memory_bytes, frame->open.disk_bytes};
	struct follower_role *follower = &dq->follower;
	bool matches_record = frame->uid == dq->record.uid && is_from_dispatcher(dq, node, frame);
	bool is_in_set = frame->open.is_in_set;
	enum rp_qstatus shortage = RP_Q_OK;
	bool needs_space;

	/* Either this node or the sender has yet to learn of the present record. */
	if (!dq->d->ready || !matches_record) {
		refuse(dq, node, frame->session, /* is_brief= */ true, RP_Q_OK);
		return;
	}
	follower->session = 0;
	/* A refill would remove the messages that only this copy has, before they are set aside. */
	if (record_has_passed_over_copy(dq)) {
		refuse(dq, node, frame->session, /* is_brief= */ true, RP_Q_OK);
		return;
	}
	follower->is_needed = frame->open.is_needed;
	follower_drop_parts(dq);
	follower_review_promise(dq);
	if (!is_in_set && should_start_afresh(dq, frame->open.message_bytes))
		discard_own_copy(dq, "this node needs the space for a new copy");
	if (!can_follow(dq)) {
		refuse(dq, node, frame->session, /* is_brief= */ false, RP_Q_OK);
		return;
	}
	/* Only a disk that the record asks for has been checked, and can be promised. */
	if (!record_is_on_disk(dq))
		size.disk_bytes = 0;
	needs_space = !must_follow(dq, is_in_set);
	if (needs_space)
		shortage = refusal_of_size(dq, size);
	if (shortage != RP_Q_OK) {
		refuse(dq, node, frame->session, /* is_brief= */ false, shortage);
		return;
	}

	if (!dq->copy)
		create_own_copy(dq);
	if (needs_space)
		account_promise(dq->copy, size);
	follower->was_full = false;
	follower->session = frame->session;
	follower->incarnation = dq->copy->incarnation;
	dq->copy->followed_epoch = dq->record.epoch;
	/* The dispatcher knows nothing in a new session, so the next report counts as news. */
	follower->reported = (struct durable_stored){0};
	dq->copy->applied = (struct progress){.session = frame->session};
	send_contents(dq, (struct list_cursor){0});
}

/* ---- Changes ---- */

void follower_drop_parts(struct durable_queue *dq)
{
	const struct rp_span parts = vector_span(&dq->follower.parts);

	foreach_element (struct follower_part, part, parts) {
		dq->d->kept_bytes -= part->buffer->size;
		memory_unshare(transit_memory_of(dq), part->buffer);
	}
	vector_free(transit_memory_of(dq), &dq->follower.parts);
}

/* Keeps changes until the rest of their batch arrives. Returns false if the node has no memory. */
static bool keep_part(struct durable_queue *dq, struct rp_span changes)
{
	struct follower_part part = {.changes = changes};

	part.buffer = memory_share(transit_memory_of(dq), &part.changes);
	vector_add_span(transit_memory_of(dq), &dq->follower.parts, BYTES_OF(part));
	dq->d->kept_bytes += part.buffer->size;
	return dq->d->kept_bytes <= KEPT_BYTES_MAX;
}

/* Stores and frees the parts. Returns the size of their changes. */
static uint64_t store_parts(struct durable_queue *dq)
{
	const struct rp_span parts = vector_span(&dq->follower.parts);
	struct allocator *allocator = &dq->d->qs->allocator;
	struct rp_buffer *present_input = allocator->input;
	uint64_t bytes = 0;

	foreach_element (struct follower_part, part, parts) {
		/* A large message is not copied if it lies in the engine's input buffer. */
		allocator->input = part->buffer;
		copy_store(dq->copy, part->changes);
		bytes += part->changes.length;
	}
	allocator->input = present_input;
	follower_drop_parts(dq);
	return bytes;
}

/*
 * Returns true if a well-formed change can come from the dispatcher of the present session: the
 * change is for this copy, has a type that dispatchers send, and does not contradict the epoch or
 * the last position.
 */
static bool change_fits(const struct durable_queue *dq, const struct change *change)
{
	const struct position *position = (const void *)change->body;

	if (!copy_owns_change(dq->copy, change))
		return false;
	switch (change->type) {
	case CHANGE_ITEMS:
		return items_fit_epoch(change, dq->record.epoch);
	case CHANGE_POSITION:
		return position->epoch == dq->record.epoch &&
		       position->sequence >= dq->copy->applied.sequence;
	case CHANGE_SETTLE:
	case CHANGE_DELIVERY:
		return true;
	default:
		return false;
	}
}

/* Handles DURABLE_CHANGES. Returns false, and applies nothing, if any change is malformed. */
static bool on_changes(struct durable_queue *dq, struct rp_span changes, bool has_more)
{
	struct copy *copy = dq->copy;
	struct progress applied = copy->applied;

	for (struct rp_span rest = changes; rest.length > 0; change_next(&rest)) {
		const struct change *change = change_check_shared(dq->d->qs->allocator.input, rest);

		if (!change || !change_fits(dq, change))
			return false;
		if (change->type != CHANGE_POSITION)
			continue;
		/* Only the last frame of a batch may have the position. */
		if (has_more)
			return false;
		applied.sequence = ((const struct position *)change->body)->sequence;
	}
	if (has_more)
		return keep_part(dq, changes);

	/* The whole batch enters one group of the log, so a crash cannot leave a part of it. */
	applied.bytes += store_parts(dq);
	applied.bytes += changes.length;
	copy->applied = applied;
	copy_store(copy, changes);
	/* A position says that the copy is equal to the dispatcher's, whatever its origin. */
	if (applied.sequence > 0) {
		copy->recovered = false;
		copy_clear_origin(copy);
	}
	return true;
}

/* Handles DURABLE_TO_DISK, and makes the next step report even if nothing has changed. */
static void on_to_disk(struct durable_queue *dq)
{
	copy_move_to_disk(dq->copy);
	dq->follower.disk_full_until_ns = dq->copy->on_disk ? 0 : now_of(dq) + MOVE_REFUSAL_NS;
	dq->follower.reported = (struct durable_stored){0};
}

/* Returns true if the copy has lost data since the start of the session. */
static bool has_lost_copy(const struct durable_queue *dq)
{
	return dq->copy->incarnation != dq->follower.incarnation;
}

bool follower_on_frame(struct durable_queue *dq, uint64_t node, const struct durable_frame *frame)
{
	if (frame->type == DURABLE_OPEN) {
		on_open(dq, node, frame);
		return true;
	}
	/* A frame for an earlier epoch or session is not malformed, but only late. */
	if (!is_following(dq) || !is_from_dispatcher(dq, node, frame))
		return true;
	if (has_lost_copy(dq))
		return true;

	/* These two frames belong to the epoch, and name no session. */
	if (frame->type == DURABLE_TO_DISK) {
		on_to_disk(dq);
		return true;
	}
	if (frame->type == DURABLE_HANDOVER) {
		handover_receive(dq, frame);
		return true;
	}
	if (frame->session != dq->follower.session)
		return true;
	if (frame->type == DURABLE_LIST) {
		send_contents(dq, frame->list.start);
		return true;
	}
	account_set_takeover(dq->copy, frame->changes.takeover_bytes);
	queue_charge_outcomes(store_of(dq)->qs, dq->q,
		(uint64_t)frame->changes.outcome_kib[RP_MEDIUM_MEMORY] << 10,
		(uint64_t)frame->changes.outcome_kib[RP_MEDIUM_DISK] << 10);
	return on_changes(dq, frame->rest, frame->changes.has_more);
}

/* ---- Reports ---- */

/* Returns true if this node has run out of space in a refill for which no commit waits. */
static bool must_give_up_refill(const struct durable_queue *dq)
{
	bool is_filled = dq->copy->applied.sequence > 0;

	if (is_filled || dq->record.count == 0 || record_has_own_copy(dq))
		return false;
	/* No publish waits for this follower, so new messages can outrun its checkpoints. */
	return is_full(dq) || window_is_overrun(dq->copy);
}

/* Returns the DURABLE_STORED that describes the copy now. */
static struct durable_stored make_report(const struct durable_queue *dq)
{
	const struct copy *copy = dq->copy;
	struct durable_stored frame = {.safe_bytes = copy_safe_bytes(copy)};

	for (unsigned use = 0; use < MEMORY_USE_COUNT; use++)
		frame.refusals[use] = (uint8_t)refusal_of(dq, use);
	if (dq->follower.is_behind)
		frame.flags |= STORED_BEHIND;
	/* A node that cannot read its copy is no better a successor than one that drains. */
	if (node_is_leaving(dq) || is_due(dq, copy_unreadable_at(copy)))
		frame.flags |= STORED_DRAINING;
	if (!copy_is_on_disk(copy))
		frame.flags |= STORED_IN_MEMORY;
	/* Until the first sync of this session, copy.stored describes an earlier session. */
	if (copy->stored.session == dq->follower.session) {
		frame.bytes = copy->stored.bytes;
		frame.sequence = copy->stored.sequence;
	}
	return frame;
}

/* Returns true if a report tells the dispatcher something that the last report has not. */
static bool is_news(const struct durable_stored *report, const struct durable_stored *last)
{
	if (report->bytes != last->bytes || report->flags != last->flags)
		return true;
	return memcmp(report->refusals, last->refusals, sizeof(report->refusals)) != 0;
}

void follower_step(struct durable_queue *dq)
{
	struct follower_role *follower = &dq->follower;
	struct durable_stored report;

	account_update(dq->copy);
	review_checkpoint(dq);
	if (has_lost_copy(dq) || must_give_up_refill(dq)) {
		refuse(dq, dq->record.dispatcher, follower->session, /* is_brief= */ false,
			refill_refusal(dq));
		follower->session = 0;
		return;
	}
	report = make_report(dq);
	/* No event announces that there is space again, or that the copy has become unreadable. */
	if (report.refusals[MEMORY_NEW_WORK] != RP_Q_OK)
		wake_at(dq, now_of(dq) + FULL_RETRY_NS);
	if (follower->is_behind)
		wake_at(dq, now_of(dq) + BEHIND_RETRY_NS);
	wake_at(dq, copy_unreadable_at(dq->copy));
	if (!is_news(&report, &follower->reported) || !node_may_confirm(dq))
		return;
	if (report.sequence > 0)
		dq->copy->commit_bound = (struct position){dq->record.epoch, report.sequence};
	/*
	 * The dispatchers of the tenant's other queues must learn of the refusal before they send.
	 */
	if (report.refusals[MEMORY_NEW_WORK] != follower->reported.refusals[MEMORY_NEW_WORK])
		window_wake_tenant(dq->copy);
	follower->reported = report;
	durable_send(dq, dq->record.dispatcher,
		(struct durable_frame){
			DURABLE_STORED, .session = follower->session, .stored = report});
}

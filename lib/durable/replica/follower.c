/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The follower's side of replication. A follower obeys only the dispatcher that its own view of the
 * record names. That view never goes back, so a follower never returns to an earlier epoch.
 */

#include <durable/durable_priv.h>

#define FULL_RETRY_NS (100 * RP_NS_PER_MS)

/* The checked changes of a frame with FLAG_MORE. */
struct part {
	struct rp_buffer *buffer;
	struct rp_span changes;
};

void follower_drop_parts(struct durable_queue *dq)
{
	for (size_t at = 0; at < dq->parts.length; at += sizeof(struct part)) {
		struct rp_buffer *buffer = ((struct part *)(dq->parts.data + at))->buffer;

		dq->d->kept_bytes -= buffer->size;
		rp_buffer_put(buffer);
	}
	vector_free(&dq->d->io_memory, &dq->parts);
}

static void refuse(struct durable_queue *dq, uint64_t node, uint64_t session, uint8_t flags)
{
	durable_send(dq, node, DURABLE_REFUSE,
		(struct frame_durable){.session = session, .flags = flags}, 0);
}

static enum rp_qstatus refusal_of(const struct durable_queue *dq)
{
	if (now_of(dq) < dq->disk_full_until_ns)
		return RP_Q_DISK_FULL;
	return copy_refusal(dq->d,
		dq->copy ? dq->copy->on_disk : dq->record.storage.durability == RP_QUEUE_DISK, 0);
}

/* A refill may exceed the limit on index entries a little, since the dispatcher can be at it. */
static bool is_full(const struct durable_queue *dq)
{
	enum rp_qstatus refusal = refusal_of(dq);

	return refusal == RP_Q_INDEX_FULL ? copy_index_exceeds(dq->d, 5) : refusal != RP_Q_OK;
}

bool follower_is_candidate(const struct durable_queue *dq)
{
	const struct rp_durable_settings *settings = &dq->d->settings;
	bool is_member = false;

	for (uint32_t i = 0; i < settings->node_count; i++)
		is_member |= settings->nodes[i] == self_of(dq);
	if (!is_member || dq->was_full || is_full(dq) || place_is_impaired(dq, self_of(dq)) ||
		place_is_reserved(dq) || queue_isolated(dq->d->qs, dq->q, dq->record.dispatcher))
		return false;
	if (dq->copy && dq->copy->foreign && dq->copy->by_uid.key != dq->record.uid)
		return false;
	return !dq->d->disk.failed || dq->record.storage.durability != RP_QUEUE_DISK;
}

/* Lists the next ids of the copy. The keys follow when all messages have been listed. */
static void send_contents(struct durable_queue *dq, struct list_cursor cursor)
{
	struct vector *out = &dq->d->changes;
	struct memory *m = &dq->d->io_memory;
	struct copy *copy = dq->copy;

	out->length = 0;
	vector_append(m, out, sizeof(cursor));
	for (unsigned space = 0; space < SPACE_COUNT; space++) {
		struct vector ranges = {0};

		if (space == 0 || cursor.id[space - 1] == UINT64_MAX)
			cursor.id[space] = copy_list(copy, space, cursor.id[space], &ranges);
		rp_span_write(
			change_append(m, out, copy_header(copy, CHANGE_MARK, space), ranges.length)
				->body,
			vector_span(&ranges));
		vector_free(m, &ranges);
	}
	memcpy(out->data, &cursor, sizeof(cursor));
	changes_sign(out, sizeof(cursor));
	rp_span_write(durable_send(dq, dq->record.dispatcher, DURABLE_CONTENTS,
			      (struct frame_durable){.session = dq->session,
				      .incarnation = dq->session_incarnation},
			      out->length),
		vector_span(out));
}

static bool on_list(struct durable_queue *dq, struct rp_span rest)
{
	const struct list_cursor *cursor = span_take(&rest, sizeof(*cursor));

	if (cursor)
		send_contents(dq, *cursor);
	return cursor != NULL;
}

static uint64_t own_bytes(const struct durable_queue *dq)
{
	return dq->copy ? dq->copy->logs[SPACE_MESSAGES]->bytes : 0;
}

/* Returns true if the disk has no space for what the copy lacks of `bytes` of messages. */
static bool lacks_space(const struct durable_queue *dq, uint64_t bytes)
{
	return dq->record.storage.durability == RP_QUEUE_DISK && dq->record.count > 0 &&
	       disk_is_full(dq->d, bytes - RP_MIN(bytes, own_bytes(dq)));
}

static void on_open(struct durable_queue *dq, uint64_t node, const struct frame_durable *frame)
{
	const struct rp_durable_record *r = &dq->record;

	if (!dq->d->ready || r->uid != frame->uid || r->epoch != frame->epoch ||
		r->dispatcher != node) {
		refuse(dq, node, frame->session, FLAG_SOON);
		return;
	}
	dq->session = 0;
	follower_drop_parts(dq);
	/*
	 * An outdated copy may be the very thing that fills this node. A copy on a full disk is
	 * kept while a new copy would not be much smaller.
	 */
	if (!(frame->flags & FLAG_IN_SET) && is_full(dq) && dq->copy && !dq->copy->foreign &&
		(!lacks_space(dq, 0) || own_bytes(dq) > 2 * frame->bytes))
		copy_discard(dq->copy, "this node needs the space for a new copy");
	if ((!(frame->flags & FLAG_IN_SET) && lacks_space(dq, frame->bytes)) ||
		(dq->copy ? dq->copy->by_uid.key != r->uid || !dq->copy->incarnation
			  : (is_full(dq) && r->count > 0) ||
					(dq->d->disk.failed &&
						r->storage.durability == RP_QUEUE_DISK))) {
		dq->was_full |= lacks_space(dq, frame->bytes);
		refuse(dq, node, frame->session, 0);
		return;
	}
	if (!dq->copy)
		copy_create(dq);
	dq->session = frame->session;
	dq->session_incarnation = dq->copy->incarnation;
	dq->copy->applied = (struct progress){.session = frame->session};
	dq->reported = (struct frame_durable){0};
	send_contents(dq, (struct list_cursor){0});
}

/* Keeps changes until the rest of their batch arrives. Returns false if the node has no memory. */
static bool keep_part(struct durable_queue *dq, struct rp_span changes)
{
	struct memory *m = &dq->d->qs->memory;
	struct part *part = vector_append(&dq->d->io_memory, &dq->parts, sizeof(*part));

	part->changes = changes;
	part->buffer = rp_buffer_share(m->pool, m->input, &part->changes);
	dq->d->kept_bytes += part->buffer->size;
	return dq->d->kept_bytes <= KEPT_BYTES_MAX;
}

/* Stores the parts, whose large messages stay in their buffers. Returns the size of the parts. */
static uint64_t store_parts(struct durable_queue *dq)
{
	struct memory *m = &dq->d->qs->memory;
	struct rp_buffer *input = m->input;
	uint64_t bytes = 0;

	for (size_t at = 0; at < dq->parts.length; at += sizeof(struct part)) {
		const struct part *part = (const void *)(dq->parts.data + at);

		m->input = part->buffer;
		copy_store(dq->copy, part->changes);
		bytes += part->changes.length;
	}
	m->input = input;
	follower_drop_parts(dq);
	return bytes;
}

/* Returns true if the dispatcher of the present session can have made a valid change. */
static bool change_fits(const struct durable_queue *dq, const struct change *c)
{
	const struct position *position = (const void *)c->body;

	if (c->uid != dq->copy->by_uid.key || c->hash != dq->copy->hash)
		return false;
	if (c->type == CHANGE_ITEMS)
		return items_fit_epoch(c, dq->record.epoch);
	if (c->type == CHANGE_POSITION)
		return position->epoch == dq->record.epoch &&
		       position->sequence >= dq->copy->applied.sequence;
	return c->type == CHANGE_SETTLE || c->type == CHANGE_MARK;
}

static bool on_changes(struct durable_queue *dq, struct rp_span changes, bool has_more)
{
	struct copy *copy = dq->copy;
	struct progress applied = copy->applied;

	for (struct rp_span rest = changes; rest.length > 0; change_next(&rest)) {
		const struct change *c = change_check_shared(dq->d->qs->memory.input, rest);

		if (!c || !change_fits(dq, c) || (has_more && c->type == CHANGE_POSITION))
			return false;
		if (c->type == CHANGE_POSITION)
			applied.sequence = ((const struct position *)c->body)->sequence;
	}
	if (has_more)
		return keep_part(dq, changes);
	applied.bytes += store_parts(dq) + changes.length;
	copy->applied = applied;
	copy_store(copy, changes);
	if (applied.sequence > 0)
		copy->recovered = false;
	if (applied.sequence > 0 && copy->foreign) {
		copy->foreign = false;
		copy_describe(copy);
	}
	return true;
}

/* A handover counts only if every part has arrived. */
static void on_handover(
	struct durable_queue *dq, const struct frame_durable *frame, struct rp_span part)
{
	dq->handover_frame.uid = 0;
	if (frame->bytes == 0) {
		dq->handover.length = 0;
		dq->handover_ns = now_of(dq);
	}
	if (frame->bytes != dq->handover.length || frame->bytes > RP_QUEUE_FRAME_BYTES_MAX)
		return;
	if (part.length > 0)
		rp_span_write(vector_append(&dq->d->io_memory, &dq->handover, part.length), part);
	if (frame->position.epoch)
		dq->handover_frame = *frame;
}

bool follower_on_frame(struct durable_queue *dq, uint64_t node, enum durable_frame_type type,
	const struct frame_durable *frame, struct rp_span rest)
{
	if (type == DURABLE_OPEN) {
		on_open(dq, node, frame);
		return true;
	}
	if (!dq->session || node != dq->record.dispatcher || frame->epoch != dq->record.epoch ||
		dq->copy->incarnation != dq->session_incarnation)
		return true;
	if (type == DURABLE_LIST)
		return frame->session != dq->session || on_list(dq, rest);
	if (type == DURABLE_CHANGES)
		return frame->session != dq->session ||
		       on_changes(dq, rest, frame->flags & FLAG_MORE);
	if (type == DURABLE_TO_DISK) {
		dq->disk_full_until_ns = copy_move_to_disk(dq->copy) ? 0 : now_of(dq) + RP_NS_PER_S;
		dq->reported = (struct frame_durable){0};
		return true;
	}
	on_handover(dq, frame, rest);
	return true;
}

void follower_step(struct durable_queue *dq)
{
	const struct copy *copy = dq->copy;
	struct frame_durable frame = {.session = dq->session, .refusal = (uint8_t)refusal_of(dq)};

	if (copy->incarnation != dq->session_incarnation ||
		(is_full(dq) && dq->record.count > 0 && copy->applied.sequence == 0 &&
			!record_has_own_copy(dq))) {
		dq->was_full |= is_full(dq);
		refuse(dq, dq->record.dispatcher, dq->session, 0);
		dq->session = 0;
		return;
	}
	if (frame.refusal)
		queue_wake_by(dq->d->qs, dq->q, now_of(dq) + FULL_RETRY_NS);
	if (dq->d->qs->mode != RP_QUEUES_SERVING || has_come(dq, copy_unreadable_at(copy)))
		frame.flags |= FLAG_DRAINING;
	if (!copy_is_on_disk(copy))
		frame.flags |= FLAG_IN_MEMORY;
	frame.safe_bytes = copy_safe_bytes(copy);
	if (copy->stored.session == dq->session) {
		frame.bytes = copy->stored.bytes;
		frame.position.sequence = copy->stored.sequence;
	}
	if (frame.bytes == dq->reported.bytes && frame.flags == dq->reported.flags &&
		frame.refusal == dq->reported.refusal)
		return;
	dq->reported = frame;
	durable_send(dq, dq->record.dispatcher, DURABLE_STORED, frame, 0);
}

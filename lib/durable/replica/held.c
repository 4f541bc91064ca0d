/* SPDX-License-Identifier: Apache-2.0 */

/* Holds the engine's frames until their commits. See held.h. */

#include <durable/replica/held.h>
#include <queue/consumer/send.h>
#include <queue/dispatch/clearing.h>

/* An idle queue keeps at most this much memory for held frames. */
#define VECTOR_KEEP_BYTES 4096

/* ---- The open batches ---- */

/* Returns the batch that follows the last released one by `index` batches. */
static const struct open_batch *open_batch_at(const struct leader *leader, uint64_t index)
{
	return (const struct open_batch *)leader->open_batches.data + index;
}

void held_on_batch(struct durable_queue *dq)
{
	struct leader *leader = dq->leader;
	struct open_batch *batch =
		vector_append(transit_memory_of(dq), &leader->open_batches, sizeof(*batch));

	/* Until the state exists, the queue's next id may be one of another epoch. */
	batch->end_id = leader->service == SERVICE_WAITING ? 0 : dq->q->next_id;
	batch->since_ns = RP_MIN(leader->unawaited_ns, now_of(dq));
}

/* Removes the batches that have been committed since the last release. */
static void close_batches(struct durable_queue *dq)
{
	struct leader *leader = dq->leader;
	struct vector *open = &leader->open_batches;
	uint64_t count = leader->committed - leader->released;

	leader->committed_id =
		RP_MAX(leader->committed_id, open_batch_at(leader, count - 1)->end_id);
	leader->released = leader->committed;
	open->length -= count * sizeof(struct open_batch);
	memmove(open->data, open_batch_at(leader, count), open->length);
	if (open->length == 0)
		vector_free(transit_memory_of(dq), open);
}

/*
 * Returns the batch that adds a message: 0 if the batch is committed, or BATCH_LATEST if pending.
 */
static uint64_t batch_of_message(const struct leader *leader, uint64_t id)
{
	uint64_t count = leader->sequence - leader->released;
	uint64_t low = 0, high = count;

	if (id < leader->committed_id)
		return 0;
	while (low < high) {
		uint64_t middle = low + (high - low) / 2;

		if (id < open_batch_at(leader, middle)->end_id)
			high = middle;
		else
			low = middle + 1;
	}
	return low < count ? leader->released + 1 + low : BATCH_LATEST;
}

/* Returns true if stored messages may be delivered before the earlier changes are committed. */
static bool may_run_ahead(const struct durable_queue *dq)
{
	const struct leader *leader = dq->leader;

	/* A clean stop or a handover must repeat nothing. */
	if (node_is_leaving(dq) || leader->state->phase != PHASE_SERVING)
		return false;
	if (leader->open_batches.length == 0)
		return true;
	return !is_due(dq, open_batch_at(leader, 0)->since_ns + RP_DURABLE_AHEAD_NS);
}

/* Returns the batch of the held frame that a consumer's next event must follow, or 0. */
static uint64_t batch_of_last_event(const struct leader *leader, const struct consumer *c)
{
	const struct held *held;

	if (c->last_held <= leader->held_base + leader->held_first)
		return 0;
	held = held_at(leader, c->last_held - 1 - leader->held_base);
	if (held->type == HELD_SENT)
		return 0;
	return held->sequence == BATCH_UNAWAITED ? BATCH_LATEST : held->sequence;
}

uint64_t held_batch_for(const struct consumer *c, uint64_t id)
{
	const struct durable_queue *dq = c->owner->queue->durable;
	const struct leader *leader = dq->leader;
	uint64_t last_event;

	if (leader->service != SERVICE_SERVING)
		return BATCH_LATEST;
	last_event = batch_of_last_event(leader, c);
	if (id == 0)
		return last_event;
	if (!may_run_ahead(dq))
		return BATCH_LATEST;
	return RP_MAX(last_event, batch_of_message(leader, id));
}

/* ---- Holding ---- */

/* Returns true if the engine's frames have to wait for a commit. `leader` may be NULL. */
static bool holds_frames(const struct leader *leader)
{
	if (!leader)
		return false;
	return leader->service == SERVICE_SERVING || leader->service == SERVICE_FROZEN;
}

/* Notes what a new frame waits for. */
static void note_wait(struct durable_queue *dq, uint64_t sequence)
{
	struct leader *leader = dq->leader;

	if (sequence < BATCH_UNAWAITED) {
		leader->early_sequence = RP_MAX(leader->early_sequence, sequence);
		return;
	}
	/* An awaited frame has already asked for the step that stamps all new frames. */
	if (leader->is_awaited)
		return;
	if (sequence == BATCH_LATEST)
		leader->is_awaited = true;
	else
		leader->unawaited_ns = RP_MIN(leader->unawaited_ns, now_of(dq));
	wake_now(dq);
}

void *held_send(const struct queue *q, uint64_t node, uint8_t type, uint64_t to, size_t bytes,
	uint64_t sequence)
{
	struct durable_queue *dq = q->durable;
	struct leader *leader = dq->leader;
	struct held *held;

	if (!holds_frames(leader))
		return frame_send(dq->d->qs, q, node, type, to, bytes);
	note_wait(dq, sequence);
	leader->journal.last_held = leader->held_base + leader->held.length + 1;
	if (held_is_event(type))
		consumer_follow_held(consumer_of_attach(dq->d->qs, to));
	held = vector_append(transit_memory_of(dq), &leader->held, sizeof(*held) + bytes);
	*held = (struct held){.sequence = sequence,
		.node = node,
		.to = to,
		.bytes = (uint32_t)bytes,
		.type = type,
		.layout = rp_frames[type].layout};
	return held->data;
}

/* Sends a delivery whose message stays in its buffer. The caller fills the result. */
static struct frame_deliver *send_delivery(const struct durable_queue *dq, uint64_t node,
	uint64_t to, struct rp_buffer *buffer, struct rp_span batch)
{
	return frame_send_shared(dq->d->qs, node, queue_hash(dq->q), FRAME_DELIVER, to,
		(struct rp_span){0}, sizeof(struct frame_deliver), buffer, batch);
}

struct frame_deliver *held_deliver(const struct queue *q, uint64_t node, uint64_t to,
	struct rp_buffer *buffer, struct rp_span batch, uint64_t sequence)
{
	struct leader *leader = q->durable->leader;
	struct held_shared *shared;

	if (!holds_frames(leader))
		return send_delivery(q->durable, node, to, buffer, batch);
	shared = held_send(q, node, HELD_SHARED, to, sizeof(*shared), sequence);
	*shared = (struct held_shared){.buffer = buffer, .batch = batch};
	rp_buffer_get(buffer);
	leader->held_shared_bytes += batch.length;
	return &shared->fixed;
}

/* Returns true if a held frame is a result that denies a message, or a consumer's hold on one. */
static bool is_denial(const struct held *held)
{
	const struct frame_result *result = (const void *)held->data;

	if (held->node == 0 || held->type != FRAME_RESULT)
		return false;
	/* A count of missing ids, for example, may be out of date at a replaced dispatcher. */
	if (result->count > 0 || (result->flags & FRAME_RESULT_NEEDS_COMMIT))
		return true;
	return result->status == RP_Q_NOT_FOUND || result->status == RP_Q_NOT_HOLDER;
}

bool held_has_denial(const struct durable_queue *dq)
{
	const struct leader *leader = dq->leader;

	for (size_t at = leader->held_stamped; at < leader->held.length;
		at = held_next(leader, at)) {
		if (is_denial(held_at(leader, at)))
			return true;
	}
	return false;
}

void held_stamp(struct durable_queue *dq)
{
	struct leader *leader = dq->leader;

	while (leader->held_stamped < leader->held.length) {
		struct held *held = held_at(leader, leader->held_stamped);

		held->sequence = RP_MIN(held->sequence, leader->sequence);
		leader->held_stamped = held_next(leader, leader->held_stamped);
		leader->used_ns = now_of(dq);
	}
	leader->is_awaited = false;
	leader->unawaited_ns = RP_NEVER;
}

/* ---- Releasing ---- */

/* Sends a held frame as the engine has written it. */
static void transmit(struct durable_queue *dq, const struct held *held)
{
	if (held->type == HELD_SHARED) {
		const struct held_shared *shared = (const void *)held->data;
		struct frame_deliver *fixed =
			send_delivery(dq, held->node, held->to, shared->buffer, shared->batch);

		*fixed = shared->fixed;
	} else {
		void *out =
			frame_send(dq->d->qs, dq->q, held->node, held->type, held->to, held->bytes);

		memcpy(out, held->data, held->bytes);
	}
}

/* Drops the reference of a held frame to its buffer, if the frame has one. */
static void unshare_buffer(struct leader *leader, const struct held *held)
{
	const struct held_shared *shared = (const void *)held->data;

	if (held->type != HELD_SHARED)
		return;
	leader->held_shared_bytes -= shared->batch.length;
	rp_buffer_put(shared->buffer);
}

/* Sends the committed frames up to the first frame that still has to wait. */
static void release_in_order(struct durable_queue *dq)
{
	struct leader *leader = dq->leader;

	while (leader->held_first < leader->held.length) {
		const struct held *held = held_at(leader, leader->held_first);

		if (held->sequence > leader->committed)
			break;
		leader->held_first = held_next(leader, leader->held_first);
		if (held->node != 0) {
			transmit(dq, held);
			unshare_buffer(leader, held);
		} else if (held->type != HELD_SENT && leader->state->clearing) {
			/* The marker says that the removals of the clearing are committed. */
			clearing_end(leader->state, RP_Q_OK);
		}
	}
	leader->held_stamped = RP_MAX(leader->held_stamped, leader->held_first);
}

/* Sends the committed events that lie behind a frame which still has to wait. */
static void release_early(struct durable_queue *dq)
{
	struct leader *leader = dq->leader;

	for (size_t at = leader->held_first; at < leader->held.length; at = held_next(leader, at)) {
		struct held *held = held_at(leader, at);

		if (held->sequence > leader->committed || held->type == HELD_SENT)
			continue;
		transmit(dq, held);
		unshare_buffer(leader, held);
		held->type = HELD_SENT;
		held->node = 0;
	}
}

/* Frees the space of the frames that have been sent, once those are the larger part. */
static void compact_held(struct durable_queue *dq)
{
	struct leader *leader = dq->leader;
	struct vector *held = &leader->held;

	if (leader->held_first <= held->length / 2)
		return;
	held->length -= leader->held_first;
	memmove(held->data, held->data + leader->held_first, held->length);
	leader->held_base += leader->held_first;
	leader->held_stamped -= leader->held_first;
	leader->held_first = 0;
	if (held->length == 0 && held->capacity > VECTOR_KEEP_BYTES)
		vector_free(transit_memory_of(dq), held);
}

void held_release(struct durable_queue *dq)
{
	struct leader *leader = dq->leader;

	release_in_order(dq);
	if (leader->committed > leader->released) {
		if (leader->early_sequence > leader->released)
			release_early(dq);
		close_batches(dq);
	}
	compact_held(dq);
}

/* ---- Stopping ---- */

/*
 * Disposes of a held frame when the leader stops before the frame's commit. A result becomes
 * "outcome unknown", a delivery or a revocation is dropped, and any other frame is sent.
 */
static void transmit_uncommitted(struct durable_queue *dq, const struct held *held)
{
	const struct frame_result *result = (const void *)held->data;
	struct frame_result *unknown;

	/* The frame has been sent, or is only the marker at the end of a clearing. */
	if (held->node == 0)
		return;
	switch (held->type) {
	case FRAME_RESULT:
		/* The next dispatcher may or may not have the command's changes. */
		unknown = frame_send(
			dq->d->qs, dq->q, held->node, held->type, held->to, sizeof(*unknown));
		*unknown = (struct frame_result){result->session, result->sequence, result->from,
			.status = RP_Q_UNREACHABLE};
		break;
	case FRAME_DELIVER:
	case HELD_SHARED:
	case FRAME_NOTICE:
		/* The next dispatcher decides about these messages again. */
		break;
	default:
		transmit(dq, held);
		break;
	}
}

void held_give_up(struct durable_queue *dq)
{
	struct leader *leader = dq->leader;

	for (size_t at = leader->held_first; at < leader->held.length; at = held_next(leader, at))
		transmit_uncommitted(dq, held_at(leader, at));
	held_discard(dq);
}

void held_discard(struct durable_queue *dq)
{
	struct leader *leader = dq->leader;

	for (size_t at = leader->held_first; at < leader->held.length; at = held_next(leader, at))
		unshare_buffer(leader, held_at(leader, at));
	rp_list_unlink(&leader->lingering);
	leader->held_base += leader->held.length;
	vector_free(transit_memory_of(dq), &leader->held);
	leader->held_first = 0;
	leader->held_stamped = 0;
}

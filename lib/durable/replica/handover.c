/* SPDX-License-Identifier: Apache-2.0 */

/* Sends, receives and applies the delivery state. See handover.h. */

#include <durable/replica/serve.h>
#include <queue/base/reader.h>
#include <queue/dispatch/dispatcher.h>
#include <queue/backlog/backlog.h>
#include <queue/consumer/consumer.h>

/* ---- Sending ---- */

bool handover_send(struct durable_queue *dq, uint64_t node)
{
	struct leader *leader = dq->leader;
	struct durable_frame frame = {DURABLE_HANDOVER, .handover = {0}};
	bool is_done;

	/* Any earlier frame would become a part of the handover. */
	RP_ASSERT(leader->held.length == 0);
	/* Another successor gets the state from the start. */
	if (leader->successor.node != node) {
		leader->successor = (struct replica){.node = node};
		leader->handed_bytes = 0;
	}
	if (leader->handed_bytes > 0 && queue_is_congested(dq->d->qs, dq->q, node)) {
		queue_wait_for_space(dq->d->qs, dq->q);
		return false;
	}

	/*
	 * The engine's frames for the successor are held like any others, and form the next part.
	 */
	is_done = replica_send_delivery_state(leader->state, &leader->successor);
	frame.rest = vector_span(&leader->held);
	frame.handover.offset = leader->handed_bytes;
	if (is_done) {
		frame.handover.position = dq->copy->position;
		COUNT(dq->d->qs, dq->q, transfers_out, 1);
	}
	if (is_done || leader->held.length > 0)
		durable_send(dq, node, frame);
	leader->handed_bytes += leader->held.length;
	leader->held.length = 0;
	wake_now(dq);
	return is_done;
}

/* ---- Receiving ---- */

void handover_receive(struct durable_queue *dq, const struct durable_frame *frame)
{
	struct handover *handover = &dq->handover;
	const struct durable_handover *part = &frame->handover;
	bool is_first_part = part->offset == 0;
	bool is_last_part = part->position.epoch != 0;

	handover_invalidate(handover);
	if (is_first_part) {
		handover->bytes.length = 0;
		handover->started_ns = now_of(dq);
	}
	/* After a gap or beyond the limit, the handover never becomes complete. */
	if (part->offset != handover->bytes.length || part->offset > RP_QUEUE_FRAME_BYTES_MAX)
		return;
	if (frame->rest.length > 0)
		vector_add_span(transit_memory_of(dq), &handover->bytes, frame->rest);
	if (is_last_part) {
		handover->uid = frame->uid;
		handover->epoch = frame->epoch;
		handover->position = part->position;
	}
}

void handover_discard(struct durable_queue *dq)
{
	vector_free(transit_memory_of(dq), &dq->handover.bytes);
	handover_invalidate(&dq->handover);
}

/* ---- Applying ---- */

/*
 * Takes the next frame from the untrusted rest of a handover. Returns false if the frame is
 * malformed.
 */
static bool take_frame(struct rp_span *rest, struct frame *frame)
{
	const struct held *held = span_take(rest, sizeof(*held));

	if (!held || rest->length < held->bytes)
		return false;
	*frame = (struct frame){.type = held->type, .rest = {rest->data, held->bytes}};
	span_take(rest, held->bytes);
	if (!rp_frame_has(frame->type, RP_TRAIT_HANDOVER))
		return false;
	return frame_read(frame, held->layout, /* pool= */ NULL);
}

/* Returns the messages to which a frame gives an entry or a consumer. The range may be empty. */
static struct id_range messages_of(const struct frame *frame)
{
	const struct frame_entry *entry = frame->fixed;
	const struct frame_run *run = frame->fixed;

	if (frame->type == FRAME_ENTRY)
		return (struct id_range){entry->id, /* count= */ 1};
	if (frame->type == FRAME_RUN && run->kind == RUN_PLAIN)
		return (struct id_range){run->first_id, run->count};
	return (struct id_range){0};
}

/* Finds the first live message from `id` on. Returns false unless it is in an untrusted range. */
static bool seek_in_range(
	struct copy *copy, struct id_range range, uint64_t id, struct log_ref *ref)
{
	if (!copy_seek(copy, SPACE_MESSAGES, id, ref))
		return false;
	/* The end of the range may wrap around, but this difference cannot. */
	return log_id(ref) - range.first_id < range.count;
}

/*
 * Makes sure that the messages which a frame is about to make unacked have their summaries. Returns
 * false while a summary is being read.
 */
static bool load_summaries(struct durable_queue *dq, const struct frame *frame)
{
	const struct id_range range = messages_of(frame);
	struct log_ref ref;

	if (range.count == 0)
		return true;
	for (uint64_t id = range.first_id; seek_in_range(dq->copy, range, id, &ref);
		id = log_id(&ref) + 1) {
		log_desc(&ref)->keeps_summary = true;
		work_spend(dq->d->qs, RP_COST_STEP);
		if (!state_fetch_summary(dq->leader->state, &ref, FETCH_SCAN))
			return false;
	}
	return true;
}

/* Applies one frame of a handover. Returns false if the frame does not fit the state. */
static bool apply_frame(struct durable_queue *dq, const struct frame *frame)
{
	struct state *s = dq->leader->state;

	if (!replica_apply(s, frame))
		return false;
	/* A client that has subscribed again during the takeover has the newer subscription. */
	if (frame->type == FRAME_CONSUMER) {
		struct consumer *added =
			rp_list_entry(s->consumers.all.prev, struct consumer, link);
		uint64_t transit_ns = now_of(dq) - dq->handover.started_ns;

		consumer_date_subscription(added, added->subscribed_ns - transit_ns);
	}
	return true;
}

bool handover_apply(struct durable_queue *dq)
{
	struct leader *leader = dq->leader;
	struct handover *handover = &dq->handover;
	struct rp_span rest = vector_span(&handover->bytes);

	span_take(&rest, leader->handover_offset);
	while (handover_is_usable(handover) && rest.length > 0) {
		struct frame frame;
		bool fits;

		if (!work_is_left(dq->d->qs)) {
			wake_now(dq);
			return false;
		}
		work_spend(dq->d->qs, RP_COST_ITEM);
		fits = take_frame(&rest, &frame);
		if (fits) {
			bool is_loaded = load_summaries(dq, &frame);

			if (is_loaded)
				fits = apply_frame(dq, &frame);
			rp_buffer_put(frame.copy);
			/* The next step takes the same frame again. */
			if (!is_loaded)
				return false;
		}
		if (!fits)
			handover_invalidate(handover);
		leader->handover_offset = handover->bytes.length - rest.length;
	}
	return true;
}

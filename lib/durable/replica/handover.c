/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Sends, receives and applies the delivery state. See handover.h.
 *
 * Terms (durable_queue.h defines the general ones):
 * - handover: passing the consumers and their unacked messages to the next dispatcher (the
 *   successor).
 * - held frame: a result or a delivery that is not sent until the changes before it are committed.
 * - position: the epoch and the number of the last batch in a complete copy.
 * - descriptor: the few bytes of state that the log keeps for every message (struct log_desc).
 * - entry: the larger record of a job, or of a message that is retried or being discarded.
 * - run: the record of consecutive events of one consumer, kept for acks and for a resume.
 * - summary: a message's key and properties, which stay in memory while the message is unacked.
 * - retried message: a plain message that has been delivered, and waits for another delivery.
 */

#include <durable/replica/serve.h>
#include <queue/dispatch/dispatcher.h>
#include <queue/schedule/backlog.h>
#include <queue/schedule/consumer.h>

/* The work of applying one frame, and one message of a struct retried. */
#define FRAME_WORK 8
#define RETRIED_WORK 2
/* A handover rounds the delays up to a multiple of this time, so that neighbours share a range. */
#define DELAY_UNIT_NS (100 * RP_NS_PER_MS)

/* A part of a handover: plain messages without an entry that have been delivered before. */
#define HANDOVER_RETRIED 0
struct RP_PACKED retried {
	uint64_t first_id;
	uint32_t count, deliveries;
	uint32_t delay; /* In DELAY_UNIT_NS. */
	uint8_t forgiven, backoffs;
};

/* ---- Sending ---- */

/* Returns the range that describes only the message at `ref`. */
static struct retried retried_of(const struct log_ref *ref, uint64_t now_ns)
{
	const struct log_desc *desc = log_desc(ref);
	uint64_t delay_ns = 0;

	if (desc->state == DESC_DELAYED && desc->until_ns > now_ns)
		delay_ns = desc->until_ns - now_ns;
	return (struct retried){.first_id = log_id(ref),
		.count = 1,
		.deliveries = desc->deliveries,
		.delay = (uint32_t)((delay_ns + DELAY_UNIT_NS - 1) / DELAY_UNIT_NS),
		.forgiven = desc->forgiven,
		.backoffs = desc->backoffs};
}

/* Returns true if `next` continues `range`, and has the same history. */
static bool retried_can_join(const struct retried *range, const struct retried *next)
{
	if (range->first_id + range->count != next->first_id)
		return false;
	if (range->deliveries != next->deliveries || range->delay != next->delay)
		return false;
	return range->forgiven == next->forgiven && range->backoffs == next->backoffs;
}

/* Adds a message to an array of struct retried. */
static void retried_add(struct durable_queue *dq, struct vector *ranges, const struct log_ref *ref)
{
	const struct retried next = retried_of(ref, now_of(dq));

	if (ranges->length > 0) {
		struct retried *last = (struct retried *)(ranges->data + ranges->length) - 1;

		if (retried_can_join(last, &next)) {
			last->count++;
			return;
		}
	}
	vector_add_span(io_memory_of(dq), ranges, BYTES_OF(next));
}

/* Returns true for a plain message that waits for another delivery. */
static bool is_retried(const struct log_desc *desc)
{
	if (desc->deliveries == 0)
		return false;
	return desc->state == DESC_READY || desc->state == DESC_DELAYED;
}

/*
 * Adds the next retried messages to the handover, as one held frame, within the work budget.
 * leader.retried_id keeps the place. Returns true once the whole log has been visited.
 */
static bool hold_retried(struct durable_queue *dq)
{
	struct leader *leader = dq->leader;
	struct log *log = dq->copy->logs[SPACE_MESSAGES];
	struct vector ranges = {0};
	struct log_ref ref;
	bool more = log_seek(log, leader->retried_id, &ref);

	work_allow(dq->d->qs);
	for (; more; more = log_next(log, &ref)) {
		if (!work_is_left(dq->d->qs))
			break;
		work_spend(dq->d->qs, 1);
		/* A segment without marks has no such message, and is skipped as a whole. */
		if (!ref.segment->is_marked)
			ref.index = ref.segment->count - 1;
		else if (is_retried(log_desc(&ref)))
			retried_add(dq, &ranges, &ref);
	}
	leader->retried_id = more ? log_id(&ref) : UINT64_MAX;
	if (ranges.length > 0) {
		uint8_t *out = serve_send(
			dq->q, leader->successor.node, HANDOVER_RETRIED, 0, ranges.length);

		rp_span_write(out, vector_span(&ranges));
	}
	vector_free(io_memory_of(dq), &ranges);
	return !more;
}

bool handover_send(struct durable_queue *dq, uint64_t node)
{
	struct leader *leader = dq->leader;
	struct frame_durable frame = {0};
	bool is_done;

	/* Any earlier frame would become a part of the handover. */
	RP_ASSERT(leader->held.length == 0);
	/* Another successor gets the state from the start. */
	if (leader->successor.node != node) {
		leader->successor = (struct replica){.node = node};
		leader->retried_id = 0;
		leader->handed_bytes = 0;
	}
	if (leader->handed_bytes > 0 && queue_is_congested(dq->d->qs, dq->q, node)) {
		queue_wait_for_space(dq->d->qs, dq->q);
		return false;
	}

	/* The engine's frames for the successor are held like any others, and form the next part.
	 */
	is_done = hold_retried(dq);
	if (is_done)
		is_done = replica_send_delivery_state(
			leader->state, &leader->successor, /* all= */ false);
	/* `bytes` is the offset of this part, and only the last part has a position. */
	frame.bytes = leader->handed_bytes;
	if (is_done) {
		frame.position = dq->copy->position;
		COUNT(dq->d->qs, dq->q, transfers_out, 1);
	}
	if (is_done || leader->held.length > 0)
		durable_send_body(dq, node, DURABLE_HANDOVER, frame, vector_span(&leader->held));
	leader->handed_bytes += leader->held.length;
	leader->held.length = 0;
	wake_now(dq);
	return is_done;
}

/* ---- Receiving ---- */

void handover_receive(
	struct durable_queue *dq, const struct frame_durable *frame, struct rp_span part)
{
	struct handover *handover = &dq->handover;
	bool is_first_part = frame->bytes == 0;
	bool is_last_part = frame->position.epoch != 0;

	handover_invalidate(handover);
	if (is_first_part) {
		handover->bytes.length = 0;
		handover->started_ns = now_of(dq);
	}
	/* After a gap or beyond the limit, the handover never becomes complete. */
	if (frame->bytes != handover->bytes.length || frame->bytes > RP_QUEUE_FRAME_BYTES_MAX)
		return;
	if (part.length > 0)
		vector_add_span(transit_memory_of(dq), &handover->bytes, part);
	if (is_last_part)
		handover->last_frame = *frame;
}

void handover_discard(struct durable_queue *dq)
{
	vector_free(transit_memory_of(dq), &dq->handover.bytes);
	handover_invalidate(&dq->handover);
}

/* ---- Applying ---- */

/* Returns true for the frames of the engine that describe delivery state. */
static bool is_delivery_state(uint8_t type)
{
	if (type == FRAME_GROUP || type == FRAME_RUN_TIMES)
		return true;
	return type >= FRAME_ENTRY && type <= FRAME_OUTCOME;
}

/* Takes the next frame from the untrusted rest of a handover. Returns false if the frame is
 * malformed. */
static bool take_frame(struct rp_span *rest, struct frame *frame)
{
	const struct held *held = span_take(rest, sizeof(*held));

	if (!held || rest->length < held->bytes)
		return false;
	*frame = (struct frame){.type = held->type, .rest = {rest->data, held->bytes}};
	span_take(rest, held->bytes);
	if (frame->type == HANDOVER_RETRIED)
		return true;
	if (!is_delivery_state(frame->type))
		return false;
	frame->fixed = span_take(&frame->rest, frame_fixed_bytes[frame->type]);
	return frame->fixed != NULL;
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
		work_spend(dq->d->qs, 1);
		if (!state_fetch_summary(dq->leader->state, &ref, FETCH_SCAN))
			return false;
	}
	return true;
}

/* Returns true if the bytes are ascending ranges of struct retried whose counts fit into
 * descriptors. */
static bool retried_are_valid(struct rp_span ranges)
{
	uint64_t end_id = 0;

	foreach_element (struct retried, range, ranges) {
		if (range->first_id < end_id || range->first_id > UINT64_MAX - range->count)
			return false;
		if (range->deliveries == 0 || range->deliveries > DESC_DELIVERIES_MAX)
			return false;
		end_id = range->first_id + range->count;
	}
	return ranges.length % sizeof(struct retried) == 0;
}

/* Gives the ready messages of a valid range their history and their delay. */
static void apply_retried(struct durable_queue *dq, const struct retried *retried)
{
	const struct id_range range = {retried->first_id, retried->count};
	struct log_ref ref;

	for (uint64_t id = range.first_id; seek_in_range(dq->copy, range, id, &ref);
		id = log_id(&ref) + 1) {
		struct log_desc *desc = log_desc(&ref);

		work_spend(dq->d->qs, RETRIED_WORK);
		/* A message may be delayed because its group has found no memory. */
		if (desc->state != DESC_READY && desc->state != DESC_DELAYED)
			continue;
		log_mark(&ref, retried->deliveries);
		desc->forgiven = RP_MIN(retried->forgiven, DESC_FORGIVEN_MAX);
		desc->backoffs = RP_MIN(retried->backoffs, BACKOFFS_MAX);
		if (retried->delay > 0)
			backlog_delay(dq->leader->state, &ref,
				now_of(dq) + retried->delay * DELAY_UNIT_NS);
	}
}

/* Applies one frame of a handover. Returns false if the frame does not fit the state. */
static bool apply_frame(struct durable_queue *dq, const struct frame *frame)
{
	struct state *s = dq->leader->state;

	if (frame->type == HANDOVER_RETRIED) {
		if (!retried_are_valid(frame->rest))
			return false;
		foreach_element (struct retried, retried, frame->rest) {
			apply_retried(dq, retried);
		}
		return true;
	}
	if (!replica_apply(s, frame))
		return false;
	/* A client that has subscribed again during the takeover has the newer subscription. */
	if (frame->type == FRAME_CONSUMER) {
		struct consumer *added =
			rp_list_entry(s->consumers.all.prev, struct consumer, link);

		added->subscribed_ns -= now_of(dq) - dq->handover.started_ns;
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
		work_spend(dq->d->qs, FRAME_WORK);
		fits = take_frame(&rest, &frame);
		if (fits) {
			/* The next step takes the same frame again. */
			if (!load_summaries(dq, &frame))
				return false;
			fits = apply_frame(dq, &frame);
		}
		if (!fits)
			handover_invalidate(handover);
		leader->handover_offset = handover->bytes.length - rest.length;
	}
	return true;
}

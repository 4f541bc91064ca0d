/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Passes received frames to the roles. See inbox.h.
 */

#include <base/util/node_name.h>
#include <durable/replica/inbox.h>
#include <durable/replica/leader.h>
#include <durable/replica/repair.h>

/* Beyond this size of kept frames, deferred frames are handled at once. */
#define OVERLOAD_BYTES (KEPT_BYTES_MAX / 2)

static void deferred_free(struct durable_queue *dq, struct deferred_frame *deferred)
{
	dq->d->kept_bytes -= deferred->buffer->size;
	rp_list_remove(&deferred->link);
	memory_unshare(transit_memory_of(dq), deferred->buffer);
	memory_free(transit_memory_of(dq), deferred, sizeof(*deferred));
}

void inbox_clear(struct durable_queue *dq)
{
	while (!rp_list_empty(&dq->deferred))
		deferred_free(dq, rp_list_entry(dq->deferred.next, struct deferred_frame, link));
}

/* Ends this node's session with the dispatcher, if any, and starts to look for the dispatcher. */
static void lose_dispatcher(struct durable_queue *dq)
{
	dq->follower.session = 0;
	election_restart(dq);
}

void inbox_on_reset(struct queue *q, uint64_t node)
{
	struct durable_queue *dq = q->durable;
	struct rp_list *link, *next;

	rp_list_foreach_safe (link, next, &dq->deferred) {
		struct deferred_frame *deferred = rp_list_entry(link, struct deferred_frame, link);

		if (deferred->node == node)
			deferred_free(dq, deferred);
	}
	if (dq->leader) {
		leader_on_reset(dq, node);
		return;
	}
	if (node != dq->record.dispatcher)
		return;
	/* A search that is under way keeps its answers and its start. */
	if (is_following(dq) || dq->election.is_confirmed)
		lose_dispatcher(dq);
}

/* Remembers that an epoch takes no more commands. The frame can arrive before the epoch's record.
 */
static void note_ended_epoch(struct durable_queue *dq, const struct frame_durable *frame)
{
	if (frame->uid == dq->ended_uid && frame->epoch <= dq->ended_epoch)
		return;
	dq->ended_uid = frame->uid;
	dq->ended_epoch = frame->epoch;
}

/*
 * Handles DURABLE_CLOSE. The frame's `session` says what has ended: with 0 the dispatcher's epoch,
 * with SESSION_FROZEN only its service of commands, and otherwise that session with this node.
 */
static void on_close(struct durable_queue *dq, uint64_t node, const struct frame_durable *frame)
{
	bool ends_epoch = frame->session == 0;

	if (ends_epoch || frame->session == SESSION_FROZEN)
		note_ended_epoch(dq, frame);
	if (node != dq->record.dispatcher)
		return;
	if (frame->uid != dq->record.uid || frame->epoch != dq->record.epoch)
		return;
	if (!ends_epoch && frame->session != dq->follower.session)
		return;
	lose_dispatcher(dq);
	if (frame->flags & FLAG_SOON)
		/* The dispatcher has chosen a successor, which gets a head start. */
		dq->election.claim_after_ns = now_of(dq) + SUCCESSOR_NS;
}

/* Passes a frame to its role. `rest` starts with struct frame_durable. Returns false if malformed.
 */
static bool handle_frame(
	struct durable_queue *dq, uint64_t node, enum durable_frame_type type, struct rp_span rest)
{
	const struct frame_durable *frame = span_take(&rest, sizeof(*frame));

	if (dq->is_suspended)
		return true;
	switch (type) {
	case DURABLE_CONTENTS:
	case DURABLE_STORED:
	case DURABLE_REFUSE:
		return leader_on_frame(dq, node, type, frame, rest);
	case DURABLE_HANDOVER:
		if (!(frame->flags & FLAG_SOON))
			return follower_on_frame(dq, node, type, frame, rest);
		election_on_request(dq, node, frame);
		return true;
	case DURABLE_OPEN:
	case DURABLE_LIST:
	case DURABLE_CHANGES:
	case DURABLE_TO_DISK:
		return follower_on_frame(dq, node, type, frame, rest);
	case DURABLE_FETCH:
	case DURABLE_ITEMS:
		return repair_on_frame(dq, node, type, frame, rest);
	case DURABLE_CLOSE:
		on_close(dq, node, frame);
		return true;
	case DURABLE_PROBE:
		election_on_probe(dq, node, frame);
		return true;
	case DURABLE_STATUS:
		election_on_status(dq, node, frame, rest);
		return true;
	case DURABLE_TYPE_COUNT:
		break;
	}
	return false;
}

/*
 * Computes the next slice of the checksum of a frame's large change, if the frame has one. Returns
 * true if the frame can be handled now. `buffer` may be NULL.
 */
static bool advance_checksum(struct durable_queue *dq, enum durable_frame_type type,
	struct rp_buffer *buffer, struct rp_span bytes)
{
	size_t head_bytes = sizeof(struct frame_durable);

	if (!buffer)
		return true;
	if (type == DURABLE_ITEMS)
		head_bytes += sizeof(struct fetch_range);
	else if (type != DURABLE_CHANGES)
		return true;
	/* The role will reject a frame that is too short. */
	if (bytes.length < head_bytes)
		return true;
	span_take(&bytes, head_bytes);
	if (!changes_are_large(bytes))
		return true;
	return store_advance_checksum(store_of(dq), dq->q, buffer, bytes);
}

/* A frame cannot be dropped, so a shard with very many deferred frames ignores the work budget. */
static bool is_overloaded(const struct rp_durable *d)
{
	return d->kept_bytes > OVERLOAD_BYTES;
}

/* Works on the first deferred frame within the budget. Returns true if the frame can be handled
 * now. */
static bool prepare_deferred(struct durable_queue *dq, const struct deferred_frame *deferred)
{
	if (is_overloaded(dq->d))
		return true;
	if (!work_is_left(dq->d->qs))
		return false;
	return advance_checksum(dq, deferred->type, deferred->buffer, deferred->bytes);
}

/* Handles and frees a deferred frame. The frame's buffer becomes the engine's input. */
static void handle_deferred(struct durable_queue *dq, struct deferred_frame *deferred)
{
	const struct frame_durable *frame = (const void *)deferred->bytes.data;
	size_t checked_bytes = RP_MIN(deferred->bytes.length, slice_bytes(store_of(dq)));

	work_spend(dq->d->qs, RP_COST_ITEM + rp_cost_copy(checked_bytes));
	rp_list_unlink(&deferred->link);
	dq->d->qs->allocator.input = deferred->buffer;
	/* The stream can no longer be reset for this frame, so only the session ends. */
	if (!handle_frame(dq, deferred->node, deferred->type, deferred->bytes)) {
		QUEUE_LOG(dq, RP_LOG_WARNING,
			"dropped a damaged frame from node %s, whose data is sent again; if this repeats, check the network and the memory of both hosts",
			RP_NODE_TEXT(deferred->node));
		durable_send(dq, deferred->node, DURABLE_REFUSE,
			(struct frame_durable){.session = frame->session}, 0);
		inbox_on_reset(dq->q, deferred->node);
	}
	deferred_free(dq, deferred);
}

void inbox_resume(struct durable_queue *dq)
{
	struct rp_queues *qs = dq->d->qs;
	struct rp_buffer *present_input = qs->allocator.input;

	work_allow(qs);
	while (!rp_list_empty(&dq->deferred)) {
		struct deferred_frame *first =
			rp_list_entry(dq->deferred.next, struct deferred_frame, link);

		if (!prepare_deferred(dq, first)) {
			wake_now(dq);
			break;
		}
		handle_deferred(dq, first);
	}
	qs->allocator.input = present_input;
}

/* Keeps a received frame for inbox_resume(). */
static void defer(
	struct durable_queue *dq, uint64_t node, enum durable_frame_type type, struct rp_span bytes)
{
	struct rp_durable *d = dq->d;
	struct deferred_frame *deferred = memory_alloc(transit_memory_of(dq), sizeof(*deferred));

	*deferred = (struct deferred_frame){.node = node, .type = type, .bytes = bytes};
	deferred->buffer =
		rp_buffer_share(/* pool= */ NULL, d->qs->allocator.input, &deferred->bytes);
	memory_charge(transit_memory_of(dq), deferred->buffer->size);
	d->kept_bytes += deferred->buffer->size;
	rp_list_push_back(&dq->deferred, &deferred->link);
	if (is_overloaded(d))
		inbox_resume(dq);
}

/* Answers a frame about a queue that this node does not know as durable. `q` may be NULL. */
static void answer_without_record(struct rp_queues *qs, const struct queue *q,
	const struct frame *received, enum durable_frame_type answer_type)
{
	const struct frame_durable *frame = (const void *)received->rest.data;
	struct frame_durable answer = {
		.uid = frame->uid, .session = frame->session, .flags = FLAG_SOON};
	uint32_t hash = rp_queue_hash(received->name.data, received->name.length);
	uint8_t *out;

	if (q)
		answer.flags |= election_memory_flag(q);
	out = frame_send_raw(
		qs, received->node, hash, FRAME_DURABLE, 0, received->name, 1 + sizeof(answer));
	/* The first byte of FRAME_DURABLE is the type. */
	out[0] = (uint8_t)answer_type;
	memcpy(out + 1, &answer, sizeof(answer));
}

bool inbox_on_frame(struct rp_queues *qs, struct queue *q, const struct frame *received)
{
	enum durable_frame_type type = *(const uint8_t *)received->fixed;
	const struct frame_durable *frame = (const void *)received->rest.data;
	struct durable_queue *dq = q ? q->durable : NULL;

	if (received->rest.length < sizeof(*frame) || type >= DURABLE_TYPE_COUNT)
		return false;
	if (type == DURABLE_OPEN && frame->session == 0)
		return false;
	/* The zone rules keep the sender from this queue, so its frame is ignored. */
	if (q && queue_isolated(qs, q, received->node))
		return true;
	/* The sender of a probe without a uid wants to create the record. */
	if (q && type == DURABLE_PROBE && frame->uid == 0)
		election_expect_record(qs, q);
	if (!dq) {
		/* Only these two frames have a sender that waits. */
		if (type == DURABLE_OPEN)
			answer_without_record(qs, q, received, DURABLE_REFUSE);
		else if (type == DURABLE_PROBE)
			answer_without_record(qs, q, received, DURABLE_STATUS);
		return true;
	}
	/* A frame must not overtake the deferred ones. */
	if (rp_list_empty(&dq->deferred)) {
		bool is_ready = advance_checksum(dq, type, qs->allocator.input, received->rest);

		if (is_ready)
			return handle_frame(dq, received->node, type, received->rest);
	}
	defer(dq, received->node, type, received->rest);
	return true;
}

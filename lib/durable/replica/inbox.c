/* SPDX-License-Identifier: Apache-2.0 */

/* Passes received frames to the roles. See inbox.h. */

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

/*
 * Remembers that an epoch takes no more commands. The frame can arrive before the epoch's record.
 */
static void note_ended_epoch(struct durable_queue *dq, const struct durable_frame *frame)
{
	if (frame->uid == dq->ended_uid && frame->epoch <= dq->ended_epoch)
		return;
	dq->ended_uid = frame->uid;
	dq->ended_epoch = frame->epoch;
}

/* Handles the end of a session (DURABLE_CLOSE) or of an epoch (DURABLE_ENDED). */
static void on_close(struct durable_queue *dq, uint64_t node, const struct durable_frame *frame)
{
	bool ends_epoch = frame->type == DURABLE_ENDED;

	if (ends_epoch)
		note_ended_epoch(dq, frame);
	if (node != dq->record.dispatcher)
		return;
	if (frame->uid != dq->record.uid || frame->epoch != dq->record.epoch)
		return;
	if (!ends_epoch && frame->session != dq->follower.session)
		return;
	lose_dispatcher(dq);
	if (ends_epoch && frame->ended.has_successor)
		/* The dispatcher has chosen a successor, which gets a head start. */
		dq->election.claim_after_ns = now_of(dq) + SUCCESSOR_NS;
}

/* Passes a frame to its role. Returns false if the frame is malformed. */
static bool handle_frame(struct durable_queue *dq, uint64_t node, const struct durable_frame *frame)
{
	if (dq->is_suspended)
		return true;
	switch (frame->type) {
	case DURABLE_CONTENTS:
	case DURABLE_STORED:
	case DURABLE_REFUSE:
		return leader_on_frame(dq, node, frame);
	case DURABLE_TAKE_OVER:
		election_on_request(dq, node, frame);
		return true;
	case DURABLE_OPEN:
	case DURABLE_LIST:
	case DURABLE_CHANGES:
	case DURABLE_HANDOVER:
	case DURABLE_TO_DISK:
		return follower_on_frame(dq, node, frame);
	case DURABLE_FETCH:
	case DURABLE_ITEMS:
		return repair_on_frame(dq, node, frame);
	case DURABLE_FROZEN:
		note_ended_epoch(dq, frame);
		return true;
	case DURABLE_CLOSE:
	case DURABLE_ENDED:
		on_close(dq, node, frame);
		return true;
	case DURABLE_PROBE:
		election_on_probe(dq, node, frame);
		return true;
	case DURABLE_STATUS:
		election_on_status(dq, node, frame);
		return true;
	}
	return false;
}

/*
 * Computes the next slice of the checksum of a frame's large change, if the frame has one. Returns
 * true if the frame can be handled now. `buffer` may be NULL.
 */
static bool advance_checksum(
	struct durable_queue *dq, const struct durable_frame *frame, struct rp_buffer *buffer)
{
	if (frame->type != DURABLE_CHANGES && frame->type != DURABLE_ITEMS)
		return true;
	if (!buffer || !changes_are_large(frame->rest))
		return true;
	return store_advance_checksum(store_of(dq), dq->q, buffer, frame->rest);
}

/* A frame cannot be dropped, so a shard with very many deferred frames ignores the work budget. */
static bool is_overloaded(const struct rp_durable *d)
{
	return d->kept_bytes > OVERLOAD_BYTES;
}

/*
 * Works on the first deferred frame within the budget. Returns true if the frame can be
 * handled now.
 */
static bool prepare_deferred(struct durable_queue *dq, const struct deferred_frame *deferred)
{
	if (is_overloaded(dq->d))
		return true;
	if (!work_is_left(dq->d->qs))
		return false;
	return advance_checksum(dq, &deferred->frame, deferred->buffer);
}

/* Handles and frees a deferred frame. The frame's buffer becomes the engine's input. */
static void handle_deferred(struct durable_queue *dq, struct deferred_frame *deferred)
{
	const struct durable_frame *frame = &deferred->frame;
	size_t checked_bytes = RP_MIN(frame->rest.length, slice_bytes(store_of(dq)));

	work_spend(dq->d->qs, RP_COST_ITEM + rp_cost_copy(checked_bytes));
	rp_list_unlink(&deferred->link);
	dq->d->qs->allocator.input = deferred->buffer;
	/* The stream can no longer be reset for this frame, so only the session ends. */
	if (!handle_frame(dq, deferred->node, frame)) {
		QUEUE_LOG(dq, RP_LOG_WARNING,
			"dropped a damaged frame from node %s, whose data is sent again; if this repeats, check the network and the memory of both hosts",
			RP_NODE_TEXT(deferred->node));
		durable_send(dq, deferred->node,
			(struct durable_frame){DURABLE_REFUSE, .session = frame->session});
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

/* Keeps a frame, which has been read from `bytes`, for inbox_resume(). */
static void defer(struct durable_queue *dq, uint64_t node, const struct durable_frame *frame,
	struct rp_span bytes)
{
	struct rp_durable *d = dq->d;
	struct deferred_frame *deferred = memory_alloc(transit_memory_of(dq), sizeof(*deferred));

	*deferred = (struct deferred_frame){.node = node, .frame = *frame};
	deferred->buffer = rp_buffer_share(/* pool= */ NULL, d->qs->allocator.input, &bytes);
	deferred->frame.rest.data = bytes.data + bytes.length - frame->rest.length;
	memory_charge(transit_memory_of(dq), deferred->buffer->size);
	d->kept_bytes += deferred->buffer->size;
	rp_list_push_back(&dq->deferred, &deferred->link);
	if (is_overloaded(d))
		inbox_resume(dq);
}

/* Answers a frame about a queue that this node does not know as durable. `q` may be NULL. */
static void answer_without_record(struct rp_queues *qs, const struct queue *q,
	const struct frame *received, const struct durable_frame *frame)
{
	struct durable_frame answer = {.uid = frame->uid, .session = frame->session};

	/* Only these two frames have a sender that waits. */
	if (frame->type == DURABLE_OPEN) {
		answer.type = DURABLE_REFUSE;
		answer.refuse = (struct durable_refuse){.is_brief = true};
	} else if (frame->type == DURABLE_PROBE) {
		answer.type = DURABLE_STATUS;
		answer.status = (struct durable_status){.flags = q ? election_memory_flag(q) : 0};
	} else {
		return;
	}
	durable_send_named(qs, received->node, received->name, &answer);
}

bool inbox_on_frame(struct rp_queues *qs, struct queue *q, const struct frame *received)
{
	const struct rp_span bytes = received->rest;
	struct durable_queue *dq = q ? q->durable : NULL;
	struct durable_frame frame;

	if (!durable_frame_read(&frame, bytes))
		return false;
	/* The zone rules keep the sender from this queue, so its frame is ignored. */
	if (q && queue_isolated(qs, q, received->node))
		return true;
	/* The sender of a probe without a uid wants to create the record. */
	if (q && frame.type == DURABLE_PROBE && frame.uid == 0)
		election_expect_record(qs, q);
	if (!dq) {
		answer_without_record(qs, q, received, &frame);
		return true;
	}
	/* A frame must not overtake the deferred ones. */
	if (rp_list_empty(&dq->deferred)) {
		bool is_ready = advance_checksum(dq, &frame, qs->allocator.input);

		if (is_ready)
			return handle_frame(dq, received->node, &frame);
	}
	defer(dq, received->node, &frame, bytes);
	return true;
}

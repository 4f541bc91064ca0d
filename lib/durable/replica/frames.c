/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Sends the frames of durable queues. See frames.h.
 */

#include <durable/replica/durable_queue.h>

/* The type and struct frame_durable. */
#define HEAD_BYTES (1 + sizeof(struct frame_durable))

/* Writes the start of a frame at `out`, and returns the address of the rest. */
static uint8_t *head_write(const struct durable_queue *dq, uint8_t *out,
	enum durable_frame_type type, struct frame_durable frame)
{
	if (frame.uid == 0)
		frame.uid = dq->record.uid;
	if (frame.epoch == 0)
		frame.epoch = dq->record.epoch;
	if (node_is_leaving(dq))
		frame.flags |= FLAG_DRAINING;
	out[0] = (uint8_t)type;
	memcpy(out + 1, &frame, sizeof(frame));
	return out + HEAD_BYTES;
}

void *durable_send(struct durable_queue *dq, uint64_t node, enum durable_frame_type type,
	struct frame_durable frame, size_t extra)
{
	uint8_t *out = frame_send_raw(dq->d->qs, node, queue_hash(dq->q), FRAME_DURABLE, 0,
		queue_name(dq->q), HEAD_BYTES + extra);

	return head_write(dq, out, type, frame);
}

void durable_send_body(struct durable_queue *dq, uint64_t node, enum durable_frame_type type,
	struct frame_durable frame, struct rp_span body)
{
	uint8_t *out = durable_send(dq, node, type, frame, body.length);

	rp_span_write(out, body);
}

void *durable_send_large(struct durable_queue *dq, uint64_t node, enum durable_frame_type type,
	struct frame_durable frame, size_t extra, const struct large_change *large)
{
	uint8_t *out = frame_send_shared(dq->d->qs, node, queue_hash(dq->q), FRAME_DURABLE, 0,
		queue_name(dq->q), HEAD_BYTES + extra + sizeof(large->head), large->buffer,
		large->message);

	out = head_write(dq, out, type, frame);
	memcpy(out + extra, &large->head, sizeof(large->head));
	return out;
}

/* SPDX-License-Identifier: Apache-2.0 */

/* Reads and sends the frames of durable queues. See frames.h. */

#include <durable/replica/durable_queue.h>

/* The position of the union in struct durable_frame. */
#define FIXED_AT offsetof(struct durable_frame, open)

static const uint8_t fixed_bytes[] = {
#define DURABLE_FRAME(name, number, version, type, ...) [number] = sizeof(struct type),
#include <durable/replica/frames.def>
#undef DURABLE_FRAME
};

static const uint8_t versions[] = {
#define DURABLE_FRAME(name, number, version, ...) [number] = version,
#include <durable/replica/frames.def>
#undef DURABLE_FRAME
};

static bool fields_are_valid(const struct durable_frame *frame)
{
	if (frame->type == DURABLE_OPEN || frame->type == DURABLE_CLOSE)
		return frame->session != 0;
	if (frame->type == DURABLE_FETCH)
		return frame->fetch.range.space < SPACE_COUNT;
	if (frame->type == DURABLE_ITEMS)
		return frame->items.left.space < SPACE_COUNT;
	return true;
}

bool durable_frame_read(struct durable_frame *frame, struct rp_span bytes)
{
	const struct durable_head *head = span_take(&bytes, sizeof(*head));
	const void *fixed;

	if (!head || head->type >= RP_ARRAY_SIZE(fixed_bytes))
		return false;
	fixed = span_take(&bytes, head->fixed_bytes);
	if (!fixed)
		return false;
	*frame = (struct durable_frame){
		head->type, head->epoch, head->uid, head->session, .rest = bytes};
	rp_fixed_read(
		(uint8_t *)frame + FIXED_AT, fixed_bytes[head->type], fixed, head->fixed_bytes);
	return fields_are_valid(frame);
}

static size_t encoded_bytes(const struct durable_frame *frame)
{
	return sizeof(struct durable_head) + fixed_bytes[frame->type] + frame->rest.length;
}

static void encode(uint8_t *out, const struct durable_frame *frame)
{
	const struct durable_head head = {
		frame->type, fixed_bytes[frame->type], frame->epoch, frame->uid, frame->session};

	out = rp_span_write(out, BYTES_OF(head));
	memcpy(out, (const uint8_t *)frame + FIXED_AT, head.fixed_bytes);
	rp_grown_fill(out, head.fixed_bytes);
	rp_span_write(out + head.fixed_bytes, frame->rest);
}

static void complete_from_record(const struct durable_queue *dq, struct durable_frame *frame)
{
	if (frame->uid == 0)
		frame->uid = dq->record.uid;
	if (frame->epoch == 0)
		frame->epoch = dq->record.epoch;
}

void durable_send_named(
	struct rp_queues *qs, uint64_t node, struct rp_span name, const struct durable_frame *frame)
{
	uint32_t hash = rp_queue_hash(name.data, name.length);
	uint8_t *out;

	if (!frame_passes_gate(qs, node, hash, versions[frame->type]))
		return;
	out = frame_send_raw(qs, node, hash, FRAME_DURABLE, 0, name, encoded_bytes(frame));
	encode(out, frame);
}

void durable_send(struct durable_queue *dq, uint64_t node, struct durable_frame frame)
{
	complete_from_record(dq, &frame);
	durable_send_named(dq->d->qs, node, queue_name(dq->q), &frame);
}

void durable_send_large(struct durable_queue *dq, uint64_t node, struct durable_frame frame,
	const struct large_change *large)
{
	uint8_t *out;

	if (!frame_passes_gate(dq->d->qs, node, queue_hash(dq->q), versions[frame.type]))
		return;
	complete_from_record(dq, &frame);
	frame.rest = BYTES_OF(large->head);
	out = frame_send_shared(dq->d->qs, node, queue_hash(dq->q), FRAME_DURABLE, 0,
		queue_name(dq->q), encoded_bytes(&frame), large->buffer, large->message);
	encode(out, &frame);
}

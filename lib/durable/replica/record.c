/* SPDX-License-Identifier: Apache-2.0 */

/* The record of a durable queue, and the frames that nodes send about the queue. */

#include <durable/durable_priv.h>

bool rp_durable_record_read(struct rp_span bytes, struct rp_durable_record *r)
{
	*r = (struct rp_durable_record){0};
	if (bytes.length != sizeof(*r) && bytes.length != sizeof(*r) - sizeof(r->move))
		return false;
	memcpy(r, bytes.data, bytes.length);
	return r->version && r->dispatcher && r->epoch <= RP_EPOCH_MAX &&
	       r->count <= RP_DURABLE_COPIES_MAX && r->storage.durability >= RP_QUEUE_REPLICATED &&
	       r->storage.durability <= RP_QUEUE_DISK && r->storage.min_copies > 0 &&
	       r->storage.copies <= RP_DURABLE_COPIES_MAX;
}

bool record_has(const struct rp_durable_record *r, uint64_t node, uint64_t incarnation)
{
	for (unsigned i = 0; i < r->count; i++) {
		if (r->copy_set[i].node == node)
			return !incarnation || r->copy_set[i].incarnation == incarnation;
	}
	return false;
}

/* A replicated queue has at least two copies. */
bool rp_durable_record_is_memory(const struct rp_durable_record *r)
{
	return r->storage.durability == RP_QUEUE_REPLICATED && r->storage.copies == 1;
}

bool record_has_own_copy(const struct durable_queue *dq)
{
	const struct copy *copy = dq->copy;

	return copy && copy->incarnation && copy->by_uid.key == dq->record.uid &&
	       record_has(&dq->record, self_of(dq), copy->incarnation);
}

struct rp_queue_storage record_wanted(const struct durable_queue *dq)
{
	const struct rp_queue_policy *p = queue_policy(dq->d->qs, dq->q);
	struct rp_queue_storage s = dq->record.storage;

	s.durability = p->durability;
	if (s.durability) {
		s.copies = (uint8_t)rp_queue_policy_copies(p, dq->d->settings.node_count);
		s.min_copies = p->min_copies ?: s.copies / 2 + 1;
	}
	return s;
}

void record_propose(struct durable_queue *dq, struct rp_durable_record *next)
{
	if (next)
		next->version = random_id(dq->d);
	dq->propose_ns = now_of(dq) + PROPOSAL_RETRY_NS;
	queue_wake_by(dq->d->qs, dq->q, dq->propose_ns);
	dq->d->ops->swap(dq->d->ctx, queue_name(dq->q), dq->record.version, next);
}

/* Writes the start of a frame at `out`, and returns the address of the rest. */
static void *head_write(const struct durable_queue *dq, uint8_t *out, enum durable_frame_type type,
	struct frame_durable frame)
{
	frame.uid = frame.uid ?: dq->record.uid;
	frame.epoch = frame.epoch ?: dq->record.epoch;
	if (dq->d->qs->mode != RP_QUEUES_SERVING)
		frame.flags |= FLAG_DRAINING;
	out[0] = (uint8_t)type;
	memcpy(out + 1, &frame, sizeof(frame));
	return out + 1 + sizeof(frame);
}

void *durable_send(struct durable_queue *dq, uint64_t node, enum durable_frame_type type,
	struct frame_durable frame, size_t extra)
{
	uint8_t *out = frame_send_raw(dq->d->qs, node, queue_hash(dq->q), FRAME_DURABLE, 0,
		queue_name(dq->q), 1 + sizeof(frame) + extra);

	return head_write(dq, out, type, frame);
}

void *durable_send_large(struct durable_queue *dq, uint64_t node, enum durable_frame_type type,
	struct frame_durable frame, size_t extra, const struct large_change *c)
{
	uint8_t *out = frame_send_shared(dq->d->qs, node, queue_hash(dq->q), FRAME_DURABLE, 0,
		queue_name(dq->q), 1 + sizeof(frame) + extra + sizeof(c->head), c->buffer,
		c->message);

	out = head_write(dq, out, type, frame);
	memcpy(out + extra, &c->head, sizeof(c->head));
	return out;
}

/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The target's side of a transfer, which answers an offer, builds up the copy and takes the grant.
 * See follower_priv.h.
 */

#include <queue/consumer/rate.h>
#include <queue/dispatch/dispatcher.h>
#include <queue/journal.h>
#include <queue/relay/ownership.h>
#include <queue/transfer/follower_priv.h>
#include <queue/transfer/replica.h>
#include <queue/transfer/stage_priv.h>
#include <queue/transfer/transfer_priv.h>

/* Gives up to `bytes` of the reservation back, because the copy now uses that memory. */
static void follower_unreserve(struct rp_queues *qs, struct follower *follower, uint64_t bytes)
{
	bytes = RP_MIN(bytes, follower->reserved_bytes);
	follower->reserved_bytes -= bytes;
	memory_charge(follower->state->memory, -(int64_t)bytes);
}

/* Frees a queue's follower, and returns the follower's state. */
static struct state *follower_take(struct rp_queues *qs, struct queue *q)
{
	struct follower *follower = q->roles->incoming;
	struct state *s = follower->state;

	follower_unreserve(qs, follower, UINT64_MAX);
	rp_hmap_remove(&qs->followers, &follower->by_id);
	memory_free(&q->roles->memory, follower, sizeof(*follower));
	q->roles->incoming = NULL;
	queue_wake(qs, q);
	return s;
}

void follower_drop(struct rp_queues *qs, struct queue *q)
{
	struct state *s;

	if (!q->roles->incoming)
		return;
	s = follower_take(qs, q);
	transfer_discard_state(qs, s);
}

/* Returns true if this node could become the queue's dispatcher at `epoch`. */
static bool may_inherit(const struct queue *q, uint32_t epoch)
{
	if (queue_is_durable(q) || q->ownership == OWNERSHIP_LOCAL)
		return false;
	return q->epoch <= epoch && epoch <= RP_EPOCH_MAX;
}

/* Returns true if an offer repeats a grant that may have been lost. */
static bool is_regrant(const struct frame_offer *offer)
{
	return offer->incarnation != 0;
}

/* Returns true if nothing but a lack of memory can keep this node from accepting an offer. */
static bool may_follow(const struct rp_queues *qs, const struct queue *q, const struct frame *f)
{
	const struct follower *follower = q->roles->incoming;
	const struct frame_offer *offer = f->fixed;

	if (!may_inherit(q, offer->epoch) || queue_isolated(qs, q, f->node))
		return false;
	if (!queue_may_live_on(qs, q, qs->config.node))
		return false;
	if (!is_regrant(offer))
		return qs->mode == RP_QUEUES_SERVING && qs->online;
	/* Only the follower that the grant was made for is sure that the state was never served. */
	return follower && follower->by_id.key == f->to && offer->incarnation == qs->incarnation;
}

/* Returns true if this node has the memory for an offer. */
static bool offer_fits(const struct queue *q, const struct frame_offer *offer)
{
	if (offer->is_last_resort)
		return memory_fits_node(&q->roles->memory, offer->bytes, MEMORY_PROGRESS);
	return memory_fits(&q->roles->memory, offer->bytes, MEMORY_NEW_WORK);
}

void follower_send_refusal(struct rp_queues *qs, uint32_t hash, const struct frame *f)
{
	struct frame_refuse *out = frame_send_raw(
		qs, f->node, hash, FRAME_REFUSE, f->to, (struct rp_span){0}, sizeof(*out));

	*out = (struct frame_refuse){0};
}

/* Sends the FRAME_REFUSE for an offer that does not fit. */
static void send_shortage(struct rp_queues *qs, const struct queue *q, const struct frame *f)
{
	uint64_t free_bytes = memory_space_bytes(&q->roles->memory);
	struct frame_refuse *out = frame_send(qs, q, f->node, FRAME_REFUSE, f->to, sizeof(*out));

	*out = (struct frame_refuse){.free_bytes = free_bytes, .lacks_memory = true};
}

void follower_answer_offer(struct rp_queues *qs, struct queue *q, const struct frame *f)
{
	const struct frame_offer *offer = f->fixed;
	uint64_t reserved_bytes = 0;
	struct follower *follower;

	/* The grant has arrived, and only its confirmation was lost. */
	if (q->installed == f->to) {
		transfer_send_signal(qs, queue_hash(q), f->node, FRAME_GRANTED, f->to);
		return;
	}
	if (!may_follow(qs, q, f)) {
		follower_send_refusal(qs, queue_hash(q), f);
		return;
	}
	/* A new offer replaces the copy of any earlier one. */
	follower_drop(qs, q);
	if (q->is_inbox)
		queue_set_user(qs, q, f->rest);
	/*
	 * After a grant, the source can no longer serve the queue, so memory is no reason
	 * to refuse.
	 */
	if (!is_regrant(offer)) {
		if (!offer_fits(q, offer)) {
			send_shortage(qs, q, f);
			return;
		}
		reserved_bytes = offer->bytes;
	}
	follower = memory_alloc(&q->roles->memory, sizeof(*follower));
	*follower = (struct follower){
		.node = f->node, .received_ns = qs->now_ns, .reserved_bytes = reserved_bytes};
	q->roles->incoming = follower;
	follower->state = state_new(qs, q, PHASE_FROZEN);
	/* The reservation counts as used memory, so that nothing else takes the space. */
	memory_charge(&q->roles->memory, (int64_t)reserved_bytes);
	rp_hmap_add(&qs->followers, &follower->by_id, f->to);
	transfer_send_accept(qs, q, f);
}

/* Returns true if this node may serve its follower's state as a grant describes. */
static bool grant_fits(const struct queue *q, const struct frame_grant *grant)
{
	if (!may_inherit(q, grant->epoch))
		return false;
	return grant->next_id > q->roles->incoming->state->last_id &&
	       id_fits_epoch(grant->next_id, grant->epoch);
}

/* Starts to serve the follower's state, for a FRAME_GRANT that fits. The follower is freed. */
static void follower_promote(struct rp_queues *qs, struct queue *q, const struct frame *f)
{
	const struct frame_grant *grant = f->fixed;
	const struct frame_owner known = {q->owner, q->epoch};
	struct state *s = follower_take(qs, q);

	q->roles->state = s;
	state_set_phase(s, PHASE_SERVING);
	rate_inherit(s);
	s->pin_node = grant->pin_node;
	q->first_id = grant->first_id;
	q->next_id = grant->next_id;
	/* A repeated offer of this transfer is then confirmed, and not accepted again. */
	q->installed = f->to;
	/* The source may know of a partition that this node has yet to notice. */
	qs->inherited_until_ns = qs->now_ns + 2 * qs->config.dead_after_ns;
	ownership_take(qs, q, grant->epoch, grant->pinned);
	/* A rival may have claimed the same epoch, and still wins if its node id is higher. */
	ownership_learn(qs, q, known.epoch, known.node);
	COUNT(qs, q, transfers_in, 1);
	/* The policy may ask for a durable queue, which is up to lib/durable. */
	if (s->asks_journal)
		qs->journal->on_policy(s);
}

/* Drops a queue's follower because of a frame from the source, and notifies the source. */
static void follower_refuse(struct rp_queues *qs, struct queue *q, const struct frame *f)
{
	follower_drop(qs, q);
	follower_send_refusal(qs, queue_hash(q), f);
}

/*
 * Adds a frame to the copy, and turns as much of the reservation into use. May free the follower.
 */
static void follower_apply(struct rp_queues *qs, struct follower *follower, const struct frame *f)
{
	struct queue *q = follower->state->queue;
	const struct memory *memory = &q->roles->memory;
	uint64_t before_bytes = memory->used_bytes;
	bool is_applied = false;

	/* A source may send more than it has offered, but must not exhaust the memory. */
	if (!memory_is_overdrawn(&qs->memory))
		is_applied = replica_apply(follower->state, f);
	if (!is_applied)
		follower_refuse(qs, q, f);
	else if (memory->used_bytes > before_bytes)
		follower_unreserve(qs, follower, memory->used_bytes - before_bytes);
}

void transfer_follower_on_frame(
	struct rp_queues *qs, struct follower *follower, const struct frame *f)
{
	struct queue *q = follower->state->queue;

	follower->received_ns = qs->now_ns;
	transfer_note_progress(qs, qs->now_ns);
	switch (f->type) {
	case FRAME_ABORT:
		follower_drop(qs, q);
		break;
	/* Frames arrive in order, so the copy has all that the source sent before this one. */
	case FRAME_SYNC:
		transfer_send_signal(qs, queue_hash(q), f->node, FRAME_SYNCED, f->to);
		break;
	case FRAME_GRANT:
		if (!grant_fits(q, f->fixed)) {
			follower_refuse(qs, q, f);
			break;
		}
		follower_promote(qs, q, f);
		transfer_send_signal(qs, queue_hash(q), f->node, FRAME_GRANTED, f->to);
		break;
	default:
		follower_apply(qs, follower, f);
		break;
	}
}

void transfer_follower_step(struct rp_queues *qs, struct queue *q)
{
	const struct follower *follower = q->roles->incoming;
	uint64_t since_ns = follower->received_ns;
	uint64_t timeout_ns;

	if (!follower->was_reset)
		since_ns = transfer_silent_since_ns(qs, q, follower->node, since_ns);
	/* The source gives up after dead_after_ns. The follower must outlast the source. */
	timeout_ns = since_ns + 2 * qs->config.dead_after_ns;
	if (qs->now_ns >= timeout_ns)
		follower_drop(qs, q);
	else
		queue_wake_by(qs, q, timeout_ns);
}

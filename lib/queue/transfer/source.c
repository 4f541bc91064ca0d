/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The source's side of a transfer, which offers a queue, stops serving and grants the next epoch.
 * See source_priv.h.
 */

#include <base/util/assert.h>
#include <queue/dispatch/dispatcher.h>
#include <queue/dispatch/fast.h>
#include <queue/relay/ownership.h>
#include <queue/transfer/replica.h>
#include <queue/transfer/source_priv.h>
#include <queue/transfer/stage_priv.h>
#include <queue/transfer/target.h>
#include <queue/transfer/transfer.h>
#include <queue/transfer/transfer_priv.h>

bool transfer_has_stopped(const struct transfer *t)
{
	return t->stage >= TRANSFER_STOPPED;
}

bool transfer_involves_target(const struct transfer *t)
{
	return t->stage != TRANSFER_MERGING && t->stage != TRANSFER_ENDED;
}

struct transfer *copying_transfer(const struct queue *q)
{
	struct transfer *newest;

	if (rp_list_empty(&q->roles->transfers))
		return NULL;
	newest = transfer_of(q->roles->transfers.prev);
	return transfer_has_stopped(newest) ? NULL : newest;
}

bool transfer_is_copying(const struct queue *q)
{
	return copying_transfer(q) != NULL;
}

bool transfer_has_messages(const struct queue *q)
{
	const struct rp_list *n;

	rp_list_foreach (n, &q->roles->transfers) {
		if (transfer_of(n)->stage != TRANSFER_ENDED)
			return true;
	}
	return false;
}

struct transfer *transfer_new(struct rp_queues *qs, struct state *s)
{
	struct transfer *t = transfer_alloc(qs, s);

	RP_ASSERT(!copying_transfer(s->queue));
	rp_list_push_back(&s->queue->roles->transfers, &t->link);
	return t;
}

void transfer_free(struct rp_queues *qs, struct transfer *t)
{
	if (transfer_has_stopped(t))
		state_free(t->state, RP_QUEUE_TRANSFERRED);
	rp_list_remove(&t->link);
	rp_hmap_remove(&qs->transfers, &t->by_id);
	vector_free(&t->queue->roles->memory, &t->merging);
	queue_wake(qs, t->queue);
	memory_free(&t->queue->roles->memory, t, sizeof(*t));
}

void transfer_abort(struct rp_queues *qs, struct transfer *t, uint64_t wait_ns)
{
	struct queue *q = t->queue;

	RP_ASSERT(!transfer_has_stopped(t));
	transfer_send_signal(qs, queue_hash(q), t->to.node, FRAME_ABORT, t->to.id);
	replica_rewind(t->state);
	state_set_phase(t->state, PHASE_SERVING);
	q->roles->transfer_after_ns = qs->now_ns + wait_ns;
	transfer_free(qs, t);
}

void source_send_offer(struct rp_queues *qs, struct transfer *t)
{
	struct queue *q = t->queue;
	const struct rp_span user = rp_span_of(q->is_inbox ? q->roles->tenant->user : "");
	struct frame_offer *out = frame_send_raw(qs, t->to.node, queue_hash(q), FRAME_OFFER,
		t->to.id, queue_name(q), sizeof(*out) + user.length);

	rp_span_write((uint8_t *)(out + 1), user);
	t->offered_bytes = target_needed_bytes(t->state);
	*out = (struct frame_offer){
		.bytes = t->offered_bytes,
		.is_last_resort = t->state->search.is_last_resort,
		.incarnation = t->incarnation,
		.epoch = transfer_has_stopped(t) ? t->grant.epoch : q->epoch + 1,
	};
}

bool source_redirect_consumers(struct state *s, bool all)
{
	struct rp_list_walk *walk = &s->consumers.redirect;
	struct queue *q = s->queue;

	work_allow(s->qs);
	while (rp_list_walk_has_next(walk)) {
		struct frame_owner *out;
		struct consumer *c;

		if (!all) {
			if (!work_is_left(s->qs))
				return false;
			work_spend(s->qs, RP_COST_ITEM);
		}
		c = rp_list_entry(rp_list_walk_next(walk), struct consumer, link);
		if (c->state != CONSUMER_ACTIVE && c->state != CONSUMER_BLOCKED)
			continue;
		/* The consumer keeps its unacked messages, and its node attaches anew. */
		consumer_suspect(c);
		out = frame_send(s->qs, q, c->node, FRAME_MOVED, c->attach_id, sizeof(*out));
		*out = (struct frame_owner){q->owner, q->epoch};
	}
	return true;
}

void source_send_grant(struct rp_queues *qs, struct transfer *t)
{
	bool has_begun_sending = t->to.desc_id != 0;
	struct frame_grant *out;
	bool is_done;

	t->progress_ns = qs->now_ns;
	if (!has_begun_sending) {
		is_done = source_redirect_consumers(t->state, /* all= */ false);
		if (!is_done) {
			queue_wake(qs, t->queue);
			return;
		}
	}
	is_done = replica_send_delivery_state(t->state, &t->to);
	if (!is_done)
		return;
	transfer_set_stage(t, TRANSFER_GRANTING);
	out = frame_send(qs, t->queue, t->to.node, FRAME_GRANT, t->to.id, sizeof(*out));
	*out = t->grant;
}

void grant_start(struct rp_queues *qs, struct transfer *t)
{
	transfer_set_stage(t, TRANSFER_STOPPED);
	t->to = (struct replica){.node = t->to.node, .id = t->to.id};
	replica_send_changes(t->state, &t->to, /* all= */ true);
	source_send_grant(qs, t);
}

void source_retire(struct rp_queues *qs, struct queue *q)
{
	struct state *s = queue_state(q);

	if (s->clearing)
		clearing_end(s, RP_Q_NOT_HOLDER);
	state_set_phase(s, PHASE_FROZEN);
	rp_list_walk_start(&s->consumers.redirect, &s->consumers.all);
	q->roles->state = NULL;
	ownership_yield(qs, q);
}

void source_stop_and_grant(struct rp_queues *qs, struct transfer *t)
{
	struct queue *q = t->queue;
	struct state *s = t->state;

	t->grant.epoch = epoch_after(qs, q->epoch);
	if (t->grant.epoch == 0) {
		/* The epochs are used up. */
		transfer_abort(qs, t, REFUSED_NS);
		return;
	}
	t->grant.first_id = q->first_id;
	t->grant.next_id = q->next_id;
	/* The request of a third node travels with the queue. */
	t->grant.pin_node = s->pin_node == t->to.node ? 0 : s->pin_node;
	ownership_learn(qs, q, t->grant.epoch, t->to.node);
	source_retire(qs, q);
	grant_start(qs, t);
	COUNT(qs, q, transfers_out, 1);
}

/* SPDX-License-Identifier: Apache-2.0 */

/* The stages of a transfer, and the signals between its two sides. See stage_priv.h. */

#include <base/util/assert.h>
#include <queue/dispatch/dispatcher.h>
#include <queue/transfer/stage_priv.h>
#include <queue/transfer/transfer_priv.h>

/* The stages that may follow each stage. A new transfer is offered. An abort frees the transfer. */
static const bool transfer_transitions[TRANSFER_STAGE_COUNT][TRANSFER_STAGE_COUNT] = {
	[TRANSFER_OFFERED][TRANSFER_COPYING] = true,
	[TRANSFER_OFFERED][TRANSFER_MERGING] = true, /* The transfer exists only for the merge. */
	[TRANSFER_OFFERED][TRANSFER_ENDED] = true,   /* The transfer exists only to free a state. */
	[TRANSFER_COPYING][TRANSFER_SYNCING] = true,
	[TRANSFER_SYNCING][TRANSFER_SYNCED] = true,
	[TRANSFER_SYNCED][TRANSFER_STOPPED] = true,
	[TRANSFER_STOPPED][TRANSFER_GRANTING] = true,
	[TRANSFER_STOPPED][TRANSFER_REGRANT] = true,
	[TRANSFER_STOPPED][TRANSFER_MERGING] = true,
	[TRANSFER_STOPPED][TRANSFER_ENDED] = true,
	[TRANSFER_GRANTING][TRANSFER_STOPPED] =
		true, /* The target has accepted a repeated offer. */
	[TRANSFER_GRANTING][TRANSFER_REGRANT] = true,
	[TRANSFER_GRANTING][TRANSFER_MERGING] = true,
	[TRANSFER_GRANTING][TRANSFER_ENDED] = true,
	[TRANSFER_REGRANT][TRANSFER_GRANTING] = true,
	[TRANSFER_REGRANT][TRANSFER_REGRANT] = true,
	[TRANSFER_REGRANT][TRANSFER_MERGING] = true,
	[TRANSFER_REGRANT][TRANSFER_ENDED] = true,
	[TRANSFER_MERGING][TRANSFER_ENDED] = true,
};

void transfer_set_stage(struct transfer *t, enum transfer_stage stage)
{
	RP_ASSERT(transfer_transitions[t->stage][stage]);
	t->stage = stage;
}

struct transfer *transfer_of(const struct rp_list *n)
{
	return rp_list_entry(n, struct transfer, link);
}

void transfer_send_signal(
	struct rp_queues *qs, uint32_t hash, uint64_t node, enum frame_type type, uint64_t id)
{
	frame_send_raw(qs, node, hash, type, id, (struct rp_span){0}, 0);
}

void transfer_send_accept(struct rp_queues *qs, const struct queue *q, const struct frame *f)
{
	struct frame_accept *out = frame_send(qs, q, f->node, FRAME_ACCEPT, f->to, sizeof(*out));

	*out = (struct frame_accept){.incarnation = qs->incarnation};
}

void transfer_note_progress(struct rp_queues *qs, uint64_t at_ns)
{
	qs->transfer_progress_ns = RP_MAX(qs->transfer_progress_ns, at_ns);
}

uint64_t transfer_silent_since_ns(
	struct rp_queues *qs, const struct queue *q, uint64_t node, uint64_t progress_ns)
{
	uint64_t since_ns = queue_silent_since_ns(qs, q, node, progress_ns);

	if (since_ns > progress_ns)
		transfer_note_progress(qs, since_ns);
	return since_ns;
}

struct transfer *transfer_alloc(struct rp_queues *qs, struct state *s)
{
	struct queue *q = s->queue;
	struct transfer *t = memory_alloc(&q->roles->memory, sizeof(*t));

	*t = (struct transfer){.queue = q, .stage = TRANSFER_OFFERED, .progress_ns = qs->now_ns};
	t->state = s;
	t->to.id = next_serial(qs);
	rp_hmap_add(&qs->transfers, &t->by_id, t->to.id);
	return t;
}

void transfer_discard_state(struct rp_queues *qs, struct state *s)
{
	struct transfer *t;
	bool is_done;

	/* A state that is not served may have missed a new catalog. */
	s->policy = queue_policy(qs, s->queue);
	is_done = state_dismantle(s, RP_QUEUE_TRANSFERRED);
	if (is_done) {
		state_free(s, RP_QUEUE_TRANSFERRED);
		return;
	}
	t = transfer_alloc(qs, s);
	transfer_set_stage(t, TRANSFER_ENDED);
	/* The last place on the list is for the transfer of the served state. */
	rp_list_push_front(&s->queue->roles->transfers, &t->link);
	queue_wake(qs, s->queue);
}

/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Moves the queues and the consumers of a draining node away, and tells when that is done.
 */

#include <base/util/log.h>
#include <queue/backlog/backlog.h>
#include <queue/consumer/consumer.h>
#include <queue/dispatch/lifecycle.h>
#include <queue/dispatch/reply_stream.h>
#include <queue/relay/ownership.h>
#include <queue/relay/subscriber.h>
#include <queue/transfer/target.h>
#include <queue/transfer/transfer.h>

#include "drain_priv.h"
#include "lookup_priv.h"
#include "step_priv.h"

/* The clients that one call of rp_queues_is_handing_over() examines. */
#define AWAITED_CLIENTS 256
#define DRAIN_RETRY_NS (100 * RP_NS_PER_MS)

/* Returns true if a local queue has nothing that would be lost with the state. */
static bool has_no_work(const struct queue *q)
{
	const struct state *s = queue_state(q);

	if (!rp_list_empty(&q->roles->transfers))
		return false;
	if (!s)
		return true;
	return s->backlog.log.live == 0 && !s->clearing && !replies_are_running(s);
}

/*
 * Evicts the consumers of a draining node whose queue has left. A queue that the zone policy keeps
 * on the node serves its consumers until the queue is empty, and then ends. A node without peers
 * keeps serving.
 */
static void drain_finish_queue(struct rp_queues *qs, struct queue *q)
{
	bool is_local_memory_queue = q->ownership == OWNERSHIP_LOCAL && !q->durable;

	if (is_local_memory_queue && has_no_work(q) && transfer_has_peer(qs)) {
		if (queue_has_state(q))
			state_free(queue_state(q), RP_QUEUE_ABANDONED);
		q->roles->state = NULL;
		ownership_release(qs, q);
	}
	if (q->ownership != OWNERSHIP_LOCAL)
		subscriber_evict(qs, q, /* all= */ true);
}

/* Counts a local queue of a draining node, which may be one that fits on no peer. */
static void drain_count(struct rp_queues *qs, const struct queue *q)
{
	const struct state *s = queue_state(q);

	/* A queue that stays must not keep the unused queues from being woken. */
	if (s && s->search.failure.node != 0 && !q->durable)
		target_note_misfit(
			&qs->drain.found, q, s->search.failure.node, s->search.failure.free_bytes);
	else
		qs->drain.local_count++;
}

void drain_report_misfits(struct rp_queues *qs)
{
	char text[RP_QUEUE_MISFIT_TEXT_BYTES];

	if (qs->drain.found.count > 0 && qs->drain.misfit.count == 0) {
		rp_queue_misfit_text(&qs->drain.found, text);
		RP_LOG(RP_LOG_QUEUE, RP_LOG_WARNING, "%s", text);
	}
	qs->drain.misfit = qs->drain.found;
}

void drain_visit(struct rp_queues *qs, struct queue *q)
{
	if (!qs->drain.finds_movable)
		qs->drain.finds_movable = transfer_is_movable(qs, q);
	if (qs->drain.is_final) {
		drain_finish_queue(qs, q);
	} else if (q->ownership == OWNERSHIP_LOCAL) {
		/* The step of a local queue starts the transfer. */
		drain_count(qs, q);
		queue_wake(qs, q);
	} else {
		subscriber_evict(qs, q, /* all= */ false);
	}
}

void drain_unused(struct rp_queues *qs)
{
	unsigned local_count = qs->drain.local_count;
	struct rp_list *n, *next;

	if (qs->drain.is_final) {
		/* The unused queues end at once, without their usual idle time. */
		if (transfer_has_peer(qs) && qs->local_count > 0) {
			expire_list(qs, &qs->dormant, 0);
			expire_list(qs, &qs->idle, 0);
		}
		return;
	}
	/* Unused local queues have to move too, but only while few others are awake. */
	rp_list_foreach_safe (n, next, &qs->idle) {
		if (queue_of(n)->ownership != OWNERSHIP_LOCAL)
			continue;
		if (local_count < SWEEP_QUEUES)
			queue_wake(qs, queue_of(n));
		local_count++;
	}
	for (; local_count < SWEEP_QUEUES && !rp_list_empty(&qs->dormant); local_count++)
		queue_wake(qs, queue_of(qs->dormant.next));
	/* Further queues may be waiting. */
	if (local_count >= SWEEP_QUEUES)
		queue_timer_by(qs, &qs->sweep, qs->now_ns + DRAIN_RETRY_NS / 10);
}

void drain_step(struct rp_queues *qs)
{
	queue_timer_by(qs, &qs->sweep, qs->now_ns + DRAIN_RETRY_NS);
	if (qs->drain.is_open)
		return;
	qs->drain.is_open = true;
	qs->has_walks = true;
	qs->drain.is_final = !transfer_has_movable(qs, /* willing= */ false);
	qs->drain.finds_movable = false;
	qs->drain.local_count = 0;
	qs->drain.found = (struct rp_queue_misfit){0};
	rp_list_walk_start(&qs->drain.walk, &qs->active);
}

/* Returns true if a consumer is a connected client of this node that a drain has to wait for. */
static bool consumer_delays_drain(const struct rp_queues *qs, const struct consumer *c)
{
	if (c->drain == DRAIN_EVICTS || c->node != qs->config.node)
		return false;
	if (c->state != CONSUMER_ACTIVE && c->state != CONSUMER_BLOCKED)
		return false;
	return consumer_has_jobs(c);
}

/*
 * Returns true if the client at a place on rp_queues.awaited.all has a job, or has yet to be sent
 * away by another node.
 */
static bool client_delays_drain(const struct rp_queues *qs, const struct rp_list *link)
{
	const uint8_t *uuid;
	const struct queue *q = subscriber_awaited(link, &uuid);
	const struct consumer *c;

	if (q->ownership != OWNERSHIP_LOCAL)
		return true;
	if (!queue_has_state(q))
		return false;
	c = consumer_find(queue_state(q), uuid);
	return c && consumer_delays_drain(qs, c);
}

/*
 * Examines some of the clients that cannot fail over. Returns true until all such clients in a row
 * have been found not to delay the drain.
 */
static bool may_await_client(struct rp_queues *qs)
{
	for (unsigned i = 0; i < AWAITED_CLIENTS && i < qs->awaited.count; i++) {
		struct rp_list *first = qs->awaited.all.next;

		if (client_delays_drain(qs, first)) {
			qs->awaited.idle_streak = 0;
			return true;
		}
		rp_list_remove(first);
		rp_list_push_back(&qs->awaited.all, first);
		if (qs->awaited.idle_streak < qs->awaited.count)
			qs->awaited.idle_streak++;
	}
	if (qs->awaited.idle_streak >= qs->awaited.count)
		return false;
	qs->has_walks = true;
	return true;
}

/* Returns true if a queue or a command has yet to reach another node. */
static bool has_work_to_pass_on(const struct rp_queues *qs)
{
	/* A queue that is being transferred to this node has to be passed on in turn. */
	if (qs->transfers.count > 0 || qs->followers.count > 0)
		return true;
	/* The probe of a paused job stays pending for as long as the requester likes. */
	if (qs->pending_count > qs->throttled_count)
		return true;
	return transfer_has_movable(qs, /* willing= */ true);
}

bool rp_queues_is_handing_over(struct rp_queues *qs)
{
	if (has_work_to_pass_on(qs)) {
		/* That work may affect the clients that have been examined. */
		qs->awaited.idle_streak = 0;
		return true;
	}
	if (qs->mode == RP_QUEUES_SERVING)
		return false;
	return may_await_client(qs);
}

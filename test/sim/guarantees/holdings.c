/* SPDX-License-Identifier: Apache-2.0 */

/* The tasks that a dispatcher has assigned to a worker. See holdings.h. */

#include <queue/state.h>

#include "holdings.h"

static const struct consumer *find_active(
	const struct rp_queues *qs, struct rp_span name, const uint8_t uuid[RP_UUID_BYTES])
{
	const struct queue *q = directory_find(qs, name, rp_queue_hash(name.data, name.length));
	const struct consumer *c;

	if (!q || !q->roles || !q->roles->state || !state_is_served(q->roles->state))
		return NULL;
	c = consumer_find(q->roles->state, uuid);
	return c && c->state == CONSUMER_ACTIVE ? c : NULL;
}

bool holdings_are_empty(
	const struct rp_queues *qs, struct rp_span name, const uint8_t uuid[RP_UUID_BYTES])
{
	const struct consumer *c = find_active(qs, name, uuid);

	return c && c->unacked == 0 && c->kept.count == 0;
}

void holdings_list(const struct rp_queues *qs, struct rp_span name,
	const uint8_t uuid[RP_UUID_BYTES], holding_fn *fn, void *ctx)
{
	const struct consumer *c = find_active(qs, name, uuid);
	struct rp_list *n;

	if (!c)
		return;
	rp_list_foreach (n, &c->runs) {
		const struct run *run = run_of(n);

		if (run->kind == RUN_ENTRY && entry_task(run_entry(run)))
			fn(ctx, run->first_id, run->first_event);
	}
}

void holdings_list_parked(
	const struct rp_queues *qs, struct rp_span name, void (*fn)(struct rp_span key))
{
	const struct queue *q = directory_find(qs, name, rp_queue_hash(name.data, name.length));
	struct log *log = &q->roles->state->backlog.log;
	struct log_ref r;

	for (bool more = log_seek(log, 0, &r); more; more = log_next(log, &r)) {
		if (message_is_parked(&r) && r.segment->data)
			fn(log_summary(&r).key);
	}
}

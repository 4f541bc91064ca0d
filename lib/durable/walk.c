/* SPDX-License-Identifier: Apache-2.0 */

/* The walks over the durable queues of a shard. See walk.h. */

#include <durable/walk.h>

/* The parts of an idle queue are in no cache, so a visit takes longer than a microsecond. */
#define VISIT_COST (INT64_C(8) * RP_COST_ITEM)
/* A recurring walk pauses for a second for each this many queues, which bounds its CPU time. */
#define QUEUES_PER_PAUSE 20000

/* Ends the first walk, and points the cursor to the first queue for the next walk. */
static void end_first_walk(struct rp_durable *d)
{
	struct rp_durable_walk *walk = rp_list_entry(d->walks.next, struct rp_durable_walk, link);

	rp_list_unlink(&walk->link);
	rp_list_walk_start(&d->cursor, &d->queues);
	walk->done(walk);
}

bool walks_step(struct rp_durable *d)
{
	int64_t work_left = work_budget(d->qs);

	while (!rp_list_empty(&d->walks)) {
		struct rp_durable_walk *walk =
			rp_list_entry(d->walks.next, struct rp_durable_walk, link);

		if (!rp_list_walk_has_next(&d->cursor)) {
			end_first_walk(d);
			continue;
		}
		if (work_left <= 0)
			return true;
		walk->visit(walk, durable_queue_of(rp_list_walk_next(&d->cursor)));
		work_left -= VISIT_COST;
	}
	return false;
}

void rp_durable_walk_start(struct rp_durable *d, struct rp_durable_walk *walk, uint64_t now_ns)
{
	bool is_first = rp_list_empty(&d->walks);

	d->qs->now_ns = now_ns;
	rp_list_push_back(&d->walks, &walk->link);
	if (!is_first)
		return;
	rp_list_walk_start(&d->cursor, &d->queues);
	walks_step(d);
}

void walk_repeat(struct rp_durable *d, struct recurring_walk *recurring,
	void (*visit)(struct rp_durable_walk *walk, struct durable_queue *dq),
	void (*done)(struct rp_durable_walk *walk))
{
	uint64_t now_ns = d->qs->now_ns;

	if (!rp_list_empty(&recurring->walk.link) || now_ns < recurring->next_ns)
		return;
	recurring->next_ns = now_ns + d->queue_count / QUEUES_PER_PAUSE * RP_NS_PER_S;
	recurring->walk = (struct rp_durable_walk){.visit = visit, .done = done};
	rp_durable_walk_start(d, &recurring->walk, now_ns);
}

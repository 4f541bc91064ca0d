/* SPDX-License-Identifier: Apache-2.0 */

/* The invariants of the table of queues and of the work list. */

#include <queue/base/stats.h>
#include <queue/check/check_priv.h>

/* The queues of the table, by the list that each belongs on. */
struct queue_counts {
	uint64_t all, local, local_inboxes, active, idle, with_work, scheduled;
};

/* Checks that the queue at `index` can be found, and counts it for check_queue_lists(). */
static void check_queue(
	struct check *c, const struct queue *q, uint32_t index, struct queue_counts *counts)
{
	const struct roles *r = q->roles;

	CHECK_EQUAL(c, "a queue is at its own index", queue_index(q), index);
	CHECK(c, check_is_in_map(&c->qs->by_name, &q->by_name), "a queue is in the table of names");
	counts->all++;
	if (q->ownership == OWNERSHIP_LOCAL)
		counts->local++;
	if (q->ownership == OWNERSHIP_LOCAL && q->is_inbox)
		counts->local_inboxes++;
	if (!r) {
		CHECK(c, !q->durable, "a durable queue has roles");
		return;
	}
	if (r->idle)
		counts->idle++;
	else
		counts->active++;
	if (!rp_list_empty(&r->work))
		counts->with_work++;
	if (r->scheduled)
		counts->scheduled++;
}

/*
 * Checks that the shard's lists of queues have exactly the queues that the table says they should.
 * A dormant queue is local and has no roles. An unrecorded queue is any other queue without roles,
 * whose ownership record is missing.
 */
static void check_queue_lists(struct check *c, const struct queue_counts *counts)
{
	const char *invariant = "a queue is on the list that fits its use";
	const struct rp_queues *qs = c->qs;
	bool has_seen_other = false;
	uint64_t scheduled = 0;

	foreach_checked (q, c, &qs->active, struct queue, link)
		CHECK(c, q->roles && !q->roles->idle, "%s: the active queues", invariant);
	foreach_checked (q, c, &qs->active, struct queue, link) {
		CHECK(c, !q->is_inbox || !has_seen_other, "the active inboxes come first");
		has_seen_other = !q->is_inbox;
	}
	foreach_checked (q, c, &qs->idle, struct queue, link)
		CHECK(c, q->roles && q->roles->idle, "%s: the idle queues", invariant);
	foreach_checked (q, c, &qs->dormant, struct queue, link)
		CHECK(c, !q->roles && q->ownership == OWNERSHIP_LOCAL, "%s: the dormant queues",
			invariant);
	foreach_checked (q, c, &qs->unrecorded, struct queue, link)
		CHECK(c, !q->roles && q->ownership != OWNERSHIP_LOCAL, "%s: the unrecorded queues",
			invariant);
	CHECK_EQUAL(c, invariant, check_list(c, &qs->active, "active"), counts->active);
	CHECK_EQUAL(c, invariant, check_list(c, &qs->idle, "idle"), counts->idle);

	foreach_checked (r, c, &qs->work, struct roles, work) {
		if (r->scheduled)
			scheduled++;
	}
	CHECK_EQUAL(c, "a scheduled queue is on the work list", counts->scheduled, scheduled);
	CHECK_EQUAL(c, "a queue with work is on the work list or blocked", counts->with_work,
		check_list(c, &qs->work, "work") + check_list(c, &qs->blocked, "blocked"));
}

void check_directory(struct check *c)
{
	const char *invariant = "the shard counts its queues";
	const struct rp_queues *qs = c->qs;
	const struct vector *vectors[] = {&qs->by_index, &qs->free_indexes, &qs->loopback,
		&qs->scratch, &qs->spare, &qs->loopback_rests, &qs->body, &qs->found, &qs->key};
	struct queue_counts counts = {0};

	for (uint32_t i = 0; i < directory_index_count(qs); i++) {
		c->queue = directory_at(qs, i);
		if (c->queue)
			check_queue(c, c->queue, i, &counts);
	}
	c->queue = NULL;
	CHECK_EQUAL(c, invariant, qs->by_name.count, counts.all);
	CHECK_EQUAL(c, invariant, qs->local_count, counts.local);
	CHECK_EQUAL(c, invariant, qs->local_inbox_count, counts.local_inboxes);
	CHECK_EQUAL(c, invariant, qs->idle_count, counts.idle);
	CHECK_EQUAL(c, "every index is either in use or free",
		qs->free_indexes.length / sizeof(uint32_t), directory_index_count(qs) - counts.all);
	check_queue_lists(c, &counts);
	for (size_t i = 0; i < RP_ARRAY_SIZE(vectors); i++)
		check_add_vector(c, vectors[i]);
	check_add_timer(c, &qs->sweep);
}

void check_roles(struct check *c, const struct roles *r)
{
	CHECK(c, r->queue == c->queue, "the roles belong to their queue");
	if (r->idle) {
		bool has_source = r->state || r->incoming || !rp_list_empty(&r->transfers);
		bool has_client = r->publisher || !rp_list_empty(&r->subscriptions);

		CHECK(c, !has_source && !has_client, "an idle queue has only empty roles");
	}
	if (!r->idle && r->reset_stamp != c->qs->last_reset)
		CHECK(c, rp_list_walk_has_next(&c->qs->resetting),
			"a walk follows for a queue that has missed a reset");
	/* Add the memory and the timer to the sums that check_totals() compares. */
	check_add_block(c, r, sizeof(*r));
	check_add_block(c, r->merged, sizeof(*r->merged));
	check_add_block(c, r->jobs, sizeof(*r->jobs));
	if (r->jobs) {
		check_add_vector(c, &r->jobs->own_codes);
		check_add_vector(c, &r->jobs->estimates);
	}
	check_add_timer(c, &r->timer);
}

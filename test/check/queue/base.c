/* SPDX-License-Identifier: Apache-2.0 */

/* The invariants of the table of queues and of the workloads. */

#include <queue/base/stats.h>
#include <check/queue/check_priv.h>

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
 * A dormant queue has no roles, and is this node's to release. An unrecorded queue is any other
 * queue without roles, whose ownership record is missing.
 */
static void check_queue_lists(struct check *c, const struct queue_counts *counts)
{
	const char *invariant = "a queue is on the list that fits its use";
	const struct rp_queues *qs = c->qs;
	bool has_seen_other = false;

	foreach_checked (q, c, &qs->active, struct queue, link)
		CHECK(c, q->roles && !q->roles->idle, "%s: the active queues", invariant);
	foreach_checked (q, c, &qs->active, struct queue, link) {
		CHECK(c, !q->is_inbox || !has_seen_other, "the active inboxes come first");
		has_seen_other = !q->is_inbox;
	}
	foreach_checked (q, c, &qs->idle, struct queue, link)
		CHECK(c, q->roles && q->roles->idle, "%s: the idle queues", invariant);
	foreach_checked (q, c, &qs->dormant, struct queue, link) {
		bool must_expire =
			directory_must_release(qs, q) || directory_has_stale_record(qs, q);

		CHECK(c, !q->roles && must_expire, "%s: the dormant queues", invariant);
	}
	foreach_checked (q, c, &qs->unrecorded, struct queue, link)
		CHECK(c, !q->roles && q->ownership != OWNERSHIP_LOCAL, "%s: the unrecorded queues",
			invariant);
	CHECK_EQUAL(c, invariant, check_list(c, &qs->active, "active"), counts->active);
	CHECK_EQUAL(c, invariant, check_list(c, &qs->idle, "idle"), counts->idle);
}

/* The queues in the lines of all workloads. */
struct workload_counts {
	uint64_t with_work, scheduled;
};

/* Checks the lines of a workload, and adds the workload's counters to the shard's sums. */
static void check_workload(
	struct check *c, const struct workload *w, struct workload_counts *counts)
{
	for (unsigned kind = 0; kind < LINE_KINDS; kind++) {
		const struct line *line = &w->lines[kind];
		uint64_t count = check_list(c, &line->items, "items");

		CHECK(c, count == 0 || !rp_list_empty(&line->turn),
			"a line with items gets a turn");
		if (kind == LINE_STEPS || kind == LINE_BLOCKED)
			counts->with_work += count;
		if (kind == LINE_EVENTS)
			c->workloads.backpressured += count;
	}
	foreach_checked (r, c, &w->lines[LINE_STEPS].items, struct roles, work) {
		CHECK(c, r->workload == w, "a queue waits in its own workload");
		if (r->scheduled)
			counts->scheduled++;
	}
	c->workloads.references += w->references;
	c->workloads.sent += w->sent_count;
	c->workloads.calls += w->call_count;
	c->workloads.pending_bytes += w->pending_bytes;
}

struct workload_walk {
	struct check *c;
	struct workload_counts counts;
};

static void check_tenant_workload(struct rp_hmap_node *n, void *ctx)
{
	const struct workload *w = RP_CONTAINER_OF(n, struct workload, by_tenant);
	struct workload_walk *walk = ctx;

	CHECK(walk->c, w->references > 0, "an unused workload is freed");
	check_add_block(walk->c, w, sizeof(*w));
	check_workload(walk->c, w, &walk->counts);
}

static void check_workloads(struct check *c, const struct queue_counts *counts)
{
	struct workload_walk walk = {.c = c};

	for (unsigned kind = 0; kind < LINE_KINDS; kind++)
		check_list(c, &c->qs->turns[kind], "turns");
	check_workload(c, &c->qs->common, &walk.counts);
	rp_hmap_each(&c->qs->workloads, check_tenant_workload, &walk);
	CHECK_EQUAL(
		c, "a scheduled queue waits for a step", counts->scheduled, walk.counts.scheduled);
	CHECK_EQUAL(c, "a queue with work waits for a step or is blocked", counts->with_work,
		walk.counts.with_work);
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
	check_workloads(c, &counts);
	for (size_t i = 0; i < RP_ARRAY_SIZE(vectors); i++)
		check_add_vector(c, vectors[i]);
	check_add_timer(c, &qs->sweep);
}

void check_roles(struct check *c, const struct roles *r)
{
	CHECK(c, r->queue == c->queue, "the roles belong to their queue");
	if (r->idle) {
		bool has_source = r->state || r->incoming || !rp_list_empty(&r->transfers);
		bool has_client =
			r->publisher || r->task_waits || !rp_list_empty(&r->subscriptions);

		CHECK(c, !has_source && !has_client, "an idle queue has only empty roles");
	}
	if (!r->idle && r->reset_stamp != c->qs->last_reset)
		CHECK(c, rp_list_walk_has_next(&c->qs->resetting),
			"a walk follows for a queue that has missed a reset");
	/* Add the memory and the timer to the sums that check_totals() compares. */
	c->found.workloads.references++;
	check_add_block(c, r, sizeof(*r));
	check_add_block(c, r->merged, sizeof(*r->merged));
	if (r->merged)
		check_add_vector(c, &r->merged->names);
	if (r->awaits_policy)
		CHECK(c, r->woken, "a queue that awaits its policy gets a step");
	if (r->awaits_policy || !rp_list_empty(&r->deferred))
		CHECK(c, r->holds_commands, "no command overtakes a deferred command or a policy");
	check_add_block(c, r->jobs, sizeof(*r->jobs));
	if (r->jobs) {
		check_add_vector(c, &r->jobs->own_codes);
		check_add_vector(c, &r->jobs->estimates);
	}
	check_add_timer(c, &r->timer);
}

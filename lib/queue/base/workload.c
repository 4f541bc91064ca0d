/* SPDX-License-Identifier: Apache-2.0 */

/* The table of a shard's workloads. See workload.h. */

#include <model/inbox.h>
#include <queue/base/directory.h>

static void workload_init(struct workload *w)
{
	*w = (struct workload){0};
	for (unsigned kind = 0; kind < LINE_KINDS; kind++) {
		rp_list_init(&w->lines[kind].items);
		rp_list_init(&w->lines[kind].turn);
	}
}

void workloads_init(struct rp_queues *qs)
{
	for (unsigned kind = 0; kind < LINE_KINDS; kind++)
		rp_list_init(&qs->turns[kind]);
	workload_init(&qs->common);
}

/* Returns a number that identifies the tenant of a queue, or 0 if the queue has no tenant. */
static uint64_t tenant_key(const struct rp_queues *qs, const struct queue *q)
{
	const struct rp_quota *quota;

	if (q->is_inbox)
		return rp_inbox_user_tag(queue_name(q));
	quota = rp_catalog_quota(qs->catalog, queue_name(q));
	if (!quota)
		return 0;
	return rp_hash(&qs->config.hash_key, quota->prefix, strlen(quota->prefix));
}

struct workload *workload_open(struct rp_queues *qs, const struct queue *q)
{
	uint64_t key = tenant_key(qs, q);
	struct rp_hmap_node *n;
	struct workload *w;

	if (key == 0)
		return workload_hold(&qs->common);
	n = rp_hmap_find(&qs->workloads, key);
	if (n)
		return workload_hold(RP_CONTAINER_OF(n, struct workload, by_tenant));
	w = memory_alloc(&qs->memory, sizeof(*w));
	workload_init(w);
	rp_hmap_add(&qs->workloads, &w->by_tenant, key);
	return workload_hold(w);
}

void workload_release(struct rp_queues *qs, struct workload *w)
{
	w->references--;
	if (w->references > 0 || w == &qs->common)
		return;
	/* A queue that has changed tenants may have left timers and subscriptions here. */
	for (unsigned kind = 0; kind < LINE_KINDS; kind++) {
		struct line *heir = &qs->common.lines[kind];

		rp_list_remove(&w->lines[kind].turn);
		rp_list_splice_back(&heir->items, &w->lines[kind].items);
		line_end_turn(&qs->turns[kind], heir);
	}
	rp_hmap_remove(&qs->workloads, &w->by_tenant);
	memory_free(&qs->memory, w, sizeof(*w));
}

/* Moves the blocked queues of a workload behind the workload's other queues that need a step. */
static void workload_unblock(struct rp_queues *qs, struct workload *w)
{
	struct rp_list *blocked = &w->lines[LINE_BLOCKED].items;
	struct rp_list *first = rp_list_pop_front(blocked);

	/* The first queue may use up the space, so the queues take turns at being the first. */
	if (first)
		rp_list_push_back(blocked, first);
	rp_list_splice_back(&w->lines[LINE_STEPS].items, blocked);
	line_end_turn(&qs->turns[LINE_STEPS], &w->lines[LINE_STEPS]);
}

void workloads_unblock(struct rp_queues *qs)
{
	struct workload *first = NULL;
	uint32_t longest = 0;

	qs->unblocks++;
	while (!rp_list_empty(&qs->turns[LINE_BLOCKED])) {
		struct line *line = line_take_turn(&qs->turns[LINE_BLOCKED]);
		struct workload *w = RP_CONTAINER_OF(line, struct workload, lines[LINE_BLOCKED]);
		uint32_t waited = qs->unblocks - w->first_unblock;

		workload_unblock(qs, w);
		if (waited >= longest) {
			first = w;
			longest = waited;
		}
	}
	if (!first)
		return;
	/* A single step can fill a stream, so the workloads also take turns at going first. */
	first->first_unblock = qs->unblocks;
	rp_list_remove(&first->lines[LINE_STEPS].turn);
	rp_list_push_front(&qs->turns[LINE_STEPS], &first->lines[LINE_STEPS].turn);
}

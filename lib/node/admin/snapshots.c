/* SPDX-License-Identifier: Apache-2.0 */

/* Runs the snapshot rounds that snapshots.h describes. */

#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include <base/util/assert.h>
#include <node/admin/snapshots.h>

/* The most entries that one shard reports. */
#define QUEUES_DETAILED_MAX 256
#define CONNECTIONS_SHOWN_MAX 512
#define NEIGHBOURS_SHOWN_MAX 1024

struct rp_snapshot_wait {
	struct rp_list node;
	struct rp_snapshot_query query;
	void (*done)(void *arg);
	void *arg;
};

static struct rp_snapshot_wait *first_waiter(struct rp_list *list)
{
	return rp_list_entry(list->next, struct rp_snapshot_wait, node);
}

/* Starts a round for one waiter that needs a page, or for a run of waiters that need none. */
static void round_begin(struct rp_snapshots *s)
{
	const struct rp_snapshot_query *query = &first_waiter(&s->next)->query;
	struct rp_datapath_view *v = s->view;
	bool lists_users = false;

	s->round++;
	do {
		lists_users |= first_waiter(&s->next)->query.lists_users;
		rp_list_push_back(&s->current, rp_list_pop_front(&s->next));
	} while (!query->wanted && !rp_list_empty(&s->next) &&
		 !first_waiter(&s->next)->query.wanted);
	if (query->wanted) {
		v->kind = query->kind;
		v->exact = query->exact;
		v->cursor = query->cursor;
		v->trace = query->trace;
		v->forecast = query->forecast;
		v->filled = false;
		memcpy(v->name, query->name, sizeof(v->name));
	}
	for (uint32_t i = 0; i < s->shard_count; i++) {
		s->shards[i].view = query->wanted && query->shard == i ? v : NULL;
		s->shards[i].nats_users = lists_users ? &s->users[i].nats : NULL;
		s->shards[i].queue_users = lists_users ? &s->users[i].inboxes : NULL;
		if (s->request(s->ctx, i, &s->shards[i]) == 0)
			s->shards_pending++;
	}
}

static void round_end(struct rp_snapshots *s)
{
	struct rp_list done, *n;

	rp_list_init(&done);
	rp_list_splice_back(&done, &s->current);
	while ((n = rp_list_pop_front(&done))) {
		struct rp_snapshot_wait *w = rp_list_entry(n, struct rp_snapshot_wait, node);

		w->done(w->arg);
		free(w);
	}
}

void rp_snapshots_start(struct rp_snapshots *s)
{
	while (s->shards_pending == 0 && !rp_list_empty(&s->next)) {
		round_begin(s);
		if (s->shards_pending == 0)
			round_end(s);
	}
}

void rp_snapshots_shard_done(struct rp_snapshots *s)
{
	if (--s->shards_pending > 0)
		return;
	round_end(s);
	rp_snapshots_start(s);
}

struct rp_snapshot_wait *rp_snapshots_add(struct rp_snapshots *s,
	const struct rp_snapshot_query *query, void (*done)(void *arg), void *arg)
{
	struct rp_snapshot_wait *w = calloc(1, sizeof(*w));

	RP_ASSERT(w != NULL);
	w->done = done;
	w->arg = arg;
	if (query)
		w->query = *query;
	rp_list_push_back(&s->next, &w->node);
	return w;
}

void rp_snapshots_wait(struct rp_snapshots *s, void (*done)(void *arg), void *arg)
{
	rp_snapshots_add(s, NULL, done, arg);
	rp_snapshots_start(s);
}

void rp_snapshots_cancel(struct rp_snapshot_wait *wait)
{
	rp_list_unlink(&wait->node);
	free(wait);
}

int rp_snapshots_init(
	struct rp_snapshots *s, uint32_t shard_count, rp_snapshots_request_fn request, void *ctx)
{
	memset(s, 0, sizeof(*s));
	s->shard_count = shard_count;
	s->request = request;
	s->ctx = ctx;
	rp_list_init(&s->current);
	rp_list_init(&s->next);
	for (uint32_t i = 0; i < shard_count; i++) {
		struct rp_datapath_snapshot *snap = &s->shards[i];

		snap->queues_max = RP_DATAPATH_QUEUES_MAX;
		snap->details_max = QUEUES_DETAILED_MAX;
		snap->connections_max = CONNECTIONS_SHOWN_MAX;
		snap->neighbours_max = NEIGHBOURS_SHOWN_MAX;
		snap->queues = calloc(RP_DATAPATH_QUEUES_MAX, sizeof(*snap->queues));
		snap->details = calloc(QUEUES_DETAILED_MAX, sizeof(*snap->details));
		snap->connections = calloc(CONNECTIONS_SHOWN_MAX, sizeof(*snap->connections));
		snap->neighbours = calloc(NEIGHBOURS_SHOWN_MAX, sizeof(*snap->neighbours));
		snap->addresses = calloc(RP_DATAPATH_ADDRESSES_MAX, sizeof(*snap->addresses));
		snap->links_known = calloc(RP_PEERS_MAX, sizeof(*snap->links_known));
		snap->lines = calloc(RP_PEERS_MAX, sizeof(*snap->lines));
		if (!snap->queues || !snap->details || !snap->connections || !snap->neighbours ||
			!snap->addresses || !snap->links_known || !snap->lines)
			return -ENOMEM;
	}
	s->view = calloc(1, sizeof(*s->view));
	s->users = calloc(shard_count, sizeof(*s->users));
	return s->view && s->users ? 0 : -ENOMEM;
}

void rp_snapshots_fini(struct rp_snapshots *s)
{
	/* The struct is still zeroed if the node failed to start before rp_snapshots_init(). */
	if (!s->request)
		return;
	rp_list_splice_back(&s->next, &s->current);
	while (!rp_list_empty(&s->next))
		rp_snapshots_cancel(first_waiter(&s->next));
	for (uint32_t i = 0; i < s->shard_count; i++) {
		free(s->shards[i].queues);
		free(s->shards[i].details);
		free(s->shards[i].connections);
		free(s->shards[i].neighbours);
		free(s->shards[i].addresses);
		free(s->shards[i].links_known);
		free(s->shards[i].lines);
	}
	free(s->view);
	free(s->users);
}

/* SPDX-License-Identifier: Apache-2.0 */

/* The settings, the counts and the lifetime of consumer groups. See group.h. */

#include <queue/base/settings.h>
#include <queue/ready/group.h>
#include <queue/state.h>

/* Builds the scratch key under which the group with a name is found. */
static void key_of_group(struct state *s, struct rp_span name)
{
	key_start(s, KEYED_GROUP);
	key_append(s, name.data, name.length);
}

struct consumer_group *group_find(struct state *s, struct rp_span name)
{
	key_of_group(s, name);
	return keyed_find(s);
}

struct consumer_group *group_open(struct state *s, struct rp_span name)
{
	struct consumer_group *g;
	bool created;

	key_of_group(s, name);
	g = keyed_open(s, sizeof(*g), &created);
	if (created) {
		g->owner = s;
		rp_list_push_back(&s->groups, &g->link);
	}
	return g;
}

/* Lets a later step free the group's pool, once the pool has no members. */
static void release_pool(struct consumer_group *g)
{
	if (!g->pool)
		return;
	g->pool->is_kept = false;
	pool_wake(g->owner, g->pool);
}

bool group_configure(struct consumer_group *g, const struct rp_consumer_settings *settings)
{
	const struct pool *before = g->pool;

	/* Only a new group has no pool yet. */
	if (before && rp_consumer_settings_equal(&g->settings, settings))
		return false;
	g->settings = settings_keep(g->owner->client_memory, &g->settings_data, settings);
	g->backoff_count = rp_consumer_backoff_count(settings);
	/*
	 * The backoff has an ack timeout for each delivery. The shortest one tells
	 * consumer_check_ack_timeout() where its search may stop.
	 */
	g->shortest_ms = UINT32_MAX;
	for (uint32_t i = 0; i < g->backoff_count; i++)
		g->shortest_ms = RP_MIN(g->shortest_ms, rp_consumer_backoff_ms(settings, i));
	/*
	 * The group keeps a pool even without members, so that its filter goes on counting
	 * messages.
	 */
	release_pool(g);
	g->pool = pool_open(g->owner, &g->settings, g);
	g->pool->is_kept = true;
	return before && before != g->pool;
}

void group_count(struct consumer_group *g, int64_t unacked, int64_t returned)
{
	bool makes_space = unacked + returned < 0;

	g->unacked += (uint32_t)unacked;
	g->returned += (uint32_t)returned;
	if (makes_space && g->pool->waiting.root)
		pool_wake(g->owner, g->pool);
}

bool group_accepts(const struct consumer_group *g, const struct rp_message *m)
{
	struct filter *const *filters;
	uint32_t count;

	if (!g->pool->filter)
		return true;
	count = filters_find(g->owner, m, &filters);
	for (uint32_t i = 0; i < count; i++) {
		if (filters[i] == g->pool->filter)
			return true;
	}
	return false;
}

/*
 * Estimates a group's backlog from counters, without a scan. A message that is not matched yet
 * counts as accepted, which makes the result inexact.
 */
uint32_t group_undelivered(const struct consumer_group *g, bool *exact)
{
	const struct state *s = g->owner;
	const struct filter *f = g->pool->filter;
	uint32_t ready = s->backlog.ready + s->backlog.entries[ENTRY_READY];
	uint32_t unmatched = ready - s->ready.listed_count;

	/* Without a filter, all ready messages count except jobs and pending redeliveries. */
	if (!f) {
		*exact = true;
		return ready - s->ready.non_plain_count;
	}
	*exact = unmatched == 0 && !filter_is_new(f);
	return f->plain_count + unmatched;
}

uint64_t group_timeout_ns(const struct consumer_group *g, uint32_t deliveries)
{
	uint32_t index;

	if (g->backoff_count == 0 || deliveries <= 1)
		return g->settings.ack_timeout_ms * RP_NS_PER_MS;
	/* The last value applies to all later deliveries. */
	index = RP_MIN(deliveries, g->backoff_count) - 1;
	return rp_consumer_backoff_ms(&g->settings, index) * RP_NS_PER_MS;
}

uint64_t group_retry_ns(const struct consumer_group *g, uint32_t deliveries, uint64_t delay_ns)
{
	uint64_t sum_ns;

	if (!g || delay_ns == 0)
		return delay_ns;
	/*
	 * nats-server implements a delay by moving the start of the ack timeout. The amount by
	 * which the backoff exceeds the first ack timeout therefore adds to the delay.
	 */
	sum_ns = delay_ns + group_timeout_ns(g, deliveries);
	return sum_ns - RP_MIN(sum_ns, group_timeout_ns(g, 1));
}

static void group_free(struct consumer_group *g)
{
	struct state *s = g->owner;

	release_pool(g);
	rp_list_remove(&g->link);
	vector_free(s->client_memory, &g->settings_data);
	keyed_hide(s, &g->keyed);
	keyed_free(s, &g->keyed, sizeof(*g));
}

/* Returns true if a group without members is no longer worth its memory. */
static bool group_is_expendable(const struct consumer_group *g)
{
	const struct rp_queues *qs = g->owner->qs;

	/* Entries point to the group. */
	if (g->returned > 0)
		return false;
	return qs->now_ns - g->left_ns >= GROUP_IDLE_NS ||
	       !memory_fits(g->owner->client_memory, 0, MEMORY_NEW_WORK);
}

bool groups_expire(struct state *s)
{
	bool has_empty_group = false;
	struct rp_list *n, *next;

	rp_list_foreach_safe (n, next, &s->groups) {
		struct consumer_group *g = rp_list_entry(n, struct consumer_group, link);

		if (g->members > 0)
			continue;
		has_empty_group = true;
		if (!group_is_expendable(g) || !work_is_left(s->qs))
			continue;
		work_spend(s->qs, RP_COST_ITEM);
		group_free(g);
		/* A step frees the group's pool. */
		queue_wake(s->qs, s->queue);
	}
	return has_empty_group;
}

bool groups_fini(struct state *s)
{
	while (!rp_list_empty(&s->groups)) {
		if (!work_is_left(s->qs))
			return false;
		work_spend(s->qs, RP_COST_ITEM);
		group_free(rp_list_entry(s->groups.next, struct consumer_group, link));
	}
	return true;
}

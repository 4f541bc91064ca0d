/* SPDX-License-Identifier: Apache-2.0 */

/* The lifetime and the sizes of message groups. See message_group.h. */

#include <base/util/assert.h>
#include <queue/order/message_group.h>
#include <queue/state.h>

/* A queue may have this many groups, however full the node is. */
#define GROUPS_MIN 256
/* The number of groups that message_groups_largest() compares. */
#define COMPARED_MAX 256

struct message_group *message_group_find(const struct state *s, uint64_t digest)
{
	struct rp_hmap_node *n;

	if (!s->message_groups)
		return NULL;
	n = rp_hmap_find(&s->message_groups->by_digest, digest);
	return n ? RP_CONTAINER_OF(n, struct message_group, by_digest) : NULL;
}

static struct message_groups *message_groups_new(struct state *s)
{
	struct message_groups *all = memory_alloc(s->memory, sizeof(*all));

	/* Anyone can compute a digest, so the table needs a secret of its own. */
	all->by_digest = (struct rp_hmap){.secret = &s->qs->config.hash_key};
	for (unsigned i = 0; i < RP_ARRAY_SIZE(all->by_size); i++)
		rp_list_init(&all->by_size[i]);
	rp_list_init(&all->held);
	return all;
}

void message_group_name(struct state *s, struct message_group *g, struct rp_span name)
{
	if (g->name || name.length == 0)
		return;
	g->name = memory_alloc(s->memory, name.length);
	memcpy(g->name, name.data, name.length);
	g->name_bytes = (uint8_t)name.length;
}

static struct message_group *message_group_new(struct state *s, uint64_t digest)
{
	struct message_group *g;

	if (!s->message_groups)
		s->message_groups = message_groups_new(s);
	g = memory_alloc(s->memory, sizeof(*g));
	*g = (struct message_group){0};
	rp_list_init(&g->lists);
	rp_list_init(&g->hold);
	rp_list_push_back(&s->message_groups->by_size[0], &g->by_size);
	rp_hmap_add(&s->message_groups->by_digest, &g->by_digest, digest);
	return g;
}

struct message_group *message_group_open(struct state *s, const struct rp_schedule *schedule)
{
	struct message_group *g;

	if (!schedule->group_digest)
		return NULL;
	g = message_group_find(s, schedule->group_digest);
	if (!g)
		g = message_group_new(s, schedule->group_digest);
	message_group_name(s, g, schedule->group);
	return g;
}

static bool message_group_is_idle(const struct message_group *g)
{
	return g->ready == 0 && g->entries == 0 && g->held_until_ns == 0;
}

/* Frees a group that is idle, and the table together with its last group. */
static void message_group_free_if_idle(struct state *s, struct message_group *g)
{
	struct message_groups *all = s->message_groups;

	if (!message_group_is_idle(g))
		return;
	rp_hmap_delete(&all->by_digest, &g->by_digest);
	rp_list_remove(&g->by_size);
	memory_free(s->memory, g->name, g->name_bytes);
	memory_free(s->memory, g, sizeof(*g));
	if (all->by_digest.count > 0)
		return;
	rp_hmap_free(&all->by_digest);
	memory_free(s->memory, all, sizeof(*all));
	s->message_groups = NULL;
}

/* Returns the index of the list in message_groups.by_size that a group belongs on. */
static unsigned message_group_size_class(const struct message_group *g)
{
	return g->ready ? 32 - (unsigned)__builtin_clz(g->ready) : 0;
}

void message_group_count_ready(struct state *s, struct message_group *g, int delta)
{
	unsigned old_class = message_group_size_class(g);
	unsigned new_class;

	g->ready += (uint32_t)delta;
	new_class = message_group_size_class(g);
	/* The lists by size class let message_groups_largest() avoid a visit of every group. */
	if (new_class != old_class) {
		rp_list_remove(&g->by_size);
		rp_list_push_front(&s->message_groups->by_size[new_class], &g->by_size);
	}
	message_group_free_if_idle(s, g);
}

void message_group_drop_entry(struct state *s, struct message_group *g)
{
	RP_ASSERT(g->entries > 0);
	g->entries--;
	message_group_free_if_idle(s, g);
}

void message_group_hold(struct state *s, struct message_group *g, uint64_t until_ns)
{
	g->held_until_ns = until_ns;
	rp_list_remove(&g->hold);
	rp_list_push_back(&s->message_groups->held, &g->hold);
}

struct message_group *message_groups_first_held(const struct state *s)
{
	if (!s->message_groups || rp_list_empty(&s->message_groups->held))
		return NULL;
	return rp_list_entry(s->message_groups->held.next, struct message_group, hold);
}

struct message_group *message_group_end_hold(struct state *s, struct message_group *g)
{
	g->held_until_ns = 0;
	rp_list_unlink(&g->hold);
	if (!message_group_is_idle(g))
		return g;
	message_group_free_if_idle(s, g);
	return NULL;
}

bool message_group_is_full(const struct state *s, const struct message_group *g)
{
	uint32_t limit = s->policy->group_limit;

	if (limit == 0)
		return false;
	if (g->held_until_ns)
		return true;
	/* Only jobs are rejoined, so a queue of plain messages need not wait. */
	if (s->ready.held_until_ns && s->backlog.job_count > 0)
		return true;
	/* A limit of 1 promises a strict order, so a delayed retry also holds its group back. */
	if (limit == 1)
		return g->unacked > 0 || g->retrying > 0;
	return g->unacked >= limit;
}

bool message_groups_are_scarce(const struct state *s)
{
	if (!s->message_groups || s->message_groups->by_digest.count < GROUPS_MIN)
		return false;
	/* The messages of a full queue need their groups to be delivered. */
	return !memory_fits(s->memory, 0, MEMORY_PROGRESS);
}

/*
 * Inserts a group into an array of `count` groups that is sorted by size, largest first. A full
 * array drops its smallest group. Returns the new count.
 */
static uint32_t insert_by_size(const struct message_group **sorted, uint32_t count,
	uint32_t count_max, const struct message_group *g)
{
	uint32_t at = count;

	for (; at > 0 && sorted[at - 1]->ready < g->ready; at--) {
		if (at < count_max)
			sorted[at] = sorted[at - 1];
	}
	if (at < count_max)
		sorted[at] = g;
	return RP_MIN(count + 1, count_max);
}

uint32_t message_groups_largest(
	const struct state *s, const struct message_group **out, uint32_t count_max)
{
	const struct message_groups *all = s->message_groups;
	uint32_t count = 0, compared = 0;

	if (!all)
		return 0;
	/* Once the array is full, the smaller classes have nothing to add. */
	for (unsigned i = RP_ARRAY_SIZE(all->by_size); i > 0 && count < count_max; i--) {
		const struct rp_list *n;

		rp_list_foreach (n, &all->by_size[i - 1]) {
			if (compared == COMPARED_MAX)
				return count;
			compared++;
			count = insert_by_size(out, count, count_max,
				rp_list_entry(n, struct message_group, by_size));
		}
	}
	return count;
}
